package store

import (
	"time"

	"chronik/internal/storage/space"
)

// Package space decides who may write, and package reclaim makes room. This file measures the disk.
const (
	// Below hurryAt times disk.free.min.bytes, the blocks of deleted files are freed without regard
	// to producers.
	hurryAt = 8
	// reserveDelay is the time after which a node writes the content of its reserve file.
	reserveDelay = time.Minute
)

// Space returns the owner of the data disk's free space.
func (s *Store) Space() *space.Disk { return s.space }

// DiskFull reports whether the disk is nearly full.
func (s *Store) DiskFull() bool { return s.space.Full() }

// Cramped reports whether the disk lacks more space than harmless work is about to free.
func (s *Store) Cramped() bool { return s.reclaim.Relief.Cramped() }

func (s *Store) spaceLoop() {
	t := s.o.Clock.NewTicker(space.CheckInterval)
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
