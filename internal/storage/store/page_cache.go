package store

import (
	"sync/atomic"
	"time"
)

// Segments that are written past the page cache cost a late reader the disk's bandwidth. Suppose
// that a disk does 500 MB/s, and producers send 200, which are written twice. A consumer that has
// fallen behind the tails gets the other 100, and never catches up. So while readers take much from
// the files, new bytes get pages again: the consumer has to read from the disk only what it has
// missed so far. The same holds for segments whose pages are dropped.

const (
	// readersStep is the number of appended bytes after which the readers are judged. They are late
	// if they have taken half as many from the files.
	readersStep = 128 << 20
	// lateTime is how long segments then keep their pages. Meanwhile all readers use the files, so
	// only another step without pages shows whether they are still late.
	lateTime = 10 * time.Second
)

// readers is what the store knows about those who read behind the tails.
type readers struct {
	spared    atomic.Bool  // the page cache was spared when the step began
	lateUntil atomic.Int64 // in nanoseconds since 1970
	late      atomic.Bool  // lateUntil had not passed when the step began
}

// judgeReaders ends a step.
func (s *Store) judgeReaders() {
	r, now := &s.readers, s.o.Clock.Now()
	stored, dropped := s.files.TakeLateReads()
	missesTails := stored > readersStep/2 && r.spared.Load() && s.sparesCache()
	if missesTails || dropped > readersStep/2 {
		r.lateUntil.Store(now.Add(lateTime).UnixNano())
	}
	r.late.Store(now.UnixNano() < r.lateUntil.Load())
	r.spared.Store(s.sparesCache())
}

// sparesCache reports whether the bytes of busy partitions should get no fresh pages.
func (s *Store) sparesCache() bool {
	if s.o.Config.FollowerCacheBytes < 0 || !s.running.Load() || !s.wal.SparesCache() || s.readers.late.Load() {
		return false
	}
	return !s.separate || s.checkpointsFastest() // the WAL knows only its own disk
}

func (s *Store) checkpointsFastest() bool {
	return s.o.Clock.Now().UnixNano() < s.writeBack.fastestUntil.Load()
}

// dropsPages reports whether a partition's bytes should leave the page cache soon, if they had to
// pass through it.
func (s *Store) dropsPages(p *Partition) bool {
	if !p.syncsInBackground() {
		return s.sparesCache()
	}
	return s.o.Config.FollowerCacheBytes >= 0 && s.checkpointsFastest() && !s.readers.late.Load()
}
