package wal

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/vfstest"
)

// slowReference takes its time to sync, like a large file on a busy disk.
type slowReference time.Duration

func (d slowReference) Sync() error {
	time.Sleep(time.Duration(d))
	return nil
}

func (slowReference) BeginSync() int64 { return 0 }

// TestSlowReferenceDelaysNoOtherStream checks that entries of other streams become durable while a
// referenced file is synced, however many groups that takes.
func TestSlowReferenceDelaysNoOtherStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, vfstest.NewMem(1<<30), func(o *Options) { o.FileSize, o.ReferenceBytes = 64<<20, 1000 })
		var copied, reported atomic.Int64
		bulk, other := Stream{OnDurable: copied.Store}, Stream{OnDurable: reported.Store}
		began := time.Now()
		if _, err := l.Submit(&Entry{Head: []byte("bulk"), Body: make([]byte, 1000), Reference: slowReference(time.Second), Stream: &bulk, End: 1}); err != nil {
			t.Fatal(err)
		}
		for i := range int64(900) {
			time.Sleep(time.Millisecond)
			if _, err := l.Submit(&Entry{Head: []byte("other"), Body: make([]byte, 100), Stream: &other, End: i + 1}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if reported.Load() != i+1 || copied.Load() != 0 {
				t.Fatalf("after %v: entry %d: durable up to %d; the bulk up to %d", time.Since(began), i+1, reported.Load(), copied.Load())
			}
		}
		if waits := l.Stats().FullWaits; waits != 0 {
			t.Errorf("%d calls waited for space", waits)
		}
		time.Sleep(200 * time.Millisecond)
		if synctest.Wait(); copied.Load() != 1 {
			t.Errorf("the bulk is durable up to %d", copied.Load())
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestSlowReferenceAfterSlowCallbacks checks the same if the callbacks of the group before are
// still being made, as on a busy machine.
func TestSlowReferenceAfterSlowCallbacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay time.Duration
		l := open(t, slowSync{vfstest.NewMem(1 << 30), &delay}, func(o *Options) { o.ReferenceBytes = 1000 })
		if _, err := l.Append(t.Context(), []byte("creates the file")); err != nil {
			t.Fatal(err)
		}
		delay = 100 * time.Millisecond
		var reported int64
		slow := Stream{OnDurable: func(int64) { time.Sleep(150 * time.Millisecond) }}
		bulk := Stream{OnDurable: func(int64) {}}
		other := Stream{OnDurable: func(end int64) { reported = end }}
		submit := func(e *Entry) {
			if _, err := l.Submit(e); err != nil {
				t.Fatal(err)
			}
		}
		submit(&Entry{Head: []byte("first"), Stream: &slow, End: 1})
		time.Sleep(50 * time.Millisecond)
		submit(&Entry{Head: []byte("bulk"), Body: make([]byte, 1000), Reference: slowReference(time.Minute), Stream: &bulk, End: 1})
		for i := range int64(10) {
			submit(&Entry{Head: []byte("other"), Stream: &other, End: i + 1})
			time.Sleep(time.Second)
			if synctest.Wait(); reported != i+1 {
				t.Errorf("entry %d: durable up to %d after a second", i+1, reported)
			}
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestStreamWaitsOnlyForItsReferences: a replica that has just been copied gets small entries,
// while others are still being copied.
func TestStreamWaitsOnlyForItsReferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, vfstest.NewMem(1<<30), func(o *Options) { o.ReferenceBytes = 1000 })
		var reported atomic.Int64
		copied := Stream{OnDurable: func(end int64) {
			if last := reported.Swap(end); end <= last {
				t.Errorf("end %d after %d", end, last)
			}
			time.Sleep(150 * time.Millisecond) // a group completes meanwhile
		}}
		other := Stream{OnDurable: func(int64) {}}
		submit := func(e *Entry) LSN {
			e.Head = []byte("head")
			lsn, err := l.Submit(e)
			if err != nil {
				t.Fatal(err)
			}
			return lsn
		}
		began := time.Now()
		submit(&Entry{Body: make([]byte, 1000), Reference: slowReference(time.Second), Stream: &copied, End: 1})
		time.Sleep(10 * time.Millisecond)
		submit(&Entry{Body: make([]byte, 1000), Reference: slowReference(time.Minute), Stream: &other, End: 1})
		time.Sleep(10 * time.Millisecond)
		submit(&Entry{Stream: &copied, End: 2})
		var waits sync.WaitGroup
		for s, want := range map[*Stream]time.Duration{{}: 0, &copied: time.Second, &other: time.Minute} {
			lsn := submit(&Entry{})
			waits.Go(func() {
				if err := l.WaitAfter(t.Context(), s, lsn); err != nil || time.Since(began) < want || time.Since(began) > want+2*time.Second {
					t.Errorf("a wait that needs %v ended after %v: %v", want, time.Since(began), err)
				}
			})
		}
		if time.Sleep(900 * time.Millisecond); reported.Load() != 0 {
			t.Errorf("durable up to %d before the reference is synced", reported.Load())
		}
		time.Sleep(100 * time.Millisecond)
		for end := int64(3); end < 10; end++ {
			submit(&Entry{Stream: &copied, End: end})
			if time.Sleep(200 * time.Millisecond); reported.Load() != end {
				t.Errorf("after %v: durable up to %d, want %d", time.Since(began), reported.Load(), end)
			}
		}
		waits.Wait()
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}

// largeReference is a slow file that fills a window of vfs.SyncAll.
type largeReference struct{ slowReference }

func (largeReference) BeginSync() int64 { return 1 << 30 }

func TestWindowsEndOnceASyncIsSlow(t *testing.T) {
	for each, want := range map[time.Duration]time.Duration{slowSyncTime / 2: 4, slowSyncTime: 2} {
		synctest.Test(t, func(t *testing.T) {
			l := open(t, vfstest.NewMem(0), nil)
			defer l.Close()
			var due []*dueFile
			for range 4 {
				due = append(due, &dueFile{Reference: largeReference{slowReference(each)}})
			}
			began := time.Now()
			if err := l.syncFiles(due, 1); err != nil || time.Since(began) != want*each {
				t.Errorf("four syncs of %v have taken %v: %v", each, time.Since(began), err)
			}
		})
	}
}
