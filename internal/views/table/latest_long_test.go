//go:build integration

package table

import (
	"errors"
	"sync"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
)

// Two nodes both take themselves for the coordinator. Each is killed or suspended, for up to an
// hour, at a random call for the second table, while the other one commits and deletes. The table
// must be whole and right at all times, and no file may stay behind.
func TestLatestWithTwoMortalCoordinators(t *testing.T) {
	for seed := range testkit.Seeds(t, 4, 1) {
		bubble(t, func(t *testing.T) {
			h := newKeyed(t, seed, "60000")
			var late sync.WaitGroup
			nodes, views := [2]*cluster{}, [2]*mortal{}
			h.produceSome()
			running := [2]*process{}
			for i := range nodes {
				c := *h.cluster
				c.meta, c.isolated = clustertest.NewMetadata(h.meta.Image()), errors.New("no controller")
				c.view = func(kafka.BrokerID) bucket.Bucket {
					views[i] = newMortal(h.bucket, &late)
					return views[i]
				}
				nodes[i], running[i] = &c, c.start(1)
			}
			time.Sleep(time.Minute)
			for range 12 {
				i, how := h.rng.IntN(2), ending(h.rng.IntN(int(endings)))
				calls := []string{"/latest/", "/latest/data/", "/latest/metadata/v", "/latest/metadata/snap-", "/latest/metadata/version", "-for"}
				minutes := []int{1, 20, 60}[h.rng.IntN(3)]
				views[i].doom(calls[h.rng.IntN(len(calls))], how, time.Duration(minutes)*time.Minute)
				for range minutes/4 + 2 {
					h.produceSome()
					time.Sleep(4*time.Minute + time.Duration(h.rng.Int64N(int64(time.Second))))
					h.checkLatest(false)
				}
				running[i].stop()
				running[i] = nodes[i].start(1)
			}
			late.Wait()
			time.Sleep(3 * time.Hour)
			h.checkLatest(true)
			h.checkTidy()
			if t.Failed() {
				t.Fatalf("seed %d", seed)
			}
		})
	}
}
