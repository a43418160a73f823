package store

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

func compacted(o *testOptions) {
	o.Config.Topic.CleanupPolicy = config.CleanupPolicy{Compact: true}
	o.Config.Topic.SegmentBytes = 4 << 10
	o.Config.Topic.IndexIntervalBytes = 500
	o.Config.Topic.MinCleanableDirtyRatio = 0.01
	o.NoBackground = true
}

// put appends a record with a key; an empty value is a tombstone.
func put(t fataler, p *Partition, key, value string) kafka.Offset {
	t.Helper()
	b := record.NewBuilder()
	var v []byte
	if value != "" {
		v = []byte(value)
	}
	b.Add(1000, []byte(key), v)
	r, err := p.Append(b.Build(), 0, record.FromClient)
	if err != nil {
		t.Fatal(err)
	}
	return r.BaseOffset
}

type fataler interface {
	Helper()
	Fatal(...any)
	Fatalf(string, ...any)
}

// foldKeys reads a log. It returns the last offset and value of each key that has one, and the
// number of records.
func foldKeys(t fataler, p *Partition) (map[string]string, int) {
	t.Helper()
	m, n := map[string]string{}, 0
	var codecs record.Codecs
	for from := p.LogStart(); from < p.LogEnd(); {
		s, err := p.Read(from, 4096, p.LogEnd(), true)
		if err != nil {
			t.Fatalf("read from %d: %v", from, err)
		}
		if s.Next <= from {
			t.Fatalf("read from %d to %d: %+v", from, p.LogEnd(), s)
		}
		from = s.Next
		if s.Length == 0 {
			continue
		}
		buf := make([]byte, s.Length)
		if _, err := s.File.ReadAt(buf, s.Position); err != nil {
			t.Fatal(err)
		}
		s.Release()
		for rest := buf; len(rest) > 0; {
			b, more, err := record.Next(rest)
			if err != nil || !b.VerifyCRC() {
				t.Fatalf("below %d: %v", from, err)
			}
			for r, err := range codecs.Records(b, 0) {
				if err != nil {
					t.Fatal(err)
				}
				n++
				if r.Value == nil {
					delete(m, string(r.Key))
				} else {
					m[string(r.Key)] = fmt.Sprintf("%d %s", r.Offset, r.Value)
				}
			}
			rest = more
		}
	}
	return m, n
}

// TestCompaction: a partition is compacted only below its high watermark, on leaders and followers
// alike. A checkpoint is written if it is missing. The result is the same after a clean stop and
// after a kill.
func TestCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		planned := func() {}
		s := openStore(t, fs, func(o *testOptions) {
			compacted(o)
			o.Held = func(_ kafka.TopicPartition, end kafka.Offset) kafka.Offset {
				planned()
				return end
			}
		})
		p := create(t, s, 1)
		for i := range 1000 {
			put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("v", i))
		}
		waitDurable(t, p)
		if s.Clean() {
			t.Error("compacted without committed records")
		}
		p.SetHighWatermark(500)
		before, n := foldKeys(t, p)
		c := s.o.Config.Topic
		c.KeepsAll = true
		if s.Reconfigure(id(1), c); s.Clean() {
			t.Fatal("compacted a topic with unknown configuration keys")
		}
		c.KeepsAll = false
		s.Reconfigure(id(1), c)
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		deletes := c
		deletes.CleanupPolicy.Compact, deletes.CleanupPolicy.Delete = false, true
		plans := 0
		planned = func() {
			if plans++; plans == 2 { // the first plan is that of the search for due logs
				s.Reconfigure(id(1), deletes)
			}
		}
		if s.Clean() || plans != 2 {
			t.Fatalf("compacted after the policy changed, with %d plans", plans)
		}
		s.Reconfigure(id(1), c)
		if n != 1000 || !s.Clean() {
			t.Fatalf("%d records: not compacted", n)
		}
		p.Follow(1)
		after, n := foldKeys(t, p)
		if !maps.Equal(before, after) || n < 520 || n > 620 {
			t.Errorf("%d records: %v, want %v", n, after, before)
		}
		p.SetHighWatermark(p.LogEnd())
		if !s.Clean() || s.Clean() {
			t.Error("later records are not compacted")
		}
		after, n = foldKeys(t, p)
		if !maps.Equal(before, after) || n > 120 {
			t.Errorf("%d records: %v, want %v", n, after, before)
		}
		if c := s.Stats().Cleaner; c.Runs != 2 || c.BytesRead == 0 || c.BytesWritten == 0 || c.RecordsRemoved != int64(1000-n) || c.Failures != 0 {
			t.Errorf("%+v", c)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		verifyStore(t, fs)
		s = openStore(t, fs, compacted)
		p = s.Partition(id(1))
		if again, m := foldKeys(t, p); !maps.Equal(before, again) || m != n {
			t.Errorf("after a clean stop: %d records: %v", m, again)
		}
		for i := range 300 {
			put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("w", i))
		}
		waitDurable(t, p)
		p.SetHighWatermark(p.LogEnd())
		before, _ = foldKeys(t, p)
		if !s.Clean() {
			t.Error("not compacted after a restart")
		}
		fs = fs.Kill()
		s.Close()
		s = openStore(t, fs, compacted)
		if again, _ := foldKeys(t, s.Partition(id(1))); !maps.Equal(before, again) {
			t.Errorf("after a kill: %v, want %v", again, before)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

func verifyStore(t *testing.T, fs vfs.FS) {
	t.Helper()
	if _, err := Verify(background, fs, "data", "", nil, func(p Problem) { t.Errorf("verify: %v", p) }); err != nil {
		t.Error(err)
	}
}

// TestCompactionInBackground: a background goroutine compacts, limited by the configured rate, and
// stops with the store, even while it waits.
func TestCompactionInBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 10_000
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			compacted(o)
			o.NoBackground = false
			o.Clock = clock.System{}
			o.Config.CleanerBytesPerSecond = rate
			o.Config.ScrubBytesPerSecond = 0
		})
		p := create(t, s, 1)
		for i := range 2000 {
			put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("v", i))
		}
		synctest.Wait()
		p.SetHighWatermark(p.LogEnd())
		before, _ := foldKeys(t, p)
		begun := time.Now()
		for s.Stats().Cleaner.Runs == 0 {
			time.Sleep(time.Second)
		}
		c := s.Stats().Cleaner
		took := time.Since(begun) - s.o.Config.CleanerBackoff
		if least := time.Duration(float64(c.BytesRead+c.BytesWritten) / rate * float64(time.Second)); took < least-2*time.Second {
			t.Errorf("%d bytes took %v at %d bytes a second", c.BytesRead+c.BytesWritten, took, rate)
		}
		if after, n := foldKeys(t, p); !maps.Equal(before, after) || n > 200 {
			t.Errorf("%d records: %v", n, after)
		}
		// Stop during another compaction, which would take long.
		for i := range 2000 {
			put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("w", i))
		}
		synctest.Wait()
		p.SetHighWatermark(p.LogEnd())
		time.Sleep(s.o.Config.CleanerBackoff + 3*time.Second)
		if s.Stats().Cleaner.Running != 1 {
			t.Error("compaction does not run")
		}
		begun = time.Now()
		if err := s.DeletePartition(background, id(1)); err != nil {
			t.Error(err)
		}
		if d := time.Since(begun); d > 5*time.Second {
			t.Errorf("the deletion waited %v for a compaction", d)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestCompactionOfDamage: a damaged log is not compacted; the damage is reported and remains.
func TestCompactionOfDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		s := openStore(t, fs, compacted)
		p := create(t, s, 1)
		for i := range 300 {
			put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("v", i))
		}
		waitDurable(t, p)
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		var batches [][]byte // each has one record
		for offset := range p.LogEnd() {
			b, _, err := readCopy(p, nil, offset, 1, p.LogEnd(), true)
			must(t, err)
			batches = append(batches, b)
		}
		reported := 0
		p.OnDamaged(func() { reported++ })
		if err := fs.Corrupt(s.partitionDir(id(1))+"/00000000000000000000.log", 700, 4); err != nil {
			t.Fatal(err)
		}
		p.SetHighWatermark(p.LogEnd())
		size := logOf(p).Size()
		if s.Clean() || reported != 1 || len(p.Damaged()) != 1 || logOf(p).Size() != size {
			t.Errorf("reported %d times, %v, size %d of %d", reported, p.Damaged(), logOf(p).Size(), size)
		}
		s.Clean()
		if c := s.Stats().Cleaner; c.Uncleanable != 1 || c.Runs != 0 || c.Failures != 1 {
			t.Errorf("%+v", c)
		}
		if _, err := p.Read(p.Damaged()[0].First, 100, p.LogEnd(), true); !errors.Is(err, kafka.ErrCorruptMessage) {
			t.Errorf("damaged records are served: %v", err)
		}
		d := p.Damaged()[0]
		must(t, p.Mend(d, slices.Concat(batches[d.First:d.End]...)))
		if !s.Clean() {
			t.Error("the next compaction waits although the damage is repaired")
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestCompactAndDelete: with cleanup.policy=compact,delete retention also removes compacted
// segments.
func TestCompactAndDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := time.UnixMilli(1_000_000)
		s := openStore(t, vfstest.NewMem(0), func(o *testOptions) {
			compacted(o)
			o.Clock = fixedClock{clock.System{}, &now}
			o.Config.Topic.CleanupPolicy.Delete = true
			o.Config.Topic.RetentionMillis = 10_000
			o.Config.Topic.RetentionBytes = -1
		})
		p := create(t, s, 1)
		write := func(n int, millis int64) {
			for i := range n {
				b := record.NewBuilder()
				b.Add(millis, []byte(fmt.Sprint("k", i%50)), []byte(strings.Repeat("v", 50)))
				if _, err := p.Append(b.Build(), 0, record.FromClient); err != nil {
					t.Fatal(err)
				}
			}
			waitDurable(t, p)
			p.SetHighWatermark(p.LogEnd())
		}
		write(500, now.UnixMilli()-8_000)
		if !s.Clean() {
			t.Fatal("not compacted")
		}
		_, n := foldKeys(t, p)
		if n > 150 {
			t.Errorf("%d records", n)
		}
		s.ApplyRetention()
		if p.LogStart() != 0 {
			t.Errorf("the log start moved too early, to %d", p.LogStart())
		}
		write(500, now.UnixMilli())
		pass(&now, 5*time.Second)
		s.ApplyRetention()
		if start := p.LogStart(); start < 400 || start > 500 {
			t.Errorf("the log starts at %d", start)
		}
		if !s.Clean() {
			t.Error("not compacted again")
		}
		m, n := foldKeys(t, p)
		if len(m) != 50 || n > 200 {
			t.Errorf("%d keys in %d records", len(m), n)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

type fixedClock struct {
	clock.System
	now *time.Time
}

// fixedTimes guards the times of all fixedClocks, which the WAL reads after its callbacks.
var fixedTimes sync.Mutex

func (c fixedClock) Now() time.Time {
	fixedTimes.Lock()
	defer fixedTimes.Unlock()
	return *c.now
}

// pass moves the time of a fixedClock.
func pass(now *time.Time, d time.Duration) {
	fixedTimes.Lock()
	defer fixedTimes.Unlock()
	*now = now.Add(d)
}

// TestCompactionWithoutSpace: a full disk defers compaction until there is space, even if the clock
// was a day ahead meanwhile.
func TestCompactionWithoutSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, passes := range []time.Duration{cleanRetry, -24 * time.Hour} {
			compactWithoutSpace(t, passes)
		}
	})
}

func compactWithoutSpace(t *testing.T, passes time.Duration) {
	now := time.UnixMilli(1_000_000_000)
	fs := vfstest.NewMem(0)
	fault := vfstest.NewFault(fs, clock.System{})
	s := openStore(t, fault, func(o *testOptions) {
		compacted(o)
		o.Clock = fixedClock{clock.System{}, &now}
	})
	p := create(t, s, 1)
	for i := range 300 {
		put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("v", i))
	}
	waitDurable(t, p)
	p.SetHighWatermark(p.LogEnd())
	remove := fault.Add(vfstest.Rule{Path: ".cleaned", Op: vfstest.OpWrite, Err: syscall.ENOSPC})
	for range 2 { // the first attempt fails, the next one is deferred
		if s.Clean() {
			t.Error("compacted without space")
		}
	}
	if c := s.Stats().Cleaner; c.Failures != 1 || c.Cramped != 1 || s.failed() != nil {
		t.Errorf("%+v, %v", c, s.failed())
	}
	remove()
	pass(&now, passes)
	before, _ := foldKeys(t, p)
	if !s.Clean() {
		t.Error("not compacted although there is space")
	}
	if after, n := foldKeys(t, p); !maps.Equal(before, after) || n > 150 {
		t.Errorf("%d records: %v", n, after)
	}
	// A failed sync is always fatal.
	for i := range 300 {
		put(t, p, fmt.Sprint("k", i%20), fmt.Sprint("w", i))
	}
	waitDurable(t, p)
	p.SetHighWatermark(p.LogEnd())
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	fault.Add(vfstest.Rule{Path: ".cleaned", Op: vfstest.OpSync, Err: syscall.EIO})
	if s.Clean() || s.failed() == nil {
		t.Error("the store continues after a failed sync")
	}
	_ = s.Close()
}
