package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/wal"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// sectorImage is a data directory after the end of a process. Partition 1 has small and large
// batches of one record each, in transactions and outside, on both sides of a checkpoint.
type sectorImage struct {
	disk    *vfstest.Mem
	end     string // "stop", "kill" or "power"
	batches []storedBatch
	aborted []log.AbortedTransaction
	repeat  []byte // the last batch of an idempotent producer
}

type storedBatch struct {
	bytes []byte
	file  string
	at    int64
}

func sectorOptions(fs vfs.FS) testOptions {
	c := testConfig()
	c.Transactions.Verify, c.Topic.SegmentBytes, c.WALReferenceSyncs = false, 48<<10, 0
	return testOptions{Options: Options{FS: fs, Dir: "data", NodeID: 1, Config: c, Fatal: func(error) {}}}
}

func newSectorImage(t *testing.T, seed uint64, end string) *sectorImage {
	m := &sectorImage{disk: vfstest.NewMem(0), end: end}
	rng := rand.New(rand.NewPCG(seed, 106))
	s, err := sectorOptions(m.disk).open()
	must(t, err)
	p, other := create(t, s, 1), create(t, s, 2)
	add := func(b []byte, origin record.Origin) {
		_, err := p.Append(b, p.Epoch().Epoch, origin)
		must(t, err)
		waitDurable(t, p)
		m.batches = append(m.batches, storedBatch{bytes: b})
	}
	for i := range 45 {
		if i%20 == 0 {
			must(t, p.StartEpoch(background, kafka.LeaderEpoch(i/20)))
		}
		if i == 25 {
			must(t, s.Checkpoint())
			produce(t, other, 0, 100, "other")
		}
		b := record.NewBuilder()
		b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, int32(i)
		size := []int{300, 700, 1000, 1500, 5000, 9000}[rng.IntN(6)] + rng.IntN(200)
		b.Add(int64(1000+i), nil, bytes.Repeat([]byte{byte('A' + i)}, size))
		m.repeat = b.Build()
		add(bytes.Clone(m.repeat), record.FromClient)
		if i%5 == 1 {
			tx := record.NewBuilder()
			tx.ProducerID, tx.ProducerEpoch, tx.BaseSequence, tx.Transactional = 8, 0, int32(i/5), true
			tx.Add(1000, nil, []byte("undone"))
			add(tx.Build(), record.FromClient)
		}
		if i%5 == 4 {
			add(record.AppendEndTransaction(nil, 8, 0, record.EndTransaction{Type: record.ControlAbort}, 1000),
				record.FromCoordinator)
		}
	}
	m.aborted, err = logOf(p).AbortedTransactions(0, p.LogEnd())
	must(t, err)
	m.locate(t, s)
	switch end {
	case "kill": // then the disk is mounted again, so that reads reach it
		m.disk = m.disk.Kill()
	case "power":
		m.disk = m.disk.PowerLoss(rng)
	}
	if err := s.Close(); end == "stop" {
		must(t, err)
	}
	return m
}

func (m *sectorImage) locate(t *testing.T, s *Store) {
	time.Sleep(3 * time.Second) // the tail in memory is written
	files, err := vfstest.ReadFiles(m.disk, s.partitionDir(id(1)))
	must(t, err)
	for i := range m.batches {
		b := &m.batches[i]
		b.file = files.Holding(string(b.bytes))[0]
		b.at = int64(bytes.Index(files[b.file], b.bytes))
	}
}

// unreadable returns the offsets that are refused. It fails if others have wrong bytes.
func (m *sectorImage) unreadable(t *testing.T, p *Partition) (offsets []int) {
	t.Helper()
	if p.LogEnd() < kafka.Offset(len(m.batches)) {
		t.Fatalf("the log ends at %d, want %d", p.LogEnd(), len(m.batches))
	}
	for i, want := range m.batches {
		got, _, err := readCopy(p, nil, kafka.Offset(i), 1, p.LogEnd(), true)
		if err != nil {
			offsets = append(offsets, i)
		} else if !bytes.Equal(got, want.bytes) {
			t.Fatalf("offset %d at byte %d: %d other bytes, want %d; %.24x", i, want.at, len(got), len(want.bytes), got)
		}
	}
	return offsets
}

// onlyIn fails unless all refused batches have bytes in the sector, and are reported.
func (m *sectorImage) onlyIn(t *testing.T, p *Partition, sector vfstest.Sector) (refused int) {
	t.Helper()
	offsets := m.unreadable(t, p)
	for _, i := range offsets {
		if b := m.batches[i]; !sector.Overlaps(b.file, b.at, b.at+int64(len(b.bytes))) {
			t.Fatalf("offset %d at byte %d of %s is refused; damage: %+v", i, b.at, path.Base(b.file), p.Damaged())
		}
	}
	if len(offsets) > 0 != (len(p.Damaged()) > 0) {
		t.Fatalf("offsets %v are refused; damage: %+v", offsets, p.Damaged())
	}
	return len(offsets)
}

// whole fails unless the partition has all batches, and all state that is derived from them.
func (m *sectorImage) whole(t *testing.T, p *Partition) {
	t.Helper()
	if offsets := m.unreadable(t, p); len(offsets) > 0 || len(p.Damaged()) > 0 {
		t.Fatalf("offsets %v are refused; damage: %+v", offsets, p.Damaged())
	}
	p.SetHighWatermark(p.LogEnd())
	aborted, err := logOf(p).AbortedTransactions(0, p.LogEnd())
	same := slices.EqualFunc(aborted, m.aborted, func(a, b log.AbortedTransaction) bool {
		return a.FirstOffset == b.FirstOffset && a.LastOffset == b.LastOffset
	})
	if err != nil || !same || p.FirstUnstable() != kafka.NoOffset {
		t.Fatalf("aborted transactions %v, want %v; open from %d; %v", aborted, m.aborted, p.FirstUnstable(), err)
	}
	if r, err := p.Append(bytes.Clone(m.repeat), p.Epoch().Epoch, record.FromClient); err != nil || !r.Duplicate {
		t.Fatalf("a repeated batch: %+v, %v", r, err)
	}
	for i, b := range m.batches {
		if millis := record.Batch(b.bytes).MaxTimestamp(); millis > 1000 {
			found, ok, err := logOf(p).OffsetForTimestamp(millis, p.LogEnd())
			if err != nil || !ok || found.Offset != kafka.Offset(i) {
				t.Fatalf("timestamp %d is at %+v, want offset %d; %v", millis, found, i, err)
			}
		}
	}
}

// repair supplies the batches as a second replica does.
func (m *sectorImage) repair(t *testing.T, p *Partition) {
	t.Helper()
	between := func(from, to kafka.Offset) (all []byte) {
		for _, b := range m.batches[from:to] {
			all = append(all, b.bytes...)
		}
		return all
	}
	for len(p.Damaged()) > 0 {
		d := p.Damaged()[0]
		if p.Mend(d, between(d.First, d.End)) == nil {
			continue
		}
		r, err := p.BeginReplacement(d.First)
		must(t, err)
		for from, to, err := r.Missing(); err != nil || from < to; from, to, err = r.Missing() {
			must(t, err)
			must(t, r.Add(&log.Piece{Batches: between(from, to), Next: to}))
		}
		must(t, p.Replace(background, r))
		r.Close()
	}
}

// usedSectors returns the sectors that a start and a consumer read or write.
func (m *sectorImage) usedSectors(t *testing.T) []vfstest.Sector {
	watch := vfstest.NewBadSector(m.disk.Clone(), vfstest.Sector{}, "")
	s, err := sectorOptions(watch).open()
	must(t, err)
	m.whole(t, s.Partition(id(1)))
	used := slices.DeleteFunc(watch.Used(), func(s vfstest.Sector) bool {
		return strings.Contains(s.Name, id(2).String())
	})
	must(t, s.Close())
	slices.SortFunc(used, func(a, b vfstest.Sector) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Page, b.Page))
	})
	return used
}

// mayRefuse reports whether a sector has the only copy of something that all partitions need.
func (m *sectorImage) mayRefuse(t *testing.T, sector vfstest.Sector) bool {
	if path.Ext(sector.Name) != ".wal" {
		return !strings.Contains(sector.Name, partitionsDir)
	}
	if m.end == "stop" {
		return false
	}
	c, err := readCheckpoint(m.disk, "data")
	must(t, err)
	in, err := wal.Inspect(m.disk, path.Join("data", walDir), c.from, nil)
	must(t, err)
	return slices.ContainsFunc(in.Files, func(f wal.FileInfo) bool {
		return f.Needed && sector.Overlaps(f.Path, 0, f.End+40)
	})
}

// TestEachSectorFails lets each sector fail that a start reads or writes. At most the batches in
// that sector are refused, and none once the fault has passed or a second replica has helped.
func TestEachSectorFails(t *testing.T) {
	for seed := range testkit.Seeds(t, 3, 1) {
		for _, end := range []string{"kill", "power", "stop"} {
			synctest.Test(t, func(t *testing.T) {
				m, outcomes := newSectorImage(t, seed, end), map[string]int{}
				for _, sector := range m.usedSectors(t) {
					kind := path.Ext(sector.Name) + " "
					outcome := m.fail(t, sector, vfstest.Unreadable, "next boot")
					outcomes[kind+outcome]++
					if outcome == "damaged" {
						m.fail(t, sector, vfstest.Unreadable, "for good")
						m.fail(t, sector, vfstest.Unreadable, "later")
					}
					outcome = m.fail(t, sector, vfstest.Unwritable, "next boot")
					outcomes[kind+outcome]++
				}
				t.Log(seed, end, outcomes)
				if outcomes[".log damaged"] == 0 || outcomes[".index harmless"] == 0 ||
					outcomes[".snapshot harmless"] == 0 {
					t.Errorf("seed %d, %s: the faults have missed: %v", seed, end, outcomes)
				}
			})
		}
	}
}

func (m *sectorImage) fail(
	t *testing.T, sector vfstest.Sector, fault vfstest.SectorFault, until string,
) (outcome string) {
	disk := m.disk.Clone()
	bad := vfstest.NewBadSector(disk, sector, fault)
	o := sectorOptions(bad)
	o.LeaveWAL = true
	s, err := o.open()
	defer func() {
		if s != nil {
			_ = s.Close()
		}
		if t.Failed() {
			t.Logf("after a %s, %v is %s (%s): %s", m.end, sector, fault, until, outcome)
		}
	}()
	// Such a batch is in the WAL, but shares its page with bytes that must not be overwritten.
	mayLose := false
	switch {
	case err != nil && (!m.mayRefuse(t, sector) || !strings.Contains(err.Error(), sector.Name)):
		t.Fatal(err)
	case err != nil:
		outcome = "refused"
	case len(content(t, s.Partition(id(2)))) != 1:
		t.Fatal("the other partition has lost its record")
	case len(s.pendingPartitions()) > 0:
		t.Fatal("the partition is pending")
	case m.onlyIn(t, s.Partition(id(1)), sector) > 0:
		outcome, mayLose = "damaged", m.end != "stop" && !m.onDisk(t, sector)
	default:
		outcome = "harmless"
	}
	if fault == vfstest.Unreadable && err == nil {
		produce(t, s.Partition(id(1)), 2, 100, "new")
		waitDurable(t, s.Partition(id(1)))
		must(t, s.Checkpoint())
	}
	switch {
	case until == "for good" && outcome == "damaged":
		m.repair(t, s.Partition(id(1)))
		m.whole(t, s.Partition(id(1)))
		mayLose = false
	case until == "later" && err == nil && !mayLose:
		bad.Pass()
		time.Sleep(rereadPause)
		_, err := s.Partition(id(1)).opened()
		must(t, errors.Join(err, s.Partition(id(1)).Recheck()))
		m.whole(t, s.Partition(id(1)))
	}
	if s != nil {
		_ = s.Close() // it fails if it writes the sector
	}
	s, err = sectorOptions(disk.PowerLoss(nil)).open()
	must(t, err)
	if mayLose {
		m.onlyIn(t, s.Partition(id(1)), sector)
	} else {
		m.whole(t, s.Partition(id(1)))
	}
	return outcome
}

// onDisk reports whether the batches of a sector had reached the disk when the process ended.
func (m *sectorImage) onDisk(t *testing.T, sector vfstest.Sector) bool {
	files, err := vfstest.ReadFiles(m.disk, sector.Name)
	must(t, err)
	return !slices.ContainsFunc(m.batches, func(b storedBatch) bool {
		return sector.Overlaps(b.file, b.at, b.at+int64(len(b.bytes))) && !bytes.Contains(files[b.file], b.bytes)
	})
}

// The last append, which no later group of the WAL follows, is known to be acknowledged: at once
// after a kill, and after a moment if the power fails.
func TestChangedByteInLastReference(t *testing.T) {
	for end, idle := range map[string]time.Duration{"kill": 0, "power": time.Second} {
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem(0)
			s := openStore(t, mem, nil)
			p := create(t, s, 1)
			for i := range 3 {
				produce(t, p, 0, 10<<10, fmt.Sprint(i))
			}
			waitDurable(t, p)
			time.Sleep(idle)
			if end == "kill" {
				mem = mem.Kill()
			} else {
				mem = mem.PowerLoss(nil)
			}
			_ = s.Close()
			must(t, mem.Corrupt(path.Join(s.partitionDir(id(1)), log.SegmentName(0)), 25<<10, 1))
			s = openStore(t, mem, nil)
			defer s.Close()
			p = s.Partition(id(1))
			if d := p.Damaged(); p.LogEnd() != 3 || len(d) != 1 || d[0].First != 2 {
				t.Errorf("%s: the log ends at %d, damage %+v", end, p.LogEnd(), d)
			}
		})
	}
}
