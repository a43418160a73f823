package wal

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/vfstest"
)

// ShrinkBacklog lets a few small records count as a backlog. It is for package wal_test.
func ShrinkBacklog(l *Log) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.backlog.limits = backlogLimits{entry: 20, share: 50, least: 200, window: 4 << 10}
}

// TestEntriesOfBacklog submits an entry while other streams keep the disk behind.
func TestEntriesOfBacklog(t *testing.T) {
	const large, small, busy = 16 << 10, 1 << 10, 50
	for _, c := range []struct {
		name       string
		options    func(*Options)
		others     int // streams that have one entry each
		otherBytes int
		entry      func(e *Entry)
		want       bool
	}{
		{name: "a full batch", want: true},
		{name: "a small batch", entry: func(e *Entry) { e.Body = e.Body[:small] }},
		{name: "a lazy entry", entry: func(e *Entry) { e.Lazy = true }},
		{name: "a quiet stream", entry: func(e *Entry) { e.Stream = &Stream{OnDurable: func(int64) {}} }},
		{name: "a disk of its own", options: func(o *Options) { o.OwnDisk = true }},
		{name: "thousands of quiet streams", others: 5000, otherBytes: 100, want: true},
		{name: "as many busy streams as may be", others: busyStreams - busy, otherBytes: 64 << 10, want: true},
		{name: "too many busy streams", others: busyStreams - busy + 1, otherBytes: 64 << 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				delay := 100 * time.Millisecond
				l := open(t, slowSync{vfstest.NewMem(0), &delay}, func(o *Options) {
					if o.FileSize = 64 << 20; c.options != nil {
						c.options(o)
					}
				})
				defer l.Close()
				submit := func(e Entry) bool {
					if _, err := l.Submit(&e); err != nil {
						t.Fatal(err)
					}
					return e.ByReference
				}
				for range c.others {
					submit(Entry{Body: make([]byte, c.otherBytes), Stream: &Stream{OnDurable: func(int64) {}}})
					time.Sleep(delay / 10) // they are no backlog
				}
				streams := slices.Repeat([]Stream{{OnDurable: func(int64) {}}}, busy)
				e := Entry{Body: make([]byte, large), Reference: slowReference(time.Second)}
				for i := range 24 << 20 / large {
					e.Stream = &streams[i%busy]
					if submit(e) && i < 8<<20/large {
						t.Fatalf("a burst of %d bytes is a backlog", i*large)
					}
				}
				time.Sleep(3 * delay) // the entry begins a group, so its stream has no reference in it yet
				if c.entry != nil {
					c.entry(&e)
				}
				if got := l.InBacklog(e.Stream, len(e.Body)); got != c.want && !e.Lazy {
					t.Errorf("announced as part of the backlog: %v", got)
				}
				if got := submit(e); got != c.want {
					t.Errorf("stored by reference: %v", got)
				}
			})
		})
	}
}

// Under a load that leaves no time for zeros, files grow, and are then reused like preallocated
// ones.
func TestGrownFilesAreReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, delay := vfstest.NewMem(0), 10*time.Millisecond
		l := open(t, slowSync{fs, &delay}, func(o *Options) { o.FileSize = 4 << 20 })
		defer l.Close()
		var first []string
		for i := range 100 {
			l.Release(commitBodies(t, l, 1, 300_000))
			if i == 0 {
				first = l.NeededFiles()
			}
		}
		names, _ := fs.ReadDir("wal")
		if !slices.ContainsFunc(names, func(name string) bool { return "wal/"+name == first[0] }) || len(names) > 4 {
			t.Errorf("the first file was %v, and the files are now %v", first, names)
		}
	})
}

func TestOnlyAFastDiskWaitsAfterAThinBacklog(t *testing.T) {
	for fast, want := range map[bool]int{false: 1, true: thinGroups} {
		b := &backlog{limits: newBacklogLimits(&Options{ReferenceBytes: 256 << 10})}
		full := &group{buf: make([]byte, 4<<20), full: true}
		groupsUntilBehind := func() (n int) {
			for ; !b.behind.Load(); n++ {
				b.groupTaken(full, false, fast)
			}
			return n
		}
		groupsUntilBehind()
		for b.referred = 10 << 20; b.behind.Load(); {
			b.filesSynced(100)
		}
		if got := groupsUntilBehind(); got < want || got > want+behindGroups {
			t.Errorf("fast=%v: the next backlog begins after %d groups, want %d", fast, got, want)
		}
	}
}
