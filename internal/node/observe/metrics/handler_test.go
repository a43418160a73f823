package metrics

import (
	"compress/gzip"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"chronik/internal/base/memory"
	"chronik/internal/base/record"
)

// Streamed series look exactly like those that Prometheus's library writes.
func TestStreamedGauges(t *testing.T) {
	const counted = "# HELP counted_total Help.\n# TYPE counted_total counter\ncounted_total{topic=\"t\"} 7\n"
	const odd = "a\"\\\n\xff"
	h := Handler("test", slog.New(slog.DiscardHandler), nil, func(out Samples) {
		out.Gauge("gathered", "Help.", 1<<40, "group", odd, "topic", "t")
		out.Gauges("streamed", "Help.", func(yield func(int64, []string) bool) { yield(1<<40, []string{odd, "t"}) }, "group", "topic")
		out.Counters("counted_total", "Help.", func(yield func(int64, []string) bool) { yield(7, []string{"t"}) }, "topic")
	})
	scrape := func(header, value string) string {
		r := httptest.NewRequest("GET", "/metrics", nil)
		r.Header.Set(header, value)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if value != "gzip" {
			return w.Body.String()
		}
		z, err := gzip.NewReader(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(z)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for _, encoding := range []string{"", "gzip", "gzip;q=0"} {
		text := scrape("Accept-Encoding", encoding)
		gathered, _, _ := strings.Cut(text[strings.Index(text, "# HELP gathered"):], "# HELP go_")
		if want := strings.ReplaceAll(gathered, "gathered", "streamed") + counted; !strings.HasSuffix(text, want) {
			t.Errorf("encoding %q: the scrape does not end with\n%s", encoding, want)
		}
	}
	const protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
	if text := scrape("Accept", protobuf+";q=0.7,text/plain;version=0.0.4;q=0.3"); !strings.HasPrefix(text, "# HELP") || !strings.HasSuffix(text, counted) {
		t.Error("a client that accepts both formats does not get text")
	}
	binary := scrape("Accept", protobuf)
	if !strings.Contains(binary, "streamed") || strings.Contains(binary, "# HELP") {
		t.Error("a scrape in Protobuf lacks the gauge, or has text")
	}
}

func TestScrapeIsPlainWithoutMemory(t *testing.T) {
	codecs := record.NewCodecs(memory.Least)
	h := Handler("test", slog.New(slog.DiscardHandler), codecs, func(Samples) {})
	scrape := func() *httptest.ResponseRecorder {
		r, w := httptest.NewRequest("GET", "/metrics", nil), httptest.NewRecorder()
		r.Header.Set("Accept-Encoding", "gzip")
		h.ServeHTTP(w, r)
		return w
	}
	var release func()
	for done, ok := codecs.TryStream(); ok; done, ok = codecs.TryStream() {
		release = done
	}
	if w := scrape(); w.Header().Get("Content-Encoding") != "" || !strings.Contains(w.Body.String(), "chronik_info") {
		t.Errorf("without memory: %v %.100q", w.Header(), w.Body)
	}
	release()
	for range 2 { // the first must return its memory
		if w := scrape(); w.Header().Get("Content-Encoding") != "gzip" {
			t.Errorf("with memory: %v", w.Header())
		}
	}
}

type goneClient struct{ http.ResponseWriter }

func (goneClient) Write([]byte) (int, error) { return 0, net.ErrClosed }

func TestAbandonedScrapeIsNoError(t *testing.T) {
	var logged strings.Builder
	h := Handler("test", slog.New(slog.NewTextHandler(&logged, nil)), record.NewCodecs(memory.Least), func(Samples) {})
	for _, encoding := range []string{"identity", "gzip"} {
		r := httptest.NewRequest("GET", "/metrics", nil)
		r.Header.Set("Accept-Encoding", encoding)
		h.ServeHTTP(goneClient{httptest.NewRecorder()}, r)
	}
	next := httptest.NewRecorder()
	h.ServeHTTP(next, httptest.NewRequest("GET", "/metrics", nil))
	if logged.Len() > 0 || !strings.Contains(next.Body.String(), `errors_total{cause="encoding"} 0`) {
		t.Errorf("the scrapes count as errors, and have logged:\n%.500s", logged.String())
	}
}
