package datafile

import (
	"github.com/parquet-go/jsonlite"
	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// column is a field of the schema in a Parquet file.
type column struct {
	*schema.Field
	parent   *column
	children []*column // in the order of the schema; a list has one, its element
	sources  map[string][]*column
	leaves   []int // the file's columns below it, in order; a scalar has one
	repeated int   // the repetition level of its values, or of a list's elements
	defined  int   // the definition level at which it is not null

	value *jsonlite.Value // of the object that is being written
	typed *typed.Value    // like value, for a value with a schema
	plan  *plan           // how typed is written

	nanos      int64 // of the time in an earlier column of the object that is being written
	lacksNanos bool  // a column for the nanoseconds of this time was requested
}

// layout is a schema with the columns of its files.
type layout struct {
	parquet *parquet.Schema
	top     []*column
	fields  map[string][]*column // the columns of JSON fields, by name
	byLeaf  []*column
	byID    map[int]*column
}

func newLayout(s *schema.Schema) *layout {
	group := parquet.Group{}
	for _, f := range s.Fields {
		group[f.Name] = node(f)
	}
	l := &layout{parquet: parquet.NewSchema("table", group), byID: map[int]*column{}, fields: map[string][]*column{}}
	l.byLeaf = make([]*column, len(l.parquet.Columns()))
	for _, f := range s.Fields {
		l.top = append(l.top, l.column(f, nil, nil))
	}
	for _, c := range l.top[1:] {
		l.fields[c.Source] = append(l.fields[c.Source], c)
	}
	return l
}

func node(f *schema.Field) parquet.Node {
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
		n = parquet.List(node(f.Fields[0]))
	case schema.Map:
		n = parquet.Map(node(f.Fields[0]), node(f.Fields[1]))
	case schema.Struct:
		group := parquet.Group{}
		for _, c := range f.Fields {
			group[c.Name] = node(c)
		}
		n = group
	}
	// The vectorized reader of Iceberg before 1.10 knows only plain and dictionary encodings. It is
	// not used for fields of a struct, such as these.
	if f.ID == schema.OffsetID || f.ID == schema.TimestampID {
		n = parquet.Encoded(n, &parquet.DeltaBinaryPacked)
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
		c.sources = map[string][]*column{}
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
		if c.sources != nil {
			c.sources[field.Source] = append(c.sources[field.Source], child)
		}
	}
	return c
}

// miss returns the node of top that collects the values that did not fit below this column.
func (c *column) miss(top *schema.Shape) *schema.Shape {
	switch {
	case c == nil:
		return top
	case c.parent != nil && c.parent.Kind == schema.List:
		return c.parent.miss(top).Elements()
	case c.parent != nil && c.parent.Kind == schema.Map:
		return new(schema.Shape) // its type was stated, and stays
	}
	return c.parent.miss(top).Field(c.Source)
}
