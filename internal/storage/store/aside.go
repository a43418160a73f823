package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/storage/log"
)

// A log whose files are missing or damaged opens with damaged ranges (package log). If the log does
// not open at all, its directory is moved to damaged/, and all its records count as missing. In
// both cases package replica fills the log from its leader, and then the moved files are deleted.

// moveFiles moves the partition's directory into dir, which is in the data directory, and returns
// its new path.
func (p *Partition) moveFiles(dir string) (string, error) {
	fsys := p.s.o.FS
	from, to := p.s.partitionDir(p.id), path.Join(dir, fmt.Sprintf("%s.%d", p.id, p.s.wal.Next()))
	err := fsys.MkdirAll(dir)
	if err == nil {
		err = fsys.Rename(from, to)
	}
	for _, changed := range slices.Compact([]string{dir, path.Dir(dir), p.s.o.Dir, path.Dir(from)}) {
		if err == nil {
			err = fsys.SyncDir(changed)
		}
	}
	if err != nil {
		return "", fmt.Errorf("set the files of partition %s aside; if the file system is damaged, check it with fsck: %w", p.name(), err)
	}
	return to, nil
}

// setAside moves the partition's directory to damaged/.
func (p *Partition) setAside(why error) error {
	from := p.s.partitionDir(p.id)
	to, err := p.moveFiles(path.Join(p.s.o.Dir, damagedDir))
	if err != nil {
		return err
	}
	p.aside.Store(true)
	p.s.o.Logger.Error("a partition's log does not open; its files were moved. "+
		"In a cluster, the partition is filled from another replica, and then they are deleted. "+
		"Otherwise stop the node, repair the files or restore them from a backup, and move them back",
		"partition", p.name(), "from", from, "to", to, "error", why)
	return nil
}

// asideOf returns the directories with files that were set aside, by partition.
func (s *Store) asideOf() (map[string][]string, error) {
	dir := path.Join(s.o.Dir, damagedDir)
	names, err := s.o.FS.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	found := map[string][]string{}
	for _, name := range names {
		id, _, _ := strings.Cut(name, ".")
		found[id] = append(found[id], path.Join(dir, name))
	}
	return found, nil
}

// Aside reports whether damaged files of the partition were moved to damaged/, and are still there.
func (p *Partition) Aside() bool { return p.aside.Load() }

// DropAside deletes the partition's files in damaged/, once the partition is complete again.
func (p *Partition) DropAside() error {
	if !p.aside.Load() {
		return nil
	}
	found, err := p.s.asideOf()
	for _, name := range found[p.id.String()] {
		err = errors.Join(err, p.s.o.FS.RemoveAll(name))
	}
	if err == nil {
		p.aside.Store(false)
	}
	return err
}

// checkDirectories finds the files that were set aside, and the logs that lack records.
func (s *Store) checkDirectories() error {
	aside, err := s.asideOf()
	if err != nil {
		return err
	}
	s.removeUnfinishedKept()
	if len(aside) > 0 {
		for _, p := range s.Partitions() {
			p.aside.Store(len(aside[p.id.String()]) > 0)
		}
	}
	if !s.o.ChecksLater {
		s.CheckFiles(context.Background())
	}
	return nil
}

// CheckFiles opens the logs that may lack records, so that they count as damaged before the node
// can be elected. All other logs stay closed. It ends early if ctx does.
func (s *Store) CheckFiles(ctx context.Context) {
	_ = inParallel(s.Partitions(), func(p *Partition) error { // no call fails
		if ctx.Err() == nil {
			p.checkFiles()
		}
		return nil
	})
}

// checkAnyFiles returns an error if several partitions have records but no partition has a
// directory. The partitions directory may be a mount point whose disk is not mounted.
func (s *Store) checkAnyFiles(names []string) error {
	filled := 0
	for _, p := range s.Partitions() {
		if p.LogEnd() > p.LogStart() {
			filled++
		}
	}
	if len(names) > 0 || filled < 2 {
		return nil
	}
	dir := path.Join(s.o.Dir, partitionsDir)
	return s.errorf("%s is empty, but %d partitions have records: if it is a mount point, mount its disk. Otherwise: %w",
		dir, filled, missing("their files", path.Join(s.o.Dir, checkpointName)))
}

// checkFiles opens the log if its segments are missing or too short, or had damage before.
func (p *Partition) checkFiles() {
	if p.log.Load() != nil {
		return
	}
	p.mu.Lock()
	c, pending := p.mu.state.synced, p.mu.pending != nil
	p.mu.Unlock()
	suspect := c.EndOffset > c.LogStart && log.Suspect(log.Options{FS: p.s.o.FS, Dir: p.s.partitionDir(p.id), Files: p.s.files, Checkpoint: &c})
	// The next start would take an unfinished first append for an operator's files.
	unfinished := p.s.unclean && p.LogEnd() == 0 && p.hasSegmentBytes()
	if suspect || unfinished || pending {
		_, _ = p.opened() // it records and logs a failure
	}
}

// FollowLevel sets the function that returns the cluster's level. Until then, the store writes only
// the formats of all levels.
func (s *Store) FollowLevel(level func() compat.Level) { s.level.Store(&level) }

func (s *Store) has(f compat.Feature) bool {
	level := s.level.Load()
	return level != nil && (*level)().Has(f)
}

func (s *Store) listsSegments() bool { return s.has(compat.SegmentLists) }

func (s *Store) keepsHistory() bool { return s.has(compat.CompactionHistory) }

// gapsOf returns what a topic's configuration says about gaps between its segments.
func gapsOf(c *config.Topic) log.Gaps {
	switch {
	case c.KeepsAll:
		return log.GapsUnknown
	case c.CleanupPolicy.Compact:
		return log.GapsExpected
	}
	return log.GapsAreHoles
}

// outdated reports whether the log has files to write that no append has asked for.
func (p *Partition) outdated() bool {
	l := p.log.Load()
	return l != nil && l.Outdated()
}
