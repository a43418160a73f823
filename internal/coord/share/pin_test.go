package share

import (
	"sync"
	"testing"
	"testing/synctest"
)

// Without a session, only the requests keep a partition in memory. The end of its load, of a write
// or of another request can come at any moment, and must not fail a request that has just begun.
func TestRequestsWithoutASession(t *testing.T) {
	withRig(t, func(r *rig) {
		r.produce(2)
		r.set(func() { r.stored = State{End: 1}.AppendTo(nil) })
		skip := func() error {
			_, err := r.service.Skip(r.t.Context(), Skip{Key: testKey, Offset: 1, DryRun: true})
			return err
		}
		redeliver := func() error {
			_, err := r.service.Redeliver(r.t.Context(), testKey, &Redelivery{Letters: []Letter{letter(0, 0)}})
			return err
		}
		var requests sync.WaitGroup
		for _, request := range []func() error{skip, redeliver, skip, redeliver} {
			requests.Go(func() {
				for range 5000 {
					if err := request(); err != nil {
						r.t.Error(err)
						return
					}
				}
			})
		}
		requests.Wait()
		synctest.Wait()
		r.equal(len(r.service.mu.queues), 0)
		r.equal(len(r.service.mu.pins), 0)
	})
}
