package bucket

import (
	"errors"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// eachCall returns the errors of all kinds of calls for the object "a".
func eachCall(t *testing.T, b Bucket) map[string]error {
	errs := map[string]error{"list": nil}
	_, errs["read"] = ReadAll(t.Context(), b, "a", 100)
	_, errs["stat"] = b.Stat(t.Context(), "a")
	for _, err := range b.List(t.Context(), "", "") {
		errs["list"] = err
	}
	errs["create"] = Write(t.Context(), b, "b", []byte("x"))
	errs["delete"] = b.Delete(t.Context(), "a")
	errs["delete many"] = b.Delete(t.Context(), "a", "b")
	return errs
}

func TestResponsesOfAProxyAreAnOutage(t *testing.T) {
	for _, page := range []struct {
		status     int
		kind, body string
	}{
		{404, "text/plain", ""},
		{404, "text/plain", "404 page not found"},
		{404, "text/html", "<html><body>Not found</body></html>"},
		{200, "text/html", "<!DOCTYPE html><html><body>Back soon</body></html>"},
	} {
		proxy := func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Type", page.kind)
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			w.WriteHeader(page.status)
			_, _ = io.WriteString(w, page.body)
			return true
		}
		withAzure(t, func(t *testing.T, azure *azureMock) {
			s3 := &mock{}
			buckets := []Bucket{s3.open(t, elsewhere), azure.open(t, Config{})}
			for _, b := range buckets {
				put(t.Context(), t, b, "a", "x")
			}
			s3.hook = proxy
			azure.hook = proxy
			for _, b := range buckets {
				for call, err := range eachCall(t, b) {
					if !errors.Is(err, ErrUnavailable) {
						t.Errorf("%s, %v: %s: %v", b.Name(), page, call, err)
					}
				}
			}
		})
	}
}

func TestStatAsksForTheCauseOf404(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &mock{}
		b := m.open(t, elsewhere)
		put(t.Context(), t, b, "a", "x")
		m.hook = func(w http.ResponseWriter, _ *http.Request) bool {
			m.hook = nil
			w.WriteHeader(http.StatusNotFound)
			return true
		}
		if o, err := b.Stat(t.Context(), "a"); err != nil || o.Size != 1 {
			t.Errorf("after one 404 of a proxy: %+v, %v", o, err)
		}
		m.hook = func(w http.ResponseWriter, r *http.Request) bool {
			w.WriteHeader(http.StatusNotFound)
			return r.Method == http.MethodHead || refuse(w, http.StatusNotFound, "NoSuchBucket")
		}
		_, err := b.Stat(t.Context(), "a")
		wantError(t, err, ErrMisconfigured, b, "a")
	})
}

func TestPauseInMilliseconds(t *testing.T) {
	withAzure(t, func(t *testing.T, m *azureMock) {
		m.hook = func(w http.ResponseWriter, _ *http.Request) bool {
			m.hook = nil
			w.Header().Set("x-ms-retry-after-ms", "2500")
			return refuseAzure(w, http.StatusServiceUnavailable, "ServerBusy")
		}
		began := time.Now()
		put(t.Context(), t, m.open(t, Config{}), "a", "x")
		if took := time.Since(began); took != 2500*time.Millisecond {
			t.Errorf("retried after %v", took)
		}
	})
}
