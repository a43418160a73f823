package cli

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/httpapi"
)

func TestNodeOverHTTPS(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{"node": 7}`)) }))
	defer server.Close()
	trusted := server.Client().Transport.(*http.Transport).TLSClientConfig
	var v httpapi.ClusterView
	if err := getNode(t.Context(), httpNode{Addr: server.URL, tls: trusted}, "/v1/cluster", &v); err != nil || v.Node != 7 {
		t.Errorf("node %d, %v", v.Node, err)
	}
	if err := getNode(t.Context(), httpNode{Addr: server.URL, tls: &tls.Config{}}, "/v1/cluster", &v); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("certificate of an unknown authority: %v", err)
	}
	// Without the prefix, the request is not encrypted.
	if err := getNode(t.Context(), httpNode{Addr: strings.TrimPrefix(server.URL, httpsPrefix)}, "/v1/cluster", &v); err == nil {
		t.Error("HTTP request to an HTTPS server succeeded")
	}
}

// With access control, nodes require a password for events as for other reads. A refusal ends the
// command at once.
func TestWatchLogsIn(t *testing.T) {
	var user, password string
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ = r.BasicAuth()
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer server.Close()
	c := &clusterFlags{clientFlags: &clientFlags{timeout: time.Minute}, http: []string{strings.TrimPrefix(server.URL, "http://")}}
	c.user, c.password = "alice", "secret"
	refused := (*refusedError)(nil)
	if err := (&watcher{flags: c, out: io.Discard, errs: io.Discard}).run(t.Context()); !errors.As(err, &refused) || user != "alice" || password != "secret" {
		t.Errorf("%v, user %q, password %q", err, user, password)
	}
}

// A refusal says that the command has kept its password from an unencrypted connection.
func TestWithheldPassword(t *testing.T) {
	t.Setenv(envPassword, "of alice")
	node := (&clientSecurity{user: "alice"}).loggedIn([]httpNode{{Addr: "node.example:6092"}})[0]
	w := httptest.NewRecorder()
	http.Error(w, `{"error": "no login"}`, http.StatusUnauthorized)
	if err := refusal(w.Result(), node); node.password != "" || !strings.Contains(err.Error(), "http=https://") {
		t.Errorf("password %q: %v", node.password, err)
	}
}
