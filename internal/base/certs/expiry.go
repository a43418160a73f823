package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"slices"
)

// FirstToExpire returns the certificate that expires first in c's chain: c itself, or one of its
// authorities among issuers. If there are several chains, as after the renewal or cross-signing of
// an authority, the chain that lasts longest counts.
func FirstToExpire(c *x509.Certificate, issuers []*x509.Certificate) *x509.Certificate {
	if bytes.Equal(c.RawIssuer, c.RawSubject) && c.CheckSignatureFrom(c) == nil {
		return c
	}
	var signers, others []*x509.Certificate // no chain has a certificate twice
	for _, issuer := range issuers {
		if bytes.Equal(issuer.RawSubject, c.RawIssuer) && c.CheckSignatureFrom(issuer) == nil {
			signers = append(signers, issuer)
		} else {
			others = append(others, issuer)
		}
	}
	if len(signers) == 0 {
		return c
	}
	for i, signer := range signers {
		signers[i] = FirstToExpire(signer, others)
	}
	last := slices.MaxFunc(signers, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	if last.NotAfter.Before(c.NotAfter) {
		return last
	}
	return c
}

// readable returns the certificates in a PEM text. Like x509.CertPool, it skips blocks that it
// cannot parse.
func readable(text []byte) []*x509.Certificate {
	var list []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			list = append(list, c)
		}
	}
	return list
}
