package log

import (
	"errors"
	"sync"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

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
	if from >= to || l.o.ReadOnly { // tools show damaged batches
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
	v := verification{scrub: scrub{l: l, s: s, generation: generation, file: file}, wanted: span{from, to}}
	done, err := v.run()
	if err != nil {
		return err
	}
	now := l.nowNanos()
	l.mu.Lock()
	defer l.mu.Unlock()
	if known && s.trust.changes == changes {
		s.trust.addVerified(done, now)
	}
	return nil
}

// readVerified reads the bytes of a slice into b, and checks them there unless they are trusted.
func (l *Log) readVerified(slice *Slice, generation uint64, b []byte) error {
	s, from, to := slice.handle.segment.seg, slice.Position, slice.Position+slice.Length
	once := slice.Length >= readOnceMin
	if l.o.ReadOnly || l.trusts(s, slice.File, from, to) {
		err := readMaybeOnce(unwatched(slice.File), s.data.path, b, from, once)
		return l.examine(s, generation, span{from, to}, err)
	}
	if err := readMaybeOnce(slice.File, s.data.path, b, from, once); err != nil {
		return l.examine(s, generation, span{from, to}, err)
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

// verification compares the intervals that overlap a range with their checksums, which also cover
// the base offsets and leader epochs. It handles a mismatch as the scrub does.
type verification struct {
	scrub
	wanted span
	copied []byte // the bytes of wanted, if they were read already
	once   bool   // add nothing to the page cache

	back *[verifyChunk]byte
	buf  []byte // the last bytes read; uses back
	at   int64  // position of buf
}

// run returns the range of the verified intervals, or errSuspect at the first interval that does
// not match its checksum.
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
			switch e := &v.entries[i]; {
			case v.matches(e, done.to):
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

// matches reports whether an interval can be read and matches its checksum. It reads up to end at
// most.
func (v *verification) matches(e *entry, end int64) bool {
	crc := uint32(0)
	for at := int64(e.position); at < e.end(); {
		b := v.bytesAt(at, end)
		if b == nil {
			b = v.bytesAt(at, e.end()) // the disk may fail to read a later interval
		}
		if b == nil {
			return false
		}
		b = b[:min(int64(len(b)), e.end()-at)]
		crc = crc32c.Update(crc, b)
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
			v.buf = nil // mismatch reads again, and returns the error
			return nil
		}
	}
	return v.buf[at-v.at:]
}

// mismatch reads an interval again, and reports it if it is damaged.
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
