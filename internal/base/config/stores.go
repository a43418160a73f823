package config

import (
	"strings"

	"chronik/internal/base/keystore"
)

// The passwords of a listener's key store and trust store.
var (
	storePassword = password(keystore.StorePasswordKey, func(c *Config) *string { return &c.TLSPasswords.Store },
		"The password of the JKS or PKCS #12 file in ssl.keystore.location or tls.cert.")
	keyPassword = password(keystore.KeyPasswordKey, func(c *Config) *string { return &c.TLSPasswords.Key },
		"The password of the private key in a JKS file, if it differs from ssl.keystore.password.")
	trustPassword = password(keystore.TrustPasswordKey, func(c *Config) *string { return &c.TLSPasswords.Trust },
		"The password of the JKS or PKCS #12 file in ssl.truststore.location or tls.client.ca. JKS needs none.")
)

var issuerPassword = password(IssuerCAKey+".password", func(c *Config) *string { return &c.OAuth.CAPasswords.Trust },
	"The password of the JKS or PKCS #12 file in "+IssuerCAKey+". Kafka's option ssl.truststore.password in sasl.jaas.config sets it, too.").own()

func password(name string, field func(*Config) *string, doc string) Key {
	k := text(name, "", field, nil, doc)
	k.Type = Password
	return k
}

// isStorePassword reports whether a name is one of these keys, for all listeners or for one.
func isStorePassword(name string) bool {
	return strings.HasSuffix(name, keystore.StorePasswordKey) || strings.HasSuffix(name, keystore.KeyPasswordKey) ||
		strings.HasSuffix(name, keystore.TrustPasswordKey)
}

// passwordVariable matches the variables from which the start scripts of Kafka's images take the
// passwords of stores: Apache's and Confluent's, then Bitnami's.
var passwordVariable = lazyRegexp(`^KAFKA_(SSL_(KEY|KEYSTORE|TRUSTSTORE)_CREDENTIALS|CERTIFICATE_PASSWORD)$`)

// storePasswords returns the lines of server.properties that a passwordVariable stands for.
func (l *loading) storePasswords(v variable, host Host) (lines []variable) {
	store, inFile := strings.CutSuffix(v.key, "credentials")
	if !inFile { // the key's password falls back to the store's
		for _, key := range []string{keystore.StorePasswordKey, keystore.TrustPasswordKey} {
			lines = append(lines, variable{name: v.name, key: key, value: v.value})
		}
		return lines
	}
	text, err := host.ReadFile(secretsDirectory + v.value)
	if err != nil {
		// The store may be unused, or PEM. The error is not quoted, because users confuse the name
		// of the file with the password.
		l.ignore(v, "it does not name a readable file in "+secretsDirectory)
		return nil
	}
	first, _, _ := strings.Cut(string(text), "\n")
	return []variable{{name: v.name, key: store + "password", value: unescaped(strings.TrimSpace(first))}}
}

// impliedStores uses the stores that are mounted where Bitnami's image looks for them.
func (t *translator) impliedStores() {
	kafka := t.own["kafka"]
	if !strings.HasPrefix(kafka.Place, bitnamiPrefix) || !strings.Contains(kafka.Value, "tls://") {
		return
	}
	for _, store := range []string{"keystore", "truststore"} {
		if key := "ssl." + store + ".location"; t.value(key) == "" {
			t.derive(key, mounted(t.host, "certs/kafka."+store+".jks"), "listeners")
		}
	}
}
