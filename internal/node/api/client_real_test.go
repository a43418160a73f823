//go:build integration

package api

import (
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestNodeOverHTTPS(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{"node": 7}`)) }))
	defer server.Close()
	trusted := server.Client().Transport.(*http.Transport).TLSClientConfig
	var v ClusterView
	if err := (Client{Addr: server.URL, TLS: trusted}).Get(t.Context(), "/v1/cluster", &v); err != nil || v.Node != 7 {
		t.Errorf("node %d, %v", v.Node, err)
	}
	if err := (Client{Addr: server.URL, TLS: &tls.Config{}}).Get(t.Context(), "/v1/cluster", &v); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("certificate of an unknown authority: %v", err)
	}
	// Without the prefix, the request is not encrypted.
	err := Client{Addr: strings.TrimPrefix(server.URL, HTTPS)}.Get(t.Context(), "/v1/cluster", &v)
	if err == nil || !strings.Contains(err.Error(), "use "+server.URL) {
		t.Errorf("HTTP request to an HTTPS server: %v", err)
	}
}

func TestRefusals(t *testing.T) {
	for _, tt := range []struct {
		status     int
		body, want string
	}{
		{http.StatusNotFound, `{"error": "no such topic"}`, "no such topic"},
		{http.StatusUnauthorized, `{"error": "no login"}`, "the password was withheld"},
		{http.StatusUnauthorized, "<html>", "is it a chronik node"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, tt.body, tt.status)
		}))
		c := Client{Addr: server.Listener.Addr().String(), Unauthorized: "the password was withheld"}
		if err := c.Get(t.Context(), "/", nil); Status(err) != tt.status || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%d %s: %v", tt.status, tt.body, err)
		}
		server.Close()
	}
}

// A stream that breaks within an event continues after the last complete one.
func TestEventsContinue(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Last-Event-ID") == "4" {
			_, _ = io.WriteString(w, "id: 5\ndata: a\n\ndata: b\n\nid: 6\n")
		}
	}))
	defer server.Close()
	c, got := Client{Addr: server.Listener.Addr().String()}, ""
	each := func(data []byte) error { got += string(data); return nil }
	if last, err := c.Events(t.Context(), "4", each); err != nil || last != "5" || got != "ab" {
		t.Errorf("events %q, continue after %q: %v", got, last, err)
	}
	if last, err := c.Events(t.Context(), "5", each); !errors.Is(err, io.ErrUnexpectedEOF) || last != "5" {
		t.Errorf("empty stream: continue after %q: %v", last, err)
	}
}
