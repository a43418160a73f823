package bucket

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// openObject returns a bucket in a store that answers each request for its only object with serve.
func openObject(t *testing.T, serve http.HandlerFunc) Bucket {
	setCredentials(t, "test", "test")
	return openStub(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"1"`)
		w.Header().Set("Last-Modified", "Thu, 24 Dec 2026 08:00:00 GMT")
		serve(w, r)
	}, Config{Region: "us-east-1"})
}

// TestDownloadResumes checks that a download continues from the byte that it has reached when
// connections break off and the store answers 503.
func TestDownloadResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := random(3 << 20)
		var mu sync.Mutex
		var ranges []string
		b := openObject(t, func(w http.ResponseWriter, r *http.Request) {
			asked := r.Header.Get("Range")
			mu.Lock()
			ranges = append(ranges, asked)
			n := len(ranges)
			mu.Unlock()
			if n%2 == 0 {
				w.WriteHeader(http.StatusServiceUnavailable)
				_, _ = io.WriteString(w, "<Error><Code>SlowDown</Code></Error>")
				return
			}
			var from, to int
			if _, err := fmt.Sscanf(asked, "bytes=%d-%d", &from, &to); err != nil || from != (n-1)/2<<20 {
				t.Errorf("request %d is for %q", n, asked)
			}
			w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", from, to, len(content)))
			w.Header().Set("Content-Length", fmt.Sprint(to+1-from))
			w.WriteHeader(http.StatusPartialContent)
			_, _ = w.Write(content[from : from+1<<20])
			if from+1<<20 < len(content) {
				_ = http.NewResponseController(w).Flush()
				panic(http.ErrAbortHandler)
			}
		})
		d := Download(t.Context(), b, "object", 0, int64(len(content)))
		defer func() { _ = d.Close() }()
		if got, err := io.ReadAll(d); err != nil || !bytes.Equal(got, content) {
			t.Errorf("read %d bytes, %v, with requests for %q", len(got), err, ranges)
		}
	})
}

// TestStoreIgnoresRanges checks that a store which always answers with the whole object is used for
// nothing else.
func TestStoreIgnoresRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := random(100_000)
		b := openObject(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", fmt.Sprint(len(content)))
			_, _ = w.Write(content)
		})
		for _, length := range []int64{1000, int64(len(content))} {
			d := Download(t.Context(), b, "object", 0, length)
			if got, err := io.ReadAll(d); err != nil || !bytes.Equal(got, content[:length]) {
				t.Errorf("the first %d bytes: %d, %v", length, len(got), err)
			}
			_ = d.Close()
		}
		d := Download(t.Context(), b, "object", 1000, 1000)
		defer func() { _ = d.Close() }()
		_, err := io.ReadAll(d)
		wantError(t, err, ErrMisconfigured, b, "object")
	})
}

// TestUnneededRest checks that a connection is used again if little of a response is not needed.
func TestUnneededRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		content := random(2 << 20)
		var mu sync.Mutex
		var clients []string
		b := openObject(t, func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			if !slices.Contains(clients, r.RemoteAddr) {
				clients = append(clients, r.RemoteAddr)
			}
			mu.Unlock()
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
		})
		for range 3 {
			d := Download(t.Context(), b, "object", 0, int64(len(content)))
			if _, err := io.ReadFull(d, make([]byte, len(content)-restMax)); err != nil {
				t.Fatal(err)
			}
			if err := d.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if len(clients) != 1 {
			t.Errorf("%d connections for three downloads", len(clients))
		}
	})
}
