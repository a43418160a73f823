package web

import (
	"net/http"
	"runtime"
	"time"

	"chronik/internal/base/contain"
)

// The runtime samples contention only on request, because that costs CPU time at each wait. Its
// rates apply to the whole process, which can have several servers.
var samplers = map[string]*sampler{
	"/debug/pprof/mutex": {
		rate:    5, // one of five contended locks
		setRate: func(rate int) { runtime.SetMutexProfileFraction(rate) },
	},
	"/debug/pprof/block": {
		rate:    int(100 * time.Microsecond), // every wait of this length, and a share of shorter ones
		setRate: runtime.SetBlockProfileRate,
	},
}

// sampler keeps one kind of sampling on while any request needs it.
type sampler struct {
	rate    int
	setRate func(int)

	mu struct {
		contain.Mutex
		requests int
	}
}

func (s *sampler) addRequests(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.requests += n
	if s.mu.requests > 0 {
		s.setRate(s.rate)
	} else {
		s.setRate(0)
	}
}

// sampleContention turns sampling on while h serves a mutex or block profile with ?seconds=.
func sampleContention(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if s := samplers[r.URL.Path]; s != nil && r.FormValue("seconds") != "" {
			s.addRequests(1)
			defer s.addRequests(-1)
		}
		h(w, r)
	}
}
