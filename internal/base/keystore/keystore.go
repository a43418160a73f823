package keystore

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// Kafka's keys for the passwords.
const (
	StorePasswordKey = "ssl.keystore.password"
	KeyPasswordKey   = "ssl.key.password"
	TrustPasswordKey = "ssl.truststore.password"
)

// Passwords open a key store and a trust store. They are not printed.
type Passwords struct {
	Store string
	Key   string // of the private key in a JKS file; empty if it equals Store
	Trust string
}

func (Passwords) String() string { return "[hidden]" }

// GoString implements fmt.GoStringer.
func (p Passwords) GoString() string { return p.String() }

const (
	jksMagic   = "\xfe\xed\xfe\xed"
	jceksMagic = "\xce\xce\xce\xce"
)

var (
	errFormat      = errors.New("the file has another format than PEM, JKS and PKCS #12, or is damaged")
	errJCEKS       = errors.New("JCEKS is not supported: convert the file with keytool -importkeystore -deststoretype pkcs12")
	errNoKey       = errors.New("the file has 0 private keys, want one: it may be the trust store")
	errSeveralKeys = errors.New("the file has several private keys: copy one to a new store with keytool -importkeystore -srcalias NAME")
)

// Is reports whether data begins like a store, and not like text.
func Is(data []byte) bool {
	sequence := len(data) > 1 && data[0] == 0x30 && data[1] >= 0x80 && data[1] <= 0x84 // ASN.1, with a long length
	return sequence || bytes.HasPrefix(data, []byte(jksMagic)) || bytes.HasPrefix(data, []byte(jceksMagic))
}

// content is what a store has, in DER.
type content struct {
	key     []byte   // PKCS #8
	chain   [][]byte // the key's certificate, then its issuers
	trusted [][]byte
}

// Key returns the certificate chain and the only private key of a key store, as PEM.
func Key(data []byte, p Passwords) ([]byte, error) {
	var c content
	var err error
	if bytes.HasPrefix(data, []byte(jksMagic)) {
		c, err = jksKey(data, p.Store, cmp.Or(p.Key, p.Store))
	} else {
		c, err = pkcs12Key(data, StorePasswordKey, p.Store)
	}
	if err == nil && c.key == nil {
		return nil, errNoKey
	}
	if err == nil {
		_, err = x509.ParsePKCS8PrivateKey(c.key)
	}
	const dsa = "1.2.840.10040.4.1" // the default algorithm of Java 8's keytool
	if err != nil && strings.HasSuffix(err.Error(), dsa) {
		return nil, errors.New("DSA keys are not supported: create a key with keytool -genkeypair -keyalg RSA")
	} else if err != nil {
		return nil, err
	}
	return append(encode("CERTIFICATE", c.chain...), encode("PRIVATE KEY", c.key)...), nil
}

// Trusted returns the certificates of a trust store, as PEM. If the store has a private key, Java
// trusts the key's own certificate, but not its issuers. Those of a PKCS #12 file are returned
// separately.
func Trusted(data []byte, p Passwords) (trusted, issuers []byte, err error) {
	open := pkcs12Trusted
	if bytes.HasPrefix(data, []byte(jksMagic)) {
		open = jksTrusted
	}
	c, err := open(data, p.Trust)
	switch {
	case err != nil:
		return nil, nil, err
	case len(c.trusted) == 0:
		return nil, nil, errors.New("the file has no certificate")
	case len(c.chain) > 0:
		issuers = encode("CERTIFICATE", c.chain[1:]...)
	}
	return encode("CERTIFICATE", c.trusted...), issuers, nil
}

func encode(kind string, blocks ...[]byte) (text []byte) {
	for _, der := range blocks {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
	}
	return text
}

// wrongPassword returns the error for a checksum that does not match the password in a key.
func wrongPassword(key, password string) error {
	if password == "" {
		return fmt.Errorf("the file needs a password: set %s", key)
	}
	return fmt.Errorf("%s is wrong, or the file is damaged", key)
}
