package store

import (
	"context"
	"errors"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/wal"
)

// This file has what package erasure needs to remove listed records from a node, and to prove that.

// EraseListed is [reclaim.Eraser.EraseListed], for those of the partitions that the store has.
func (s *Store) EraseListed(ctx context.Context, all iter.Seq2[kafka.TopicPartition, erased.List]) {
	s.reclaim.Eraser.EraseListed(ctx, func(yield func(reclaim.Partition, erased.List) bool) {
		for id, list := range all {
			if p := s.Partition(id); p != nil && !yield(p.reclaimable(), list) {
				return
			}
		}
	})
}

// EraseHeads is [reclaim.Eraser.EraseHeads].
func (s *Store) EraseHeads(ctx context.Context, list []*Partition) []reclaim.Head {
	return s.reclaim.Eraser.EraseHeads(ctx, lists.Map(list, (*Partition).reclaimable))
}

// Unerased is [reclaim.Eraser.Unerased].
func (p *Partition) Unerased(list erased.List) string {
	return p.s.reclaim.Eraser.Unerased(p.reclaimable(), list)
}

// CompactBelow is [reclaim.State.CompactBelow].
func (p *Partition) CompactBelow(end kafka.Offset) { p.reclaim.CompactBelow(end) }

// Versions returns two numbers. The first changes when the log is created, truncated or reset. The
// second changes when a segment is replaced or deleted.
func (p *Partition) Versions() (generation, swaps uint64) {
	if l := p.log.Load(); l != nil {
		swaps = l.Swaps()
	}
	return p.generation(), swaps
}

// HasFiles reports whether a partition may have a directory, even if the store has deleted it.
func (s *Store) HasFiles(id kafka.TopicPartition) bool {
	_, err := s.o.FS.Stat(s.partitionDir(id))
	return s.Partition(id) != nil || !errors.Is(err, fs.ErrNotExist)
}

// SetAside returns the paths of what was set aside of some topics, sorted.
func (s *Store) SetAside(of func(kafka.TopicID) bool) (paths []string, _ error) {
	files, err := s.setAsideFiles()
	for topic, names := range files {
		if of(topic) {
			paths = append(paths, names...)
		}
	}
	unknown := path.Join(s.o.Dir, damagedDir, unknownDir)
	names, unknownErr := s.o.FS.ReadDir(unknown)
	if !errors.Is(unknownErr, fs.ErrNotExist) {
		err = errors.Join(err, unknownErr)
	}
	for _, name := range names {
		dir, _, _ := strings.Cut(name, ".")
		if id, ok := parsePartitionDir(dir); ok && of(id.Topic) {
			paths = append(paths, path.Join(unknown, name))
		}
	}
	slices.Sort(paths)
	return paths, err
}

// Logged is a position in the WAL.
type Logged wal.LSN

// Logged returns the position after all that was logged so far.
func (s *Store) Logged() Logged { return Logged(s.wal.Next()) }

// EraseLogged reports whether all that was logged below a position has left the WAL's files. If
// not, that happens as soon as possible, without the delay of other removals.
func (s *Store) EraseLogged(below Logged) (gone bool) {
	e := &s.erasure
	if !s.wal.Holds(wal.LSN(below)) {
		return true
	}
	for old := e.urgent.Load(); old < uint64(below) && !e.urgent.CompareAndSwap(old, uint64(below)); {
		old = e.urgent.Load()
	}
	chans.Signal(e.hurry)
	return false
}

// hurryInterval is the least time between two attempts on a busy node, where each costs producers a
// new file or a checkpoint. Erasures that are pending together share them.
const hurryInterval = 5 * time.Second

// pauseErasing waits for eraseInterval, and serves EraseLogged meanwhile.
func (s *Store) pauseErasing() {
	e := &s.erasure
	timer := s.o.Clock.NewTimer(eraseInterval)
	defer timer.Stop()
	for {
		select {
		case <-e.hurry:
			below, now := wal.LSN(e.urgent.Load()), s.o.Clock.Now()
			quiet := e.wary <= 0 && s.written.Load()-e.written < quietBytes
			if s.wal.Holds(below) && (quiet || now.Sub(e.hurried).Abs() >= hurryInterval) {
				e.below, e.hurried = max(e.below, below), now
				s.eraseWAL(quiet)
			}
		case <-timer.C():
			return
		case <-s.stop:
			return
		}
	}
}

// SyncRemovals makes it durable that files of partitions, files set aside and files of the WAL are
// gone, whoever has removed them.
func (s *Store) SyncRemovals() error {
	damaged := path.Join(s.o.Dir, damagedDir)
	dirs := []string{
		s.keptPath(), path.Join(damaged, unknownDir), damaged, path.Join(s.o.Dir, partitionsDir),
		path.Join(s.o.Dir, walDir), s.o.Dir,
	}
	if s.separate {
		dirs = append(dirs, s.WALDir())
	}
	for _, dir := range dirs {
		if err := s.o.FS.SyncDir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.failIfSync(err)
			return err
		}
	}
	return nil
}
