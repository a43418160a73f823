package login

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"
)

func TestCertificateOfNode(t *testing.T) {
	issue := func(c x509.Certificate, parent *x509.Certificate, signer *ecdsa.PrivateKey) (*x509.Certificate, *ecdsa.PrivateKey) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		c.NotAfter = time.Now().Add(time.Hour)
		if parent == nil {
			parent, signer = &c, key
		}
		der, err := x509.CreateCertificate(rand.Reader, &c, parent, key.Public(), signer)
		if err != nil {
			t.Fatal(err)
		}
		made, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		return made, key
	}
	for _, tc := range []struct {
		names              string
		untrusted, plainCA bool
		want               string
	}{
		{names: "advertised"},
		{names: "dialed"},
		{names: "other", want: "issue the certificate again with advertised"},
		{want: "-ext san="},
		{names: "advertised", untrusted: true, want: "unknown authority"},
		{names: "advertised", plainCA: true, want: "-ext bc:c"},
	} {
		ca, key := issue(x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: !tc.plainCA, BasicConstraintsValid: !tc.plainCA}, nil, nil)
		leaf, _ := issue(x509.Certificate{Subject: pkix.Name{CommonName: "advertised"}, DNSNames: strings.Fields(tc.names)}, ca, key)
		conf := NewTLS(false)
		conf.RootCAs = x509.NewCertPool()
		if !tc.untrusted {
			conf.RootCAs.AddCert(ca)
		}
		err := WithAdvice(ForNode(conf, "advertised", "dialed").VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf}}))
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
