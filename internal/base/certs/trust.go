package certs

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"strings"

	"chronik/internal/base/keystore"
	"chronik/internal/base/textfile"
)

// Trust is the content of a file of trusted certificates.
type Trust struct {
	Pool *x509.CertPool
	// Skipped has an error for each certificate that Go cannot parse, such as one with a Brainpool
	// key. A company's truststore often has some, and they must not make the others unusable.
	Skipped []error

	list []*x509.Certificate
}

// ReadTrust reads a PEM file, or a truststore in the format JKS or PKCS #12.
func ReadTrust(name string, passwords keystore.Passwords) (Trust, error) {
	data, err := readFile(name)
	if err != nil {
		return Trust{}, err
	}
	return parseTrust(name, data, passwords)
}

func parseTrust(name string, data []byte, passwords keystore.Passwords) (t Trust, err error) {
	var text []byte
	if keystore.Is(data) {
		text, _, err = keystore.Trusted(data, passwords)
	} else {
		text, err = textfile.Decode(data)
	}
	if err != nil {
		return t, fmt.Errorf("read %s: %w", name, err)
	}
	t.Pool = x509.NewCertPool()
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" || len(block.Headers) > 0 {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			fingerprint := strings.ReplaceAll(fmt.Sprintf("% X", sha256.Sum256(block.Bytes)), " ", ":") // as keytool -list shows it
			t.Skipped = append(t.Skipped, fmt.Errorf("SHA-256 fingerprint %s: %w", fingerprint, err))
			continue
		}
		t.Pool.AddCert(c)
		t.list = append(t.list, c)
	}
	switch {
	case len(t.list) > 0:
		return t, nil
	case len(t.Skipped) > 0:
		return Trust{}, fmt.Errorf("%s has no certificate that can be used: %w", name, t.Skipped[0])
	}
	return Trust{}, fmt.Errorf("%s has no certificate", name)
}

// WarnSkipped logs the errors of [Trust.Skipped].
func WarnSkipped(log *slog.Logger, file string, skipped []error) {
	for _, err := range skipped {
		log.Warn("skipped a certificate in a truststore; certificates that it has signed are refused", "file", file, "error", err)
	}
}
