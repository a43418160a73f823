//go:build integration

package restproxy

import (
	"io"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/producer"
)

// sender is a Client of which only the body is used.
type sender struct {
	Client
	io.Reader
}

func (s sender) Timestamp() time.Time { return time.Now() }

func (s sender) Size() producer.Size { return producer.Size{Claim: s} }
func (s sender) Grow(int64)          {}
func (s sender) ClusterID() string   { return "" }
func (s sender) Body() Body          { return s }
func (s sender) Release()            {}

// An empty record takes 3 bytes of a body, but about 100 once it is decoded.
func TestRecordsAreCountedBeforeTheyAreDecoded(t *testing.T) {
	list := "[" + strings.Repeat("{},", 500_000) + "{}]"
	for field, contentType := range map[string]string{"records": typeV2, "entries": typeV3} {
		w, r, serve := httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil), ProduceV2
		if r.Header.Set("Content-Type", contentType); contentType == typeV3 {
			serve = ProduceBatch
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		serve(w, r, sender{Reader: strings.NewReader(`{"` + field + `": ` + list + "}")})
		runtime.ReadMemStats(&after)
		allocated := int(after.TotalAlloc - before.TotalAlloc)
		if !strings.Contains(w.Body.String(), "not 500001") || allocated > 20*len(list) {
			t.Errorf("%s: %d bytes allocated for a body of %d: %s", field, allocated, len(list), w.Body)
		}
	}
}
