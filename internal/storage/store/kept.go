package store

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wall"
)

// A replica may have committed records that its leader lacks, after an election that it missed. It
// has to drop them to follow that leader, so it first copies them to a file in damaged/kept, in the
// format of a segment. Nothing reads that file but `chronik log dump`.

const (
	// KeptFor is how long such records are kept, unless they are erased (erase_aside.go).
	KeptFor = 7 * 24 * time.Hour
	// keptDir is below damagedDir.
	keptDir = "kept"
	// unfinished ends the name of a file while it is written.
	unfinished = ".tmp"
	// keptStepBytes is the size of one read and write of the copy.
	keptStepBytes = 1 << 20
	// keepRetry and keepRetryMax bound the pause after a failed copy, which doubles each time.
	keepRetry    = 5 * time.Second
	keepRetryMax = 5 * time.Minute
	// keptLoanMax ends the loan for a copy if the replica does not drop the records after all.
	keptLoanMax = time.Minute
)

// Kept is a file with records that a replica had to drop.
type Kept struct {
	Path       string
	Partition  kafka.TopicPartition
	First, End kafka.Offset
	Since      time.Time

	generation uint64 // of the log that had the records
}

func (k Kept) name() string {
	return fmt.Sprintf("%s.%d-%d.%d.%d.log", k.Partition, k.First, k.End-1, k.generation, k.Since.Unix())
}

func (k Kept) sameRecords(other Kept) bool {
	return k.Partition == other.Partition && k.generation == other.generation && k.First == other.First && k.End == other.End
}

// parseKept returns false for the names of other files.
func parseKept(dir, name string) (k Kept, ok bool) {
	var topic []byte
	var last, since int64
	_, err := fmt.Sscanf(name, "%x-%d.%d-%d.%d.%d.log", &topic, &k.Partition.Partition, &k.First, &last, &k.generation, &since)
	copy(k.Partition.Topic[:], topic)
	k.Path = path.Join(dir, name)
	k.End = kafka.Offset(last + 1)
	k.Since = time.Unix(since, 0)
	return k, err == nil && k.name() == name
}

// PartitionOfFile returns the partition of a kept file or a segment, by its path.
func PartitionOfFile(name string) (id kafka.TopicPartition, ok bool) {
	if k, ok := parseKept("", path.Base(name)); ok {
		return k.Partition, true
	}
	var topic []byte
	_, err := fmt.Sscanf(path.Base(path.Dir(name)), "%x-%d", &topic, &id.Partition)
	copy(id.Topic[:], topic)
	return id, err == nil && len(topic) == len(id.Topic) && path.Ext(name) == ".log"
}

func (s *Store) keptPath() string { return path.Join(s.o.Dir, damagedDir, keptDir) }

// Kept returns the files with records that replicas had to drop. It reads the disk, because an
// operator may delete them at any time.
func (s *Store) Kept() ([]Kept, error) { return s.listKept("") }

// CountKept returns the number of kept files, of one topic or of all for the zero ID. It includes
// those that cannot be written. It does not wait for the disk, and so lags by a few seconds.
func (s *Store) CountKept(topic kafka.TopicID) int {
	s.mu.Lock()
	all := slices.Clone(s.mu.kept)
	s.mu.Unlock()
	for _, f := range s.KeepFailures() {
		all = append(all, f.Kept)
	}
	return len(slices.DeleteFunc(all, func(k Kept) bool { return topic != kafka.TopicID{} && k.Partition.Topic != topic }))
}

// listKept returns the files whose names have a further suffix.
func (s *Store) listKept(suffix string) ([]Kept, error) {
	names, err := s.o.FS.ReadDir(s.keptPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var all []Kept
	for _, name := range names {
		name, has := strings.CutSuffix(name, suffix)
		if k, ok := parseKept(s.keptPath(), name); ok && has {
			k.Path += suffix
			all = append(all, k)
		}
	}
	return all, err
}

// KeepFailure says that a replica cannot copy records that it has to drop. They stay in its log.
type KeepFailure struct {
	Kept  // Since is the time of the first attempt
	Cause error

	failures int
	retry    time.Time
}

// KeepFailures returns the copies that have failed, and are still wanted.
func (s *Store) KeepFailures() (all []KeepFailure) {
	for _, p := range s.Partitions() {
		if f := p.failedKeep(); f != nil {
			all = append(all, *f)
		}
	}
	return all
}

// failedKeep returns nil if there is no failure, or if the replica has not asked again after it.
func (p *Partition) failedKeep() *KeepFailure {
	if f := p.keepFailure.Load(); f != nil && p.s.o.Clock.Now().Before(f.retry.Add(time.Minute)) {
		return f
	}
	return nil
}

// Keep durably copies the intact records from an offset on to a file that stays for KeptFor. The
// caller keeps the log from changing, and may repeat the call at any rate: a complete copy is not
// made again, and after a failure Keep returns the same error until a pause is over.
func (p *Partition) Keep(from kafka.Offset) (Kept, error) {
	s := p.s
	last := p.failedKeep()
	if last != nil && s.o.Clock.Now().Before(last.retry) {
		return last.Kept, last.Cause
	}
	// The records are on the disk twice only until the caller drops them from the log. That must
	// not look like a shortage, for which other records would be deleted early.
	p.endKeptLoan()
	loan := s.space.Loan()
	k, err := p.keep(from, loan)
	if err == nil {
		end := sync.OnceFunc(func() { loan(0) })
		s.keptLoans.Swap(p, end)
		s.o.Clock.AfterFunc(keptLoanMax, end)
		p.keepFailure.Store(nil)
		chans.Signal(s.keptAdded)
		return k, nil
	}
	loan(0)
	f := &KeepFailure{Kept: k, Cause: err}
	if last != nil {
		f.Since = last.Since
		f.failures = last.failures + 1
	}
	pause := pace.Backoff(keepRetry, keepRetryMax, f.failures)
	f.retry = s.o.Clock.Now().Add(pause)
	p.keepFailure.Store(f)
	s.o.Logger.Error("cannot keep records aside; they stay in the log until a later attempt succeeds", "error", err, "pause", pause)
	return k, err
}

// endKeptLoan is called once the log's files no longer have the records that were kept aside.
func (p *Partition) endKeptLoan() {
	if end, ok := p.s.keptLoans.Swap(p, nil); ok {
		end.(func())()
	}
}

// keep reports the size of the copy to loan.
func (p *Partition) keep(from kafka.Offset, loan func(bytes int64)) (Kept, error) {
	s := p.s
	k := Kept{Partition: p.id, First: from, End: p.LogEnd(), Since: wall.Now(s.o.Clock), generation: p.generation()}
	k.Path = path.Join(s.keptPath(), k.name())
	all, _ := s.Kept() // after an error, the records are copied again
	write := func(file vfs.File) error { return p.copyIntact(file, k.First, k.End, loan) }
	if i := slices.IndexFunc(all, k.sameRecords); i >= 0 {
		k = all[i]
		if info, err := s.o.FS.Stat(k.Path); err == nil {
			loan(info.Size)
		}
	} else if err := s.writeKept(k, write); err != nil {
		return k, storageError(fmt.Errorf("keep the records of partition %s from offset %d in %s: %w", p.name(), from, k.Path, err))
	}
	for _, dir := range []string{s.keptPath(), path.Dir(s.keptPath()), s.o.Dir} {
		if err := s.o.FS.SyncDir(dir); err != nil {
			return k, storageError(err)
		}
	}
	return k, nil
}

// writeKept creates or replaces a kept file atomically. The caller syncs the directory.
func (s *Store) writeKept(k Kept, write func(vfs.File) error) error {
	fsys := s.o.FS
	temporary := k.Path + unfinished
	if err := errors.Join(fsys.MkdirAll(s.keptPath()), fsys.RemoveAll(temporary)); err != nil {
		return err
	}
	file, err := fsys.Create(temporary)
	if err != nil {
		return err
	}
	if err = write(file); err == nil {
		err = file.Sync()
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = fsys.Rename(temporary, k.Path)
	}
	if err != nil {
		return errors.Join(err, fsys.Remove(temporary))
	}
	return nil
}

// copyIntact writes the batches in [from, to) to a file, except for damaged ones.
func (p *Partition) copyIntact(file vfs.File, from, to kafka.Offset, loan func(bytes int64)) error {
	l, err := p.opened()
	if err != nil {
		return err
	}
	// A copy that cannot be completed must not take the space of others meanwhile.
	_, whole := l.SplitSize(from)
	if err := p.roomFor(whole); err != nil {
		return err
	}
	var batches []byte
	var size int64
	for from < to {
		limit := to
		for _, d := range l.Damaged() {
			if d.First <= from {
				from = max(from, d.End)
			} else {
				limit = min(limit, d.First)
			}
		}
		if from >= limit {
			continue
		}
		at := from
		if batches, from, err = l.ReadCopy(batches[:0], at, keptStepBytes, limit, true); err != nil {
			return err // if this is new damage, the next attempt skips it
		}
		if from <= at {
			return fmt.Errorf("the log was truncated to offset %d meanwhile", at)
		}
		if err := p.roomFor(int64(len(batches))); err != nil {
			return err
		}
		loan(size + int64(len(batches)))
		if _, err := file.WriteAt(batches, size); err != nil {
			return err
		}
		size += int64(len(batches))
	}
	return nil
}

// removeUnfinishedKept deletes the copies that a crash has interrupted. Their records are still in
// the log, or in the file that they were to replace.
func (s *Store) removeUnfinishedKept() {
	interrupted, err := s.listKept(unfinished)
	for _, k := range interrupted {
		err = errors.Join(err, s.o.FS.Remove(k.Path))
	}
	if err != nil {
		s.o.Logger.Warn("cannot delete unfinished copies of records", "dir", s.keptPath(), "error", err)
	}
}

// keptLoop deletes the kept files whose time is over, or whose records are in the log again.
func (s *Store) keptLoop() {
	ticker := s.o.Clock.NewTicker(defaultRetentionInterval)
	defer ticker.Stop()
	searches := map[string]*resentSearch{}
	step := s.o.Clock.NewTimer(resentInterval)
	defer step.Stop()
	for {
		all, _ := s.Kept() // expireKept reports the error
		s.mu.Lock()
		s.mu.kept = all
		s.mu.Unlock()
		if len(all) > 0 {
			step.Reset(resentInterval)
		}
		select {
		case <-s.keptAdded:
		case <-step.C():
			s.dropResent(all, searches)
		case <-ticker.C():
			if err := s.expireKept(wall.Confirmed(s.o.Clock)); err != nil {
				s.o.Logger.Warn("cannot delete the records that were kept aside; retrying", "dir", s.keptPath(), "error", err)
			}
		case <-s.stop:
			return
		}
	}
}

func (s *Store) expireKept(now time.Time) error {
	all, err := s.Kept()
	interrupted, _ := s.listKept(unfinished) // an error is that of Kept
	for _, k := range append(all, interrupted...) {
		if now.Sub(k.Since) < KeptFor {
			continue
		}
		s.o.Logger.Info("deleting records that were kept aside", "file", k.Path)
		err = errors.Join(err, s.o.FS.Remove(k.Path))
	}
	return err
}
