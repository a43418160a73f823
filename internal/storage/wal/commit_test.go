package wal

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/testing/vfstest"
)

// TestCommitOnTheCallersGoroutine checks that an entry with AwaitCommit waits for Commit, which
// writes it on the caller's goroutine.
func TestCommitOnTheCallersGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, vfstest.NewMem(1<<30), nil)
		var reported int64
		s := Stream{OnDurable: func(end int64) { reported = end }}
		for i := range int64(3) {
			lsn, err := l.Submit(&Entry{Head: []byte("await"), Stream: &s, End: i + 1, AwaitCommit: true})
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if l.Durable() > lsn || reported > i {
				t.Fatal("synced before Commit")
			}
			l.Commit()
			if l.Durable() <= lsn || reported != i+1 {
				t.Fatalf("after Commit: durable below %d, want more than %d; OnDurable got %d", l.Durable(), lsn, reported)
			}
		}
		synctest.Wait()
		l.mu.Lock()
		if l.mu.turns > 0 {
			t.Errorf("the writer woke up %d times for nothing", l.mu.turns)
		}
		l.mu.Unlock()
		if st := l.Stats(); st.Groups != 3 {
			t.Errorf("%d groups", st.Groups)
		}
		l.Commit() // nothing is pending
		if st := l.Stats(); st.Groups != 3 {
			t.Errorf("an empty group was written")
		}
		// Commit does not write lazy entries. They go with the next group, or after their delay.
		lazy, err := l.Submit(&Entry{Head: []byte("lazy"), Lazy: true, AwaitCommit: true})
		if err != nil {
			t.Fatal(err)
		}
		if l.Commit(); l.Durable() > lazy {
			t.Error("Commit synced a lazy entry")
		}
		if _, err := l.Submit(&Entry{Head: []byte("await"), AwaitCommit: true}); err != nil {
			t.Fatal(err)
		}
		if l.Commit(); l.Durable() != lazy+2 {
			t.Errorf("durable below %d, but the last record is %d", l.Durable(), lazy+1)
		}
		// Close writes entries that were not committed.
		lsn, err := l.Submit(&Entry{Head: []byte("await"), Stream: &s, End: 4, AwaitCommit: true})
		if err != nil || l.Durable() > lsn {
			t.Fatal(err)
		}
		if err := l.Close(); err != nil || reported != 4 {
			t.Errorf("after Close: OnDurable got %d, %v", reported, err)
		}
	})
}

// slowSync delays each sync of a log file.
type slowSync struct {
	vfs.FS
	delay *time.Duration
}

type slowFile struct {
	vfs.File
	delay *time.Duration
}

func (f slowSync) Create(name string) (vfs.File, error) {
	file, err := f.FS.Create(name)
	return slowFile{file, f.delay}, err
}

func (f slowFile) Datasync() error {
	time.Sleep(*f.delay)
	return f.File.Datasync()
}

// TestCommitBesideASync checks that Commit does not block while a group is being synced. The next
// group contains its entries.
func TestCommitBesideASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay time.Duration
		l := open(t, slowSync{vfstest.NewMem(1 << 30), &delay}, nil)
		submit := func(await bool) LSN {
			lsn, err := l.Submit(&Entry{Head: []byte("x"), AwaitCommit: await})
			if err != nil {
				t.Fatal(err)
			}
			return lsn
		}
		if err := l.WaitDurable(t.Context(), submit(false)); err != nil { // creates the file
			t.Fatal(err)
		}
		delay = time.Second
		for _, first := range []string{"the writer syncs", "a committer syncs"} {
			began := time.Now()
			if first == "the writer syncs" {
				submit(false)
			} else {
				submit(true)
				go l.Commit()
			}
			synctest.Wait()
			last := submit(true)
			l.Commit()
			if time.Since(began) > 0 {
				t.Errorf("%s: Commit waited for %v", first, time.Since(began))
			}
			if err := l.WaitDurable(t.Context(), last); err != nil || time.Since(began) != 2*time.Second {
				t.Errorf("%s: durable after %v: %v", first, time.Since(began), err)
			}
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestRunnableSubmittersShareAGroup checks that goroutines that are about to submit run before the
// writer.
func TestRunnableSubmittersShareAGroup(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	// On the machine's clock, one slow yield would end the yielding.
	l := open(t, vfstest.NewMem(1<<30), func(o *Options) { o.Clock = &busyClock{} })
	before := l.Stats().Groups
	const submitters = 100
	var wait sync.WaitGroup
	for range submitters {
		wait.Go(func() {
			if _, err := l.Append(t.Context(), []byte("record")); err != nil {
				t.Error(err)
			}
		})
	}
	wait.Wait()
	if n := l.Stats().Groups - before; n > submitters/5 {
		t.Errorf("%d groups for %d runnable submitters", n, submitters)
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}

// busyClock advances when a goroutine computes.
type busyClock struct {
	clock.System
	passed atomic.Int64
}

func (c *busyClock) Now() time.Time { return time.Unix(0, c.passed.Load()) }

// TestComputingGoroutinesDelayFewGroups checks that the writer seldom waits for goroutines that
// compute instead of submitting.
func TestComputingGoroutinesDelayFewGroups(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var c busyClock
	l := open(t, vfstest.NewMem(1<<30), func(o *Options) { o.Clock = &c })
	stop, turns := false, 0
	var mu sync.Mutex
	var computing sync.WaitGroup
	computing.Go(func() {
		for ended := false; !ended; runtime.Gosched() {
			c.passed.Add(int64(10 * time.Millisecond))
			mu.Lock()
			turns++
			ended = stop
			mu.Unlock()
		}
	})
	const groups = 1000
	for range groups {
		if _, err := l.Append(t.Context(), []byte("record")); err != nil {
			t.Fatal(err)
		}
	}
	mu.Lock()
	if stop = true; turns > groups/2 {
		t.Errorf("others computed %d times during %d groups", turns, groups)
	}
	mu.Unlock()
	computing.Wait()
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}
