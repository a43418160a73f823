package log

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"syscall"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// scrubChunk is the number of bytes that a scrub reads at once. It reads larger index intervals
// whole.
const scrubChunk = 1 << 20

// cachePiece is the unit in which a scrub drops cached pages, in bytes. The kernel may cache pages
// in aligned folios of up to this size, and drops only complete ones.
var cachePiece = vfs.FolioMax

// scrubEntries is the number of index entries read at once.
const scrubEntries = 512

// ScrubOptions configures a pass over a log.
type ScrubOptions struct {
	// Pace is called before each read with its size. An error ends the pass.
	Pace func(bytes int64) error
	// Found is called for each newly found damaged range. The log already refuses to serve the
	// range.
	Found func(Damage)
	Buf   []byte // reusable buffer; may be nil
}

// Scrub compares every index interval of the segments with its checksum. It may run concurrently
// with everything else: it holds no lock during reads, and ignores data that was truncated or
// deleted meanwhile.
//
// Scrub drops sealed segments from the page cache piece by piece just before it reads them, so that
// it checks the disk and not the memory. The active segment is read through the cache, and from the
// disk once it is sealed. Pieces that were not cached before are dropped again after the read, so
// that a pass over a large log evicts nothing that consumers need.
func (l *Log) Scrub(o *ScrubOptions) error {
	segments := l.allSegments()
	for i, s := range segments {
		c := scrub{l: l, s: s, o: o, sealed: i < len(segments)-1}
		err := c.run()
		if err == nil {
			c.checkPresent()
		}
		if c.found {
			l.saveDamage()
		}
		if err == nil {
			err = l.scrubAborted(s, o.Pace)
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(l.scrubSnapshots(), l.scrubList())
}

// checkPresent reports the segment if its file was deleted or replaced while it was open.
func (c *scrub) checkPresent() {
	c.l.maintenance <- struct{}{} // a swap or truncation must not change the file meanwhile
	d, damaged := c.l.checkPresent(c.s)
	<-c.l.maintenance
	if damaged {
		c.report(d)
	}
}

// errStale ends the pass over a segment that has changed. The next pass checks the rest.
var errStale = errors.New("the segment was truncated or deleted")

// scrub is a pass over one segment.
type scrub struct {
	l          *Log
	s          *segment
	o          *ScrubOptions
	sealed     bool
	generation uint64
	file       vfs.File
	found      bool    // the pass has found new damage
	forgotten  int64   // position below which cached pages were dropped
	next       int     // first entry not examined yet
	most       int     // entries that are read at once; 0 for scrubEntries
	cold       []int64 // positions of the pieces that were not cached, and are still to be dropped
	entries    []entry
	ends       []kafka.Offset // the end offset of each entry
}

func (c *scrub) run() error {
	l, s := c.l, c.s
	c.generation = l.Generation()
	file, err := s.data.acquire()
	if err != nil {
		return c.whole(err)
	}
	defer s.data.release()
	c.file = file
	if err := l.load(s); err != nil {
		return c.whole(err)
	}
	c.findCold()
	defer c.dropCold(math.MaxInt64)
	for repaired := false; ; {
		err := c.gather()
		if err != nil && !repaired && c.valid() {
			// Rebuild the index, as a read that needs it would.
			repaired, c.next = true, 0
			if err := l.rebuildIndex(s, &Corruption{File: s.indexFile.path, Offset: s.base, Reason: err.Error()}); err != nil {
				return c.whole(err)
			}
			continue
		}
		if err != nil {
			return c.whole(err)
		}
		if len(c.entries) == 0 {
			return nil
		}
		if err := c.check(); errors.Is(err, errStale) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// findCold notes the pieces that are not cached, before the kernel has read ahead into them.
func (c *scrub) findCold() {
	size, _ := c.file.Size() // after an error, nothing is dropped
	for at := int64(0); at < size; at += cachePiece {
		if !c.file.Cached(at, min(cachePiece, size-at)) {
			c.cold = append(c.cold, at)
		}
	}
}

// dropCold drops the pieces that findCold has noted, as far as they end at or before a position.
func (c *scrub) dropCold(end int64) {
	for ; len(c.cold) > 0 && c.cold[0]+cachePiece <= end; c.cold = c.cold[1:] {
		_ = c.file.DropCache(c.cold[0], cachePiece) // only an optimization
	}
}

// valid reports whether the segment is unchanged since the start of the pass.
func (c *scrub) valid() bool {
	c.l.mu.Lock()
	defer c.l.mu.Unlock()
	return !c.l.mu.closed && c.l.mu.generation == c.generation && slices.Contains(c.l.mu.segments, c.s)
}

// whole handles an error that prevents the scrub of a segment. A missing, unreadable or corrupt
// file marks the whole segment as damaged. Other errors, such as too many open files or a full
// disk, say nothing about the content, and end the pass.
func (c *scrub) whole(err error) error {
	c.l.mu.Lock()
	size, end := c.s.size, c.s.end
	c.l.mu.Unlock()
	switch {
	case errors.Is(err, errStale), errors.Is(err, ErrClosed), size == 0 && corruptionOf(err) == nil:
		return nil
	case corruptionOf(err) != nil, notExist(err), errors.Is(err, syscall.EIO):
		c.report(Damage{File: c.s.data.path, Length: size, First: c.s.base, End: end,
			Reason: err.Error(), unreadable: unreadable(err)})
		return nil
	}
	return err
}

func (c *scrub) report(d Damage) {
	if c.l.addDamage(c.s, c.generation, d) {
		c.found = true
		c.l.closeDamaged(c.s, c.generation, d)
		c.o.Found(d)
	}
}

// gather collects the next index entries, including those in memory and one for the bytes that have
// no entry yet; none at the end.
func (c *scrub) gather() error {
	l, s, x := c.l, c.s, &c.s.index
	c.entries, c.ends = c.entries[:0], c.ends[:0]
	l.mu.Lock()
	if l.mu.generation != c.generation {
		l.mu.Unlock()
		return errStale
	}
	written, first := x.written, c.next
	if first >= written {
		c.entries = append(c.entries, x.tail[min(first-written, len(x.tail)):]...)
		// Treat the bytes after the last entry, which have a checksum too, as another entry.
		if x.open.length > 0 && first <= written+len(x.tail) {
			c.entries = append(c.entries, x.open.entry(s.base))
		}
		for i := range c.entries {
			end := s.end
			if i+1 < len(c.entries) {
				end = s.base + kafka.Offset(c.entries[i+1].base)
			}
			c.ends = append(c.ends, end)
		}
		c.next = written + len(x.tail) + 1
		l.mu.Unlock()
		return nil
	}
	end := s.end
	if len(x.tail) > 0 {
		end = s.base + kafka.Offset(x.tail[0].base)
	} else if x.open.length > 0 {
		end = x.open.base
	}
	l.mu.Unlock()
	return c.read(first, min(written-first, cmp.Or(c.most, scrubEntries)), written, end)
}

// read reads n entries from the index file. The following entry, if any, gives the end offset of
// the last one.
func (c *scrub) read(first, n, written int, end kafka.Offset) error {
	file, err := c.s.indexFile.acquire()
	if err != nil {
		return err
	}
	defer c.s.indexFile.release()
	more := min(n+1, written-first)
	b, err := readEntries(c.s, file, first, more, make([]byte, more*indexEntrySize))
	if err != nil {
		return err
	}
	for i := range more {
		e, err := entryIn(c.s, b[i*indexEntrySize:], first+i)
		if err != nil {
			return err
		}
		if i > 0 {
			// A power loss during a rebuild can leave old, valid entries after the new ones.
			if previous := c.entries[i-1]; previous.end() != int64(e.position) {
				return fmt.Errorf("entry %d begins at byte %d, but the previous one ends at %d", first+i, e.position, previous.end())
			}
			c.ends = append(c.ends, c.s.base+kafka.Offset(e.base))
		}
		if i < n {
			c.entries = append(c.entries, e)
		}
	}
	if len(c.ends) < len(c.entries) {
		c.ends = append(c.ends, end)
	}
	c.next = first + n
	if c.next < written {
		return nil
	}
	return c.checkLast(written)
}

// checkLast compares the last gathered entry, which ends the index file, with the log's state. A
// segment that was replaced together with its index would otherwise pass every check.
func (c *scrub) checkLast(written int) error {
	c.l.mu.Lock()
	defer c.l.mu.Unlock()
	x := &c.s.index
	if x.written != written || x.endsWith(&c.entries[len(c.entries)-1]) {
		return nil
	}
	return &Corruption{File: c.s.indexFile.path, Offset: c.s.base, Reason: otherCopy}
}

const otherCopy = "the file was replaced by another copy"

// fitting returns the end and the size of the index intervals that fit in limit bytes, from an
// entry on. The first interval always fits.
func (c *scrub) fitting(from int, limit int64) (to int, length int64) {
	for to = from; to < len(c.entries) && (to == from || length+int64(c.entries[to].length) <= limit); to++ {
		length += int64(c.entries[to].length)
	}
	return to, length
}

// check reads the bytes that the gathered index entries describe, as many intervals at once as fit
// in a chunk.
func (c *scrub) check() error {
	for from := 0; from < len(c.entries); {
		to, length := c.fitting(from, scrubChunk)
		if err := beginsWithBatch(c.s, c.file, &c.entries[from]); err != nil { // a piece larger than a chunk is a single interval; check it before allocating
			length = 0
		}
		if err := c.o.Pace(length); err != nil {
			return err
		}
		if !c.valid() {
			return errStale
		}
		if length == 0 {
			if err := c.again(&c.entries[from], c.ends[from]); err != nil {
				return err
			}
			from = to
			continue
		}
		c.o.Buf = slices.Grow(c.o.Buf[:0], int(length))[:length]
		at := int64(c.entries[from].position)
		if end := pieceEnd(at + length); c.sealed && end > c.forgotten {
			_ = c.file.DropCache(c.forgotten, end-c.forgotten) // if this fails, the cached pages are checked
			c.forgotten = end
		}
		whole := readFull(c.file, c.s.data.path, c.o.Buf, at) == nil
		for rest := c.o.Buf; from < to; from++ {
			e := &c.entries[from]
			if !whole || checksum(rest[:e.length]) != e.crc {
				if err := c.again(e, c.ends[from]); err != nil {
					return err
				}
			}
			rest = rest[e.length:]
		}
		c.dropCold(at + length)
	}
	return nil
}

func pieceEnd(at int64) int64 { return (at + cachePiece - 1) / cachePiece * cachePiece }

// again rereads an index interval that did not match its checksum, this time from the disk, because
// the memory may be at fault. If it still does not match, again reports the damage. It returns only
// errors other than damage.
func (c *scrub) again(e *entry, end kafka.Offset) error {
	from := int64(e.position) / cachePiece * cachePiece
	_ = c.file.DropCache(from, pieceEnd(e.end())-from)
	_, err := c.l.verifyInterval(c.s, c.file, e, nil)
	if err == nil {
		c.l.o.Logger.Warn("checksum mismatch in a segment disappeared on the second read: check memory and disk",
			"partition", c.l.o.Name, "file", c.s.data.path, "position", e.position, "length", e.length)
		return nil
	}
	broken := corruptionOf(err)
	if broken == nil {
		return err
	}
	start, stop := c.l.damageWithin(c.s, c.file, e, end)
	c.report(Damage{File: c.s.data.path, Position: start.position, Length: stop.position - start.position,
		First: start.offset, End: stop.offset, unreadable: broken.unreadable,
		Mendable: true, Reason: fmt.Sprintf("at byte %d: %s", broken.Position, broken.Reason)})
	return nil
}
