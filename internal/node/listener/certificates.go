package listener

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"sync"
	"time"

	"chronik/internal/base/clock"
)

// Certificates are the TLS files of another listener of the node, such as the HTTP listener. Every
// use checks whether the files have changed.
type Certificates struct {
	files    *tlsFiles
	checking sync.Mutex
}

// OpenCertificates reads the files.
func OpenCertificates(opts TLSOptions, logger *slog.Logger) (*Certificates, error) {
	files, err := loadTLS(opts, "http", clock.System{}, logger)
	if err != nil {
		return nil, err
	}
	return &Certificates{files: files}, nil
}

// Config returns the configuration of the listener.
func (c *Certificates) Config() *tls.Config {
	config := c.files.serverConfig()
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		c.refresh()
		return c.files.config(), nil
	}
	return config
}

// VerifyClient returns an error if a new connection with this client certificate would be refused.
func (c *Certificates) VerifyClient(chain []*x509.Certificate) error {
	c.refresh()
	return c.files.source.Current().Verify(chain, x509.ExtKeyUsageClientAuth, time.Now())
}

func (c *Certificates) refresh() {
	if c.checking.TryLock() { // otherwise another client's goroutine is checking the files
		c.files.source.Refresh()
		c.checking.Unlock()
	}
}
