package wal

import (
	"sync/atomic"
	"time"
)

// Full groups show that producers wait, but not for what. If it is the disk, a backlog halves the
// bytes to write. If it is the processors, a backlog only adds a sync of each segment to their
// work.
//
// The log's own syncs tell the two apart. Suppose that groups of 4 MB follow each other every 16
// ms. If each sync takes 15 ms, the disk sets that pace. If it takes 6 ms, the disk has time to
// spare.

const (
	// loadWindow is about the time over which diskLoad averages.
	loadWindow = 250 * time.Millisecond
	// fastDiskRate is the least rate of a fast disk's syncs, in bytes per second. It is above that
	// of a cloud disk, which also has pauses at the start of a load, but needs the backlog soon
	// after.
	fastDiskRate = 300e6
	// busyShare is the share of the time in syncs from which a fast disk sets the pace, too.
	busyShare = 0.8
	// heavyRate is the least rate, in bytes per second, at which large groups are a heavy load.
	heavyRate = 64 << 20
	// shortPause is how much of a pause counts even before a small group, which often begins a
	// burst.
	shortPause = 10 * time.Millisecond
)

// diskLoad has fading sums about the syncs of large groups. Those of small ones show the disk's
// latency, not its bandwidth. Only the goroutine that writes a group changes it.
type diskLoad struct {
	last             time.Time // when the last sync ended
	bytes            float64
	syncing, elapsed float64     // in seconds
	heavy            atomic.Bool // the disk is fast, and the load heavy
	keepsUp          atomic.Bool // the disk is fast, and has time to spare
}

// synced counts the sync of a group of that size.
func (d *diskLoad) synced(size int64, started, ended time.Time) {
	if size < bulkBytes {
		if ended.Sub(d.last) >= loadWindow {
			d.heavy.Store(false)
		}
		return
	}
	took := ended.Sub(started)
	step := min(ended.Sub(d.last), loadWindow)
	d.last = ended
	keep := 1 - float64(step)/float64(loadWindow)
	d.bytes = d.bytes*keep + float64(size)
	d.syncing = d.syncing*keep + took.Seconds()
	d.elapsed = d.elapsed*keep + min(step, max(4*took, shortPause)).Seconds() // a long pause counts little
	fast := d.bytes > d.syncing*fastDiskRate
	d.keepsUp.Store(fast && d.syncing < d.elapsed*busyShare)
	d.heavy.Store(fast && d.bytes > heavyRate*loadWindow.Seconds())
}

// DiskKeepsUp reports whether a bulk load leaves a fast disk time to spare.
func (l *Log) DiskKeepsUp() bool { return l.disk.keepsUp.Load() && l.Bulk() }

// SparesCache reports whether a fast disk has a heavy bulk load. Fresh pages of the page cache then
// cost more than all other work, and reads from the disk hurt little.
func (l *Log) SparesCache() bool {
	if l.o.SparesCache != nil {
		return l.o.SparesCache()
	}
	return l.Bulk() && (l.mu.rate.fast.Load() || l.disk.heavy.Load() && !l.mu.backlog.behind.Load())
}
