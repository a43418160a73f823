package search

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/erasure"
	"chronik/internal/cluster/metadata"
)

// Records that an operator has erased (package erased) leave the index at once. The indexer retires
// the files that cover newly listed offsets, and leaves listed records out of new files, because a
// log or an object may have them for a little longer.
//
// A second kind of stamp names the list that the folder's files match. Without it, each start would
// have to retire all files that cover any listed offset.

const listStampPrefix = "erased-"

func isListStamp(name string) bool { return strings.HasPrefix(name, listStampPrefix) }

func listStamp(list erased.List) string {
	sum := sha256.Sum256(list.Pack())
	return fmt.Sprintf("%s%x", listStampPrefix, sum[:16])
}

// listsApplied says which lists the index matches. It is immutable.
type listsApplied struct {
	img *metadata.Image // nil until the lists were applied once
	err error           // why the next image could not be applied
}

// erased returns the offsets that new files must leave out.
func (s *Service) erased(id kafka.TopicPartition) erased.List {
	if s.o.Image == nil {
		return erased.List{}
	}
	return s.o.Image().Erased(id)
}

// eraseListed makes all folders match the newest lists. No file is being built meanwhile.
func (x *indexer) eraseListed() {
	s := x.s
	if s.o.Image == nil {
		return
	}
	img, last := s.o.Image(), s.listed.Load()
	if last == nil {
		last = new(listsApplied)
	}
	if !img.HasErased() && last.img == nil || last.img != nil && last.img.SameErased(img) {
		return
	}
	for id, list := range img.ErasedPartitions() {
		var before erased.List
		if last.img != nil {
			before = last.img.Erased(id)
		}
		if list.Same(before) {
			continue
		}
		if err := s.folder(id).eraseListed(before, list); err != nil {
			s.listed.Store(&listsApplied{last.img, err})
			return
		}
	}
	s.listed.Store(&listsApplied{img: img})
}

// eraseListed durably removes the files that may have records of a list. They match before already.
func (f *folder) eraseListed(before, list erased.List) error {
	names, err := f.fs.ReadDir(f.dir)
	stamp := listStamp(list)
	if errors.Is(err, fs.ErrNotExist) || err == nil && slices.Contains(names, stamp) {
		return nil
	}
	files, listErr := f.files()
	if err = errors.Join(err, listErr); err != nil {
		return err
	}
	for _, name := range names {
		file, ok := parseIndexName(name)
		switch {
		case isStamp(name), ok && file.older:
		case !ok || !slices.Contains(files, file): // see tidy
			err = f.fs.Remove(path.Join(f.dir, name))
		case !before.Covers(list.Clip(file.start, file.end)):
			err = f.retire(file)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := errors.Join(f.emptyOlder(), f.fs.SyncDir(f.dir)); err != nil {
		return err
	}
	return f.createEmpty(stamp)
}

// CheckErasure is the [erasure.Check] for this node's index.
func (s *Service) CheckErasure(_ context.Context, _ *metadata.Image, e *metadata.Erasure) erasure.Finding {
	applied := s.listed.Load()
	lacks := func(p metadata.ErasedPartition) bool {
		return !applied.img.Erased(p.Partition).Covers(p.Offsets.List())
	}
	switch {
	case len(e.Partitions) == 0, applied != nil && applied.img != nil && !slices.ContainsFunc(e.Partitions, lacks):
		return erasure.Finding{}
	case applied != nil && applied.err != nil:
		return erasure.Finding{Waiting: fmt.Sprintf("node %d cannot erase from its search index: %v", s.o.Node, applied.err)}
	}
	return erasure.Finding{Waiting: fmt.Sprintf("node %d: the search index is not checked yet", s.o.Node)}
}

// EraseRemoved asks that the records which the logs have lost so far leave the indexes at once,
// without the pause of eraseInterval. The result reports whether that is done.
func (s *Service) EraseRemoved() (done func() bool) {
	n := s.removals.asked.Add(1)
	return func() bool { return s.removals.served.Load() >= n }
}

// eraseRemoved serves EraseRemoved.
func (x *indexer) eraseRemoved() {
	asked := x.s.removals.asked.Load()
	if asked == x.s.removals.served.Load() {
		return
	}
	clear(x.eraseLater)
	x.sweep()
	for _, id := range x.s.o.Indexed() {
		l, err := x.s.o.Log(id)
		if err == nil {
			err = x.erasePartition(id, l)
		}
		if err == nil {
			err = x.s.o.FS.SyncDir(x.s.folder(id).dir)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !moved(err) {
			if x.warned != asked {
				x.s.o.Logger.Warn("cannot erase deleted records from the search index; a receipt waits for that",
					"partition", id, "error", err)
			}
			x.warned = asked
			return
		}
	}
	x.s.removals.served.Store(asked)
}
