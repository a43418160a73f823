package table

import (
	"math/rand/v2"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
)

// TestSuspended: a coordinator that was suspended for days, between a commit and the search for old
// files, deletes nothing that others have written since.
func TestSuspended(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := &history{rng: rand.New(rand.NewPCG(2, 0)), bucket: buckettest.NewMem(clock.System{}, 2)}
		h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": "3600000"})
		suspended := h.start(1)
		h.produceSome()
		time.Sleep(90 * time.Minute)
		h.kill(1)
		for p := range int32(3) {
			h.lead(p, 2)
		}
		h.start(2)
		for range 5 {
			h.produceSome()
			time.Sleep(24 * time.Hour)
		}
		h.kill(2)
		suspended.mu.coordinators[topicID].maintain(testkit.Context(t, time.Hour))
		h.check(t)
	})
}
