package harness

import (
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/testkit"
)

// NewClient returns a Kafka client in the test's sandbox.
func NewClient(t testing.TB, opts ...kgo.Opt) (*kgo.Client, error) {
	if dial := clitest.Sandbox(t).Dial; dial != nil {
		opts = append(opts, kgo.Dialer(dial))
	}
	return kgo.NewClient(opts...)
}

// DeadAddress is an address at which nothing listens in a bubble.
const DeadAddress = "127.0.0.1:1"

// Connect returns a Kafka client of the node at addr, which is closed at the end of the test.
func Connect(t testing.TB, addr string, opts ...kgo.Opt) *kgo.Client {
	client, err := NewClient(t, append(opts, kgo.SeedBrokers(addr))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

// HTTPClientOf returns a client of the HTTP API of node 1.
func HTTPClientOf(t testing.TB, client *kgo.Client) api.Client {
	req := admin.ConfigsRequest(kmsg.ConfigResourceTypeBroker, []string{"1"}, "http")
	resp, err := req.RequestWith(testkit.Context(t, time.Minute), client)
	if err != nil {
		t.Fatal(err)
	}
	return api.Client{Addr: *resp.Resources[0].Configs[0].Value, Dial: clitest.Sandbox(t).Dial}
}

// AwaitHealth waits until /v1/health at an HTTP address has a text, or no longer has it.
func AwaitHealth(t testing.TB, web, part string, has bool) {
	t.Helper()
	testkit.Eventually(t, "health with or without "+part, func() bool {
		resp, err := clitest.Client(t).Get("http://" + web + "/v1/health")
		if err != nil {
			return false
		}
		defer func() { _ = resp.Body.Close() }()
		body, _ := io.ReadAll(resp.Body)
		return resp.StatusCode == http.StatusOK && strings.Contains(string(body), part) == has
	})
}

// ProxyOf starts a proxy in front of a registry and returns its URL. If refuse returns a status
// other than 0 for a request, the proxy responds with that status instead.
func ProxyOf(t testing.TB, registry string, refuse func(*http.Request) int) string {
	to, _ := url.Parse(registry)
	proxy := &httputil.ReverseProxy{Transport: clitest.Client(t).Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(to)
		r.Out.Header.Del("Authorization")
	}}
	server := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status := refuse(r); status != 0 {
			w.WriteHeader(status)
		} else {
			proxy.ServeHTTP(w, r)
		}
	}))
	return server.URL
}
