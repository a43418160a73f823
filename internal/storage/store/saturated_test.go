package store

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// saturation is a store on a limited disk, with producers.
type saturation struct {
	s          *Store
	disk       *vfstest.Limited
	partitions []*Partition
	stored     atomic.Int64 // bytes that were appended
	stop       atomic.Bool
	producers  sync.WaitGroup
}

// newSaturation opens a store with the default sizes, on a disk of 25 MB/s.
func newSaturation(t *testing.T, partitions int, change func(*config.Config)) *saturation {
	l := &saturation{disk: vfstest.NewLimited(vfstest.NewMem(0), 25e6)}
	l.s = openStore(t, l.disk, func(o *testOptions) {
		o.Config = config.Default()
		if change != nil {
			change(o.Config)
		}
	})
	for n := range partitions {
		l.partitions = append(l.partitions, create(t, l.s, n))
	}
	return l
}

// request appends a batch to each partition, and returns a function that waits for them. Both
// report whether the store is alive.
func (l *saturation) request(partitions []*Partition, next func() []byte) (wait func() bool) {
	var results []Result
	for _, p := range partitions {
		b := next()
		r, err := p.Append(b, 0, record.FromClient)
		if err != nil {
			return func() bool { return false }
		}
		l.stored.Add(int64(len(b)))
		results = append(results, r)
	}
	return func() bool {
		limit := testkit.NewLimit(time.Minute)
		for i, p := range partitions {
			for ; p.DurableEnd() < results[i].EndOffset(); time.Sleep(2 * time.Millisecond) {
				if l.s.failed() != nil || limit.Over() {
					return false
				}
			}
		}
		return true
	}
}

// produce starts producers that have several requests in flight, each with batches for wide
// partitions.
func (l *saturation) produce(producers, inFlight, wide, batchBytes int) {
	for i := range producers {
		b, at := batch(batchBytes, "v"), i*len(l.partitions)/producers
		l.producers.Go(func() {
			var waits []func() bool
			for !l.stop.Load() {
				partitions := make([]*Partition, wide)
				for j := range partitions {
					partitions[j] = l.partitions[at%len(l.partitions)]
					at++
				}
				time.Sleep(time.Millisecond) // the request's way to the node
				if waits = append(waits, l.request(partitions, func() []byte { return b })); len(waits) < inFlight {
					continue
				}
				if !waits[0]() {
					return
				}
				waits = waits[1:]
			}
		})
	}
}

// addQuiet adds partitions with one small durable record each.
func (l *saturation) addQuiet(t *testing.T, n int) (quiet []*Partition) {
	for i := range n {
		quiet = append(quiet, create(t, l.s, len(l.partitions)+i))
		produce(t, quiet[i], 0, 200, "quiet")
	}
	for _, p := range quiet {
		waitDurable(t, p)
	}
	return quiet
}

// endLoad stops the producers, and waits for their records.
func (l *saturation) endLoad(t *testing.T) {
	l.stop.Store(true)
	l.producers.Wait()
	for _, p := range l.partitions {
		waitDurable(t, p)
	}
}

func TestBytesWrittenOnSaturatedDisk(t *testing.T) {
	for _, c := range []struct {
		name             string
		partitions, wide int
		quiet            int
		once             bool
		most             float64 // bytes written per byte
	}{
		{"400 KB wait for each partition", 100, 64, 0, true, 1.2},
		{"beside quiet partitions", 100, 64, 300, true, 1.2},
		{"few partitions", 16, 16, 0, true, 1.2},
		{"little in flight", 100, 1, 0, false, 2.15},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newSaturation(t, c.partitions, nil)
				defer l.s.Close()
				l.addQuiet(t, c.quiet)
				l.produce(8, 5, c.wide, 16_000)
				time.Sleep(6 * time.Second)
				if got := float64(l.disk.Written.Load()) / float64(l.stored.Load()); got > c.most {
					t.Errorf("%.2f bytes written per byte, want at most %.2f", got, c.most)
				}
				l.endLoad(t)
				if syncs := l.s.wal.Stats().ReferenceSyncs; (syncs > 0) != c.once {
					t.Errorf("%d syncs of referenced segments", syncs)
				}
			})
		})
	}
}

// A backlog is for a disk that producers wait for, however fast it is.
func TestBacklogOnlyWhereTheDiskSetsThePace(t *testing.T) {
	for _, c := range []struct {
		name       string
		disk, load int64 // bytes per second
		want       bool
	}{
		{"a cloud disk", 250e6, 250e6, true},
		{"a fast disk with time to spare", 1500e6, 250e6, false},
		{"a saturated fast disk", 800e6, 800e6, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newSaturation(t, 100, nil)
				defer l.s.Close()
				l.disk.BytesPerSecond.Store(c.disk)
				// Busy processors let appends through in bursts, which fill the groups.
				const burst = 1000
				b := batch(16_000, "v")
				for range 5 {
					next := time.Now().Add(time.Duration(burst*len(b)) * time.Second / time.Duration(c.load))
					l.request(slices.Repeat(l.partitions, burst/len(l.partitions)), func() []byte { return b })
					time.Sleep(time.Until(next))
				}
				l.endLoad(t)
				if syncs := l.s.wal.Stats().ReferenceSyncs; (syncs > 0) != c.want {
					t.Errorf("%d syncs of referenced segments", syncs)
				}
			})
		})
	}
}

// A producer that awaits each acknowledgement waits no longer than with copies of everything. Once
// the load is gone, all appends are copied again.
func TestLightProducerOnSaturatedDisk(t *testing.T) {
	longest := func(referenceBytes int64) (longest time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			l := newSaturation(t, 100, func(c *config.Config) { c.WALReferenceMinBytes = referenceBytes })
			defer l.s.Close()
			light := create(t, l.s, 100)
			l.produce(8, 5, 64, 16_000)
			time.Sleep(2 * time.Second)
			for end := time.Now().Add(3 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				began := time.Now()
				produce(t, light, 0, 70_000, "light")
				waitDurable(t, light)
				longest = max(longest, time.Since(began))
			}
			l.endLoad(t)
			before := l.s.wal.Stats().ReferenceSyncs
			for _, p := range l.partitions {
				produce(t, p, 0, 100_000, "after the load")
				waitDurable(t, p)
			}
			if syncs := l.s.wal.Stats().ReferenceSyncs - before; syncs > 3 {
				t.Errorf("%d of 100 appends after the load were stored by reference", syncs)
			}
		})
		return longest
	}
	if once, twice := longest(config.Default().WALReferenceMinBytes), longest(1<<40); once > twice {
		t.Errorf("a light producer waits for up to %v, and for %v if everything is copied", once, twice)
	}
}

// TestCrashesOnSaturatedDisk is like TestCrashes, with changes that come faster than the disk takes
// them. Appends go to the segments' tails, so only a backlog stores them by reference.
func TestCrashesOnSaturatedDisk(t *testing.T) {
	runs, referenced := 0, 0
	for seed := range testkit.Seeds(t, 40, 20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newCrashHistory(t, seed, true)
				for range 4 {
					h.live()
					if runs++; h.s.wal.Stats().ReferenceSyncs > 0 {
						referenced++
					}
					h.crash()
				}
				h.s.Close()
			})
		})
	}
	if runs >= 40 && referenced < runs/3 {
		t.Errorf("only %d of %d processes had a backlog", referenced, runs)
	}
}

// TestCrashesWithDirectWrites does the same while the WAL and the tails are written directly. The
// backlog then refers to bytes that a kill loses.
func TestCrashesWithDirectWrites(t *testing.T) {
	for seed := range testkit.Seeds(t, 40, 15) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newCrashHistory(t, seed, true)
				h.direct = true
				for lives := 0; lives < 4 || h.fs.WrittenDirectly() < 500<<10; lives++ {
					if lives == 100 {
						t.Fatal("too little is written directly")
					}
					h.live()
					h.crash()
				}
				h.s.Close()
			})
		})
	}
}

// flood appends to all partitions for a while, at twice the rate of the disk.
func (h *crashHistory) flood() bool {
	for range 60 + h.rng.IntN(100) {
		n := h.rng.IntN(len(h.models))
		if p := h.s.Partition(id(n)); p != nil && !h.appendSized(h.models[n], p, 2000+h.rng.IntN(4000)) {
			return false
		}
		time.Sleep(20 * time.Microsecond)
	}
	return true
}
