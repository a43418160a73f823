package store

import (
	"fmt"
	"math/rand/v2"
	"path"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// The kernel may fail to write dirty pages of an append, long before they are synced and while more
// partitions are written to than files may be open. Either the store fails, or the WAL still has
// all acknowledged records.
func TestFailedWritebackIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failed := 0
		for seed := range uint64(60) {
			if writebackHistory(t, seed) {
				failed++
			}
			if t.Failed() {
				t.Fatalf("seed %d", seed)
			}
		}
		if failed < 20 {
			t.Errorf("only %d stores noticed a failed writeback", failed)
		}
	})
}

func writebackHistory(t *testing.T, seed uint64) (noticed bool) {
	rng := rand.New(rand.NewPCG(seed, 1))
	mem := vfstest.NewMem(0)
	var fatal atomic.Bool
	change := func(o *testOptions) {
		o.Config.OpenFilesMax, o.NoBackground = 8, true
		o.Fatal = func(error) { fatal.Store(true) }
	}
	s := openStore(t, mem, change)
	const partitions = 20
	acked := make([][]string, partitions)
	for n := range partitions {
		create(t, s, n)
	}
	for range 150 {
		n := rng.IntN(partitions)
		p := s.Partition(id(n))
		value := fmt.Sprint(len(acked[n]))
		if _, err := p.Append(batch(10+rng.IntN(4000), value), 0, record.FromClient); err != nil {
			break
		}
		if s.wal.WaitDurable(background, s.wal.Next()-1) != nil {
			break
		}
		acked[n] = append(acked[n], value)
		if rng.IntN(10) == 0 {
			loseWriteback(t, mem, rng, "data")
		}
		if rng.IntN(30) == 0 && s.Checkpoint() != nil {
			break
		}
	}
	noticed = fatal.Load()
	after := mem.PowerLoss(rng)
	_ = s.Close()
	s = openStore(t, after, nil)
	defer s.Close()
	for n := range partitions {
		got := content(t, s.Partition(id(n)))
		if len(got) < len(acked[n]) || fmt.Sprint(got[:len(acked[n])]) != fmt.Sprint(acked[n]) {
			t.Errorf("partition %d has %v, acknowledged were %v (the store failed: %v)", n, got, acked[n], noticed)
		}
	}
	return noticed
}

// loseWriteback makes the kernel fail to write a file with dirty pages.
func loseWriteback(t *testing.T, mem *vfstest.Mem, rng *rand.Rand, dir string) (lost bool) {
	names, err := mem.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, i := range rng.Perm(len(names)) {
		name := path.Join(dir, names[i])
		if info, err := mem.Stat(name); err != nil {
			t.Fatal(err)
		} else if info.Dir {
			lost = loseWriteback(t, mem, rng, name)
		} else if lost, err = mem.FailWriteback(name); err != nil {
			t.Fatal(err)
		}
		if lost {
			return true
		}
	}
	return false
}
