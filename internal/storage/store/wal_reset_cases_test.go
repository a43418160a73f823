package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
)

// resetWithoutWAL kills the node, removes its whole WAL, and starts it twice after a reset.
func (n *twoDisks) resetWithoutWAL() {
	n.t.Helper()
	n.kill()
	n.must(wal.Remove(n.fs, path.Join(n.data, walDir)))
	_, err := ResetWAL(background, n.fs, n.data, true, false)
	n.must(err)
	n.must(n.open(n.fs, ""))
	n.stop()
	n.must(n.open(n.fs, ""))
}

// A mirror or a restore copies the gaps of a compacted topic.
func TestResetKeepsCompactedRanges(t *testing.T) {
	for _, count := range []int{3, 60} {
		withTwoDisks(t, fmt.Sprint(count), func(t *testing.T, n *twoDisks) {
			n.must(n.open(n.fs, ""))
			p := create(t, n.s, 1)
			for i := range count {
				if i == 1 {
					n.must(n.s.Checkpoint())
				}
				b := record.Batch(batch(4000, fmt.Sprint(i)))
				b.SetBaseOffset(kafka.Offset(10 * i))
				b.SetLeaderEpoch(0)
				_, err := p.AppendCompacted(&log.CompactedRange{From: p.LogEnd(), Next: b.NextOffset(), Batches: b})
				n.must(err)
				waitDurable(t, p)
			}
			want := content(t, p)
			n.resetWithoutWAL()
			if got := content(t, n.s.Partition(id(1))); !slices.Equal(got, want) {
				t.Errorf("records %v, want %v", got, want)
			}
		})
	}
}

// The records after a gap survive a reset that a power cut ends at any step.
func TestInterruptedResetKeepsRecordsAfterGap(t *testing.T) {
	for _, dir := range []string{"", "/wal"} {
		withTwoDisks(t, dir, func(t *testing.T, before *twoDisks) {
			before.startWith(dir)
			produce(t, before.s.Partition(id(1)), 1, 10, "changed")
			waitDurable(t, before.s.Partition(id(1)))
			before.write(3)
			name := before.s.wal.NeededFiles()[0]
			before.cutPower()
			file, err := vfs.ReadFile(before.fs, name)
			before.must(err)
			before.must(before.fs.Corrupt(name, int64(bytes.Index(file, []byte("changed"))), 1))
			for step, done := int64(1), false; !done; step++ {
				n := &twoDisks{t: t, fs: before.fs.Clone(), data: before.data}
				n.fs.KillAfter(step, rand.New(rand.NewPCG(1, 1)))
				_, err := ResetWAL(background, n.fs, n.data, true, false)
				done = err == nil
				n.cutPower()
				_, repeated := ResetWAL(background, n.fs, n.data, true, false) // it refuses a usable WAL
				for range 2 {
					if err := n.open(n.fs, ""); err != nil {
						t.Fatalf("step %d: %v; the second reset: %v", step, err, repeated)
					}
					p := n.s.Partition(id(1))
					if d := p.Damaged(); p.LogEnd() != 5 || len(d) != 1 || d[0].First != 1 || d[0].End != 2 {
						t.Errorf("step %d: the log ends at %d, damage %+v", step, p.LogEnd(), d)
					}
					n.stop()
				}
			}
		})
	}
}
