package recall

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/replica"
)

// cut selects the batches to read from a cached part of an object; see replica.RemoteRead.
type cut struct {
	from, limit kafka.Offset
	maxBytes    int64
	atLeastOne  bool
}

// found is the range of a cached part that a read returns.
type found struct {
	start, end int64        // byte positions
	next       kafka.Offset // the offset at which to continue
	full       bool         // the range was cut at maxBytes
}

// read returns the batches of a part that a read asks for. The caller releases the records.
func (c *cache) read(p *cachedPart, q cut) (replica.Records, found, error) {
	if b := p.block.Load(); b != nil && b.hold() {
		if c.held.Load() < heldMax || !c.toFile(p) {
			return c.readBlock(b, p, q)
		}
		_ = b.Close()
	}
	name := p.path.Load()
	if name == nil {
		return replica.Records{}, found{}, errEvicted
	}
	records, at, err := c.readFile(*name, p, q)
	if err == nil {
		return records, at, nil
	}
	if c.parts.remove(p.key, p) {
		c.warn("a file in the cache of tiered records is missing or damaged; downloading its records again", fmt.Errorf("%s: %w", *name, err))
		c.forget(p)
	}
	return replica.Records{}, found{}, errEvicted
}

// readBlock returns records that are in memory. It takes over the caller's reference to the block.
func (c *cache) readBlock(b *block, p *cachedPart, q cut) (replica.Records, found, error) {
	at, err := p.find(bytes.NewReader(b.batches), q)
	if err != nil || at.start == at.end {
		_ = b.Close()
		return replica.Records{}, at, err
	}
	records := b.batches[at.start:at.end:at.end]
	if c.held.Add(1) > heldMax {
		c.held.Add(-1)
		defer func() { _ = b.Close() }()
		return replica.CopiedRecords(bytes.Clone(records)), at, nil
	}
	return replica.HeldRecords(records, &sent{b, &c.held}), at, nil
}

func (c *cache) readFile(name string, p *cachedPart, q cut) (replica.Records, found, error) {
	f, err := c.fs.Open(name)
	if err != nil {
		return replica.Records{}, found{}, err
	}
	var at found
	if err = c.verify(f, p); err == nil {
		at, err = p.find(f, q)
	}
	if err != nil || at.start == at.end {
		_ = f.Close()
		return replica.Records{}, at, err
	}
	if c.sent.Add(1) > sentMax {
		defer c.sent.Add(-1)
		defer func() { _ = f.Close() }()
		b := make([]byte, at.end-at.start)
		if n, err := f.ReadAt(b, at.start); n < len(b) {
			return replica.Records{}, found{}, cmp.Or(err, io.ErrUnexpectedEOF)
		}
		return replica.CopiedRecords(b), at, nil
	}
	return replica.FileRecords(f, at.start, at.end-at.start, &sent{f, &c.sent}), at, nil
}

// intactFor is how long a cached part's file is trusted after its checksum was verified.
const intactFor = time.Minute

// verify compares the file of a part with its checksum, unless it did so lately, and the file has
// been neither evicted from the page cache nor written to since.
func (c *cache) verify(f vfs.File, p *cachedPart) error {
	now := c.clock.Now().UnixNano()
	modified, err := f.Modified()
	if err != nil {
		return err
	}
	// Check the page cache first, and p.intact second: another reader clears p.intact before it
	// loads pages.
	if f.Cached(0, p.size) && p.modified.Load() == modified.UnixNano() {
		if last := p.intact.Load(); last != 0 && now-last < int64(intactFor) {
			return nil
		}
	}
	p.intact.Store(0)
	sum := crc32c.New()
	n, err := io.Copy(sum, io.NewSectionReader(f, 0, p.size))
	switch {
	case err != nil:
		return err
	case n < p.size:
		return fmt.Errorf("it has %d bytes instead of %d", n, p.size)
	case sum.Sum32() != p.sum:
		return errors.New("wrong checksum")
	}
	p.modified.Store(modified.UnixNano())
	p.intact.Store(now)
	return nil
}

// sent wraps a file or block that a response uses. Close decrements the count of such uses.
type sent struct {
	io.Closer
	count *atomic.Int64
}

func (s *sent) Close() error {
	s.count.Add(-1)
	return s.Closer.Close()
}

// find has the semantics of log.Log.Read, within the part.
func (p *cachedPart) find(f io.ReaderAt, q cut) (found, error) {
	h := headers{file: f, buf: headerBuffers.Get().(*[headerBytes]byte)}
	defer headerBuffers.Put(h.buf)
	start, err := p.locate(&h, q.from)
	if err != nil {
		return found{}, err
	}
	end := found{start: start, end: p.size, next: max(q.from, min(p.end, q.limit))}
	if q.limit < p.end {
		if end.end, err = p.locate(&h, q.limit); err != nil {
			return found{}, err
		}
	}
	if end.end <= start { // the rest of the part is a gap, or above the limit
		end.end = start
		return end, nil
	}
	if end.end-start <= q.maxBytes {
		return end, nil
	}
	stop, err := p.boundary(&h, start+max(q.maxBytes, 0))
	if err != nil {
		return found{}, err
	}
	if stop == start {
		if !q.atLeastOne {
			return found{start: start, end: start, next: q.from, full: true}, nil
		}
		b, err := h.at(start)
		if err != nil {
			return found{}, err
		}
		stop = start + int64(b.Size())
	}
	if stop < end.end {
		b, err := h.at(stop)
		if err != nil {
			return found{}, err
		}
		end.end, end.next, end.full = stop, b.BaseOffset(), true
	}
	return end, nil
}

// locate returns the position of the batch with an offset, or of the next batch if no batch
// contains the offset.
func (p *cachedPart) locate(h *headers, offset kafka.Offset) (int64, error) {
	i := sort.Search(len(p.places), func(i int) bool { return p.places[i].offset > offset })
	for at := p.places[max(i-1, 0)].position; at < p.size; {
		b, err := h.at(at)
		if err != nil {
			return 0, err
		}
		if b.NextOffset() > offset {
			return at, nil
		}
		at += int64(b.Size())
	}
	return p.size, nil
}

// boundary returns the last start of a batch at or before a position.
func (p *cachedPart) boundary(h *headers, position int64) (int64, error) {
	i := sort.Search(len(p.places), func(i int) bool { return p.places[i].position > position })
	for at := p.places[max(i-1, 0)].position; ; {
		b, err := h.at(at)
		if err != nil {
			return 0, err
		}
		if at+int64(b.Size()) > position {
			return at, nil
		}
		at += int64(b.Size())
	}
}

const headerBytes = placeStep + record.HeaderSize

var headerBuffers = sync.Pool{New: func() any { return new([headerBytes]byte) }}

// headers reads the headers of batches that are near each other.
type headers struct {
	file   io.ReaderAt
	buf    *[headerBytes]byte
	from   int64 // position of buf in the file
	filled int64
}

func (h *headers) at(position int64) (record.Batch, error) {
	if position < h.from || position+record.HeaderSize > h.from+h.filled {
		n, err := h.file.ReadAt(h.buf[:], position)
		if n < record.HeaderSize {
			if err == nil || errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
		h.from, h.filled = position, int64(n)
	}
	return record.Batch(h.buf[position-h.from:][:record.HeaderSize]), nil
}
