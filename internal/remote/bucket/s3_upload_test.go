package bucket

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
)

// jumpingClock moves on at once when somebody waits for it.
type jumpingClock struct {
	clock.System
	passed atomic.Int64 // nanoseconds
}

func (c *jumpingClock) Now() time.Time { return time.Unix(0, c.passed.Load()) }

func (c *jumpingClock) NewTimer(d time.Duration) clock.Timer {
	c.passed.Add(int64(d))
	return c.System.NewTimer(0)
}

// pacedReader needs a millisecond for each KB.
type pacedReader struct {
	io.Reader
	clock *jumpingClock
}

func (r *pacedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p[:min(len(p), 10_000)])
	r.clock.passed.Add(int64(n) * int64(time.Microsecond))
	return n, err
}

// TestPacedContent checks that content which is read slowly is also sent slowly, instead of in
// bursts.
func TestPacedContent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := random(2_000_000)
		b := openObject(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodHead || r.Method == http.MethodGet {
				refuse(w, http.StatusNotFound, "NoSuchKey")
				return
			}
			got, err := io.ReadAll(r.Body)
			sum := md5.Sum(content)
			if err != nil || !bytes.Equal(got, content) || r.Header.Get("Content-Md5") != base64.StdEncoding.EncodeToString(sum[:]) {
				t.Errorf("the store got %d bytes, %v, with the checksum %s", len(got), err, r.Header.Get("Content-Md5"))
			}
		})
		passed := &jumpingClock{}
		b.(*s3Bucket).clock, b.(*s3Bucket).overwriting = passed, true
		if err := b.Create(t.Context(), "fast", bytes.NewReader(content), int64(len(content))); err != nil {
			t.Fatal(err)
		}
		if d := time.Duration(passed.passed.Load()); d > 0 {
			t.Errorf("content that was there at once was delayed by %v", d)
		}
		if err := b.Create(t.Context(), "slow", &pacedReader{bytes.NewReader(content), passed}, int64(len(content))); err != nil {
			t.Fatal(err)
		}
		if d := time.Duration(passed.passed.Load()); d < 3800*time.Millisecond || d > 4*time.Second {
			t.Errorf("content that took 2 s to read was sent after %v, want nearly 4 s", d)
		}
	})
}

// Older releases of Ceph honour If-None-Match on a PUT, but not at the end of an upload in parts.
func TestStoreWithConditionsOnlyOnPut(t *testing.T) {
	m := &mock{hook: func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Has("uploadId") {
			r.Header.Del("If-None-Match")
		}
		return false
	}}
	b := m.open(t, Config{Region: "us-east-1"})
	first, second := strings.Repeat("1", PartSize+1), strings.Repeat("2", PartSize+1)
	put(t.Context(), t, b, "large", first)
	wantError(t, b.Create(t.Context(), "large", strings.NewReader(second), PartSize+1), ErrExists, b, "large")
	for key, o := range m.objects {
		if !strings.HasSuffix(key, "/large") || string(o.content) != first {
			t.Errorf("%s begins with %.1q", key, o.content)
		}
	}
}
