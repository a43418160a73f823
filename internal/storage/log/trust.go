package log

import (
	"cmp"
	"slices"
	"time"

	"chronik/internal/base/vfs"
)

const (
	// trustFor is the longest time for which bytes are served without verification. It limits a
	// risk that the log cannot detect: another program may read evicted pages back from the disk,
	// and they then look as if they had never left the page cache.
	trustFor = 5 * time.Minute
	// quietAfter is how long after an append the log begins to check the file's modification time.
	// Reading that time between frequent appends would make each append update the inode.
	quietAfter = 50 * time.Millisecond
	// ownWithin is the longest delay between the start of an append and the modification time that
	// it sets. A later modification time means that another program wrote to the file.
	ownWithin = quietAfter / 2
	// verifiedMax is the maximum number of separate verified ranges that a segment remembers.
	verifiedMax = 16
)

// trust tracks the bytes of a segment that need no verification: bytes that this process has
// recently written or verified, as long as they stay in the page cache and no other program writes
// to the file (docs/internals/decisions/verified-reads.md).
//
// Verifying a read means reading its bytes into the process, which defeats sendfile. But disks
// damage bytes, and bytes that never left memory have not passed through the disk. So a consumer
// that reads what was appended a second ago gets it unverified. A consumer that reads yesterday's
// records has them verified first, and a second one that follows within trustFor does not. Without
// the check of the page cache, evicted bytes would be read from the disk and served unverified.
//
// Times are the file system's, in nanoseconds since 1970. Guarded by Log.mu.
type trust struct {
	// This process wrote everything from older.position on, and from newer.position on. There are
	// two marks, half of trustFor apart, so that recent bytes stay trusted when the older mark
	// expires.
	older, newer mark
	wrote        int64 // start of the last append
	appending    bool

	verified      []span // ascending and disjoint
	verifiedSince int64

	modified int64  // the file's modification time at the last check; 0 if there was an append since
	changes  uint64 // appends, truncations and foreign writes
}

// mark is the size of a segment at a time. The zero value marks nothing.
type mark struct{ position, at int64 }

func recent(at, now int64, limit time.Duration) bool {
	return at != 0 && time.Duration(now-at).Abs() < limit // the clock may be set back
}

func (t *trust) any(now int64) bool {
	return recent(t.newer.at, now, trustFor) || len(t.verified) > 0 && recent(t.verifiedSince, now, trustFor)
}

func (t *trust) covers(from, to, now int64) bool {
	for _, m := range [...]mark{t.older, t.newer} {
		if m.position <= from && recent(m.at, now, trustFor) {
			return true
		}
	}
	return recent(t.verifiedSince, now, trustFor) &&
		slices.ContainsFunc(t.verified, func(s span) bool { return s.from <= from && to <= s.to })
}

func (t *trust) quiet(now int64) bool {
	return !t.appending && !recent(t.wrote, now, quietAfter)
}

// revoke ends the trust in all bytes of the segment. One evicted page is reason enough, because
// reading it makes the kernel read the following pages from the disk, too.
func (t *trust) revoke() { t.older, t.newer, t.verified = mark{}, mark{}, nil }

// changed revokes the trust and invalidates the verifications in progress.
func (t *trust) changed() {
	t.revoke()
	t.changes++
}

func (t *trust) addVerified(add span, now int64) {
	if len(t.verified) == 0 || !recent(t.verifiedSince, now, trustFor) {
		t.verified, t.verifiedSince = t.verified[:0], now
	}
	t.verified = slices.DeleteFunc(t.verified, func(s span) bool {
		joins := s.from <= add.to && add.from <= s.to
		if joins {
			add = span{min(s.from, add.from), max(s.to, add.to)}
		}
		return joins
	})
	if len(t.verified) == verifiedMax {
		least := slices.MinFunc(t.verified, func(a, b span) int { return cmp.Compare(a.to-a.from, b.to-b.from) })
		t.verified = slices.DeleteFunc(t.verified, func(s span) bool { return s == least })
	}
	i, _ := slices.BinarySearchFunc(t.verified, add, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	t.verified = slices.Insert(t.verified, i, add)
}

func (l *Log) nowNanos() int64 { return l.o.FS.Now().UnixNano() }

// trusts reports whether the bytes in [from, to) of a segment need no verification.
func (l *Log) trusts(s *segment, file vfs.File, from, to int64) bool {
	now := l.nowNanos()
	l.mu.Lock()
	covered, quiet := s.trust.covers(from, to, now), s.trust.quiet(now)
	l.mu.Unlock()
	if !covered {
		return false
	}
	if quiet {
		l.checkModified(s, file)
	}
	cached := file.Cached(from, to-from)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !cached {
		s.trust.revoke()
	}
	return s.trust.covers(from, to, now) // another reader may have brought the pages in
}

// checkModified revokes the trust if another program has written to the file.
func (l *Log) checkModified(s *segment, file vfs.File) {
	t := &s.trust
	l.mu.Lock()
	changes := t.changes
	l.mu.Unlock()
	at, err := file.Modified()
	modified := at.UnixNano()
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err != nil:
		t.changed()
	case t.changes != changes || t.appending: // an append may have set the modification time
	case t.modified == 0 && modified <= t.wrote+int64(ownWithin):
		t.modified = modified
	case t.modified != modified:
		t.changed()
		t.modified = modified
	}
}

// beginAppend is called before a write at the end of a segment. It checks the trust first, because
// the write destroys the evidence: it sets the modification time, and brings an evicted last page
// back from the disk.
func (l *Log) beginAppend(s *segment, file vfs.File, position int64) {
	now, t := l.nowNanos(), &s.trust
	l.mu.Lock()
	if position > 0 && t.quiet(now) && recent(t.newer.at, now, trustFor) {
		l.mu.Unlock()
		l.trusts(s, file, position-1, position)
		now = l.nowNanos()
		l.mu.Lock()
	}
	t.wrote, t.appending, t.modified, t.verified = now, true, 0, nil
	t.changes++
	l.mu.Unlock()
}

// endAppend is called after the write. Writes during recovery gain no trust, because they lie
// between bytes that come from the disk.
func (l *Log) endAppend(s *segment, position int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := &s.trust
	t.appending = false
	t.changes++
	if !l.mu.recovering && !recent(t.newer.at, t.wrote, trustFor/2) {
		t.older, t.newer = t.newer, mark{position, t.wrote}
	}
}

// watchedFile is an open segment. Any read from the disk revokes the trust, whatever its purpose,
// because afterwards the pages look as if they had never left the cache.
type watchedFile struct {
	*tailFile
}

func (f *watchedFile) ReadAt(b []byte, offset int64) (int, error) {
	f.beforeRead(offset, int64(len(b)))
	return f.tailFile.ReadAt(b, offset)
}

func (f *watchedFile) beforeRead(offset, length int64) {
	l, t := f.of.log, &f.of.seg.trust
	now := l.nowNanos()
	l.mu.Lock()
	trusted := t.any(now)
	l.mu.Unlock()
	if trusted && length > 0 && !f.Cached(offset, length) {
		l.mu.Lock()
		t.revoke()
		l.mu.Unlock()
	}
}

// watch wraps a segment's data file in a watchedFile. It returns other files unchanged.
func (h *handle) watch(file vfs.File) vfs.File {
	if h.segment == nil {
		return file
	}
	return &watchedFile{newTailFile(file, h.segment)}
}

func unwatched(file vfs.File) vfs.File {
	if w, ok := file.(*watchedFile); ok {
		return w.tailFile
	}
	return file
}
