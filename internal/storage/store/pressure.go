package store

import (
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/space"
)

// Package space decides who may write. This file has what the store does to make room:
//
//   - Below hurryAt times disk.free.min.bytes, the blocks of deleted files are freed without regard
//     to producers.
//   - While the disk is short of space, retention and compaction do not wait for whole segments,
//     partly deleted segments are rewritten at once (erase_head.go), and logs are shortened
//     (shorten.go, shorten_early.go).
const (
	hurryAt = 8
	// rewriteBytesMin is the least gain for which a segment is closed and rewritten early. It is
	// small, because thousands of small partitions can fill a disk too.
	rewriteBytesMin = 64 << 10

	spaceInterval = time.Second
	// headRetry is the interval at which work that had to wait is tried again.
	headRetry = 3 * spaceInterval
	// reserveDelay is the time after which a node writes the content of its reserve file.
	reserveDelay = time.Minute
)

// pressure has the counters and signals of a filling disk.
type pressure struct {
	refused atomic.Int64 // appends
	freed   atomic.Int64 // bytes deleted before their retention time
	started atomic.Bool  // a log's start has risen since the last call of freeHeads
	cramped atomic.Bool  // see Store.Cramped
	stuck   atomic.Int64 // partly deleted segments that there is no room to rewrite
	headers sync.Map     // their headHeaders, by *Partition
}

// Space returns the owner of the data disk's free space.
func (s *Store) Space() *space.Disk { return s.space }

// DiskFull reports whether the disk is nearly full.
func (s *Store) DiskFull() bool { return s.space.Full() }

// Cramped reports whether the disk lacks more space than harmless work is about to free.
func (s *Store) Cramped() bool { return s.pressure.cramped.Load() }

func (s *Store) spaceLoop() {
	t := s.o.Clock.NewTicker(spaceInterval)
	defer t.Stop()
	started := s.o.Clock.Now()
	for {
		s.checkSpace(s.o.Clock.Now().Sub(started) >= reserveDelay)
		if !s.carries.Load() && s.carriesPending() { // the level now allows two copies in a checkpoint
			s.requestCheckpoint()
		}
		select {
		case <-t.C():
		case <-s.stop:
			return
		}
	}
}

// checkSpace measures the disks, and keeps their reserves. settled says that reserveDelay has
// passed. It never waits for the WAL, which may be waiting for the reserve.
func (s *Store) checkSpace(settled bool) {
	wasFull := s.DiskFull()
	free, err := s.space.Check()
	s.files.Hurry(err != nil || free/hurryAt < max(s.space.Least(), s.files.Freeing()))
	if s.DiskFull() && !wasFull { // it releases WAL files, and synced segments are deleted without a write
		s.requestCheckpoint()
	}
	if err != nil || !s.o.KeepsReserve {
		return
	}
	var pause func(time.Duration) bool
	if settled {
		pause = func(d time.Duration) bool {
			s.pause(d)
			return !s.stopping()
		}
	}
	s.space.KeepReserve(pause)
	if s.separate {
		s.walSpace.KeepReserve(nil)
	}
}

// reliefLoop frees space while the disk is short of it, by the harmless means first.
func (s *Store) reliefLoop() {
	var waited time.Duration
	var pace earlyPace
	var coming int64
	var settings *config.Config // nil unless the disk is short
	seen := map[*Partition]kafka.Offset{}
	awaited := map[*Partition]awaitedRelief{}
	for s.pause(spaceInterval); !s.stopping() && s.failed() == nil; s.pause(spaceInterval) {
		if waited += spaceInterval; !s.space.Short() {
			settings = nil
			pace = earlyPace{}
			clear(seen)
			clear(awaited)
			s.pressure.headers.Clear()
			s.pressure.stuck.Store(0)
			s.pressure.cramped.Store(false)
			continue
		}
		retries := waited%headRetry == 0
		if retries || settings == nil {
			coming, _ = s.comingRelief(awaited)
		}
		s.pressure.cramped.Store(s.space.Shortfall() > coming)
		if now := s.o.Live.Load(); now != settings {
			settings = now
			pace.next = waited + time.Duration((s.o.NodeID+2)%3)*shortenStagger
		}
		if retries {
			chans.Signal(s.rolled) // repeat the retention that has found no space
			s.releaseTiered()
		}
		if floor := settings.DiskFullRetentionMillis; pace.due(waited, s.DiskFull()) && floor >= 0 {
			pace.tried(waited, s.deleteEarly(floor, waited >= askAfter, awaited))
		}
		if s.pressure.started.Swap(false) || retries {
			seen = s.freeHeads(seen)
		}
	}
}

// Volume returns the size of the file system that has the data directory, and the bytes that an
// unprivileged process can still use. The usable bytes include deleted files that are still being
// freed: otherwise more replicas would move off a full disk than necessary.
func (s *Store) Volume() (total, usable int64, err error) {
	if total, err = s.o.FS.Capacity(s.o.Dir); err != nil {
		return 0, 0, storageError(err)
	}
	if usable, err = s.o.FS.Free(s.o.Dir); err != nil {
		return 0, 0, storageError(err)
	}
	return total, min(total, usable+s.files.Freeing()), nil
}
