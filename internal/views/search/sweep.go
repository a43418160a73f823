package search

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/views/search/index"
)

// sweep deletes the indexes of partitions that this node no longer has, or whose topics have turned
// the index off. It also adds up the size of the remaining indexes.
func (x *indexer) sweep() {
	o := &x.s.o
	names, err := o.FS.ReadDir(o.Dir)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			o.Logger.Warn("cannot read the directory of the search index", "error", err)
		}
		return
	}
	wanted := map[string]kafka.TopicPartition{}
	for _, id := range o.Indexed() {
		wanted[id.String()] = id
	}
	x.forget(wanted)
	var size int64
	for _, name := range names {
		if id, ok := wanted[name]; ok {
			size += x.s.folder(id).tidy()
		} else if err := o.FS.RemoveAll(path.Join(o.Dir, name)); err != nil {
			o.Logger.Warn("cannot delete a search index that is no longer needed", "directory", name, "error", err)
		}
	}
	x.s.stats.own.Store(size)
}

// tidy deletes the leftovers of earlier processes: files that they were writing, and files that
// they had already joined. It returns the size of the remaining files. Only the indexer, which
// writes the files, calls tidy.
func (f *folder) tidy() (size int64) {
	files, err := f.files()
	if err != nil {
		return 0
	}
	names, _ := f.fs.ReadDir(f.dir)
	for _, name := range names {
		if file, ok := parseIndexName(name); !ok || !file.older && !slices.Contains(files, file) {
			_ = f.fs.Remove(path.Join(f.dir, name)) // on failure, the next sweep tries again
		} else if info, err := f.fs.Stat(path.Join(f.dir, name)); err == nil {
			size += info.Size
		}
	}
	return size
}

// forget drops the state of all partitions that are not in wanted.
func (x *indexer) forget(wanted map[string]kafka.TopicPartition) {
	unwanted := func(id kafka.TopicPartition) bool { return wanted[id.String()] != id }
	maps.DeleteFunc(x.perFile, func(id kafka.TopicPartition, _ kafka.Offset) bool { return unwanted(id) })
	maps.DeleteFunc(x.small, func(id kafka.TopicPartition, _ kafka.Offset) bool { return unwanted(id) })
	maps.DeleteFunc(x.later, func(id kafka.TopicPartition, _ time.Time) bool { return unwanted(id) })
	maps.DeleteFunc(x.renewLater, func(id kafka.TopicPartition, _ time.Time) bool { return unwanted(id) })
	x.s.folders.Lock()
	defer x.s.folders.Unlock()
	maps.DeleteFunc(x.s.folders.byID, func(id kafka.TopicPartition, _ *folder) bool { return unwanted(id) })
}

// indexFailed handles a file that cannot be used. A damaged file is deleted, and built again from
// the log; so is an outdated one.
func (s *Service) indexFailed(id kafka.TopicPartition, file indexFile, err error) {
	if errors.Is(err, errOutdated) {
		if err = s.folder(id).retire(file); err == nil {
			return
		}
	}
	if !errors.Is(err, index.ErrDamaged) && !errors.Is(err, fs.ErrNotExist) {
		s.o.Logger.Warn("cannot read the search index; records are read without it", "partition", id, "file", file.name(), "error", err)
		return
	}
	if errors.Is(err, index.ErrDamaged) {
		s.stats.damaged.Add(1)
		s.o.Logger.Warn("a file of the search index is damaged and will be rebuilt", "partition", id, "file", file.name(), "error", err)
	}
	if err := s.folder(id).remove(file); err != nil {
		s.o.Logger.Warn("cannot delete a damaged file of the search index", "partition", id, "file", file.name(), "error", err)
	}
}
