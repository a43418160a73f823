package datafile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"math/big"
	"slices"
	"unicode/utf8"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/lists"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// column is a field of the schema in a Parquet file.
type column struct {
	*schema.Field
	parent   *column
	children []*column // in the order of the schema; a list has one, its element
	sources  *sources  // of a struct
	position int       // among the fields of its struct
	leaves   []int     // the indexes of the Parquet columns below this one, in order; a scalar has one
	repeated int       // the repetition level of its values, or of a list's elements
	defined  int       // the definition level at which it is not null

	main *column   // the column of which this one is a copy; nil for others
	also []*column // the field's other columns that get this one's values, if they can hold them

	last   jsonscan.Value // the argument of read
	parsed parsed         // and its result

	mirrors *column // the column whose value with a schema this one gets, too

	value jsonscan.Value // this column's value in the JSON object that is being written
	typed *typed.Value   // like value, for a value with a schema
	plan  *plan          // how typed is written

	nanos      int64 // the next value, if this column holds the nanoseconds of a time column
	lacksNanos bool  // a column for the nanoseconds of this time was requested
	byValue    bool  // a long column also takes integers that are written as 4.0 or 1e3
}

// layout is a schema with the columns of its files.
type layout struct {
	parquet *parquet.Schema
	top     []*column
	fields  *sources // the columns of JSON fields
	byLeaf  []*column
	byID    map[int]*column
	own     [schema.ValueID + 1]*column // byID for the fields of the column kafka, which each row needs
}

// parquetSchema returns the schema of a file. The columns with the IDs in plain get no dictionary.
func parquetSchema(s *schema.Schema, plain map[int]bool) *parquet.Schema {
	group := parquet.Group{}
	for _, f := range s.Fields {
		group[f.Name] = node(f, plain)
	}
	return parquet.NewSchema("table", group)
}

func newLayout(s *schema.Schema) *layout {
	l := &layout{parquet: parquetSchema(s, nil), byID: map[int]*column{}}
	l.byLeaf = make([]*column, len(l.parquet.Columns()))
	l.top = lists.Map(s.Fields, func(f *schema.Field) *column { return l.column(f, nil, nil) })
	for id := range l.own {
		l.own[id] = l.byID[id]
	}
	l.fields = l.arrange(l.top[1:])
	return l
}

func node(f *schema.Field, plain map[int]bool) parquet.Node {
	var n parquet.Node
	switch f.Kind {
	case schema.Boolean:
		n = parquet.Leaf(parquet.BooleanType)
	case schema.Int:
		n = parquet.Int(32)
	case schema.Long:
		n = parquet.Int(64)
	case schema.Float:
		n = parquet.Leaf(parquet.FloatType)
	case schema.Double:
		n = parquet.Leaf(parquet.DoubleType)
	case schema.Decimal:
		n = parquet.Decimal(f.Scale, f.Precision, decimalType(f.Precision))
	case schema.Date:
		n = parquet.Date()
	case schema.Time:
		n = parquet.TimeAdjusted(parquet.Microsecond, false)
	case schema.Timestamp:
		n = parquet.Timestamp(parquet.Microsecond)
	case schema.LocalTimestamp:
		n = parquet.TimestampAdjusted(parquet.Microsecond, false)
	case schema.UUID:
		n = parquet.UUID()
	case schema.String:
		n = parquet.String()
	case schema.Binary:
		n = parquet.Leaf(parquet.ByteArrayType)
	case schema.List:
		n = parquet.List(node(f.Fields[0], plain))
	case schema.Map:
		n = parquet.Map(node(f.Fields[0], plain), node(f.Fields[1], plain))
	case schema.Struct:
		group := parquet.Group{}
		for _, c := range f.Fields {
			group[c.Name] = node(c, plain)
		}
		n = group
	}
	// The vectorized reader of Iceberg before 1.10 knows only plain and dictionary encodings. It is
	// not used for fields of a struct, such as these.
	if f.ID == schema.OffsetID || f.ID == schema.TimestampID {
		n = parquet.Encoded(n, &parquet.DeltaBinaryPacked)
	}
	if plain[f.ID] {
		n = parquet.Encoded(n, &parquet.Plain)
	}
	if f.Required {
		n = parquet.Required(n)
	} else {
		n = parquet.Optional(n)
	}
	return parquet.FieldID(n, f.ID)
}

func (l *layout) column(f *schema.Field, parent *column, path []string) *column {
	c := &column{Field: f, parent: parent}
	l.byID[f.ID] = c
	if parent != nil {
		c.repeated, c.defined = parent.repeated, parent.defined
		if parent.Kind == schema.List || parent.Kind == schema.Map {
			c.defined++
		}
	}
	if !f.Required {
		c.defined++
	}
	path = append(path[:len(path):len(path)], f.Name)
	switch f.Kind {
	case schema.List:
		c.repeated++
		path = append(path, "list")
	case schema.Map:
		c.repeated++
		path = append(path, "key_value")
	case schema.Struct:
	default:
		leaf, _ := l.parquet.Lookup(path...)
		c.leaves = []int{leaf.ColumnIndex}
		l.byLeaf[leaf.ColumnIndex] = c
		return c
	}
	for _, field := range f.Fields {
		child := l.column(field, c, path)
		c.children = append(c.children, child)
		c.leaves = append(c.leaves, child.leaves...)
	}
	if f.Kind == schema.Struct {
		c.sources = l.arrange(c.children)
	}
	return c
}

// arrange relates the fields of a struct to each other, and returns them by their sources.
func (l *layout) arrange(columns []*column) *sources {
	for i, c := range columns {
		c.position = i
	}
	l.link(columns)
	// The copies of a field's first column come before its other extra columns.
	rank := func(c *column) int { return cmp.Or(c.main, c).position }
	byRank := func(a, b *column) int { return rank(a) - rank(b) }
	return newSources(slices.SortedStableFunc(slices.Values(columns), byRank))
}

// miss returns this column's part of top, the schema.Shape that collects the values that fit no
// column.
func (c *column) miss(top *schema.Shape) *schema.Shape {
	switch {
	case c == nil:
		return top
	case c.parent != nil && c.parent.Kind == schema.List:
		return c.parent.miss(top).Elements()
	case c.parent != nil && c.parent.Kind == schema.Map:
		return new(schema.Shape) // the column's type was declared, so it does not change
	}
	return c.parent.miss(top).Field(c.Source)
}

// Iceberg stores a decimal in the smallest of three types that holds its precision.
const (
	int32Digits = 9
	int64Digits = 18
)

func decimalType(precision int) parquet.Type {
	switch {
	case precision <= int32Digits:
		return parquet.Int32Type
	case precision <= int64Digits:
		return parquet.Int64Type
	}
	return parquet.FixedLenByteArrayType(decimalBytes(precision))
}

// decimalBytes returns the number of bytes of the largest unscaled integer.
func decimalBytes(precision int) int {
	limit := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(precision)), nil)
	return limit.BitLen()/8 + 1
}

// decimalValue returns the stored form of an unscaled integer that has at most precision digits.
func decimalValue(unscaled []byte, precision int) parquet.Value {
	if precision <= int64Digits {
		n := int64(0)
		if len(unscaled) > 0 {
			n = int64(int8(unscaled[0])) >> 7 // extend the sign to all bits
		}
		for _, b := range unscaled {
			n = n<<8 | int64(b)
		}
		if precision <= int32Digits {
			return parquet.Int32Value(int32(n))
		}
		return parquet.Int64Value(n)
	}
	return parquet.FixedLenByteArrayValue(resize(unscaled, decimalBytes(precision)))
}

// resize returns the two's complement integer n in size bytes.
func resize(n []byte, size int) []byte {
	fill := byte(0)
	if len(n) > 0 && n[0] >= 0x80 {
		fill = 0xff
	}
	if len(n) >= size {
		return n[len(n)-size:]
	}
	return append(bytes.Repeat([]byte{fill}, size-len(n)), n...)
}

// decimalBound returns the bound of a decimal in Iceberg's form: big-endian, in as few bytes as
// possible.
func decimalBound(stored []byte, precision int) []byte {
	n := bytes.Clone(stored)
	switch {
	case precision <= int32Digits:
		n = binary.BigEndian.AppendUint32(nil, binary.LittleEndian.Uint32(stored))
	case precision <= int64Digits:
		n = binary.BigEndian.AppendUint64(nil, binary.LittleEndian.Uint64(stored))
	}
	for len(n) > 1 && (n[0] == 0 && n[1] < 0x80 || n[0] == 0xff && n[1] >= 0x80) {
		n = n[1:]
	}
	return n
}

// compareSigned compares two integers of the same size.
func compareSigned(a, b []byte) int {
	if a[0]^b[0] >= 0x80 { // only one is negative
		return bytes.Compare(b[:1], a[:1])
	}
	return bytes.Compare(a, b)
}

// boundMax is the length to which bounds are cut, as Iceberg does by default: in characters for
// texts, in bytes otherwise.
const boundMax = 16

// stats returns the statistics of a written file. Columns inside lists have only a size.
func (l *layout) stats(m *format.FileMetaData) []ColumnStats {
	all := make([]ColumnStats, len(l.byLeaf))
	bounded := make([]bool, len(l.byLeaf)) // whether every row group has bounds for the column, or no values
	for i, c := range l.byLeaf {
		all[i].ID, bounded[i] = c.ID, c.repeated == 0
	}
	for _, group := range m.RowGroups {
		for i := range group.Columns {
			meta, s := &group.Columns[i].MetaData, &all[i]
			s.Size += meta.TotalCompressedSize
			s.Values += meta.NumValues
			s.Nulls += meta.Statistics.NullCount
			if meta.NumValues == meta.Statistics.NullCount {
				continue
			}
			low, high := meta.Statistics.MinValue, meta.Statistics.MaxValue
			if low == nil || high == nil {
				bounded[i] = false
				continue
			}
			kind := l.byLeaf[i].physical()
			if nan(kind, low) {
				continue // Iceberg's bounds ignore NaN
			}
			if s.Lower == nil || compare(kind, low, s.Lower) < 0 {
				s.Lower = low
			}
			if s.Upper == nil || compare(kind, high, s.Upper) > 0 {
				s.Upper = high
			}
		}
	}
	for i := range all {
		s := &all[i]
		if !bounded[i] || s.Lower == nil {
			s.Lower, s.Upper = nil, nil
			continue
		}
		s.Lower, s.Upper = l.byLeaf[i].bounds(s.Lower, s.Upper)
	}
	return all
}

// physical returns the type whose values compare as those of the column.
func (c *column) physical() schema.Kind {
	switch {
	case c.Kind == schema.Date, c.Kind == schema.Decimal && c.Precision <= int32Digits:
		return schema.Int
	case c.Kind == schema.Time, c.Kind == schema.Timestamp, c.Kind == schema.LocalTimestamp, c.Kind == schema.Decimal && c.Precision <= int64Digits:
		return schema.Long
	}
	return c.Kind
}

// compare compares two plain Parquet values.
func compare(kind schema.Kind, a, b []byte) int {
	le := binary.LittleEndian
	switch kind {
	case schema.Int:
		return cmp.Compare(int32(le.Uint32(a)), int32(le.Uint32(b)))
	case schema.Long:
		return cmp.Compare(int64(le.Uint64(a)), int64(le.Uint64(b)))
	case schema.Float:
		return cmp.Compare(math.Float32frombits(le.Uint32(a)), math.Float32frombits(le.Uint32(b)))
	case schema.Double:
		return cmp.Compare(math.Float64frombits(le.Uint64(a)), math.Float64frombits(le.Uint64(b)))
	case schema.Decimal:
		return compareSigned(a, b)
	}
	return bytes.Compare(a, b)
}

func nan(kind schema.Kind, v []byte) bool {
	switch kind {
	case schema.Float:
		return math.IsNaN(float64(math.Float32frombits(binary.LittleEndian.Uint32(v))))
	case schema.Double:
		return math.IsNaN(math.Float64frombits(binary.LittleEndian.Uint64(v)))
	}
	return false
}

// bounds returns Iceberg's form of the least and the greatest value.
func (c *column) bounds(low, high []byte) (lower, upper []byte) {
	le := binary.LittleEndian
	switch c.Kind {
	case schema.String:
		return cutText(low), raiseText(high)
	case schema.Binary:
		return bytes.Clone(low[:min(len(low), boundMax)]), raiseBytes(high)
	case schema.UUID: // readers disagree about the order of UUIDs
		return nil, nil
	case schema.Decimal:
		return decimalBound(low, c.Precision), decimalBound(high, c.Precision)
	case schema.Float: // -0 is less than 0 for Iceberg, but not for Parquet
		if math.Float32frombits(le.Uint32(low)) == 0 {
			low = le.AppendUint32(nil, 1<<31)
		}
		if math.Float32frombits(le.Uint32(high)) == 0 {
			high = le.AppendUint32(nil, 0)
		}
	case schema.Double:
		if math.Float64frombits(le.Uint64(low)) == 0 {
			low = le.AppendUint64(nil, 1<<63)
		}
		if math.Float64frombits(le.Uint64(high)) == 0 {
			high = le.AppendUint64(nil, 0)
		}
	}
	return bytes.Clone(low), bytes.Clone(high)
}

func cutText(b []byte) []byte {
	end := 0
	for n := 0; n < boundMax && end < len(b); n++ {
		_, size := utf8.DecodeRune(b[end:])
		end += size
	}
	return bytes.Clone(b[:end])
}

// raiseText returns an upper bound of b with at most boundMax characters; nil if there is none.
func raiseText(b []byte) []byte {
	cut := cutText(b)
	if len(cut) == len(b) {
		return cut
	}
	for len(cut) > 0 {
		r, size := utf8.DecodeLastRune(cut)
		cut = cut[:len(cut)-size]
		if r++; r == 0xd800 {
			r = 0xe000
		}
		if r <= utf8.MaxRune {
			return utf8.AppendRune(cut, r)
		}
	}
	return nil
}

func raiseBytes(b []byte) []byte {
	if len(b) <= boundMax {
		return bytes.Clone(b)
	}
	cut := bytes.Clone(b[:boundMax])
	for i := len(cut) - 1; i >= 0; i-- {
		if cut[i]++; cut[i] != 0 {
			return cut[:i+1]
		}
	}
	return nil
}
