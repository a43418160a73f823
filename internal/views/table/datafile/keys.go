package datafile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/zstd"

	"chronik/internal/base/record"
	"chronik/internal/views/table/schema"
)

// Reader reads the column kafka of data files. It is not safe for concurrent use.
type Reader struct {
	codec *pageCodec

	partitions, offsets, micros, millis integers
}

// NewReader returns a reader. codecs is the budget for decompressing pages, and may be nil.
func NewReader(codecs *record.Codecs) *Reader {
	return &Reader{codec: &pageCodec{Codec: zstd.Codec{Level: zstd.SpeedFastest}, budget: codecs}}
}

// Opened is a data file whose footer has been read.
type Opened struct {
	r      *Reader
	file   *parquet.File
	leaves map[int]int // the indexes of the file's leaf columns, by field ID
}

// keyIDs are the columns that Keys reads.
var keyIDs = []int{schema.KeyID, schema.OffsetID, schema.PartitionID, schema.TimestampID, schema.MillisID}

// Open reads the footer of a data file, and nothing else.
func (r *Reader) Open(content io.ReaderAt, size int64) (*Opened, error) {
	f, err := parquet.OpenFile(content, size, parquet.SkipMagicBytes(true), parquet.SkipPageIndex(true),
		parquet.SkipBloomFilters(true), parquet.FileCompressionCodecs(r.codec))
	if err != nil {
		return nil, err
	}
	o := &Opened{r: r, file: f, leaves: map[int]int{}}
	for _, c := range leafColumns(f.Root(), nil) {
		o.leaves[c.ID()] = c.Index()
	}
	for _, id := range append([]int{schema.ValueID}, keyIDs...) {
		if _, ok := o.leaves[id]; !ok {
			return nil, fmt.Errorf("the file has no column with the ID %d", id)
		}
	}
	return o, nil
}

// Groups returns the number of row groups.
func (o *Opened) Groups() int { return len(o.file.RowGroups()) }

// KeyRange returns the part of the file that Keys reads for a row group. The columns are adjacent.
func (o *Opened) KeyRange(group int) (start, end int64) {
	start = o.file.Size()
	for _, id := range keyIDs {
		m := &o.file.Metadata().RowGroups[group].Columns[o.leaves[id]].MetaData
		first := cmp.Or(m.DictionaryPageOffset, m.DataPageOffset)
		start, end = min(start, first), max(end, first+m.TotalCompressedSize)
	}
	return start, end
}

// Keyed is the key and the position of a row's record.
type Keyed struct {
	Key       []byte // nil if the record has none; valid until the next row
	Partition int32
	Offset    int64
	Timestamp int64 // milliseconds
}

// Keys calls each for the rows of a row group, in order.
func (o *Opened) Keys(group int, each func(*Keyed) error) error {
	r, chunks := o.r, o.file.RowGroups()[group].ColumnChunks()
	for id, c := range map[int]*integers{schema.PartitionID: &r.partitions, schema.OffsetID: &r.offsets,
		schema.TimestampID: &r.micros, schema.MillisID: &r.millis} {
		*c = integers{pages: chunks[o.leaves[id]].Pages(), values: c.values[:0]}
		defer c.pages.Close()
	}
	var row Keyed
	return eachRawPage(chunks[o.leaves[schema.KeyID]], func(page parquet.Page) error {
		keys, stored := byteArraysOf(page), 0
		for _, level := range page.DefinitionLevels() {
			row.Key = nil
			if level > 0 {
				row.Key = keys.at(stored)
				stored++
			}
			row.Partition, row.Offset = int32(r.partitions.next()), r.offsets.next()
			// One of the two is null, and so 0.
			row.Timestamp = r.micros.next()/1000 + r.millis.next()
			if err := cmp.Or(r.partitions.err, r.offsets.err, r.micros.err, r.millis.err); err != nil {
				return err
			}
			if err := each(&row); err != nil {
				return err
			}
		}
		return nil
	})
}

// byteArrays are the values of a page, without its nulls.
type byteArrays struct {
	data    []byte
	ends    []uint32
	indexes []int32 // into ends, if the page has a dictionary
}

func byteArraysOf(page parquet.Page) (b byteArrays) {
	values := page.Data()
	if d := page.Dictionary(); d != nil {
		b.indexes = values.Int32()
		values = d.Page().Data()
	}
	if b.data, b.ends = values.ByteArray(); b.data == nil {
		b.data = []byte{} // an empty key is a key
	}
	return b
}

func (b *byteArrays) at(i int) []byte {
	if b.indexes != nil {
		i = int(b.indexes[i])
	}
	return b.data[b.ends[i]:b.ends[i+1]]
}

// integers reads a column of integers that is in no list. A null is read as 0.
type integers struct {
	pages  parquet.Pages
	values []int64 // of the current page
	read   int
	err    error
}

func (c *integers) next() int64 {
	if c.read == len(c.values) && !c.turn() {
		return 0
	}
	c.read++
	return c.values[c.read-1]
}

// turn decodes the next page.
func (c *integers) turn() bool {
	page, err := c.pages.ReadPage()
	if err != nil || page.NumValues() == 0 || page.Dictionary() != nil {
		c.err = errors.Join(errors.New("cannot read a page of integers"), err)
		return false
	}
	defer parquet.Release(page)
	data, rows := page.Data(), int(page.NumValues())
	c.values, c.read = slices.Grow(c.values[:0], rows)[:rows], 0
	switch stored := rows - int(page.NumNulls()); {
	case page.Type().Kind() == parquet.Int32: // such a column has no nulls
		for i, v := range data.Int32() {
			c.values[i] = int64(v)
		}
	case stored == 0:
		clear(c.values)
	case stored == rows:
		copy(c.values, data.Int64())
	default:
		values := data.Int64()
		for i, level := range page.DefinitionLevels() {
			if c.values[i] = 0; level > 0 {
				c.values[i], values = values[0], values[1:]
			}
		}
	}
	return true
}

func eachRawPage(chunk parquet.ColumnChunk, f func(parquet.Page) error) error {
	pages := chunk.Pages()
	defer pages.Close()
	for {
		page, err := pages.ReadPage()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		err = f(page)
		parquet.Release(page)
		if err != nil {
			return err
		}
	}
}

// Tombstones returns for each row of a file whether it is among the wanted ones and has no value:
// kafka.value and the columns of all fields are null. See Writer.filled.
func (r *Reader) Tombstones(content []byte, wanted func(row int) bool) ([]bool, error) {
	o, err := r.Open(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		return nil, err
	}
	// Any leaf shows whether the column above it is null.
	leaves := []int{o.leaves[schema.ValueID]}
	for _, c := range o.file.Root().Columns() {
		if c.ID() != schema.KafkaID {
			leaves = append(leaves, leafColumns(c, nil)[0].Index())
		}
	}
	empty := make([]bool, o.file.NumRows())
	for row := range empty {
		empty[row] = wanted(row)
	}
	rest := empty
	for i, group := range o.file.RowGroups() {
		columns := o.file.Metadata().RowGroups[i].Columns
		slices.SortFunc(leaves, func(a, b int) int { // the fullest column often settles all rows
			return cmp.Compare(columns[a].MetaData.Statistics.NullCount, columns[b].MetaData.Statistics.NullCount)
		})
		rows := rest[:group.NumRows()]
		rest = rest[len(rows):]
		for _, leaf := range leaves {
			if !slices.Contains(rows, true) {
				break
			}
			if err := clearFilled(group.ColumnChunks()[leaf], rows); err != nil {
				return nil, err
			}
		}
	}
	return empty, nil
}

// clearFilled clears empty for the rows in which the column above a leaf is not null.
func clearFilled(chunk parquet.ColumnChunk, empty []bool) error {
	row := -1
	return eachRawPage(chunk, func(page parquet.Page) error {
		repeated, defined := page.RepetitionLevels(), page.DefinitionLevels()
		for i := range int(page.NumValues()) {
			if len(repeated) == 0 || repeated[i] == 0 {
				row++
			}
			if len(defined) == 0 || defined[i] > 0 {
				empty[row] = false
			}
		}
		return nil
	})
}
