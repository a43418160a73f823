package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Verify returns an error if the remote side's certificate, the first of the chain, does not come
// from an authority of l, is not for this usage, or is not valid at this time. The error names the
// certificate.
func (l *Loaded) Verify(chain []*x509.Certificate, usage x509.ExtKeyUsage, at time.Time) error {
	if len(chain) == 0 {
		return errors.New("no certificate")
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[1:] {
		intermediates.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: l.Authorities, Intermediates: intermediates, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{usage},
	})
	if err != nil {
		return fmt.Errorf("%s: %w", Describe(chain[0]), err)
	}
	return nil
}

// LastValid returns now, or the end of the certificate's validity if that is earlier. Given this
// time, Verify ignores the expiry.
func LastValid(c *x509.Certificate, now time.Time) time.Time {
	if now.After(c.NotAfter) {
		return c.NotAfter
	}
	return now
}

// Describe returns the subject, the names and the issuer of a certificate, for log lines and
// errors.
func Describe(c *x509.Certificate) string {
	const most = 5
	names := Names(c)
	if len(names) > most {
		names = append(names[:most:most], "…")
	}
	text := fmt.Sprintf("certificate %q", c.Subject)
	if len(names) > 0 {
		text += " for " + strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s, issued by %q", text, c.Issuer)
}

// Names returns the subject alternative names of a certificate: DNS names, IP addresses and URIs.
func Names(c *x509.Certificate) []string {
	names := append([]string(nil), c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	return names
}
