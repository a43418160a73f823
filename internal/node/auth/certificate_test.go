package auth

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"testing"
)

// The expected names are those of Java's X500Principal.getName.
func TestDistinguishedName(t *testing.T) {
	oid := func(n ...int) asn1.ObjectIdentifier { return n }
	one := func(o asn1.ObjectIdentifier, v any) pkix.RelativeDistinguishedNameSET {
		return pkix.RelativeDistinguishedNameSET{{Type: o, Value: v}}
	}
	for _, tc := range []struct {
		name pkix.RDNSequence
		want string
	}{
		{pkix.RDNSequence{one(oid(2, 5, 4, 6), "DE"), one(oid(2, 5, 4, 10), "Example, Inc."), one(oid(2, 5, 4, 3), "alice")}, `CN=alice,O=Example\, Inc.,C=DE`},
		{pkix.RDNSequence{one(oid(0, 9, 2342, 19200300, 100, 1, 25), "org"), one(oid(0, 9, 2342, 19200300, 100, 1, 1), " #a=b ")}, `UID=\ \#a\=b\ ,DC=org`},
		{pkix.RDNSequence{one(oid(1, 2, 840, 113549, 1, 9, 1), "a@b"), one(oid(2, 5, 4, 3), "Jürgen")}, `CN=Jürgen,1.2.840.113549.1.9.1=#0c03614062`},
		{pkix.RDNSequence{{{Type: oid(2, 5, 4, 3), Value: "a"}, {Type: oid(2, 5, 4, 11), Value: "b"}}}, "CN=a+OU=b"},
		{nil, ""},
	} {
		der, err := asn1.Marshal(tc.name)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := distinguishedName(der); got != tc.want || err != nil {
			t.Errorf("got %s, %v, want %s", got, err, tc.want)
		}
	}
	if got, err := FromCertificate(&x509.Certificate{RawSubject: []byte{0x30, 0}}, nil); got != "User:" || err != nil {
		t.Errorf("a certificate without a subject: %q, %v", got, err)
	}
}

func FuzzDistinguishedName(f *testing.F) {
	der, _ := asn1.Marshal(pkix.Name{CommonName: "alice", Organization: []string{"a", "b"}}.ToRDNSequence())
	f.Add(der)
	f.Fuzz(func(_ *testing.T, b []byte) { _, _ = distinguishedName(b) })
}
