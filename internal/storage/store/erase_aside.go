package store

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
)

// The files in damaged/ may have the only copy of their records, so erasing from them needs proof
// that somebody has deleted those very records: the deletion of their topic, or a later tombstone
// for their key. The log's start proves nothing. Kept records have lost their offsets to others,
// and DeleteRecords is also how an operator gets past damage.

// tombstonesMax limits the keys that are looked for in one pass over a kept file.
const tombstonesMax = 100_000

// setAsideFiles returns the kept files, and the directories of logs that did not open or could not
// be removed, by topic.
func (s *Store) setAsideFiles() (map[kafka.TopicID][]string, error) {
	files := map[kafka.TopicID][]string{}
	dirs, dirsErr := s.asideOf()
	for name := range dirs {
		if id, ok := parsePartitionDir(name); ok {
			files[id.Topic] = append(files[id.Topic], dirs[name]...)
		}
	}
	if s.leftovers.Load() {
		names, err := s.o.FS.ReadDir(path.Join(s.o.Dir, partitionsDir))
		dirsErr = errors.Join(dirsErr, err)
		for _, name := range names {
			if id, ok := parsePartitionDir(name); ok && s.Partition(id) == nil {
				files[id.Topic] = append(files[id.Topic], s.partitionDir(id))
			}
		}
	}
	kept, keptErr := s.Kept()
	interrupted, _ := s.listKept(unfinished) // an error is that of Kept
	for _, k := range append(kept, interrupted...) {
		files[k.Partition.Topic] = append(files[k.Partition.Topic], k.Path)
	}
	return files, errors.Join(dirsErr, keptErr)
}

// Topics returns the topics of which the store has partitions or other files, with repetitions.
func (s *Store) Topics() []kafka.TopicID {
	files, _ := s.setAsideFiles() // eraseSetAside reports the error
	topics := slices.Collect(maps.Keys(files))
	for _, p := range s.Partitions() {
		topics = append(topics, p.id.Topic)
	}
	return topics
}

// eraseSetAside deletes the files of erased topics that setAsideFiles finds.
func (s *Store) eraseSetAside() {
	if s.o.Erased == nil {
		return
	}
	files, err := s.setAsideFiles()
	var failed error
	for topic, names := range files {
		if !s.o.Erased(topic) {
			continue
		}
		for _, name := range names {
			if err := s.o.FS.RemoveAll(name); err != nil {
				failed = err
				continue
			}
			s.o.Logger.Info("erased leftover records of a deleted topic", "file", name)
		}
	}
	s.unerased.Store(&failed)
	if err = errors.Join(err, failed); err == nil {
		return
	}
	if _, ok := s.asideWarnings.Allow(struct{}{}, s.o.Clock.Now()); ok {
		s.o.Logger.Warn("cannot erase leftover records of deleted topics; retrying", "error", err)
	}
}

// Unerased returns why files of a deleted topic are still there, as of the last attempt; or nil.
func (s *Store) Unerased() error {
	if err := s.unerased.Load(); err != nil {
		return *err
	}
	return nil
}

// tombstones has the position of the last tombstone of each key, by the key's hash.
type tombstones map[[sha256.Size]byte]kafka.EpochOffset

// deletes reports whether a record was written before a tombstone for its key. The two may be from
// different histories of the partition, which only their leader epochs order.
func (t tombstones) deletes(b record.Batch, e *record.Entry) bool {
	last, found := t[sha256.Sum256(e.Key)]
	epoch := b.LeaderEpoch()
	return found && e.Key != nil && (epoch < last.Epoch || epoch == last.Epoch && e.Offset < last.Offset)
}

// eraseKeptKeys applies the tombstones in [from, to) to the partition's kept files. It runs before
// these offsets are compacted, so a crash only repeats it.
func (p *Partition) eraseKeptKeys(l *log.Log, from, to kafka.Offset, pace func(int64) error) error {
	all, err := p.s.Kept()
	all = slices.DeleteFunc(all, func(k Kept) bool { return k.Partition != p.id })
	for err == nil && len(all) > 0 && from < to {
		var found tombstones
		if found, from, err = p.readTombstones(l, from, to, pace); len(found) == 0 {
			continue
		}
		for _, k := range all {
			err = errors.Join(err, p.s.eraseKept(k, found))
		}
	}
	return err
}

// readTombstones returns the committed tombstones from an offset on, and where it has stopped.
func (p *Partition) readTombstones(
	l *log.Log, from, to kafka.Offset, pace func(int64) error,
) (tombstones, kafka.Offset, error) {
	found := tombstones{}
	filter := record.Filter{Codecs: p.s.o.Codecs}
	var batches []byte
	for from < to {
		var next kafka.Offset
		var err error
		if batches, next, err = l.ReadCopy(batches[:0], from, keptStepBytes, to, true); err != nil {
			return nil, from, err
		}
		if next <= from {
			return nil, from, log.ErrOvertaken
		}
		aborted, err := l.AbortedTransactions(from, next)
		if err = errors.Join(err, pace(int64(len(batches)))); err != nil {
			return nil, from, err
		}
		aborts := record.NewAbortFilter(aborted)
		for b, err := range record.Batches(batches) {
			if err == nil && !b.Control() && !aborts.Aborts(b) {
				from, err = found.add(&filter, b, from)
			}
			if err != nil {
				return nil, from, err
			}
			if len(found) == tombstonesMax {
				return found, from, nil
			}
		}
		from = next
	}
	return found, from, nil
}

// add adds the tombstones of a batch from an offset on, and returns the offset after the last one.
// It stops at tombstonesMax, because one compressed batch can have millions.
func (t tombstones) add(filter *record.Filter, b record.Batch, from kafka.Offset) (kafka.Offset, error) {
	err := filter.Each(b, func(e *record.Entry) bool {
		if e.Null && e.Key != nil && e.Offset >= from {
			t[sha256.Sum256(e.Key)] = kafka.EpochOffset{Epoch: b.LeaderEpoch(), Offset: e.Offset}
			from = e.Offset + 1
		}
		return len(t) < tombstonesMax
	})
	return from, err
}

// eraseKept durably replaces a kept file by one without the deleted records, if it has any.
func (s *Store) eraseKept(k Kept, deleted tombstones) error {
	fsys := s.o.FS
	dropped, left, err := s.filterKept(k, deleted, io.Discard)
	switch {
	case errors.Is(err, fs.ErrNotExist): // the operator is done with it
		return nil
	case err != nil || dropped == 0:
		return err
	case left == 0:
		err = fsys.Remove(k.Path)
	default:
		err = s.writeKept(k, func(file vfs.File) error {
			_, _, err := s.filterKept(k, deleted, io.NewOffsetWriter(file, 0))
			return err
		})
	}
	if err != nil {
		return err
	}
	s.o.Logger.Info("erased records that were kept aside, because their keys are deleted", "file", k.Path, "records", dropped, "left", left)
	return fsys.SyncDir(s.keptPath())
}

// filterKept writes a kept file without the deleted records, and counts both kinds.
func (s *Store) filterKept(k Kept, deleted tombstones, out io.Writer) (dropped, left int, err error) {
	filter := record.Filter{Codecs: s.o.Codecs}
	var buf []byte
	err = eachBatchInFile(s.o.FS, k.Path, func(b record.Batch) error {
		if b.Control() {
			_, err := out.Write(b)
			return err
		}
		keep := record.Keep{Horizon: record.NoTimestamp, Record: func(e *record.Entry) bool { return !deleted.deletes(b, e) }}
		filtered, applied, err := filter.Apply(buf[:0], b, &keep)
		if err != nil {
			return err
		}
		buf = filtered
		dropped += applied.Dropped
		left += applied.Records
		_, err = out.Write(filtered)
		return err
	})
	return dropped, left, err
}

// eachBatchInFile visits the batches of a file, and fails at the first damaged one.
func eachBatchInFile(fsys vfs.FS, name string, visit func(record.Batch) error) error {
	file, err := fsys.Open(name)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	size, err := file.Size()
	if err != nil {
		return err
	}
	b := make(record.Batch, record.HeaderSize)
	for at := int64(0); at < size; at += int64(len(b)) {
		if _, err := file.ReadAt(b[:record.HeaderSize], at); err != nil {
			return fmt.Errorf("read %s at byte %d: %w", name, at, err)
		}
		n := b.Size()
		if n < record.HeaderSize || int64(n) > size-at {
			return fmt.Errorf("%s is damaged at byte %d: the batch has an invalid length", name, at)
		}
		b = slices.Grow(b[:0], n)[:n]
		if _, err := file.ReadAt(b, at); err != nil {
			return fmt.Errorf("read %s at byte %d: %w", name, at, err)
		}
		if !b.VerifyCRC() {
			return fmt.Errorf("%s is damaged at byte %d: checksum mismatch", name, at)
		}
		if err := visit(b); err != nil {
			return err
		}
	}
	return nil
}
