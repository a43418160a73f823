package config

import (
	"errors"
	"net/url"
)

// ChangesKey is the key that decides who may change the cluster, and produce, over HTTP.
const ChangesKey = "http.changes"

// HTTPChanges is a value of [ChangesKey].
type HTTPChanges int

// The values of [ChangesKey].
const (
	ChangesAuto   HTTPChanges = iota // users on encrypted or local connections; without security, local clients
	ChangesOn                        // all who may make the change over Kafka
	ChangesTokens                    // only owners of tokens and client certificates
	ChangesOff                       // nobody
)

// LoginFailuresKey is the key that limits failed logins.
const LoginFailuresKey = "http.login.failures.max"

// PublicURLKey is the key with the URL of a proxy in front of the HTTP listener.
const PublicURLKey = "http.public.url"

func httpChanges() Key {
	return oneOf(ChangesKey, []string{"auto", "on", "tokens", "off"},
		[]HTTPChanges{ChangesAuto, ChangesOn, ChangesTokens, ChangesOff},
		func(c *Config) *HTTPChanges { return &c.HTTPChanges },
		"Who may change the cluster and produce through /v1 and the console, as far as ACLs allow. "+
			"auto: users with TLS or on the node's host; without security, clients on the host of a loopback listener. "+
			"on: also users without TLS; without security, everyone. "+
			"tokens: only owners of http.admin.tokens and certificates of http.admin.ca, who also may with auto and on. "+
			"off: nobody. The default is tokens if a release before 0.9.0 has created the data directory.").own()
}

func publicURL() Key {
	return text(PublicURLKey, "", func(c *Config) *string { return &c.HTTPPublicURL }, checkPublicURL,
		"The URL at which a proxy serves the HTTP listener, such as https://example.com/chronik. The node then "+
			"accepts that host name, and gives clients no permissions for connecting from its own host.").own()
}

func checkPublicURL(value string) error {
	u, err := url.Parse(value)
	if value == "" || err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" &&
		u.User == nil && u.RawQuery == "" && u.Fragment == "" {
		return nil
	}
	return errors.New("want http:// or https://, a host, and optionally a port and a path")
}
