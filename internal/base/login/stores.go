package login

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pavlo-v-chernykh/keystore-go/v4"
	"software.sslmate.com/src/go-pkcs12"

	"chronik/internal/base/textfile"
)

const jksMagic = "\xfe\xed\xfe\xed"

// Inline returns the properties with PEM texts in place of the files of the truststore and the
// keystore, which may be PEM, JKS or PKCS #12. The result lacks the passwords of the files.
func Inline(p Properties, readFile func(name string) ([]byte, error)) (Properties, error) {
	p = maps.Clone(p)
	for _, f := range []struct {
		prefix, into string
		open         func(data []byte, password, keyPassword string) ([]byte, error)
	}{
		{"ssl.truststore.", "ssl.truststore.certificates", openTruststore},
		{"ssl.keystore.", "ssl.keystore.certificate.chain", openKeystore},
	} {
		file, password := p[f.prefix+"location"], p[f.prefix+"password"]
		for _, name := range []string{"location", "password", "type"} { // the type is detected from the file's content
			delete(p, f.prefix+name)
		}
		if file == "" || !p.usesTLS() {
			continue
		}
		data, err := readFile(file)
		if err != nil {
			return nil, fmt.Errorf("%slocation: %w", f.prefix, err)
		}
		text, err := textfile.Decode(data)
		if err != nil || !bytes.Contains(text, []byte("-----BEGIN")) {
			if text, err = f.open(data, password, cmp.Or(p["ssl.key.password"], password)); err != nil {
				if strings.Contains(err.Error(), "asn1: ") { // the rest of the message is a dump of the parser's state
					err = errors.New("the file has another format, or is damaged")
				}
				return nil, fmt.Errorf("%slocation: cannot read %s as PEM, JKS or PKCS #12 with %spassword: %w", f.prefix, file, f.prefix, err)
			}
		}
		p[f.into] = string(text)
	}
	if !strings.Contains(p["ssl.keystore.certificate.chain"]+p["ssl.keystore.key"], "ENCRYPTED") {
		delete(p, "ssl.key.password")
	}
	_, err := Parse(p)
	return p, err
}

func appendPEM(text []byte, kind string, der []byte) []byte {
	return append(text, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})...)
}

// openTruststore returns the certificates. Like Java, it also trusts the certificate of a private
// key in the store.
func openTruststore(data []byte, password, _ string) (text []byte, err error) {
	if !bytes.HasPrefix(data, []byte(jksMagic)) {
		all, err := pkcs12.DecodeTrustStore(data, password)
		if err != nil {
			_, own, others, withKey := pkcs12.DecodeChain(data, password)
			if withKey != nil {
				return nil, err
			}
			all = append(others, own)
		}
		for _, c := range all {
			text = appendPEM(text, "CERTIFICATE", c.Raw)
		}
		return text, nil
	}
	store := keystore.New(keystore.WithOrderedAliases())
	// The password only protects a checksum. Without a password, Java does not verify the checksum.
	if err := store.Load(bytes.NewReader(data), []byte(password)); err != nil && (password != "" || err.Error() != "got invalid digest") {
		return nil, err
	}
	for _, alias := range store.Aliases() {
		if entry, err := store.GetTrustedCertificateEntry(alias); err == nil {
			text = appendPEM(text, "CERTIFICATE", entry.Certificate.Content)
		} else if chain, _ := store.GetPrivateKeyEntryCertificateChain(alias); len(chain) > 0 {
			text = appendPEM(text, "CERTIFICATE", chain[0].Content)
		}
	}
	if text == nil {
		return nil, errors.New("the file has no certificate")
	}
	return text, nil
}

// certifies reports whether a certificate belongs to a private key.
func certifies(c *x509.Certificate, key any) bool {
	signer, ok := key.(crypto.Signer)
	public, known := c.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	return ok && known && public.Equal(signer.Public())
}

// openKeystore returns the only private key and its chain of certificates.
func openKeystore(data []byte, password, keyPassword string) (text []byte, err error) {
	if !bytes.HasPrefix(data, []byte(jksMagic)) {
		key, own, chain, err := pkcs12.DecodeChain(data, password)
		if err != nil {
			return nil, err
		}
		chain = append([]*x509.Certificate{own}, chain...)
		if at := slices.IndexFunc(chain, func(c *x509.Certificate) bool { return certifies(c, key) }); at > 0 {
			chain = slices.Concat(chain[at:], chain[:at]) // put the key's own certificate first; Java may store it later
		}
		for _, c := range chain {
			text = appendPEM(text, "CERTIFICATE", c.Raw)
		}
		der, err := x509.MarshalPKCS8PrivateKey(key)
		return appendPEM(text, "PRIVATE KEY", der), err
	}
	store, keys := keystore.New(), 0
	if err := store.Load(bytes.NewReader(data), []byte(password)); err != nil {
		return nil, err
	}
	for _, alias := range store.Aliases() {
		if !store.IsPrivateKeyEntry(alias) {
			continue
		}
		entry, err := store.GetPrivateKeyEntry(alias, []byte(keyPassword))
		if err != nil {
			return nil, fmt.Errorf("check ssl.key.password: %w", err)
		}
		for _, c := range entry.CertificateChain {
			text = appendPEM(text, "CERTIFICATE", c.Content)
		}
		text, keys = appendPEM(text, "PRIVATE KEY", entry.PrivateKey), keys+1
	}
	if keys != 1 {
		return nil, fmt.Errorf("the file has %d private keys, want one", keys)
	}
	return text, nil
}
