package config

import (
	"strings"
	"testing"
)

func TestHTTPAddress(t *testing.T) {
	for set, want := range map[string]string{
		"http=none":                                   "",
		"http=0.0.0.0:1":                              "0.0.0.0:1",
		"http=https://h:1 tls.cert=c tls.key=k":       "https h:1",
		"http=https://h:1":                            "error: http=https://h:1 needs tls.cert and tls.key",
		"http=https://":                               "error: http: ",
		"http=https://none":                           "error: http: ",
		"http=ftp://h:1":                              "error: http: ",
		"http=h:1 http.admin.ca=c":                    "error: http.admin.ca needs TLS",
		"http=none http.admin.tokens=file":            "",
		"http=https://h:1 tls.cert=c http.admin.ca=c": "error: http=https://h:1 needs tls.cert and tls.key",
	} {
		c, err := Load(Sources{Set: strings.Fields(set)})
		got := ""
		switch {
		case err != nil:
			got = "error: " + err.Error()
		case c.HTTPS:
			got = "https " + c.HTTP
		default:
			got = c.HTTP
		}
		if got != want && (!strings.HasPrefix(want, "error: ") || !strings.Contains(got, strings.TrimPrefix(want, "error: "))) {
			t.Errorf("%s: %q, want %q", set, got, want)
		}
	}
}
