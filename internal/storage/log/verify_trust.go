package log

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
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
// to the file (decision-verified-reads.md).
//
// Verifying a read means reading its bytes into the process, which defeats sendfile. But disks
// damage bytes, and bytes that never left memory have not passed through the disk. So a consumer
// that reads what was appended a second ago gets it unverified. A consumer that reads yesterday's
// records has them verified first, and a second one that follows within trustFor does not. Without
// the check of the page cache, evicted bytes would be read from the disk and served unverified.
//
// Times are the file system's, in nanoseconds since 1970. Guarded by Log.mu.
type trust struct {
	// This process wrote all bytes from older.position on, no earlier than older.at; the same holds
	// for newer. The two are half of trustFor apart, so that recent bytes stay trusted when older
	// expires.
	older, newer mark
	wrote        int64 // when the last append began
	appending    bool

	verified      []span // ascending and disjoint
	verifiedSince int64

	modified int64  // the file's modification time at the last check; 0 if there was an append since
	changes  uint64 // counts appends, truncations and writes by other programs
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

// revoke makes all bytes of the segment need verification again. One evicted page is reason enough,
// because reading it makes the kernel read the following pages from the disk, too.
func (t *trust) revoke() { t.older, t.newer, t.verified = mark{}, mark{}, nil }

// changed is like revoke, but also invalidates the verifications in progress.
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
	if inFile(file, from, to-from) == 0 {
		return true // the bytes are in the tail, and have never left this process
	}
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
	return s.trust.covers(from, to, now) // check again: another reader may have brought the pages in from the disk
}

// checkModified makes the segment's bytes need verification again if another program has written to
// the file.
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

// beginAppend is called before a write at the end of a segment. It first checks whether the
// segment's bytes still need no verification, because the write destroys the evidence: it sets the
// modification time, and brings an evicted last page back from the disk.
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

// endAppend is called after the write. Writes during recovery still need verification, because they
// lie between bytes that come from the disk.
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

// watchedFile is an open segment. Any read from the disk makes its bytes need verification again,
// whatever its purpose, because afterwards the pages look as if they had never left the cache.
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

// errSuspect means that a read has used bytes that it could not verify, and has to be repeated. If
// the bytes are damaged, the log has already recorded the damage.
var errSuspect = errors.New("the bytes do not match their checksum")

// suspectMax limits the attempts of a read that fails with errSuspect. One retry is not enough,
// because each attempt may find other damage.
const suspectMax = 8

// verifyChunk is the number of bytes that are read at once. They stay in the processor's cache.
const verifyChunk = 128 << 10

var verifyBuffers = sync.Pool{New: func() any { return new([verifyChunk]byte) }}

// verify checks the bytes in [from, to) of a segment before they are used, unless they are trusted.
// generation is the log's generation from before the positions were looked up.
func (l *Log) verify(s *segment, generation uint64, from, to int64) error {
	if from >= to || l.o.ReadOnly { // read-only logs skip the check, so that tools can show damaged batches
		return nil
	}
	file, err := s.data.acquire()
	if err != nil {
		return err
	}
	defer s.data.release()
	if l.trusts(s, file, from, to) {
		return nil
	}
	l.checkModified(s, file)
	l.mu.Lock()
	changes, known := s.trust.changes, s.trust.modified != 0
	l.mu.Unlock()
	stored := inFile(file, 0, wholeTail)
	v := verification{scrub: scrub{l: l, s: s, generation: generation, file: file}, wanted: span{from, to}}
	done, err := v.run()
	if err != nil {
		return err
	}
	done.to = min(done.to, stored) // bytes from the tail prove nothing of the file
	now := l.nowNanos()
	l.mu.Lock()
	defer l.mu.Unlock()
	s.empties.cover(v.empties)
	if known && s.trust.changes == changes && done.from < done.to {
		s.trust.addVerified(done, now)
	}
	return nil
}

// readVerified reads the bytes of a slice into b, and checks them there unless they are trusted.
func (l *Log) readVerified(slice *Slice, generation uint64, b []byte) error {
	s, from, to := slice.handle.segment.seg, slice.Position, slice.Position+slice.Length
	once := slice.Length >= readOnceMin
	file, stored := slice.File, inFile(slice.File, from, slice.Length)
	trusted := l.o.ReadOnly || l.trusts(s, file, from, to)
	if trusted {
		file = unwatched(file)
	}
	if err := readMaybeOnce(file, s.data.path, b, from, once); err != nil {
		return l.examine(s, generation, span{from, to}, err)
	}
	// Bytes that have left the tail meanwhile may have come from the disk.
	if trusted && (l.o.ReadOnly || inFile(slice.File, from, slice.Length) == stored) {
		return nil
	}
	v := verification{scrub: scrub{l: l, s: s, generation: generation, file: slice.File},
		wanted: span{from, to}, copied: b, once: once}
	_, err := v.run()
	return err
}

// examine handles the error of a read. If err reports damage, examine verifies the range that was
// read, so that the damage is recorded. For a scan, read.to may be left unset.
func (l *Log) examine(s *segment, generation uint64, read span, err error) error {
	broken := corruptionOf(err)
	if broken == nil || broken.File != s.data.path {
		return err
	}
	l.mu.Lock()
	s.trust.revoke()
	to := min(max(broken.Position+record.HeaderSize, read.to), soundEndLocked(place{s: s, position: read.from}).position)
	l.mu.Unlock()
	if found := l.verify(s, generation, read.from, to); errors.Is(found, errSuspect) {
		return found
	}
	return err
}

// verifyScanned verifies the batch headers that a scan has relied on, from position from up to the
// batch at position last. It stops at known damage, which the caller must handle.
func (l *Log) verifyScanned(s *segment, generation uint64, from, last int64) error {
	l.mu.Lock()
	to := min(last+1, soundEndLocked(place{s: s, position: from}).position)
	l.mu.Unlock()
	return l.verify(s, generation, from, to)
}

// unverified returns the error of a read that gives up after errSuspect.
func (l *Log) unverified(err error) error {
	if errors.Is(err, errSuspect) {
		return kafka.ErrCorruptMessage.With("%s is damaged on this replica: %v", l.o.Name, err)
	}
	return l.readError(err)
}

// verification compares the index intervals that overlap a range with their checksums, which also
// cover the base offsets and leader epochs. It handles a mismatch as the scrub does.
type verification struct {
	scrub
	wanted span
	copied []byte // the bytes of the range wanted, if they were read already
	once   bool   // read without adding to the page cache

	empties span // see segment.empties; not for copied bytes, which do not become trusted

	back *[verifyChunk]byte
	buf  []byte // the last bytes read; its memory comes from the pooled buffer back
	at   int64  // position of buf in the file
}

// run returns the range of the verified index intervals, or errSuspect at the first interval that
// does not match its checksum.
func (v *verification) run() (done span, err error) {
	l, s := v.l, v.s
	first, ordinal, err := l.searchOrdinal(s, func(e entry) bool { return int64(e.position) <= v.wanted.from })
	if err != nil {
		return span{}, v.failed(err)
	}
	v.next = max(ordinal, 0)
	v.most = int(min((v.wanted.to-v.wanted.from)/l.intervalBytes()+8, scrubEntries))
	v.back = verifyBuffers.Get().(*[verifyChunk]byte)
	defer verifyBuffers.Put(v.back)
	for done = (span{int64(first.position), int64(first.position)}); done.to < v.wanted.to; {
		if err := v.gather(); err != nil {
			return span{}, v.failed(err)
		}
		if len(v.entries) == 0 || int64(v.entries[0].position) != done.to {
			return span{}, errSuspect // the index was rebuilt meanwhile
		}
		n := lastBefore(len(v.entries), func(i int) bool { return int64(v.entries[i].position) < v.wanted.to })
		done.to = v.entries[n].end()
		for i := range v.entries[:n+1] {
			e := &v.entries[i]
			if v.matches(e, done.to) {
				continue
			}
			v.empties.cover(span{int64(e.position), e.end()}) // the damage may hide empty batches
			switch {
			case v.beginsAfterDamage(e):
				done.from = e.end()
			case v.endsBeforeDamage(e):
				return span{done.from, int64(e.position)}, nil
			default:
				return span{}, v.mismatch(e, v.ends[i])
			}
		}
	}
	return done, nil
}

// failed handles an error of the index.
func (v *verification) failed(err error) error {
	broken := corruptionOf(err)
	switch {
	case !v.valid():
		return errSuspect
	case notExist(err):
		broken = &Corruption{File: v.s.indexFile.path, Offset: v.s.base, Reason: "index missing"}
	case broken == nil || broken.File != v.s.indexFile.path:
		return err
	}
	if err := v.l.rebuildIndex(v.s, broken); err != nil {
		return err
	}
	return errSuspect
}

// matches reports whether an index interval can be read and matches its checksum. It reads up to
// end at most.
func (v *verification) matches(e *entry, end int64) bool {
	crc, nextBatch := uint32(0), int64(e.position)
	for at := int64(e.position); at < e.end(); {
		b := v.bytesAt(at, end)
		if b == nil {
			b = v.bytesAt(at, e.end()) // read only this interval: the disk may have failed on a later one
		}
		if b == nil {
			return false
		}
		b = b[:min(int64(len(b)), e.end()-at)]
		crc = crc32c.Update(crc, b)
		if v.copied == nil {
			nextBatch = v.findEmpty(b, at, nextBatch)
		}
		at += int64(len(b))
	}
	return crc == e.crc
}

// bytesAt returns some bytes from a position on; nil if they cannot be read.
func (v *verification) bytesAt(at, end int64) []byte {
	if v.copied != nil && at < v.wanted.to {
		if at >= v.wanted.from {
			return v.copied[at-v.wanted.from:]
		}
		end = min(end, v.wanted.from)
	}
	if at < v.at || at >= v.at+int64(len(v.buf)) {
		v.buf, v.at = v.back[:min(end-at, verifyChunk)], at
		if readMaybeOnce(v.file, v.s.data.path, v.buf, at, v.once) != nil {
			v.buf = nil // the method mismatch reads again, and returns the error
			return nil
		}
	}
	return v.buf[at-v.at:]
}

// mismatch reads an index interval again, and reports it if it is damaged.
func (v *verification) mismatch(e *entry, end kafka.Offset) error {
	l := v.l
	if !v.valid() {
		return errSuspect
	}
	l.mu.Lock()
	v.s.trust.changed()
	l.mu.Unlock()
	v.o = &ScrubOptions{Found: l.o.Found}
	if err := v.again(e, end); err != nil {
		return err
	}
	if v.found {
		l.saveDamageIfIdle()
	}
	return errSuspect
}
