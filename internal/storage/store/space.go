package store

import (
	"sync/atomic"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// space admits appends only while the disk has room. An append reserves its bytes before it gets an
// offset, because afterwards it can no longer be refused cleanly.
//
// Asking the file system for every append would be too slow. So one query grants up to
// spaceStepBytes (16 MiB) of the space above disk.free.min.bytes, and appends draw on that grant
// until it is used up. A batch of 1 MiB draws 2 MiB: one for the segment and one for the WAL.
type space struct {
	granted atomic.Int64 // granted to appends until the next check of the file system
	refused atomic.Int64
}

// reserve grants n bytes of record batches. They count twice: for the segment and for a growing
// WAL.
func (s *Store) reserve(n int64) error {
	if err := s.wal.Waits(); vfs.TooManyOpen(err) {
		return kafka.ErrKafkaStorageError.With("%v; raise the limit (ulimit -n)", err)
	} else if err != nil {
		return s.noSpace()
	}
	n *= 2
	if s.space.granted.Add(-n) >= 0 {
		return nil
	}
	free, err := s.o.FS.Free(s.o.Dir)
	if err != nil {
		return storageError(err)
	}
	room := free - s.o.Config.FreeSpaceReserveBytes
	if room < n {
		s.space.granted.Store(0)
		return s.noSpace()
	}
	s.space.granted.Store(min(room-n, spaceStepBytes))
	return nil
}

func (s *Store) noSpace() error {
	if s.space.refused.Add(1) == 1 {
		s.o.Logger.Error("appends rejected: no space left", "dir", s.o.Dir, "reserve", s.o.Config.FreeSpaceReserveBytes)
	}
	return kafka.ErrKafkaStorageError.With("no space left in %s: free space, or lower disk.free.min.bytes (%d)", s.o.Dir, s.o.Config.FreeSpaceReserveBytes)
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
