package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// listenerPrefix begins the names of settings for a single listener: listener.name.NAME.KEY.
const listenerPrefix = "listener.name."

// isOfListener reports whether a name consists of listenerPrefix, a listener, perhaps a mechanism,
// and a key.
func isOfListener(name string) bool {
	rest, ok := strings.CutPrefix(strings.ToLower(name), listenerPrefix)
	for ok && brokerIndex[rest] == nil {
		_, rest, ok = strings.Cut(rest, ".")
	}
	return ok
}

// listenerPrefixes returns what begins the names of each listener's own settings.
func listenerPrefixes(list []Listener) (prefixes []string) {
	for _, l := range list {
		prefixes = append(prefixes, listenerPrefix+strings.ToLower(KafkaListener(l.Name))+".")
	}
	return prefixes
}

// security assigns the settings of single listeners, removes those that no listener uses, and maps
// Kafka's keys for certificates.
func (t *translator) security() {
	list, err := parseListeners(cmp.Or(t.own["kafka"].Value, brokerIndex["kafka"].Default))
	if err != nil { // the key's own check reports the error
		list = nil
	}
	prefixes := append([]string{""}, listenerPrefixes(list)...)
	var ofKerberos []string
	for _, name := range slices.Sorted(maps.Keys(t.given)) {
		lower := strings.ToLower(name)
		if i := listenerOf(lower, prefixes[1:]); i >= 0 && strings.HasPrefix(lower[len(prefixes[1+i]):], "gssapi.") {
			ofKerberos = append(ofKerberos, name)
		} else if strings.HasPrefix(name, listenerPrefix) {
			t.ofListener(name, prefixes[1:])
		}
	}
	for _, name := range ofKerberos {
		t.ofKerberos(name, prefixes[1:])
	}
	t.unused(list)
	for _, prefix := range prefixes {
		if _, ok := t.own[prefix+"tls.client.ca"]; ok {
			t.derive(prefix+"ssl.client.auth", "required", prefix+"tls.client.ca")
		}
		t.issuerAuthorities(prefix, prefix+"sasl.jaas.config", t.own[prefix+"sasl.jaas.config"])
		for _, line := range kerberosLines(prefix, t.own[prefix+"sasl.jaas.config"].Value, prefix+"sasl.jaas.config") {
			t.derive(line.key, line.value, line.name)
		}
	}
	t.stores(list, prefixes[1:])
}

// issuerAuthorities translates the trust store named in an OAUTHBEARER login module. Kafka uses
// that store to verify the server that publishes the issuer's keys. The result reports whether the
// module names a trust store.
func (t *translator) issuerAuthorities(prefix, from string, module Setting) bool {
	options, err := JAASOptions(module.Value)
	file := options["ssl.truststore.location"]
	if err != nil || file == "" || !strings.Contains(module.Value, "OAuthBearerLoginModule") {
		return false
	}
	// Earlier releases read only PEM, and asked for IssuerCAKey next to a store. It still wins.
	if !strings.EqualFold(options["ssl.truststore.type"], "PEM") && t.given[IssuerCAKey].Value != "" {
		t.ignored = append(t.ignored, Ignored{Name: from, Place: module.Place, Why: "its trust store is overridden by " + IssuerCAKey})
		return true
	}
	t.derive(prefix+IssuerCAKey, file, from)
	t.derive(prefix+issuerPassword.Name, options["ssl.truststore.password"], from)
	return true
}

// ofListener normalizes the name of a setting for a single listener: the listener's name becomes
// lower case. Settings that are not about security apply to all listeners.
func (t *translator) ofListener(name string, prefixes []string) {
	setting := t.own[name]
	delete(t.own, name)
	lower := strings.ToLower(name)
	i := listenerOf(lower, prefixes)
	if i < 0 {
		t.ignored = append(t.ignored, Ignored{Name: name, Place: setting.Place, Why: "not a listener for clients"})
		return
	}
	key := lower[len(prefixes[i]):]
	if mechanism, rest, _ := strings.Cut(key, "."); slices.Contains(mechanisms, strings.ToUpper(mechanism)) {
		if rest == "sasl.jaas.config" && !strings.EqualFold(mechanism, Plain) {
			if !t.issuerAuthorities(prefixes[i], name, setting) {
				t.ignored = append(t.ignored, Ignored{Name: name, Place: setting.Place, Why: "connections between nodes do not use SASL"})
			}
			return
		}
		key = rest
	}
	k := brokerIndex[key]
	switch {
	case k == nil:
		why := unknownName
		if meant := misspelled(key, brokerIndex); meant != "" {
			why = fmt.Sprintf("no such key, did you mean %s?", meant)
		}
		t.ignored = append(t.ignored, Ignored{Name: name, Place: setting.Place, Why: why})
	case k.NoEffect != "" && !strings.HasPrefix(key, "ssl."):
		t.ignored = append(t.ignored, Ignored{Name: name, Place: setting.Place, Why: "no effect for a listener"})
	case strings.HasPrefix(key, "ssl.") || isSecurity(key):
		if other, ok := t.own[prefixes[i]+key]; ok && other.Value != setting.Value {
			t.fail(name, "set twice with different values, also in %s", other.Place)
			return
		}
		t.own[prefixes[i]+key] = setting
	default:
		if other, ok := t.own[key]; ok && other.Value != setting.Value {
			t.fail(name, "differs from %s (%s), but applies to all listeners", key, other.Place)
			return
		}
		t.own[key] = setting
	}
}

// listenerOf returns the index of the prefix with which a name begins, or -1. Variables are
// ambiguous: the listener SSL_HOST is spelled ssl.host, which also begins with the listener SSL.
// The prefix that is followed by a known key wins.
func listenerOf(name string, prefixes []string) int {
	found := -1
	for i, p := range prefixes {
		if !strings.HasPrefix(name, p) && !strings.HasPrefix(name, strings.ReplaceAll(p, "_", ".")) {
			continue
		}
		key := name[len(p):]
		if mechanism, rest, _ := strings.Cut(key, "."); slices.Contains(mechanisms, strings.ToUpper(mechanism)) {
			key = rest
		}
		if brokerIndex[key] != nil {
			return i
		}
		if found < 0 {
			found = i
		}
	}
	return found
}

// unused drops the ssl.* settings if no listener uses TLS, and the sasl.* settings if none uses
// SASL. If Kafka's setting "listeners" is absent, it drops nothing; it then only reports the unused
// settings that come from environment variables.
func (t *translator) unused(list []Listener) {
	encrypts := slices.ContainsFunc(list, func(l Listener) bool { return l.TLS })
	authenticates := slices.ContainsFunc(list, func(l Listener) bool { return l.SASL })
	ignore := t.ignore
	if len(t.clients) == 0 {
		ignore, encrypts = t.note, encrypts || strings.Contains(t.value("http")+t.value("schemas"), "https://")
	}
	for _, name := range slices.Sorted(maps.Keys(t.own)) {
		k := brokerIndex[name]
		switch {
		case k == nil || k.NoEffect != "" || len(t.clients) == 0 && !t.own[name].ofVariable():
		case strings.HasPrefix(name, "sasl.oauthbearer.") && t.value(SignOnClientKey) != "": // the console reads tokens
		case isStorePassword(name) && t.value("tls.cert")+t.value("cluster.tls.cert") != "": // other ports may use stores
		case strings.HasPrefix(name, "ssl.") && !encrypts:
			ignore(name, "no listener uses TLS")
		case strings.HasPrefix(name, "sasl.") && !authenticates:
			ignore(name, "no listener requires authentication")
		}
	}
}

// kafkaStore describes a key store or trust store of Kafka, and names the keys of chronik that are
// set to its file.
type kafkaStore struct {
	name string // the key prefix of the store, without .location or .type
	keys []string
}

var (
	keyStore   = kafkaStore{"ssl.keystore", []string{"tls.cert", "tls.key"}}
	trustStore = kafkaStore{"ssl.truststore", []string{"tls.client.ca"}}
)

// stores translates the key and trust stores. As in Kafka, each key of a listener falls back to the
// key for all listeners. Brokers of Kafka also have a trust store for connections to each other, so
// a trust store does not matter unless clients need a certificate.
func (t *translator) stores(list []Listener, prefixes []string) {
	const clientAuth = "ssl.client.auth"
	asks := func(auth string) bool { return auth != "" && !strings.EqualFold(strings.TrimSpace(auth), "none") }
	refused := map[string]bool{}
	for i, l := range list {
		if !l.TLS {
			continue
		}
		t.store(keyStore, prefixes[i], refused)
		auth := t.own[prefixes[i]+clientAuth].Value
		if !l.SASL {
			auth = cmp.Or(auth, t.own[clientAuth].Value)
		}
		if asks(auth) {
			t.store(trustStore, prefixes[i], refused)
		}
	}
	if slices.ContainsFunc(list, func(l Listener) bool { return l.TLS }) {
		// Any store that a listener cannot use has been reported above. Do not report stores that
		// no listener uses.
		refused[keyStore.name+".location"], refused[trustStore.name+".location"] = true, true
	}
	t.store(keyStore, "", refused)
	if asks(t.own[clientAuth].Value) {
		t.store(trustStore, "", refused)
	}
}

// store translates the key store or trust store that applies under a prefix to chronik's keys,
// unless they are already given. For an unsupported type, it reports an error, once for each
// setting; refused has those already reported.
func (t *translator) store(s kafkaStore, prefix string, refused map[string]bool) {
	given := func(key string) bool { return t.own[key].Value != "" && t.own[key].Place != basePlace }
	for _, p := range []string{prefix, ""} {
		if given(p + s.keys[0]) {
			return
		}
		from := p + s.name + ".location"
		location, ok := t.own[from]
		if !ok {
			continue
		}
		kind := strings.TrimSpace(cmp.Or(t.own[prefix+s.name+".type"].Value, t.own[s.name+".type"].Value, "JKS"))
		if slices.Contains([]string{"JKS", "PKCS12", "PEM"}, strings.ToUpper(kind)) {
			for _, key := range s.keys {
				if !given(p + key) {
					t.derive(prefix+key, location.Value, from)
				}
			}
		} else if !refused[from] {
			refused[from] = true
			t.fail(from, "only JKS, PKCS12 and PEM are supported, not %s: convert the store with keytool -importkeystore -deststoretype pkcs12", kind)
		}
		return
	}
}
