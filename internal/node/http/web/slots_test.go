package web

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// A read by the console or another node waits for a slot, but not for ever.
func TestInsideReadsWaitForASlot(t *testing.T) {
	for _, from := range []caller{{via: viaConsole}, {via: viaPeer}} {
		for busy, want := range map[time.Duration]int{slotWait / 2: http.StatusOK, 2 * slotWait: http.StatusServiceUnavailable} {
			synctest.Test(t, func(t *testing.T) {
				slow := new(Server).limited(Reads, func(http.ResponseWriter, *http.Request) { time.Sleep(busy) })
				read := func() int {
					w := httptest.NewRecorder()
					slow(w, httptest.NewRequestWithContext(as(t.Context(), from), http.MethodGet, "/v1/cluster", nil))
					return w.Code
				}
				for range insideMax {
					go read()
				}
				synctest.Wait()
				began := time.Now() // a read that gets a slot waits for one half, and works for the other
				if status := read(); status != want || time.Since(began) != slotWait {
					t.Errorf("via %v, with slots taken for %v: status %d after %v, want %d", from.via, busy, status, time.Since(began), want)
				}
				time.Sleep(busy) // until the other reads have ended
			})
		}
	}
}
