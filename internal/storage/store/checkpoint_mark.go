package store

import (
	"chronik/internal/base/vfs"
	"chronik/internal/storage/wal"
)

// A checkpoint that is marked clean needs no WAL, so the mark must go before the next process
// acknowledges anything. Suppose that a node stops cleanly at offset 100, starts, and is killed at
// offset 150. If its WAL files were then deleted, the mark would let it start at 100 without an
// error. A WAL in wal.dir has its own proof; see wal_marks.go.

// crashWouldShow reports whether the next start could tell a crash of this process from the last
// clean stop. That takes one durable WAL record. Until then, appends with sync=interval wait for
// the WAL too: a follower that lost them would otherwise return as a complete replica.
func (s *Store) crashWouldShow() bool {
	if !s.pastCleanStart.Load() && s.wal.Durable() > s.cleanStart {
		s.pastCleanStart.Store(true)
	}
	return s.pastCleanStart.Load()
}

// revokeClean removes the mark after the WAL's first sync. Only the WAL's writer calls it.
func (s *Store) revokeClean(wal.LSN) error {
	if s.logged {
		return nil
	}
	s.checkpointFile.Take()
	defer s.checkpointFile.Free()
	s.logged = true
	c, err := readCheckpoint(s.o.FS, s.o.Dir)
	if err == nil && c.clean {
		c.clean = false
		err = c.write(s.o.FS, s.o.Dir)
	}
	if vfs.Temporary(err) { // the WAL must go on, because deletions that free space need it
		s.retrySync()
		return nil
	}
	return err
}

// saveCheckpoint replaces the checkpoint of a running store, without bringing the mark back.
func (s *Store) saveCheckpoint(c *checkpoint) error {
	s.checkpointFile.Take()
	defer s.checkpointFile.Free()
	c.clean = c.clean && !s.logged
	return c.write(s.o.FS, s.o.Dir)
}
