package search

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/vfs"
	"chronik/internal/views/search/index"
)

// indexFile describes a file of the index. All fields are in the file's name, so a search can
// choose files without opening them.
type indexFile struct {
	start, end kafka.Offset
	epoch      kafka.LeaderEpoch // the leader epoch of the record before end
	blocks     int
	older      bool // written by an older release, or outdated; see renew.go
	rules      int  // for an older file, the version in its name; 0 if that has none
}

// indexSuffix puts the version of the indexing rules into file names, so that a release ignores
// indexes that another release built differently.
var indexSuffix = suffixOf(index.Rules)

func suffixOf(rules int) string {
	if rules == 0 {
		return ".index"
	}
	return fmt.Sprintf("-v%d.index", rules)
}

func (f indexFile) name() string {
	suffix := indexSuffix
	if f.older {
		suffix = suffixOf(f.rules)
	}
	return fmt.Sprintf("%020d-%020d-%d-%d%s", f.start, f.end, f.epoch, f.blocks, suffix)
}

func parseIndexName(name string) (f indexFile, ok bool) {
	// A name without a version ends the scan early. The comparison below rejects other errors.
	n, _ := fmt.Sscanf(name, "%d-%d-%d-%d-v%d", &f.start, &f.end, &f.epoch, &f.blocks, &f.rules)
	if f.older = f.rules < index.Rules; !f.older {
		f.rules = 0
	}
	return f, n >= 4 && f.name() == name && f.start < f.end
}

// folder is the directory with the index of a partition.
type folder struct {
	fs  vfs.FS
	dir string

	mu struct {
		contain.Mutex
		read  bool
		files []indexFile // sorted, without overlaps; replaced, never changed
		older []indexFile // files of an older release, which are not in files; sorted; replaced, never changed
	}
}

// folder returns the directory of a partition's index, which need not exist.
func (s *Service) folder(id kafka.TopicPartition) *folder {
	s.folders.Lock()
	defer s.folders.Unlock()
	f := s.folders.byID[id]
	if f == nil {
		f = &folder{fs: s.o.FS, dir: path.Join(s.o.Dir, id.String())}
		s.folders.byID[id] = f
	}
	return f
}

// files returns the files of the index. It reads the directory at the first call.
func (f *folder) files() ([]indexFile, error) {
	f.mu.Lock()
	read, files := f.mu.read, f.mu.files
	f.mu.Unlock()
	if read {
		return files, nil
	}
	names, err := f.fs.ReadDir(f.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var all, found, older []indexFile
	for _, name := range names {
		if file, ok := parseIndexName(name); ok {
			all = append(all, file)
		}
	}
	slices.SortFunc(all, func(a, b indexFile) int { return cmp.Or(cmp.Compare(a.start, b.start), cmp.Compare(b.end, a.end)) })
	for _, file := range all { // a crash while joining files leaves both the result and its parts
		if file.older {
			older = append(older, file)
		} else if n := len(found); n == 0 || found[n-1].end <= file.start {
			found = append(found, file)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.mu.read {
		f.mu.read, f.mu.files, f.mu.older = true, found, older
	}
	return f.mu.files, nil
}

// older returns the index files that an older release has written.
func (f *folder) older() []indexFile {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.older
}

// replace adds a file to the list in place of the files that it overlaps. It returns the replaced
// files, except a file with the same name.
func (f *folder) replace(file indexFile) (replaced []indexFile) {
	f.mu.Lock()
	defer f.mu.Unlock()
	files := make([]indexFile, 0, len(f.mu.files)+1)
	for _, other := range f.mu.files {
		switch {
		case other == file:
		case other.start < file.end && file.start < other.end:
			replaced = append(replaced, other)
		default:
			files = append(files, other)
		}
	}
	files = append(files, file)
	slices.SortFunc(files, func(a, b indexFile) int { return cmp.Compare(a.start, b.start) })
	f.mu.files = files
	return replaced
}

// retire renames an index file that erasure or a change of the schema registry has outdated, and
// moves it to the list of files to rebuild (older).
func (f *folder) retire(file indexFile) error {
	old := file
	old.older = true
	if err := f.fs.Rename(path.Join(f.dir, file.name()), path.Join(f.dir, old.name())); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.files, f.mu.older = lists.Without(f.mu.files, []indexFile{file}), append(lists.Without(f.mu.older, []indexFile{old}), old)
	slices.SortFunc(f.mu.older, func(a, b indexFile) int { return cmp.Compare(a.start, b.start) })
	return nil
}

func (f *folder) forget(files []indexFile) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.files, f.mu.older = lists.Without(f.mu.files, files), lists.Without(f.mu.older, files)
}

// remove deletes files of the index.
func (f *folder) remove(files ...indexFile) error {
	f.forget(files)
	var errs []error
	for _, file := range files {
		if err := f.fs.Remove(path.Join(f.dir, file.name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// around returns the file that covers an offset. If there is none, from and to are the bounds of
// the gap around the offset. In both cases they are clamped to low and high.
func around(files []indexFile, offset, low, high kafka.Offset) (file indexFile, found bool, from, to kafka.Offset) {
	i, _ := slices.BinarySearchFunc(files, offset, func(f indexFile, o kafka.Offset) int {
		if f.end <= o {
			return -1
		}
		return 1
	})
	if i < len(files) && files[i].start <= offset {
		return files[i], true, max(low, files[i].start), min(high, files[i].end)
	}
	if i > 0 {
		low = max(low, files[i-1].end)
	}
	if i < len(files) {
		high = min(high, files[i].start)
	}
	return indexFile{}, false, low, high
}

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
	for _, name := range slices.DeleteFunc(slices.DeleteFunc(names, isStamp), isListStamp) {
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
	maps.DeleteFunc(x.eraseLater, func(id kafka.TopicPartition, _ time.Time) bool { return unwanted(id) })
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
