package store

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/space"
)

// admit takes the space for n bytes of record batches. An append does that before it gets an
// offset, because afterwards it can no longer be refused cleanly. The bytes count twice: for the
// segment and for a growing WAL, unless that has its own disk.
func (s *Store) admit(rank space.Rank, n int64) error {
	err := s.wal.Waits()
	if vfs.TooManyOpen(err) {
		return kafka.ErrKafkaStorageError.With("%v; raise the limit (ulimit -n)", err)
	}
	if err != nil || s.walSpent(rank) {
		return s.noSpace(s.separate)
	}
	if !s.separate {
		n *= 2
	}
	switch err := s.space.Take(rank, n); {
	case vfs.NoSpace(err):
		return s.noSpace(false)
	case err != nil:
		return storageError(err)
	}
	return nil
}

// walSpent reports whether the WAL's remaining space is for higher ranks.
func (s *Store) walSpent(rank space.Rank) bool { return s.walSpace.Spent(rank) && s.wal.InReserve() }

func (s *Store) noSpace(onWALDisk bool) error {
	first := s.refused.Add(1) == 1
	if onWALDisk {
		return kafka.ErrKafkaStorageError.With("no space left in the WAL directory %s: free space on its disk, or enlarge it", s.WALDir())
	}
	least := s.o.Live.Load().FreeSpaceReserveBytes
	if first {
		s.o.Logger.Error("appends rejected: no space left", "dir", s.o.Dir, "reserve", least)
	}
	return kafka.ErrKafkaStorageError.With("no space left in %s: free space, or lower disk.free.min.bytes (%d)", s.o.Dir, least)
}

// Refuses reports whether appends of a rank find no space. It does not call the disk.
func (s *Store) Refuses(rank space.Rank) bool {
	slack := min(s.space.Least()/16, 2<<20) // appends stop when the next batch does not fit
	return s.space.Room(rank) <= slack || vfs.NoSpace(s.wal.Waits()) || s.walSpent(rank)
}

func rankOf(origin record.Origin) space.Rank {
	if origin.IsClient() {
		return space.Producers
	}
	return space.Commits
}

// copyRank returns the rank of what this replica copies from elsewhere. batches may be nil.
func (p *Partition) copyRank(batches []byte) space.Rank {
	if p.is(roleMirroring) {
		return space.Producers
	}
	rank := space.InSync
	if p.s.o.Rank != nil {
		rank = p.s.o.Rank(p.id)
	}
	if rank == space.InSync && len(batches) > 0 && onlyMarkers(batches) {
		return space.Commits
	}
	return rank
}

func onlyMarkers(batches []byte) bool {
	for len(batches) > 0 {
		b, rest, err := record.Next(batches)
		if err != nil || b == nil || !b.Control() {
			return false
		}
		batches = rest
	}
	return true
}

// roomFor returns an error unless this replica may write a copy of n bytes of its records.
func (p *Partition) roomFor(n int64) error { return p.s.space.Ask(p.copyRank(nil), n) }
