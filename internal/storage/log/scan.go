package log

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"syscall"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
)

// scanChunk is the number of bytes read at once to scan batch headers.
const scanChunk = 16 << 10

var (
	scanBuffers = sync.Pool{New: func() any { b := make([]byte, scanChunk); return &b }}
	scanners    = sync.Pool{New: func() any { return &scanner{back: make([]byte, scanChunk)} }}
)

// scanner iterates over the batch headers in a part of a segment that begins at a batch.
type scanner struct {
	path     string
	file     vfs.File
	position int64 // position of the next batch in the file
	end      int64 // position at which the scan ends
	chunk    int   // bytes read at once
	once     bool  // read without adding to the page cache
	expect   kafka.Offset

	buf  []byte // the last bytes read; its memory comes from the pooled buffer back
	at   int64  // position of buf's first byte
	back []byte
}

// newScanner scans file, which the caller keeps open, from position to end. The first batch there
// begins at offset expect or above.
func newScanner(path string, file vfs.File, position, end int64, expect kafka.Offset) *scanner {
	s := scanners.Get().(*scanner)
	*s = scanner{path: path, file: file, position: position, end: end, expect: expect, back: s.back, chunk: scanChunk}
	return s
}

// close returns the scanner to the pool.
func (s *scanner) close() {
	s.file = nil
	scanners.Put(s)
}

func (s *scanner) corrupt(format string, args ...any) error {
	return &Corruption{File: s.path, Position: s.position, Offset: s.expect, Reason: fmt.Sprintf(format, args...)}
}

// next returns the header of the next batch, valid until the next call, and its position; nil at
// the end.
func (s *scanner) next() (record.Batch, int64, error) {
	if s.position >= s.end {
		return nil, s.position, nil
	}
	if s.end-s.position < record.HeaderSize {
		return nil, s.position, s.corrupt("%d bytes left, less than a batch header", s.end-s.position)
	}
	if err := s.fill(); err != nil {
		return nil, s.position, err
	}
	b := record.Batch(s.buf[s.position-s.at:])
	if err := s.sane(b); err != nil {
		return nil, s.position, err
	}
	p := s.position
	s.position += int64(b.Size())
	s.expect = b.NextOffset()
	return b[:record.HeaderSize], p, nil
}

// sane checks the magic, the length and the offsets in a batch header.
func (s *scanner) sane(b record.Batch) error {
	switch {
	case b.Magic() == 0 && b.BaseOffset() == 0 && b.LastOffsetDelta() == 0 && b.MaxTimestamp() == 0:
		return s.corrupt("zeros in place of a batch: the file was deleted, cut short or overwritten")
	case b.Magic() != 2:
		return s.corrupt("unknown batch magic %d", b.Magic())
	case b.Size() < record.HeaderSize || int64(b.Size()) > s.end-s.position:
		return s.corrupt("batch length %d does not fit the remaining %d bytes", b.Size(), s.end-s.position)
	case b.BaseOffset() < s.expect || b.LastOffsetDelta() < 0:
		return s.corrupt("unexpected offset %d or last offset delta %d of a batch", b.BaseOffset(), b.LastOffsetDelta())
	}
	return nil
}

// fill reads until buf contains the header at position.
func (s *scanner) fill() error {
	if s.position >= s.at && s.position+record.HeaderSize <= s.at+int64(len(s.buf)) {
		return nil
	}
	n := min(int64(s.chunk), s.end-s.position)
	s.buf = s.back[:n]
	s.at = s.position
	err := readMaybeOnce(s.file, s.path, s.buf, s.at, s.once)
	if errors.Is(err, syscall.EIO) && n > record.HeaderSize { // the bad sector may be after the header
		s.buf = s.buf[:record.HeaderSize]
		return readFull(s.file, s.path, s.buf, s.at)
	}
	return err
}

// readMaybeOnce is like readFull. With once it adds nothing to the page cache, if the file supports
// that.
func readMaybeOnce(file vfs.File, path string, b []byte, at int64, once bool) error {
	if w, ok := file.(*watchedFile); ok {
		w.beforeRead(at, int64(len(b)))
		file = w.tailFile
	}
	n := 0
	if t, ok := file.(*tailFile); once && ok {
		n = vfs.ReadOnce(t.File, b[:t.inFile(at, int64(len(b)))], at)
	} else if once {
		n = vfs.ReadOnce(file, b, at)
	}
	if n == len(b) {
		return nil
	}
	return readFull(file, path, b[n:], at+int64(n))
}

// readFull reads exactly len(b) bytes. Bytes that the disk repeatedly fails to read are damaged.
func readFull(file vfs.File, path string, b []byte, at int64) error {
	n, err := file.ReadAt(b, at)
	if errors.Is(err, syscall.EIO) {
		n, err = file.ReadAt(b, at)
	}
	if n == len(b) {
		return nil
	}
	if err == nil || err == io.EOF {
		return &Corruption{File: path, Position: at + int64(n), Offset: kafka.NoOffset, Reason: fmt.Sprintf("file is %d bytes too short", len(b)-n)}
	}
	if errors.Is(err, syscall.EIO) {
		return fmt.Errorf("%w: %w", &Corruption{File: path, Position: at + int64(n), Offset: kafka.NoOffset,
			Reason: cannotRead, unreadable: true}, err)
	}
	return fmt.Errorf("read %s at byte %d: %w", path, at, err)
}

// readHeader reads the batch header at position.
func (l *Log) readHeader(s *segment, position int64, head []byte, once bool) error {
	file, err := s.data.acquire()
	if err != nil {
		return err
	}
	defer s.data.release()
	return readMaybeOnce(file, s.data.path, head[:record.HeaderSize], position, once)
}

// batchReader iterates over complete batches.
type batchReader struct {
	*scanner
	whole []byte
}

// nextWhole returns the next batch with its records, valid until the next call; nil at the end. It
// does not check the CRC.
func (r *batchReader) nextWhole() (record.Batch, int64, error) {
	b, p, err := r.next()
	if b == nil || err != nil {
		return nil, p, err
	}
	size := b.Size()
	if p >= r.at && p+int64(size) <= r.at+int64(len(r.buf)) {
		return record.Batch(r.buf[p-r.at:][:size:size]), p, nil
	}
	r.whole = slices.Grow(r.whole[:0], size)[:size]
	if err := readFull(r.file, r.path, r.whole, p); err != nil {
		return nil, p, err
	}
	return r.whole, p, nil
}

// nextVerified is like nextWhole, but also checks the CRC.
func (r *batchReader) nextVerified() (record.Batch, int64, error) {
	b, at, err := r.nextWhole()
	if b != nil && !b.VerifyCRC() {
		err = &Corruption{File: r.path, Position: at, Offset: b.BaseOffset(), Reason: "CRC mismatch in a batch"}
	}
	return b, at, err
}

// rewind makes the next call return the batch at position again.
func (s *scanner) rewind(position int64, offset kafka.Offset) {
	s.position, s.expect = position, offset
}

// crcFromHeader is the position in a batch at which the bytes covered by its CRC field begin.
const crcFromHeader = 21

// crcOfBatch returns the CRC of all bytes of a batch, whose CRC field must be valid. For a large
// batch, it avoids reading the records: it combines the CRC field with the CRC of the bytes that
// the field does not cover.
func crcOfBatch(b record.Batch) uint32 {
	if len(b) < 4096 {
		return crc32c.Sum(b)
	}
	return crc32c.Combine(crc32c.Sum(b[:crcFromHeader]), b.CRC(), int64(len(b)-crcFromHeader))
}
