package wal

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/vfstest"
)

func TestOnlyAHeavyLoadOnAFastDiskSparesTheCache(t *testing.T) {
	for name, c := range map[string]struct {
		diskRate int64
		pause    time.Duration // after each MiB
		spares   bool
	}{
		"heavy load, fast disk": {2e9, 0, true},
		"light load, fast disk": {2e9, 50 * time.Millisecond, false},
		"heavy load, slow disk": {250e6, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			disk := vfstest.NewMem(0)
			l := open(t, vfstest.NewLimited(disk, c.diskRate), func(o *Options) { o.FileSize = 64 << 20 })
			defer l.Close()
			for range 40 {
				commitBodies(t, l, 1, 1<<20)
				time.Sleep(c.pause)
			}
			if n := disk.WrittenDirectly(); l.SparesCache() != c.spares || (n > 10<<20) != c.spares {
				t.Errorf("%s: %d bytes were written directly", name, n)
			}
			time.Sleep(time.Second)
			if commitBodies(t, l, 1, 100); l.SparesCache() {
				t.Errorf("%s: the cache is still spared after the load", name)
			}
		})
	}
}

// The next group writes to that page, too, and would have to wait until it is read from the disk.
func TestPaddedPageIsNotWrittenDirectly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := withSpare(t, 256<<10)
		l := open(t, disk, func(o *Options) {
			o.FileSize, o.SparesCache = 256<<10, func() bool { return true }
		})
		defer l.Close()
		commitBodies(t, l, 1, 100)
		commitBodies(t, l, 1, 10*pageSize)
		if n := disk.WrittenDirectly(); n != 9*pageSize {
			t.Errorf("%d bytes of a group that touches 11 pages were written directly", n)
		}
	})
}

// Groups of odd sizes share blocks, and begin new files at places that were not foreseen.
func TestPowerLossWithDirectGroups(t *testing.T) {
	direct := func(o *Options) {
		o.FileSize, o.FilesMax, o.GroupBytesMax = 256<<10, 100, 64<<10
		o.SparesCache = func() bool { return true }
	}
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			rng, disk := rand.New(rand.NewPCG(seed, 0)), withSpare(t, 256<<10)
			faulty := vfstest.NewFault(disk, clock.System{})
			l := open(t, faulty, direct)
			var want []string
			total := int64(0)
			record := func() []byte {
				b := bytes.Repeat(fmt.Appendf(nil, "%3d", len(want)), 10_000+rng.IntN(20_000))
				want = append(want, string(b))
				return b
			}
			for range 12 {
				b := record()
				if _, err := l.Append(t.Context(), b); err != nil {
					t.Fatal(err)
				}
				total += int64(len(b))
			}
			if n := disk.WrittenDirectly(); n < total*3/4 {
				t.Errorf("seed %d: only %d of %d bytes were written directly", seed, n, total)
			}
			durable := len(want)
			release := faulty.Add(vfstest.Rule{Op: vfstest.OpSync, Hang: true})
			submitHead(t, l, record())
			submitHead(t, l, record())
			after := disk.PowerLoss(rng)
			release()
			_ = l.Close() // its process is dead
			l = open(t, after, direct)
			defer l.Close()
			got := replay(t, l, 0)
			if len(got) < durable || len(got) > durable+1 || !slices.Equal(got, want[:len(got)]) {
				t.Errorf("seed %d: %d records differ from the %d that were durable", seed, len(got), durable)
			}
		})
	}
}
