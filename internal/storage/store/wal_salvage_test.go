package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// salvageModel is what a partition has acknowledged: a batch of one record for each offset.
type salvageModel struct {
	p         *Partition
	epoch     kafka.LeaderEpoch
	batches   [][]byte
	truncated bool
}

// step makes one durable change. All batches have few sizes, so that those of different generations
// often end at the same position.
func (m *salvageModel) step(t *testing.T, rng *rand.Rand) {
	p := m.p
	switch n := rng.IntN(30); {
	case n == 0:
		must(t, p.s.Checkpoint())
	case n == 1:
		m.epoch++
		must(t, p.StartEpoch(background, m.epoch))
	case n == 2 && p.LogEnd() > p.LogStart():
		to := p.LogEnd() - 1 - kafka.Offset(rng.Int64N(int64(p.LogEnd()-p.LogStart())))
		must(t, p.Truncate(background, to))
		m.epoch++
		m.batches, m.truncated = m.batches[:to], true
	default:
		var all []byte
		size := []int{2000, 2000, 2000, 9000}[rng.IntN(4)]
		for range 1 + rng.IntN(3) {
			b := record.Batch(batch(size, fmt.Sprint(m.epoch, " ", len(m.batches))))
			b.SetBaseOffset(kafka.Offset(len(m.batches)))
			b.SetLeaderEpoch(m.epoch)
			m.batches = append(m.batches, b)
			all = append(all, b...)
		}
		p.Follow(m.epoch)
		_, err := p.AppendReplicated(all, false)
		must(t, err)
		waitDurable(t, p)
	}
}

// check compares a partition after the reset with its model. lost are its operations that the WAL
// has lost.
func (m *salvageModel) check(t *testing.T, p *Partition, lost []operation) (damaged bool) {
	var served [][]byte
	for offset := kafka.Offset(0); p != nil && offset < p.LogEnd(); offset++ {
		b, _, err := readCopy(p, nil, offset, 1, p.LogEnd(), true)
		if err != nil {
			b, damaged = nil, true
		}
		served = append(served, b)
	}
	// A leader finds truncated batches only at the log's end.
	mayBeStale, stale := m.truncated && len(lost) > 0, false
	for i, b := range served {
		current := i < len(m.batches) && bytes.Equal(b, m.batches[i])
		stale = stale || b != nil && !current
		if stale && (current || !mayBeStale) {
			t.Fatalf("%s: the log is %s, want %s; lost: %+v", m.p.id, labels(served), labels(m.batches), lost)
		}
	}
	if mayBeStale {
		return damaged // it may be short, too
	}
	for i := range kafka.Offset(len(m.batches)) {
		has := func(op operation) bool { return op.first <= i && i < op.end }
		if (int(i) >= len(served) || served[i] == nil) && !slices.ContainsFunc(lost, has) {
			t.Fatalf("%s: offset %d is lost, but the WAL has lost only %+v", m.p.id, i, lost)
		}
	}
	return damaged
}

// labels lists the offset and leader epoch of batches.
func labels(batches [][]byte) (text string) {
	for _, b := range batches {
		if b == nil {
			text += "damaged "
		} else {
			text += fmt.Sprint(record.Batch(b).BaseOffset(), "@", record.Batch(b).LeaderEpoch(), " ")
		}
	}
	return text
}

// damageWAL changes a few adjacent groups, and returns the operations that are lost by that.
func damageWAL(t *testing.T, disk *vfstest.Mem, rng *rand.Rand) map[kafka.TopicPartition][]operation {
	dir := path.Join("data", walDir)
	c, err := readCheckpoint(disk, "data")
	must(t, err)
	before, err := wal.Salvage(disk, dir, c.from)
	must(t, err)
	in, err := wal.Inspect(disk, dir, c.from, nil)
	must(t, err)
	needed := slices.DeleteFunc(in.Files, func(f wal.FileInfo) bool { return !f.Needed || f.End <= 4096 })
	file := needed[rng.IntN(len(needed))]
	for at, n := 4096+rng.Int64N(file.End-4096), rng.IntN(200); at < file.End && n >= 0; at, n = at+64, n-1 {
		must(t, disk.Corrupt(file.Path, at, 1))
	}
	after, err := wal.Salvage(disk, dir, c.from)
	must(t, err)
	lost := map[kafka.TopicPartition][]operation{}
	for _, rec := range before {
		if !slices.ContainsFunc(after, func(r wal.Record) bool { return r.LSN == rec.LSN }) {
			op, _, err := decodeOperation(rec)
			must(t, err)
			lost[op.id] = append(lost[op.id], op)
		}
	}
	return lost
}

// resetAsAdvised resets the WAL of a member, and removes the directories that it distrusts.
func resetAsAdvised(t *testing.T, disk *vfstest.Mem) {
	for {
		_, err := ResetWAL(background, disk, "data", true, true)
		if err == nil {
			return
		}
		dir := regexp.MustCompile(`(?:lost a truncation of|files, move) ([^ ,]+)`).FindStringSubmatch(err.Error())
		if dir == nil {
			t.Fatal(err)
		}
		must(t, disk.Rename(dir[1], path.Join("data", path.Base(dir[1]))))
		must(t, disk.SyncDir(path.Dir(dir[1])))
	}
}

// After a power cut and damage in the WAL, a reset loses only the appends of the damaged groups.
func TestSalvageHistory(t *testing.T) {
	gaps := 0
	for seed := range testkit.Seeds(t, 300, 40) {
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Log("seed", seed)
				}
			}()
			rng, disk := rand.New(rand.NewPCG(seed, 106)), vfstest.NewMem(0)
			s, err := sectorOptions(disk).open()
			must(t, err)
			var models []*salvageModel
			for i := range 60 {
				if i%20 == 0 {
					models = append(models, &salvageModel{p: create(t, s, i)})
					must(t, models[i/20].p.StartEpoch(background, 0))
				}
				models[rng.IntN(len(models))].step(t, rng)
			}
			disk = disk.PowerLoss(rng)
			_ = s.Close()
			lost := damageWAL(t, disk, rng)
			if s, err = sectorOptions(disk.Clone()).open(); err == nil {
				must(t, s.Close())
				return // no needed group is damaged, or only the last ones
			}
			resetAsAdvised(t, disk)
			disk = disk.PowerLoss(rng)
			s, err = sectorOptions(disk).open()
			must(t, err)
			must(t, s.Close())
			s, err = sectorOptions(disk).open() // with a checkpoint of the new WAL
			must(t, err)
			defer s.Close()
			for _, m := range models {
				p := s.Partition(m.p.id)
				known := p != nil && len(p.Damaged()) > 0
				if m.check(t, p, lost[m.p.id]) && known {
					gaps++
				}
				if p != nil && !slices.Contains(s.Unsynced(), p.id.Topic) {
					t.Errorf("%s passes for complete", p.id)
				}
			}
		})
	}
	if t.Log(gaps, "logs continue after damage"); gaps == 0 {
		t.Error("the damage has missed")
	}
}
