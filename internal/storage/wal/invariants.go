package wal

import (
	"slices"

	"chronik/internal/base/invariant"
)

// This file asserts the invariants in doc.go. Each costs a few comparisons per group or file.

// assertTakenLocked is called before the pending group is taken for writing. It must have all
// records that were submitted since the last group, and only one group is written at a time.
func (l *Log) assertTakenLocked(g *group) {
	if g.count == 0 || g.end() != l.mu.next || g.first < l.mu.written {
		invariant.Report("in %s, a group has %d records from LSN %d, but the LSNs %d to %d wait",
			l.o.Dir, g.count, g.first, l.mu.written, l.mu.next-1)
	}
	if l.mu.writing {
		invariant.Report("in %s, the group at LSN %d is written while another one is", l.o.Dir, g.first)
	}
}

// assertPlace refuses to write a group where recovery would not find it: a file's header names the
// LSN of its first group, and all others follow that one. The error is fatal, like any failed
// write, so the group is never acknowledged.
func assertPlace(f *file, g *group) error {
	begins := f.position == headerBlock
	if f.position < headerBlock || f.first > g.first || begins != (f.first == g.first) {
		return invariant.Broken("the group at LSN %d would be written at byte %d of %s, which begins at LSN %d",
			g.first, f.position, f.name, f.first)
	}
	return nil
}

// assertFollowsLocked is called before a file becomes the current one. Recovery orders the files by
// their numbers. Those of an earlier process may be damaged, and prove nothing.
func (fs *files) assertFollowsLocked(f *file) {
	if len(fs.mu.live) == 0 {
		return
	}
	last := fs.mu.live[len(fs.mu.live)-1]
	if !last.inherited && (f.number <= last.number || f.first < last.first) {
		invariant.Report("%s has number %d and LSN %d, but follows number %d and LSN %d",
			f.name, f.number, f.first, last.number, last.first)
	}
}

// assertWrittenLocked is called when the streams of a group have learned of its sync.
func (l *Log) assertWrittenLocked(g *group) {
	if first := max(l.mu.written, l.mu.durable); g.first != first {
		invariant.Report("in %s, the group at LSN %d is reported before that at LSN %d", l.o.Dir, g.first, first)
	}
}

// assertDurableLocked is called before a group counts as durable. So do all records below it then.
func (l *Log) assertDurableLocked(g *group) {
	if g.first != l.mu.durable || g.end() > l.mu.written {
		invariant.Report("in %s, the LSNs %d to %d become durable, but it is durable below %d and written below %d",
			l.o.Dir, g.first, g.end()-1, l.mu.durable, l.mu.written)
	}
}

// assertReleasable refuses to release records that were not even submitted: the owner cannot have
// saved them elsewhere. The durable end is no limit, because a stream learns of a sync before that
// end moves.
func (l *Log) assertReleasable(lsn LSN) error {
	if next := l.Next(); lsn > next {
		return invariant.Broken("%s would release the records below LSN %d, but ends at %d", l.o.Dir, lsn, next)
	}
	return nil
}

// assertUnneeded refuses to delete or overwrite a file whose records are not released.
func (fs *files) assertUnneeded(f *file) error {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if slices.ContainsFunc(fs.mu.live, func(live *file) bool { return live.name == f.name }) {
		return invariant.Broken("%s would be deleted or reused, but its records are not released", f.name)
	}
	return nil
}
