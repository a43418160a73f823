package tier

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A copy is emptied at offset 40, and the next leader's log has the offsets 0 to 49. If it has
// written them itself, after an unclean election, no deletion applies to them.
func TestCopyTakesOffsetsThatAreUsedAgain(t *testing.T) {
	for _, row := range []struct {
		before, after int // the records that are written before and after the election
		start         kafka.Offset
	}{{0, 50, 0}, {10, 40, 0}, {40, 10, 40}} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1)
			w.close() // no leader looks at the copy before it has all records
			w.backUp()
			w.produce(row.before, 0)
			err := w.controller.Execute(metadata.ChangeTier{
				Partition: w.id, LeaderEpoch: w.controller.Image().Partition(w.id).LeaderEpoch,
				Tier: metadata.Tier{Start: 40, End: 40, Copy: true},
			})
			if err != nil {
				t.Fatal(err)
			}
			w.elect(w.nodes[1])
			w.refresh()
			w.produce(row.after, 0)
			if _, err := w.leader().Seal(); err != nil {
				t.Fatal(err)
			}
			for _, n := range w.nodes {
				n.start()
			}
			defer w.close()
			w.pack()
			time.Sleep(time.Minute)
			w.wantRecords(row.start, 50)
		})
	}
}
