package index

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/views/search/text"
)

// An index file consists of pages with a checksum each. The first pages have the header and the
// list of blocks, the next pages the blocks' Bloom filters, transposed into one row for each bit,
// and the last pages the values of fields.
const (
	pageSize    = 4096
	pageContent = pageSize - 4
	magic       = "chronSRX"
	version     = 1
	headSize    = 80
	// listVersion is the format version of files that have a list of schemas. Their head ends with
	// the list's size.
	listVersion = 2
	schemasMax  = 4 << 20
	blockSize   = 28
	filterWords = filterBits / 64
)

var le = binary.LittleEndian

// Rules is the version of the rules that split records into words, fields and numbers. A file that
// was built by other rules could exclude matching records.
const Rules = 4

// rules is a checksum of Rules and the versions of the Unicode tables.
var rules = crc32c.Sum(fmt.Appendf(nil, "%s %s %d", unicode.Version, norm.Version, Rules))

// ErrDamaged is returned for a file that is corrupt, or was built by other rules.
var ErrDamaged = errors.New("damaged index file")

// Head is the header of an index file: the partition and the offsets that it covers.
type Head struct {
	Partition  kafka.TopicPartition
	Epoch      kafka.LeaderEpoch // the leader epoch of the record before End
	Start, End kafka.Offset
	Records    int64
	Bytes      int64 // the size of the batches
}

// Range is an open index file, which covers a range of a partition's offsets. It is not safe for
// concurrent use.
type Range struct {
	Head
	Blocks []Block
	// Schemas lists the schemas with which the records were decoded; see [Builder.Schemas].
	Schemas []byte

	file  vfs.File
	width int // bytes of a row, which has one Bloom filter bit of each block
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

// row reads the row of one filter bit, which says for each block whether that bit is set.
func (r *Range) row(bit int, dst []byte) error {
	perPage := pageContent / r.width
	if err := r.load(r.rows + bit/perPage); err != nil {
		return err
	}
	copy(dst, r.page[bit%perPage*r.width:][:r.width])
	return nil
}

// Write writes the builder's index to an empty file, which it does not sync: a file that a power
// failure damages is rebuilt.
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

// The last pages hold the summaries of the blocks' field values, field by field.
const (
	columnsVersion = 1
	columnsHead    = 8
	columnSize     = 12
	entryHead      = 4
)

// entry is a block's summary of one field.
type entry struct {
	name    text.FieldName
	block   int
	content []byte
}

// entriesOf calls visit for the entries of a block.
func entriesOf(values []byte, visit func(name text.FieldName, content []byte)) {
	for rest := values[1:]; len(rest) > 0; {
		end := 10 + int(le.Uint16(rest[8:]))
		visit(text.FieldName(le.Uint64(rest)), rest[10:end])
		rest = rest[end:]
	}
}

// writeColumns writes the values of all blocks.
func (b *Builder) writeColumns(w *pageWriter) {
	var entries []entry
	complete := make([]byte, (len(b.blocks)+7)/8)
	for i, values := range b.values[:len(b.blocks)] {
		complete[i/8] |= values[0] << (i % 8)
		entriesOf(values, func(name text.FieldName, content []byte) { entries = append(entries, entry{name, i, content}) })
	}
	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(a.name, b.name) })
	var names []byte
	for i, size := 0, 0; i < len(entries); i++ {
		size += entryHead + len(entries[i].content)
		if i+1 == len(entries) || entries[i+1].name != entries[i].name {
			names = le.AppendUint64(names, uint64(entries[i].name))
			names = le.AppendUint32(names, uint32(size))
			size = 0
		}
	}
	head := le.AppendUint32(make([]byte, 0, columnsHead), columnsVersion)
	head = le.AppendUint32(head, uint32(len(names)/columnSize))
	w.spread(head)
	w.spread(complete)
	w.spread(names)
	for _, e := range entries {
		head = le.AppendUint16(le.AppendUint16(head[:0], uint16(e.block)), uint16(len(e.content)))
		w.spread(head)
		w.spread(e.content)
	}
	w.seal()
}

// columns locates the last pages of an index file, which have one column for each field: the
// summaries of that field's values in all blocks.
type columns struct {
	complete []byte // bitmap of the blocks that name all their fields
	names    []text.FieldName
	ends     []int // where each column ends, relative to start
	start    int
}

// filterPages returns the number of pages before the pages of the columns.
func (r *Range) filterPages() int {
	perPage := pageContent / r.width
	return r.rows + (filterBits+perPage-1)/perPage
}

// openColumns reads the list of columns.
func (r *Range) openColumns() error {
	if r.columns != nil {
		return nil
	}
	head, err := r.read(0, columnsHead+r.width)
	if err != nil {
		return err
	}
	if le.Uint32(head) != columnsVersion {
		return fmt.Errorf("%w: unknown format of the values", ErrDamaged)
	}
	n := int(le.Uint32(head[4:]))
	names, err := r.read(len(head), n*columnSize)
	if err != nil {
		return err
	}
	c := &columns{complete: head[columnsHead:], start: len(head) + len(names)}
	end := 0
	for ; len(names) > 0; names = names[columnSize:] {
		end += int(le.Uint32(names[8:]))
		c.names, c.ends = append(c.names, text.FieldName(le.Uint64(names))), append(c.ends, end)
	}
	r.columns = c
	return nil
}

// read reads size bytes of the columns, skipping the pages' checksums.
func (r *Range) read(from, size int) ([]byte, error) {
	first := r.filterPages()
	b := make([]byte, 0, size)
	for len(b) < size {
		at := from + len(b)
		if err := r.load(first + at/pageContent); err != nil {
			return nil, err
		}
		b = append(b, r.page[at%pageContent:min(pageContent, at%pageContent+size-len(b))]...)
	}
	return b, nil
}

// column calls visit for each block that has an entry for a field.
func (r *Range) column(name text.FieldName, visit func(block int, content []byte)) error {
	if err := r.openColumns(); err != nil {
		return err
	}
	i, found := slices.BinarySearch(r.columns.names, name)
	if !found {
		return nil
	}
	return r.visit(i, visit)
}

func (r *Range) visit(column int, visit func(block int, content []byte)) error {
	c, from := r.columns, 0
	if column > 0 {
		from = c.ends[column-1]
	}
	rest, err := r.read(c.start+from, c.ends[column]-from)
	if err != nil {
		return err
	}
	for len(rest) > 0 {
		block, end := int(le.Uint16(rest)), entryHead+int(le.Uint16(rest[2:]))
		visit(block, rest[entryHead:end])
		rest = rest[end:]
	}
	return nil
}

// appendValues copies the field values of a file's blocks to the builder, in which the first of
// these blocks has position n.
func (b *Builder) appendValues(r *Range, n int) error {
	if err := r.openColumns(); err != nil {
		return err
	}
	for i := range r.Blocks {
		b.values[n+i] = append(b.values[n+i], r.columns.complete[i/8]>>(i%8)&1)
	}
	for column, name := range r.columns.names {
		err := r.visit(column, func(block int, content []byte) {
			b.values[n+block] = appendEntry(b.values[n+block], name, func(dst []byte) []byte { return append(dst, content...) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// spread adds content that may continue on the next page.
func (w *pageWriter) spread(content []byte) {
	for len(content) > 0 {
		if w.filled == pageContent {
			w.seal()
		}
		n := min(len(content), pageContent-w.filled)
		w.add(content[:n])
		content = content[n:]
	}
}
