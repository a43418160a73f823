package login

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
)

// verifyChain verifies a server's certificate, except for its names.
func verifyChain(state tls.ConnectionState, roots *x509.CertPool) error {
	o := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool()}
	for _, c := range state.PeerCertificates[1:] {
		o.Intermediates.AddCert(c)
	}
	_, err := state.PeerCertificates[0].Verify(o)
	return unverified(state, err)
}

// unverified wraps an error as package tls does.
func unverified(state tls.ConnectionState, err error) error {
	if err == nil {
		return nil
	}
	return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
}

// ForNode returns the TLS configuration for a node's HTTP port or schema registry. These ports have
// no advertised address, and often listen on an IP address that no certificate has. So the
// certificate may be for the host that the node advertises to Kafka clients, or for the dialed one.
// conf comes from [NewTLS].
func ForNode(conf *tls.Config, advertised, dialed string) *tls.Config {
	if conf.InsecureSkipVerify { // names are not verified at all
		return conf
	}
	conf = conf.Clone()
	conf.InsecureSkipVerify = true // VerifyConnection replaces the built-in verification
	conf.VerifyConnection = func(state tls.ConnectionState) error {
		if err := verifyChain(state, conf.RootCAs); err != nil {
			return err
		}
		leaf := state.PeerCertificates[0]
		if leaf.VerifyHostname(dialed) == nil {
			return nil
		}
		return unverified(state, leaf.VerifyHostname(advertised))
	}
	return conf
}

// CertificateAdvice returns the remedy if err is the refusal of a server's certificate, or else "".
// Go refuses some certificates that Java accepts.
func CertificateAdvice(err error) string {
	const anyName = "or turn off the check of the name with an empty ssl.endpoint.identification.algorithm= in the client's properties"
	const trustItself = "or add the server's own certificate to the client's truststore"
	if wrong, ok := errors.AsType[x509.HostnameError](err); ok {
		if len(wrong.Certificate.DNSNames)+len(wrong.Certificate.IPAddresses) == 0 {
			return "The certificate has no subject alternative name, and its CN does not count. " +
				"Issue it again with one (keytool -ext san=dns:HOST), " + anyName
		}
		return fmt.Sprintf("The certificate's subject alternative names must include the address that you give and the one that the broker advertises. "+
			"Use one of these names, issue the certificate again with %s, %s", wrong.Host, anyName)
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok {
		switch invalid.Reason {
		case x509.Expired:
			return fmt.Sprintf("Renew the certificate %q, or correct this machine's clock", invalid.Cert.Subject)
		case x509.IncompatibleUsage:
			return "Issue the certificate and its CAs again for servers (keytool -ext eku=serverAuth,clientAuth)"
		}
	}
	unknown, ok := errors.AsType[x509.UnknownAuthorityError](err)
	switch { // the cause is available only as text
	case !ok:
		return ""
	case strings.Contains(unknown.Error(), "insecure algorithm"):
		return "Signatures with SHA-1 or MD5 can be forged. Sign the certificate again with SHA-256, " + trustItself
	case strings.Contains(unknown.Error(), "cannot sign this kind"):
		return "The issuer's certificate is not marked as a CA. Issue it again as one (keytool -ext bc:c), " + trustItself
	}
	return ""
}

// WithAdvice adds the [CertificateAdvice] to an error, unless it has it already.
func WithAdvice(err error) error {
	advice := CertificateAdvice(err)
	if advice == "" || strings.Contains(err.Error(), advice) {
		return err
	}
	return fmt.Errorf("%w\n%s", err, advice)
}
