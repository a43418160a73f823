package web

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestLargeAnswersWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, finish := &Server{opts: Options{Memory: 256 << 20}}, make(chan struct{})
		var begun, answered atomic.Int32
		count := func(r *http.Request) int { return LimitedTo(r, 50_000) }
		list := s.counted(count, func(w http.ResponseWriter, r *http.Request) {
			begun.Add(1)
			if count(r) > PageMax {
				<-finish
			}
			reply(w, http.StatusOK, "items")
		})
		read := func(via via, query string) {
			w := httptest.NewRecorder()
			list(w, httptest.NewRequestWithContext(as(t.Context(), caller{via: via}), http.MethodGet, "/"+query, nil))
			if w.Code == http.StatusOK {
				answered.Add(1)
			}
		}
		want := func(when string, wantBegun, wantAnswered int32) {
			t.Helper()
			synctest.Wait()
			if begun.Load() != wantBegun || answered.Load() != wantAnswered {
				t.Errorf("%s: %d answers are begun and %d sent, want %d and %d",
					when, begun.Load(), answered.Load(), wantBegun, wantAnswered)
			}
		}
		for range Reads.Size {
			go read(viaListener, "?limit=50000")
		}
		want("answers above the budget", 1, 0)
		go read(viaListener, "")
		want("a small one beside them", 2, 1)
		go read(viaPeer, "?limit=50000")
		want("one for another node", 3, 1)
		close(finish)
		want("in the end", 10, 10)
		if used := s.answers.own.Used() + s.answers.forwarded.Used(); used != 0 {
			t.Errorf("%d bytes stay reserved", used)
		}
	})
}
