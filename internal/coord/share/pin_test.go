package share

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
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

// Each look at the window adopts new settings, which have to be stored before the partition can go.
func TestSettingsChangeDuringARequestWithoutASession(t *testing.T) {
	for _, writer := range []Writer{{ID: 1, Epoch: 1}, {ID: 1}} { // the second is fenced
		for at := range int32(20) {
			withRig(t, func(r *rig) {
				r.produce(1)
				r.set(func() { r.stored = State{End: 1}.AppendTo(nil) })
				_, err := r.service.Redeliver(r.t.Context(), testKey, &Redelivery{Writer: Writer{ID: 1, Epoch: 1}})
				r.is(err, nil)
				synctest.Wait()
				var looks atomic.Int32
				version := r.service.opts.ConfigVersion
				r.service.opts.ConfigVersion = func() int64 {
					if looks.Add(1) == at {
						r.set(func() { r.rules.MaxLocks++ })
					}
					return version()
				}
				request := &Redelivery{Letters: []Letter{letter(0, 0)}, Writer: writer}
				_, err = r.service.Redeliver(r.t.Context(), testKey, request)
				r.equal(errors.Is(err, kafka.ErrProducerFenced), writer.Epoch == 0)
				synctest.Wait()
				r.equal(r.service.Stats().Partitions, 0)
			})
		}
	}
}
