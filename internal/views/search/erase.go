package search

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// An index has short texts and numbers of its records as they are, and hashes of all their words.
// So a file must go once the log has removed any of its records, on former leaders too. An empty
// file takes its place, from which a leader builds the rest of the range again (renew.go).
//
// A file has deleted records if it begins below the log's start. Compaction leaves no such trace,
// so the folder has a stamp: an empty file whose name says how far the log was compacted, and to
// what size, before the folder's files were built. While the log has the same size below that
// offset, later compactions have removed nothing there, and the files of that range can stay.

const (
	// eraseInterval is the shortest time between two erasures from a partition's index, because
	// each is followed by indexing records again.
	eraseInterval = time.Hour
	stampFormat   = "compacted-%d-%d"
)

func isStamp(name string) bool {
	var offset, size int64
	_, err := fmt.Sscanf(name, stampFormat, &offset, &size)
	return err == nil && name == fmt.Sprintf(stampFormat, offset, size)
}

// erase removes what the indexes say about records that their logs no longer have.
func (x *indexer) erase() {
	for _, id := range x.s.o.Indexed() {
		l, err := x.s.o.Log(id)
		if err != nil {
			continue
		}
		if err := x.erasePartition(id, l); err != nil && !moved(err) {
			x.s.o.Logger.Warn("cannot erase deleted records from the search index; trying again later", "partition", id, "error", err)
		}
	}
}

func (x *indexer) erasePartition(id kafka.TopicPartition, l Log) error {
	f := x.s.folder(id)
	files, err := f.files()
	if err != nil {
		return err
	}
	start := l.LogStart()
	gone := func(file indexFile) bool { return file.end <= start }
	if err := f.remove(append(lists.Filter(files, gone), lists.Filter(f.older(), gone)...)...); err != nil {
		return err
	}
	if files, err = f.files(); err != nil {
		return err
	}
	if len(files) > 0 && !x.s.o.Clock.Now().Before(x.eraseLater[id]) {
		err = x.retireStale(id, files, l)
	}
	return errors.Join(err, f.emptyOlder())
}

// retireStale retires the files that may have removed records.
func (x *indexer) retireStale(id kafka.TopicPartition, files []indexFile, l Log) error {
	f := x.s.folder(id)
	disk, err := l.Log()
	if err != nil {
		return err
	}
	below := l.LogStart()
	stamp, compacted := f.newStamp(disk, below)
	intact := f.intactBelow(disk, compacted) // after newStamp, so that no removal falls between them
	for _, file := range files {
		if file.start >= max(below, compacted) {
			break
		}
		if file.start >= below && file.end <= intact {
			continue
		}
		if err := f.retire(file); err != nil {
			return err
		}
		x.eraseLater[id] = x.s.o.Clock.Now().Add(eraseInterval)
	}
	if compacted == 0 {
		return nil
	}
	return f.setStamp(stamp)
}

// newStamp returns the log's stamp and the offset below which it is compacted, or 0 if the folder
// has that stamp already.
func (f *folder) newStamp(disk store.Reader, logStart kafka.Offset) (stamp string, compacted kafka.Offset) {
	if compacted = reclaim.Compacted(disk, logStart); compacted == 0 {
		return "", 0
	}
	size, _ := disk.SplitSize(compacted)
	stamp = fmt.Sprintf(stampFormat, compacted, size)
	if _, err := f.fs.Stat(path.Join(f.dir, stamp)); err == nil {
		return "", 0
	}
	return stamp, compacted
}

// intactBelow returns the offset, at most limit, below which the folder's stamp proves that the log
// has lost no record since the files were built. Without such proof, it returns 0.
func (f *folder) intactBelow(disk store.Reader, limit kafka.Offset) kafka.Offset {
	if limit == 0 {
		return 0
	}
	names, err := f.fs.ReadDir(f.dir)
	stamps := lists.Filter(names, isStamp)
	if err != nil || len(stamps) != 1 {
		return 0
	}
	var offset kafka.Offset
	var stamped int64
	if _, err := fmt.Sscanf(stamps[0], stampFormat, &offset, &stamped); err != nil || offset > limit {
		return 0
	}
	if size, _ := disk.SplitSize(offset); size != stamped {
		return 0
	}
	return offset
}

func (f *folder) setStamp(stamp string) error {
	if err := f.fs.SyncDir(f.dir); err != nil { // a power loss must not bring back retired files beside the stamp
		return err
	}
	names, err := f.fs.ReadDir(f.dir)
	for _, name := range lists.Filter(names, isStamp) {
		err = errors.Join(err, f.fs.Remove(path.Join(f.dir, name)))
	}
	return errors.Join(err, f.createEmpty(stamp))
}

// emptyOlder drops the content of the files that only name a range to index again. It does not
// truncate them, because a search may still be reading one.
func (f *folder) emptyOlder() error {
	for _, file := range f.older() {
		name := path.Join(f.dir, file.name())
		info, err := f.fs.Stat(name)
		if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size == 0 {
			continue
		}
		if err := f.fs.Remove(name); err != nil {
			return err
		}
		if err := f.createEmpty(file.name()); err != nil {
			return err
		}
	}
	return nil
}

func (f *folder) createEmpty(name string) error {
	file, err := f.fs.Create(path.Join(f.dir, name))
	if err != nil {
		return err
	}
	return file.Close()
}
