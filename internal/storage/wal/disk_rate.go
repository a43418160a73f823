package wal

import (
	"sync/atomic"
	"time"
)

// The log's own syncs show only their share of a busy disk, and nothing while the disk is behind.
// So a disk is also fast if the node as a whole writes more than fastDiskRate.
//
// The page cache can hide that. Suppose that a disk writes 500 MB/s, but fresh pages hold the node
// at 280. It then looks like a saturated cloud disk, and only direct writes tell the two apart. So
// if producers wait at more than half of fastDiskRate, the disk counts as fast on trial.

const (
	// fastTime is how much of a bulk load may pass without proof that the disk is fast. A disk that
	// is near fastDiskRate would otherwise change between the two ways of writing all the time.
	fastTime = 4 * time.Second
	// trialTime is the length of a trial, and trialPause the time between two that fail. A late
	// consumer has to read the bytes of a trial from the disk, which may be slow.
	trialTime  = 1500 * time.Millisecond
	trialPause = 10 * time.Minute
)

// diskRate watches how many bytes the disk takes: the bodies of the groups, and what the owner
// writes beside them. Guarded by Log.mu, except for beside and fast.
//
// A round of syncs ends many groups at once, so a window can have the bytes of the window before.
// They are therefore divided by the longer of the two times, and the slower of two windows counts.
type diskRate struct {
	beside atomic.Int64 // see Log.WroteBeside
	began  time.Time    // of the window
	bytes  int64
	waited bool // producers have waited for the disk

	lastTook time.Duration
	lastRate float64

	nextTrial time.Time
	left      time.Duration // of fastTime or trialTime
	fast      atomic.Bool   // left is positive
}

// stored counts a group that has become durable.
func (r *diskRate) stored(g *group, bulk bool, now time.Time) {
	r.bytes += int64(g.bodies)
	r.waited = r.waited || g.full || g.backlog > 0
	took := now.Sub(r.began)
	if took < loadWindow {
		return
	}
	rate := float64(r.bytes+r.beside.Swap(0)) / max(took, r.lastTook).Seconds()
	switch proven := min(rate, r.lastRate); {
	case proven > fastDiskRate:
		r.left, r.nextTrial = fastTime, time.Time{}
	case proven > fastDiskRate/2 && r.waited && r.left == 0 && !now.Before(r.nextTrial):
		r.left, r.nextTrial = trialTime, now.Add(trialPause)
	case bulk: // a pause says nothing about the disk
		r.left = max(r.left-took, 0)
	}
	r.fast.Store(r.left > 0)
	r.began, r.bytes, r.waited = now, 0, false
	r.lastTook, r.lastRate = took, rate
}

// WroteBeside counts bytes that the owner has sent to its files' disk, other than by a sync of a
// Reference.
func (l *Log) WroteBeside(bytes int64) {
	if !l.o.OwnDisk {
		l.mu.rate.beside.Add(bytes)
	}
}
