package store

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

var listedAt3 = erased.ListOf(erased.Range{From: 3, End: 4})

// withDeletedHead returns a log of one segment that starts at offset 2, and has a secret at 3.
func withDeletedHead(t *testing.T, s *Store) *Partition {
	p := create(t, s, 1)
	for _, value := range []string{"deleted-first", "deleted-second", "before", "secret", "after"} {
		commit(t, p, 0, time.Now(), "key-"+value, value)
	}
	must(t, p.SetLogStart(background, 2))
	must(t, s.Checkpoint())
	return p
}

func headFile(p *Partition, suffix string) string {
	return path.Join(p.s.partitionDir(p.id), fmt.Sprintf("%020d%s", 0, suffix))
}

// flipText damages the first segment within a text.
func flipText(t *testing.T, mem *vfstest.Mem, p *Partition, text string) {
	files, err := vfstest.ReadFiles(mem, "data")
	must(t, err)
	name := headFile(p, ".log")
	must(t, mem.Corrupt(name, int64(bytes.LastIndex(files[name], []byte(text))), 1))
}

func eraseListedOf(p *Partition) {
	p.s.EraseListed(background, maps.All(map[kafka.TopicPartition]erased.List{p.id: listedAt3}))
}

// wantIntact scrubs a log, and compares its values.
func wantIntact(t *testing.T, p *Partition, values ...string) {
	t.Helper()
	must(t, p.Scrub())
	if got, damage := content(t, p), p.log.Load().Damaged(); !slices.Equal(got, values) || len(damage) > 0 {
		t.Errorf("the log has %q, want %q; damage: %+v", got, values, damage)
	}
}

// No repair takes care of damage below the log's start, since no consumer can reach it.
func TestErasingPassesDamageInDeletedRecords(t *testing.T) {
	erasers := map[string]func(*Partition) (waiting string){
		"listed": func(p *Partition) string {
			eraseListedOf(p)
			return p.Unerased(listedAt3)
		},
		"head": func(p *Partition) string { return p.s.EraseHeads(background, []*Partition{p})[0].Waiting },
		"hourly": func(*Partition) string {
			time.Sleep(time.Hour)
			return ""
		},
	}
	for name, erase := range erasers {
		for _, damaged := range []string{"deleted-first", "deleted-second"} {
			for _, noticed := range []bool{false, true} {
				t.Run(fmt.Sprint(name, " ", damaged, " ", noticed), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { erasePastDamage(t, erase, damaged, noticed) })
				})
			}
		}
	}
}

func erasePastDamage(t *testing.T, erase func(*Partition) string, damaged string, noticed bool) {
	mem := vfstest.NewMem(0)
	s := reopen(t, mem, nil)
	defer func() { must(t, s.Close()) }()
	p := withDeletedHead(t, s)
	flipText(t, mem, p, damaged)
	if noticed {
		must(t, p.Scrub())
	}
	erase(p) // this attempt may only find the damage
	if waiting := erase(p); waiting != "" {
		t.Fatalf("it waits: %s", waiting)
	}
	want := []string{"before", "secret", "after"}
	if p.Unerased(listedAt3) == "" {
		want = []string{"before", "after"}
	}
	wantIntact(t, p, want...)
	must(t, s.Close())
	wantGone(t, mem, "deleted-")
	must(t, mem.Remove(headFile(p, ".index")))
	s = reopen(t, mem, nil)
	wantIntact(t, s.Partition(id(1)), want...)
}

func TestErasingPastDamageSurvivesPowerLoss(t *testing.T) {
	for step, finished := int64(0), false; !finished && !t.Failed(); step++ {
		synctest.Test(t, func(t *testing.T) {
			mem, rng := vfstest.NewMem(0), rand.New(rand.NewPCG(uint64(step), 0))
			s := reopen(t, mem, nil)
			p := withDeletedHead(t, s)
			flipText(t, mem, p, "deleted-second")
			must(t, p.Scrub())
			mem.KillAfter(step, rng)
			eraseListedOf(p)
			finished = p.Unerased(listedAt3) == ""
			after := mem.PowerLoss(rng)
			_ = s.Close() // its disk is dead
			s = reopen(t, after, nil)
			defer s.Close()
			p = s.Partition(id(1))
			eraseListedOf(p)
			eraseListedOf(p)
			wantIntact(t, p, "before", "after")
		})
	}
}

// Only the producer's marker is left, which has no sequence number.
func TestErasingPastDamageKeepsSequenceNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, nil)
		defer s.Close()
		p := create(t, s, 1)
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = 8, 0, 0, true
		b.Add(time.Now().UnixMilli(), nil, []byte("deleted"))
		marker := record.AppendEndTransaction(nil, 8, 0, record.EndTransaction{Type: record.ControlCommit}, 0)
		for _, batch := range [][]byte{b.Build(), marker} {
			_, err := p.Append(batch, 0, record.FromCoordinator)
			must(t, err)
		}
		commit(t, p, 0, time.Now(), "key", "kept")
		must(t, p.SetLogStart(background, 1))
		must(t, s.Checkpoint())
		flipText(t, mem, p, "deleted")
		must(t, p.Scrub())
		if head := s.EraseHeads(background, []*Partition{p})[0]; head.Waiting != "" {
			t.Fatal(head.Waiting)
		}
		b = record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = 8, 0, 1
		b.Add(time.Now().UnixMilli(), nil, []byte("next"))
		_, err := p.Append(b.Build(), 0, record.FromClient)
		must(t, err)
	})
}

// A new log has not synced its leader epochs, which prove the neighbours of a damaged batch intact.
func TestPowerLossKeepsKnownDamageNarrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, nil)
		p := withDeletedHead(t, s)
		flipText(t, mem, p, "secret")
		must(t, p.Scrub())
		after := mem.PowerLoss(nil)
		_ = s.Close() // its disk is dead
		s = reopen(t, after, nil)
		defer s.Close()
		p = s.Partition(id(1))
		logOf(p)
		if d := p.Damaged(); len(d) != 1 || d[0].First != 3 || d[0].End != 4 {
			t.Errorf("only offset 3 is damaged, but the log reports %+v", d)
		}
	})
}

// Without its index, a segment does not tell the rewrite which of its ranges is damaged.
func TestErasingReportsDamageThatOnlyAScrubLocates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, nil)
		p := withDeletedHead(t, s)
		for range 2 {
			_, err := p.Seal()
			must(t, err)
			commit(t, p, 0, time.Now(), "key", "later")
		}
		must(t, s.Close())
		s = reopen(t, mem, nil)
		defer s.Close()
		p = s.Partition(id(1))
		logOf(p)
		flipText(t, mem, p, "after")
		must(t, mem.Remove(headFile(p, ".index")))
		if eraseListedOf(p); len(p.Damaged()) == 0 {
			t.Errorf("no damage is reported; the erasure says: %s", p.Unerased(listedAt3))
		}
	})
}

// One checkpoint after the roll names the next segment, while the log's own synced state is still
// a position in the damaged one.
func TestCheckpointDuringReplacementNamesNoOldPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem(0)
		s := reopen(t, mem, func(o *testOptions) { o.NoBackground = true })
		p := withDeletedHead(t, s)
		commit(t, p, 0, time.Now(), "key", "last")
		flipText(t, mem, p, "deleted-second")
		must(t, p.Scrub())
		r, err := p.BeginReplacement(1)
		must(t, err)
		_, _, err = r.Missing()
		must(t, err)
		must(t, s.Checkpoint())
		from := s.wal.Durable()
		must(t, p.Replace(background, r))
		r.Close()
		must(t, s.writeCheckpoint(from)) // of a checkpoint that had synced the logs before the swap
		after := mem.Clone()
		must(t, s.Close())
		s = reopen(t, after, nil)
		defer s.Close()
		wantIntact(t, s.Partition(id(1)), "before", "secret", "after", "last")
	})
}
