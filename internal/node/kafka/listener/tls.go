package listener

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
)

// tlsFiles are the certificate, key and client authorities of TLS listeners.
type tlsFiles struct {
	opts    TLSOptions
	source  *certs.Source
	current atomic.Pointer[tlsConfig]
	checked time.Time // when the files were last checked; owned by the sweeper's goroutine
}

// tlsConfig is the configuration for new connections with these files.
type tlsConfig struct {
	files  *certs.Loaded
	config *tls.Config
}

func loadTLS(opts TLSOptions, use string, c clock.Clock, logger *slog.Logger) (*tlsFiles, error) {
	if opts.CertFile == "" || opts.KeyFile == "" {
		return nil, errors.New("TLS needs a certificate file and a key file")
	}
	files := certs.Files{Cert: opts.CertFile, Key: opts.KeyFile, Passwords: opts.Passwords}
	if opts.ClientAuth != config.CertificateIgnored {
		files.CA = opts.ClientCAFile
	}
	source, err := certs.Open(certs.Options{Use: use, Files: files, Clock: c, Logger: logger})
	if err != nil {
		return nil, err
	}
	return &tlsFiles{opts: opts, source: source}, nil
}

// serverConfig returns a configuration that uses the current files for each new connection.
func (f *tlsFiles) serverConfig() *tls.Config {
	return &tls.Config{
		MinVersion:         f.minVersion(),
		MaxVersion:         f.opts.MaxVersion,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return f.config(), nil },
	}
}

func (f *tlsFiles) minVersion() uint16 { return max(tls.VersionTLS12, f.opts.MinVersion) }

// config returns the same configuration until the files change, so that clients can resume their
// sessions.
func (f *tlsFiles) config() *tls.Config {
	files := f.source.Current()
	if c := f.current.Load(); c != nil && c.files == files {
		return c.config
	}
	conf := &tls.Config{MinVersion: f.minVersion(), MaxVersion: f.opts.MaxVersion, Certificates: []tls.Certificate{files.Certificate}}
	if f.opts.ClientAuth != config.CertificateIgnored {
		conf.ClientCAs, conf.ClientAuth = files.Authorities, tls.RequireAndVerifyClientCert
		if f.opts.ClientAuth == config.CertificateRequested {
			conf.ClientAuth = tls.VerifyClientCertIfGiven
		}
		conf.SessionTicketsDisabled = true // a resumed session would not check the certificate with the current authorities
	}
	f.current.Store(&tlsConfig{files, conf})
	return conf
}

// refresh reads the files again at most once in certs.RefreshInterval.
func (f *tlsFiles) refresh(now time.Time) {
	if now.Sub(f.checked) >= certs.RefreshInterval {
		f.checked = now
		f.source.Refresh()
	}
}

// clientCertificate is the verified certificate of a connection.
type clientCertificate struct {
	chain []*x509.Certificate
	// files has the authorities that accepted the certificate. The sweeper owns the field after the
	// handshake.
	files *certs.Loaded
}

// distrusted reports whether the authority of the client's certificate was removed from the
// listener's file. A certificate that has only expired since the handshake stays trusted.
func (c *connection) distrusted(now time.Time) bool {
	cert := c.certificate.Load()
	if cert == nil {
		return false
	}
	files := c.listener.files.source.Current()
	if files == cert.files {
		return false
	}
	cert.files = files
	return files.Verify(cert.chain, x509.ExtKeyUsageClientAuth, c.opened) != nil &&
		files.Verify(cert.chain, x509.ExtKeyUsageClientAuth, certs.LastValid(cert.chain[0], now)) != nil
}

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
