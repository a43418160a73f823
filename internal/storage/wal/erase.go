package wal

import (
	"errors"
	"fmt"
	"io/fs"

	"chronik/internal/base/chans"
	"chronik/internal/base/lists"
)

// Released records stay readable in their file until a later use overwrites them. A busy log does
// that within minutes, but a quiet one may never leave its current file. So the log tracks the
// oldest record that each file may contain, and the owner can retire the files that are too old.
//
// Suppose that a file had the records 100 to 199, and is reused for 500 to 589, which are shorter.
// When those are released, the log clears the rest of the file, so that its oldest record is 500.
// Without that, the end of a file would outlive any number of uses.

// Holds reports whether any file may still contain a record below an LSN, released or not.
func (l *Log) Holds(below LSN) bool {
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	for _, oldest := range l.files.mu.oldest {
		if oldest < below {
			return true
		}
	}
	return false
}

// Retire ends the reuse of the files that may contain a record below an LSN. It deletes the spare
// ones, and Release deletes the others.
//
// The writer leaves a retired file only for a spare, so that it never waits for space. If there is
// none, Retire creates a small one or, with preallocate, has one of full size made in the
// background. ready reports that the next group can go to a file that is not retired.
func (l *Log) Retire(below LSN, preallocate bool) (ready bool, err error) {
	fs := &l.files
	fs.mu.Lock()
	fs.mu.retired = max(fs.mu.retired, below)
	retired := append(lists.Filter(fs.mu.spare, fs.retiredLocked), fs.mu.unremoved...)
	fs.mu.spare = lists.Without(fs.mu.spare, retired)
	fs.mu.unremoved = nil
	last := len(fs.mu.live) - 1
	ready = len(fs.mu.spare) > 0 || last >= 0 && !fs.retiredLocked(fs.mu.live[last])
	fs.mu.Unlock()
	for _, f := range retired {
		l.remove(f, l.o.Remove)
	}
	switch {
	case ready:
		return true, nil
	case preallocate:
		chans.Signal(fs.wake)
		return false, nil
	}
	err = l.makeSmallSpare()
	return err == nil, err
}

func (fs *files) retiredLocked(f *file) bool {
	oldest, used := fs.mu.oldest[f.name]
	return used && oldest < fs.mu.retired
}

// awaitsSpare reports whether the current file is retired.
func (fs *files) awaitsSpare() bool {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return len(fs.mu.live) > 0 && fs.retiredLocked(fs.mu.live[len(fs.mu.live)-1])
}

// makeSmallSpare adds a spare file that has space for its header and a small group, and then grows.
// startFile syncs it.
func (l *Log) makeSmallSpare() error {
	f, err := l.create(l.files.newName())
	if err != nil {
		return fmt.Errorf("create a write-ahead log file: %w", err)
	}
	f.size = headerBlock + pageSize
	f.growing = true
	if _, err := f.f.WriteAt(make([]byte, f.size), 0); err != nil {
		l.remove(f, l.o.FS.Remove)
		return fmt.Errorf("write write-ahead log %s: %w", f.name, err)
	}
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	l.files.mu.spare = append(l.files.mu.spare, f)
	return nil
}

// clearTail overwrites what earlier uses have left behind the groups of a released file. That is
// usually less than one group. It needs no sync, because the next Open counts all files as old.
func (l *Log) clearTail(f *file) error {
	l.files.mu.Lock()
	retired := f.first < l.files.mu.retired
	l.files.mu.Unlock()
	if retired || f.position == 0 { // the file is about to be deleted, or an earlier process wrote it
		return nil
	}
	end := wholePages(f.position) // each write clears the rest of its page
	if end < f.used {
		zeros := make([]byte, min(zeroChunk, f.used-end))
		for at := end; at < f.used; at += int64(len(zeros)) {
			if _, err := f.f.WriteAt(zeros[:min(int64(len(zeros)), f.used-at)], at); err != nil {
				return err
			}
		}
		if err := f.f.WriteBack(end, f.used-end); err != nil { // or the writer would wait for these pages
			return err
		}
	}
	f.used = f.position
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	l.files.mu.oldest[f.name] = f.first
	return nil
}

// remove deletes a file that is not needed. A failed or unsynced removal only delays erasure:
// Retire tries again, and so does the next process.
func (l *Log) remove(f *file, remove func(name string) error) {
	if l.files.assertUnneeded(f) != nil {
		return
	}
	if f.f != nil {
		_ = f.f.Close()
		f.f = nil
	}
	err := remove(f.name)
	failed := err != nil && !errors.Is(err, fs.ErrNotExist)
	if failed {
		l.o.Logger.Warn("cannot remove an unused write-ahead log file", "file", f.name, "error", err)
	}
	l.files.mu.Lock()
	defer l.files.mu.Unlock()
	if failed {
		l.files.mu.unremoved = append(l.files.mu.unremoved, f)
	} else {
		delete(l.files.mu.oldest, f.name)
	}
}
