//go:build integration

package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"

	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

// TestCompactionCrashes kills the process at each file operation of two compactions with concurrent
// appends, with and without a power loss. Durable keys keep their values, no temporary files
// remain, and compaction continues.
func TestCompactionCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seeds := 3
		if testing.Short() {
			seeds = 1
		}
		finished := 0
		for at := int64(1); finished < seeds; at++ {
			finished = 0
			for seed := range seeds {
				if !compactAndDie(t, at, uint64(seed)) {
					finished++
				}
			}
			if t.Failed() {
				t.Fatalf("killed at operation %d", at)
			}
		}
	})
}

// compactAndDie returns false if the process finished everything before the kill.
func compactAndDie(t *testing.T, at int64, seed uint64) (died bool) {
	rng := rand.New(rand.NewPCG(seed, uint64(at)))
	fs := vfstest.NewMem(0)
	s := openStore(t, fs, compacted)
	p := create(t, s, 1)
	deleted := map[string]bool{}
	for i := range 400 {
		key := fmt.Sprint("k", rng.IntN(15))
		value := fmt.Sprint("v", i, strings.Repeat("x", rng.IntN(60)))
		if deleted[key] = rng.IntN(5) == 0; deleted[key] {
			value = ""
		}
		put(t, p, key, value)
	}
	waitDurable(t, p)
	p.SetHighWatermark(p.LogEnd())
	before, _ := foldKeys(t, p)
	end := p.LogEnd()
	reconfigured := s.o.Config.Topic
	reconfigured.DeleteRetentionMillis = 0 // the second compaction removes tombstones
	p.reconfigure(reconfigured)
	fs.KillAfter(at, rng)
	s.Clean()
	for range 60 {
		b := record.NewBuilder()
		b.Add(1000, []byte("later"), []byte(strings.Repeat("y", 100)))
		if _, err := p.Append(b.Build(), 0, record.FromClient); err != nil {
			break
		}
	}
	p.SetHighWatermark(p.LogEnd())
	s.Clean()
	select {
	case <-fs.Died():
		died = true
	default:
	}
	if seed%3 == 0 {
		fs = fs.Kill()
	} else {
		fs = fs.PowerLoss(rng)
	}
	s.Close()
	verifyStore(t, fs.Clone())
	s = openStore(t, fs, compacted)
	p = s.Partition(id(1))
	if p == nil {
		t.Fatal("the partition is missing")
	}
	check := func(what string) {
		t.Helper()
		after, _ := foldKeys(t, p)
		delete(after, "later")
		if p.LogEnd() < end || !maps.Equal(before, after) {
			t.Errorf("%s: killed at operation %d of seed %d: end %d, was %d:\n%v\n%v", what, at, seed, p.LogEnd(), end, after, before)
		}
		names, err := fs.ReadDir(s.partitionDir(id(1)))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if strings.HasSuffix(name, ".cleaned") || strings.HasSuffix(name, ".tmp") || name == "swap" {
				t.Errorf("%s: killed at operation %d of seed %d: %s remains", what, at, seed, name)
			}
		}
	}
	check("reopened")
	p.reconfigure(reconfigured)
	for range 60 {
		put(t, p, "later", strings.Repeat("z", 100))
	}
	waitDurable(t, p)
	p.SetHighWatermark(p.LogEnd())
	if !s.Clean() {
		t.Errorf("killed at operation %d of seed %d: compaction does not continue", at, seed)
	}
	check("compacted again")
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	verifyStore(t, fs)
	return died
}
