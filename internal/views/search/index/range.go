package index

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// A file consists of pages with a checksum each. The first pages have the head and the blocks, the
// next pages the rows of the filters, and the last pages the values of fields.
const (
	pageSize    = 4096
	pageContent = pageSize - 4
	magic       = "chronSRX"
	version     = 1
	headSize    = 80
	// listVersion is that of files with a list of schemas, whose head ends with the list's size.
	listVersion = 2
	schemasMax  = 4 << 20
	blockSize   = 28
	filterWords = filterBits / 64
)

var le = binary.LittleEndian

// Rules is the version of the rules that split records into words, fields and numbers. A file that
// was built by other rules could exclude matching records.
const Rules = 2

// rules is a checksum of Rules and the versions of the Unicode tables.
var rules = crc32c.Sum(fmt.Appendf(nil, "%s %s %d", unicode.Version, norm.Version, Rules))

// ErrDamaged is returned for a file that is corrupt, or was built by other rules.
var ErrDamaged = errors.New("damaged index file")

// Head is the header of a file: the partition and the offsets that it covers.
type Head struct {
	Partition  kafka.TopicPartition
	Epoch      kafka.LeaderEpoch // of the record before End
	Start, End kafka.Offset
	Records    int64
	Bytes      int64 // of the batches
}

// Range is an open file. It is not safe for concurrent use.
type Range struct {
	Head
	Blocks []Block
	// Schemas lists the schemas with which the records were decoded; see [Builder.Schemas].
	Schemas []byte

	file  vfs.File
	width int // bytes of a row
	rows  int // number of the first page with rows
	page  [pageSize]byte
	at    int // number of the page in memory; -1 for none

	columns *columns // nil until they are needed
}

// Open opens a file and reads its head. The error is ErrDamaged if it has to be rebuilt.
func Open(fs vfs.FS, name string) (*Range, error) {
	file, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	r := &Range{file: file, at: -1}
	if err := r.readHead(); err != nil {
		_ = file.Close()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return r, nil
}

// Close closes the file.
func (r *Range) Close() error { return r.file.Close() }

// load reads a page and verifies its checksum, which covers its number.
func (r *Range) load(number int) error {
	if r.at == number {
		return nil
	}
	r.at = -1
	if n, err := r.file.ReadAt(r.page[:], int64(number)*pageSize); n < pageSize {
		if err == nil || errors.Is(err, io.EOF) {
			err = fmt.Errorf("%w: it ends before page %d", ErrDamaged, number)
		}
		return err
	}
	if le.Uint32(r.page[pageContent:]) != pageSum(number, r.page[:pageContent]) {
		return fmt.Errorf("%w: wrong checksum of page %d", ErrDamaged, number)
	}
	r.at = number
	return nil
}

func pageSum(number int, content []byte) uint32 {
	return crc32c.Update(uint32(number), content)
}

func (r *Range) readHead() error {
	if err := r.load(0); err != nil {
		return err
	}
	c := cursor.LittleEndian(r.page[:])
	begin, format := string(c.Bytes(len(magic))), c.Uint32()
	if begin != magic || format != version && format != listVersion {
		return fmt.Errorf("%w: unknown format", ErrDamaged)
	}
	r.Partition, r.Epoch = c.TopicPartition(), c.LeaderEpoch()
	r.Start, r.End, r.Records, r.Bytes = c.Offset(), c.Offset(), c.Int64(), c.Int64()
	n := int(c.Uint32())
	if n < 1 || n > BlocksMax || int(c.Uint32()) != filterBits || c.Uint32() != rules {
		return fmt.Errorf("%w: it was written by a release with other rules for words", ErrDamaged)
	}
	head, list := headSize, 0
	if format == listVersion {
		if head, list = headSize+4, int(c.Uint32()); list > schemasMax {
			return fmt.Errorf("%w: its list of schemas has %d bytes", ErrDamaged, list)
		}
	}
	r.width, r.rows = (n+7)/8, (head+n*blockSize+list+pageContent-1)/pageContent
	table := make([]byte, 0, r.rows*pageContent)
	for number := range r.rows {
		if err := r.load(number); err != nil {
			return err
		}
		table = append(table, r.page[:pageContent]...)
	}
	r.Blocks = make([]Block, n)
	c = cursor.LittleEndian(table[head:])
	for i := range r.Blocks {
		r.Blocks[i] = Block{c.Offset(), c.Int64(), c.Int64(), c.Int32()}
	}
	if format == listVersion {
		r.Schemas = table[head+n*blockSize:][:list]
	}
	return nil
}

// row reads the row of a bit: whether it is set in each block.
func (r *Range) row(bit int, dst []byte) error {
	perPage := pageContent / r.width
	if err := r.load(r.rows + bit/perPage); err != nil {
		return err
	}
	copy(dst, r.page[bit%perPage*r.width:][:r.width])
	return nil
}

// Write writes the range to an empty file, which it does not sync: a file that a power failure
// damages is rebuilt.
func (b *Builder) Write(file vfs.File, id kafka.TopicPartition, epoch kafka.LeaderEpoch) error {
	n := len(b.blocks)
	w := pageWriter{file: file}
	head := append(make([]byte, 0, headSize+n*blockSize), magic...)
	if b.Schemas == nil {
		head = le.AppendUint32(head, version)
	} else {
		head = le.AppendUint32(head, listVersion)
	}
	head = append(head, id.Topic[:]...)
	head = le.AppendUint32(head, uint32(id.Partition))
	head = le.AppendUint32(head, uint32(epoch))
	head = le.AppendUint64(head, uint64(b.start))
	head = le.AppendUint64(head, uint64(b.blocks[n-1].End))
	head = le.AppendUint64(head, uint64(b.Records))
	head = le.AppendUint64(head, uint64(b.Bytes))
	head = le.AppendUint32(head, uint32(n))
	head = le.AppendUint32(head, filterBits)
	head = le.AppendUint32(head, rules)
	if b.Schemas != nil {
		head = le.AppendUint32(head, uint32(len(b.Schemas)))
	}
	for _, block := range b.blocks {
		head = le.AppendUint64(head, uint64(block.End))
		head = le.AppendUint64(head, uint64(block.MinTimestamp))
		head = le.AppendUint64(head, uint64(block.MaxTimestamp))
		head = le.AppendUint32(head, uint32(block.Bytes))
	}
	w.spread(append(head, b.Schemas...))
	w.seal()
	width := (n + 7) / 8
	var columns [64]uint64
	rows := make([]byte, 64*width+8)
	for word := range filterWords {
		for group := 0; group < n; group += 64 {
			clear(columns[:])
			for i := range min(64, n-group) {
				columns[i] = b.filters[group+i][word]
			}
			transpose(&columns)
			for bit, x := range columns {
				for i := range min(8, width-group/8) {
					rows[bit*width+group/8+i] = byte(x >> (8 * i))
				}
			}
		}
		for bit := range 64 {
			w.add(rows[bit*width:][:width])
		}
	}
	w.seal()
	b.writeColumns(&w)
	w.flush()
	return w.err
}

// pageWriter writes pages.
type pageWriter struct {
	file   vfs.File
	buf    []byte // full pages, then the content of the last page
	filled int    // bytes of the last page
	number int
	err    error
}

// add appends content that must not be split across pages.
func (w *pageWriter) add(content []byte) {
	if w.filled+len(content) > pageContent {
		w.seal()
	}
	w.buf = append(w.buf, content...)
	w.filled += len(content)
}

// seal ends the page.
func (w *pageWriter) seal() {
	if w.filled == 0 {
		return
	}
	w.buf = append(w.buf, make([]byte, pageContent-w.filled)...)
	w.buf = le.AppendUint32(w.buf, pageSum(w.number, w.buf[len(w.buf)-pageContent:]))
	w.number++
	w.filled = 0
	if len(w.buf) >= 64*pageSize {
		w.flush()
	}
}

func (w *pageWriter) flush() {
	if w.err == nil {
		_, w.err = w.file.WriteAt(w.buf, int64(w.number)*pageSize-int64(len(w.buf)))
	}
	w.buf = w.buf[:0]
}
