package datafile

import (
	"bytes"
	"cmp"
	"math"
	"strings"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/zstd"

	"chronik/internal/base/contain"
	"chronik/internal/base/jsonscan"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

const (
	rowGroupBytes  = 16 << 20 // the size of a row group's records before compression
	pendingValues  = 1 << 15  // values between two calls of the Parquet writer
	pageBytes      = 256 << 10
	pagesBytes     = 16 << 20 // the page buffers of all columns together
	dictionaryMax  = 1 << 20
	timestampFirst = -62135596800000 // 0001-01-01T00:00:00Z, in milliseconds: engines have no earlier time
	timestampLast  = 253402300799999 // engines have no time after 9999-12-31
)

// Writer writes one file. It is not safe for concurrent use.
type Writer struct {
	schema  *schema.Schema
	layout  *layout
	format  Format
	plans   map[typed.Decoder][]*plan
	arena   typed.Arena
	tree    jsonscan.Tree
	out     bytes.Buffer
	codec   *pageCodec
	parquet *parquet.GenericWriter[any]
	leaves  []*parquet.ColumnWriter

	jsonSchemas map[*typed.JSONSchema]bool // those that requireJSON has seen
	guids       map[serde.ID]string

	values  [][]parquet.Value // for each leaf column, the values not yet passed to the Parquet writer
	pending int
	group   int // bytes of records in the current row group
	marks   []int
	starts  []int // see storeMirrored
	room    int   // how many more values the lists and maps of the current record may write

	misses    schema.Shape
	rows      int64
	whole     int64
	unmatched int64
}

// NewWriter returns a writer. With the zero Format, all values are bytes.
func NewWriter(s *schema.Schema, f Format) *Writer {
	l := newLayout(s)
	l.prefer(f.Stated)
	for _, c := range l.byLeaf {
		c.byValue = f.Exact || s.Rewrites != nil
	}
	w := &Writer{
		schema: s, layout: l, format: f, plans: map[typed.Decoder][]*plan{},
		jsonSchemas: map[*typed.JSONSchema]bool{}, guids: map[serde.ID]string{},
		misses: schema.Shape{Exact: f.Exact, Rewrites: f.Rewrites},
		values: make([][]parquet.Value, len(l.byLeaf)), marks: make([]int, len(l.byLeaf)),
		codec: &pageCodec{Codec: zstd.Codec{Level: zstd.SpeedFastest}, budget: f.Codecs},
	}
	w.tree.ValuesMax, w.arena.ValuesMax = f.ValuesMax, f.ValuesMax
	return w
}

// open creates the Parquet writer, unless it exists. The values so far decide on its encodings.
func (w *Writer) open() {
	if w.parquet != nil {
		return
	}
	columns := w.layout.parquet
	if unique := w.uniqueColumns(); len(unique) > 0 {
		columns = parquetSchema(w.schema, unique)
	}
	w.parquet = parquet.NewGenericWriter[any](&w.out, columns,
		parquet.Compression(w.codec),
		parquet.CreatedBy("chronik", "1", ""),
		parquet.PageBufferSize(min(pageBytes, max(pagesBytes/len(w.layout.byLeaf), 8<<10))),
		parquet.DefaultEncodingFor(parquet.ByteArray, &parquet.RLEDictionary),
		parquet.DictionaryMaxBytes(dictionaryMax),
		parquet.DataPageVersion(1),
		parquet.SkipPageStatistics("kafka", "value"), // a page's header would have a large value four times
	)
	w.leaves = w.parquet.ColumnWriters()
}

// Add writes a record. It keeps r's slices until the next call of Flush or Close. After ErrColumns
// or an error of Format.Source, the file is still usable and has the earlier records.
func (w *Writer) Add(partition int32, r *record.Record) error {
	for i := range w.values {
		w.marks[i] = len(w.values[i])
	}
	w.room = cmp.Or(w.format.ValuesMax, math.MaxInt)
	kept, from := r.Value, origin{}
	switch {
	case r.Value != nil && w.format.Source != nil:
		var err error
		if kept, from, err = w.typed(r); err != nil {
			return err
		}
	case r.Value != nil && w.format.Objects:
		kept = w.json(r.Value, r.Value)
	default:
		w.empty()
	}
	w.own(partition, r, kept)
	w.origin(from)
	w.rows++
	w.group += SizeOf(r) + 64
	switch {
	case w.group >= rowGroupBytes:
		if err := w.Flush(); err != nil {
			return err
		}
		w.group = 0
		return w.parquet.Flush()
	case w.pending >= pendingValues:
		return w.Flush()
	}
	return nil
}

// SizeOf returns the bytes of a record's key, value and headers.
func SizeOf(r *record.Record) int {
	size := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	return size
}

// json writes the columns of a JSON object. It returns nil if the columns hold all of the object,
// and otherwise value, which the caller then stores whole in the column kafka.value.
func (w *Writer) json(value, encoded []byte) []byte {
	standard := w.parseObject(encoded)
	// A NaN or a byte-order mark must not take the record's other fields out of every sum. The NaN
	// itself becomes null: as text, it could decide the type of its column.
	if !standard && !w.parseObject(decoder.FiniteJSON(encoded)) {
		w.unmatched++
		w.empty()
		return value
	}
	columns := w.layout.top[1:]
	if w.object(nil, columns, w.layout.fields, w.tree.Root(), 0, 0) && w.filled(columns) && standard {
		return nil
	}
	w.whole++
	return value
}

// hasRoom reports whether the current record may write a list or map with that many items. An item
// takes a value in each leaf column, even if it is an empty object of two bytes.
func (w *Writer) hasRoom(c *column, items int) bool {
	needed := items * len(c.leaves)
	if needed > w.room {
		return false
	}
	w.room -= needed
	return true
}

// empty writes null into the columns of fields.
func (w *Writer) empty() {
	for _, c := range w.layout.top[1:] {
		w.nulls(c, 0, 0)
	}
}

// filled reports whether the current row has a value in any of the columns. A row without one would
// look like a record with a null value.
func (w *Writer) filled(columns []*column) bool {
	for _, c := range columns {
		for _, leaf := range c.leaves {
			if v := w.values[leaf][w.marks[leaf]:]; len(v) > 1 || v[0].DefinitionLevel() > 0 {
				return true
			}
		}
	}
	return false
}

// own writes the column named kafka, which has the record's partition, offset, timestamp, key and
// headers.
func (w *Writer) own(partition int32, r *record.Record, value []byte) {
	id := &w.layout.own
	w.leaf(id[schema.PartitionID], parquet.Int32Value(partition), 0, 0)
	w.leaf(id[schema.OffsetID], parquet.Int64Value(int64(r.Offset)), 0, 0)
	if r.Timestamp >= timestampFirst && r.Timestamp <= timestampLast && r.Timestamp != record.NoTimestamp {
		w.leaf(id[schema.TimestampID], parquet.Int64Value(r.Timestamp*1000), 0, 1)
		w.nulls(id[schema.MillisID], 0, 0)
	} else {
		w.nulls(id[schema.TimestampID], 0, 0)
		w.leaf(id[schema.MillisID], parquet.Int64Value(r.Timestamp), 0, 1)
	}
	w.bytes(id[schema.KeyID], r.Key, 0, 0)
	w.bytes(id[schema.ValueID], value, 0, 0)
	if len(r.Headers) == 0 {
		w.nulls(id[schema.HeadersID], 0, 1)
		return
	}
	for i, h := range r.Headers {
		rep := min(i, 1)
		w.leaf(id[schema.HeaderKeyID], parquet.ByteArrayValue([]byte(strings.ToValidUTF8(h.Key, "\uFFFD"))), rep, 2)
		w.bytes(id[schema.HeaderValueID], h.Value, rep, 2)
	}
}

func (w *Writer) bytes(c *column, b []byte, rep, def int) {
	if b == nil {
		w.nulls(c, rep, def)
		return
	}
	w.leaf(c, parquet.ByteArrayValue(b), rep, def+1)
}

func (w *Writer) leaf(c *column, v parquet.Value, rep, def int) {
	i := c.leaves[0]
	w.values[i] = append(w.values[i], v.Level(rep, def, i))
	w.pending++
}

func (w *Writer) nulls(c *column, rep, def int) {
	for _, i := range c.leaves {
		w.values[i] = append(w.values[i], parquet.Value{}.Level(rep, def, i))
	}
	w.pending += len(c.leaves)
}

// Flush copies the data that Add still references in the caller's records.
func (w *Writer) Flush() error {
	if w.pending == 0 {
		return nil
	}
	w.open()
	for i, values := range w.values {
		if len(values) == 0 { // parquet-go derives an invalid pointer from a nil slice
			continue
		}
		if _, err := w.leaves[i].WriteRowValues(values); err != nil {
			return err
		}
		clear(values)
		if w.values[i] = values[:0]; cap(values) > 4*pendingValues { // after a long list
			w.values[i] = nil
		}
	}
	w.pending = 0
	return nil
}

// Misses describes the fields written so far that fit no column, by their names and types.
func (w *Writer) Misses() *schema.Shape { return &w.misses }

// Rows returns the number of records.
func (w *Writer) Rows() int64 { return w.rows }

// Size returns about how many bytes of memory the file takes.
func (w *Writer) Size() int { return w.out.Len() + w.group }

// File is a finished Parquet file.
type File struct {
	Content []byte
	Rows    int64
	Whole   int64 // values that are kept whole in kafka.value, because some field has no column
	// Unmatched is the number of values that are not JSON objects, or lack a matching schema.
	Unmatched int64
	Columns   []ColumnStats
}

// ColumnStats describe one column of a file.
type ColumnStats struct {
	ID     int    `json:"id"`
	Size   int64  `json:"size"` // bytes
	Values int64  `json:"values"`
	Nulls  int64  `json:"nulls"`
	Lower  []byte `json:"lower,omitempty"` // bounds in Iceberg's binary form; nil if unknown
	Upper  []byte `json:"upper,omitempty"`
}

// Close returns the file.
func (w *Writer) Close() (*File, error) {
	if err := w.Flush(); err != nil {
		return nil, err
	}
	w.open()
	if err := w.parquet.Close(); err != nil {
		return nil, err
	}
	return &File{Content: w.out.Bytes(), Rows: w.rows, Whole: w.whole, Unmatched: w.unmatched, Columns: w.layout.stats(w.parquet.File().Metadata())}, nil
}

func (w *Writer) decode(d typed.Decoder, encoded []byte) (values []typed.Value, complete bool, err error) {
	defer contain.Recover(&err)
	return d.Decode(&w.arena, encoded)
}

// Format says how values become columns.
type Format struct {
	Objects  bool            // fields of JSON objects become columns
	Stated   []*schema.Field // the JSON fields that have types that the user has declared
	Source   typed.Source    // decodes values that have schemas; nil if they have none
	Final    bool            // values that need more columns stay whole in kafka.value, without ErrColumns
	Codecs   *record.Codecs  // the budget for compressing pages; may be nil
	Exact    bool            // the cluster has compat.ExactColumns
	Rewrites bool            // the cluster has compat.ColumnRewrites
	// ValuesMax bounds the memory for a record; 0 does not. A list or map that would take a record
	// beyond this number of values is null, and the value is kept whole in kafka.value.
	ValuesMax int
}
