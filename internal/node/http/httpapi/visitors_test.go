package httpapi

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/http/console"
	"chronik/internal/testing/testkit"
)

// withSecret is metadata with the cluster's secret, which sessions need.
type withSecret struct{ Metadata }

func (m withSecret) Image() *metadata.Image {
	img := m.Metadata.Image()
	created := &pb.SecretCreated{Secret: make([]byte, metadata.SecretBytes)}
	img, _ = img.Apply(img.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_SecretCreated{SecretCreated: created}}}})
	return img
}

func TestLiveViewEndsWithSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		c := s.components.Load()
		c.Metadata = withSecret{c.Metadata}
		mux := http.NewServeMux()
		mux.HandleFunc("GET /v1/stream", func(_ http.ResponseWriter, r *http.Request) {
			if err := os.WriteFile(s.opts.Tokens, nil, 0o600); err != nil {
				t.Error(err)
			}
			<-r.Context().Done()
		})
		node, browser := visitors{s, s.guarded(mux, map[string]bool{"GET /v1/stream": true})}, sent()
		session, err := node.Login(browser, "", "token-of-alice-20-bytes")
		if err != nil {
			t.Fatal(err)
		}
		browser.AddCookie(&http.Cookie{Name: console.SessionCookie, Value: session})
		v, err := node.Visitor(browser)
		if err != nil || v.Name() != "alice" {
			t.Fatalf("visitor %v, %v", v, err)
		}
		ctx, w := testkit.Context(t, time.Minute), httptest.NewRecorder()
		if v.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "/v1/stream", nil)); ctx.Err() != nil || w.Code != 200 {
			t.Errorf("status %d; the stream has outlived the token: %v", w.Code, ctx.Err())
		}
	})
}

// The first page loads the lags in another goroutine.
func TestPanicBehindConsole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		s := guardedServer(t)
		s.opts.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r, w := httptest.NewRequest(http.MethodGet, "http://127.0.0.1"+console.Path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer token-of-alice-20-bytes")
		s.withConsole(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a bug") })).ServeHTTP(w, r)
		if page := w.Body.String(); !strings.Contains(page, "The request has failed") || strings.Contains(page, "a bug") {
			t.Errorf("the page: %s", page)
		}
		if !strings.Contains(log.String(), `path=/v1/consumer-groups panic="a bug"`) {
			t.Errorf("the log: %s", &log)
		}
	})
}
