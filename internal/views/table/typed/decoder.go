package typed

import (
	"errors"
	"iter"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/views/table/schema"
)

// Decoder decodes the values of one schema. It is safe for concurrent use.
type Decoder interface {
	// Columns returns the columns of a value, without IDs.
	Columns() []*schema.Field
	// Decode returns one Value for each column. The values point into the arena and into encoded.
	// It reports whether the columns hold the whole value. An error means that the value does not
	// match the schema.
	Decode(a *Arena, encoded []byte) (values []Value, complete bool, err error)
	// RecordType returns the full name of the record or message in a value that Decode has
	// accepted; "" if it is of another type.
	RecordType(encoded []byte) string
	// Encoding describes how values are written. Two schemas with the same columns and the same
	// Encoding give equal bytes the same meaning.
	Encoding() string
}

// Source finds the schema of a record's value.
type Source interface {
	// Find returns ErrNoSchema if the value has no schema. After any other error, the record cannot
	// be written yet.
	Find(r *record.Record) (Found, error)
}

// Found is a value with its schema. Either Decoder or JSON is set.
type Found struct {
	Decoder Decoder
	JSON    *JSONSchema
	Encoded []byte   // the bytes to decode
	ID      serde.ID // zero without a registry
}

// JSONSchema is what a table uses of a JSON Schema.
type JSONSchema struct {
	Title   string
	Columns []*schema.Field // for the fields that have a single type
}

// ErrNoSchema is returned for a value that names no schema, or one that does not exist.
var ErrNoSchema = errors.New("the value has no schema")

// ErrTooLarge is returned by a Decoder for a value that it cannot even read within
// [Arena.ValuesMax].
var ErrTooLarge = errors.New("the value has too many elements")

// One is a Source for a topic whose values all have the same schema.
type One struct{ Decoder }

// Find implements Source.
func (o One) Find(r *record.Record) (Found, error) {
	return Found{Decoder: o.Decoder, Encoded: r.Value}, nil
}

// Value is the content of one column for a record's value. The zero value is null.
type Value struct {
	Scalar parquet.Value // for a decimal, the bytes of its unscaled integer, big-endian
	// Items are the fields of a struct, the elements of a list, or the alternating keys and values
	// of a map. Items is empty but not nil if there are none.
	Items []Value
}

// Null reports whether the value is null.
func (v *Value) Null() bool { return v.Items == nil && v.Scalar.IsNull() }

// Arena provides the memory for the values of one record.
type Arena struct {
	// ValuesMax is the number of values beyond which a record's lists and maps are null; 0 is no
	// limit.
	ValuesMax int

	made int // since Reset
	all  []Value
	used int
}

const (
	arenaMin = 256
	arenaMax = 1 << 16 // a larger one is not reused
)

// Make returns n null values.
func (a *Arena) Make(n int) []Value {
	if a.used+n > len(a.all) || a.all == nil { // values in use keep the old memory
		a.all, a.used = make([]Value, max(arenaMin, min(2*len(a.all), arenaMax), n)), 0
	}
	a.used += n
	a.made += n
	return a.all[a.used-n : a.used : a.used]
}

// DecodedMax returns the number of values that a decoder may hold in its own form, which takes
// about as much memory again; 0 for any number.
func (a *Arena) DecodedMax() int { return (a.ValuesMax + 1) / 2 }

// room reports whether the record may have n more values.
func (a *Arena) room(n int) bool { return a.ValuesMax == 0 || a.made+n <= a.ValuesMax }

// Reset makes the arena's memory available again, which invalidates all values from Make.
func (a *Arena) Reset() {
	clear(a.all[:a.used])
	a.used, a.made = 0, 0
	if len(a.all) > arenaMax {
		a.all = nil
	}
}

// Part maps one type to its columns; V is the decoder's representation of a value. Most types have
// one column.
type Part[V any] struct {
	Columns []*schema.Field
	// Put stores a value in the columns. It reports whether they hold the whole value.
	Put func(a *Arena, v V, columns []Value) bool
}

// Identify notes in the columns of the field with that name which field they hold: its key and the
// keys of its aliases, made by [schema.Key].
func (p Part[V]) Identify(name, key string, aliases ...string) Part[V] {
	for _, c := range p.Columns {
		suffix := ""
		if c.Kind == schema.Long && c.Source == name+NanosSuffix {
			suffix = NanosSuffix
		}
		c.Keys = []string{key + suffix}
		for _, alias := range aliases {
			c.Aliases = append(c.Aliases, alias+suffix)
		}
	}
	return p
}

// Limits of the types that a schema declares. Types beyond these limits become JSON text.
const (
	depthMax   = 12
	columnsMax = 4 * schema.LeavesMax // schema.Evolve takes the first schema.LeavesMax
)

// Budget bounds the columns of one schema: a few types that contain each other many times could
// have millions.
type Budget struct{ columns, depth int }

// Enter reports whether a nested type can have columns. Call Leave afterwards.
func (b *Budget) Enter() bool { b.depth++; return b.depth <= depthMax && b.columns < columnsMax }

// Leave ends a nested type.
func (b *Budget) Leave() { b.depth-- }

// Scalar returns a part with one column. put returns false for a value that the column does not
// hold.
func Scalar[V any](b *Budget, name string, column schema.Field, put func(v V) (parquet.Value, bool)) Part[V] {
	b.columns++
	column.Name, column.Source = name, name
	return Part[V]{Columns: []*schema.Field{&column}, Put: func(_ *Arena, v V, columns []Value) bool {
		scalar, ok := put(v)
		if ok {
			columns[0].Scalar = scalar
		}
		return ok
	}}
}

// Struct returns the Part for a type with fields. field returns the value of one field, or false if
// it is null. Tables have no empty structs, so a struct without fields becomes a boolean that is
// always true.
func Struct[V any](b *Budget, name string, fields []Part[V], field func(v V, i int) (V, bool)) Part[V] {
	s := &schema.Field{Name: name, Source: name, Kind: schema.Struct}
	for _, f := range fields {
		s.Fields = append(s.Fields, f.Columns...)
	}
	if len(s.Fields) == 0 {
		return Scalar(b, name, schema.Field{Kind: schema.Boolean}, func(V) (parquet.Value, bool) { return parquet.BooleanValue(true), true })
	}
	return Part[V]{Columns: []*schema.Field{s}, Put: func(a *Arena, v V, columns []Value) bool {
		columns[0].Items = a.Make(len(s.Fields))
		return PutFields(a, v, fields, columns[0].Items, field)
	}}
}

// PutFields stores the fields of v in consecutive columns.
func PutFields[V any](a *Arena, v V, fields []Part[V], columns []Value, field func(v V, i int) (V, bool)) bool {
	complete := true
	for i := range fields {
		n := len(fields[i].Columns)
		if value, ok := field(v, i); ok {
			complete = fields[i].Put(a, value, columns[:n:n]) && complete
		}
		columns = columns[n:]
	}
	return complete
}

// List returns the Part for a list. at returns one of its elements, and false if that is null.
func List[V any](name string, element Part[V], length func(list V) int, at func(list V, i int) (V, bool)) Part[V] {
	element = inner(element, "element")
	width := 1 + len(element.Columns[0].Fields)
	list := &schema.Field{Name: name, Source: name, Kind: schema.List, Fields: element.Columns}
	return Part[V]{Columns: []*schema.Field{list}, Put: func(a *Arena, v V, columns []Value) bool {
		if !a.room(length(v) * width) {
			return false
		}
		items, complete := a.Make(length(v)), true
		columns[0].Items = items
		for i := range items {
			if e, ok := at(v, i); ok {
				complete = element.Put(a, e, items[i:i+1:i+1]) && complete
			}
		}
		return complete
	}}
}

// Map returns the Part for a map. entries returns the number of entries, and their alternating keys
// and values, with false for a value that is null.
func Map[V any](name string, key, value Part[V], entries func(v V) (int, iter.Seq2[V, bool])) Part[V] {
	key, value = inner(key, "key"), inner(value, "value")
	key.Columns[0].Required = true
	width := 2 + len(value.Columns[0].Fields)
	m := &schema.Field{Name: name, Source: name, Kind: schema.Map, Fields: []*schema.Field{key.Columns[0], value.Columns[0]}}
	return Part[V]{Columns: []*schema.Field{m}, Put: func(a *Arena, v V, columns []Value) bool {
		n, all := entries(v)
		if !a.room(n * width) {
			return false
		}
		items, complete, isKey := a.Make(2*n), true, false
		columns[0].Items = items
		for e, ok := range all {
			isKey = !isKey
			switch {
			case isKey:
				if !key.Put(a, e, items[:1:1]) { // keys cannot be null
					columns[0].Items = nil
					return false
				}
			case ok:
				complete = value.Put(a, e, items[:1:1]) && complete
			}
			items = items[1:]
		}
		return complete
	}}
}

// inner adapts a part to be the element of a list or map, which must be one column. Several columns
// are wrapped in a struct.
func inner[V any](p Part[V], name string) Part[V] {
	if len(p.Columns) > 1 {
		fields, put := p.Columns, p.Put
		p = Part[V]{Columns: []*schema.Field{{Kind: schema.Struct, Fields: fields}}, Put: func(a *Arena, v V, columns []Value) bool {
			columns[0].Items = a.Make(len(fields))
			return put(a, v, columns[0].Items)
		}}
	}
	column := *p.Columns[0]
	column.Name = name
	column.Source = ""
	column.Keys = nil
	column.Records = nil
	p.Columns = []*schema.Field{&column}
	return p
}

// Query engines support only the years 1 to 9999.
const (
	firstDay, lastDay = -719162, 2932896
	dayMicros         = 24 * 3600 * 1_000_000
)

// Date converts days since 1970, and reports whether they are in range.
func Date(days int64) (parquet.Value, bool) {
	return parquet.Int32Value(int32(days)), days >= firstDay && days <= lastDay
}

// Time converts microseconds since midnight, and reports whether they are in range.
func Time(micros int64) (parquet.Value, bool) {
	return parquet.Int64Value(micros), micros >= 0 && micros < dayMicros
}

// Millis converts milliseconds since 1970, and reports whether they are in range.
func Millis(millis int64) (parquet.Value, bool) {
	return parquet.Int64Value(millis * 1000), millis >= firstDay*(dayMicros/1000) && millis < (lastDay+1)*(dayMicros/1000)
}

// Micros converts microseconds since 1970, and reports whether they are in range.
func Micros(micros int64) (parquet.Value, bool) {
	return parquet.Int64Value(micros), micros >= firstDay*dayMicros && micros < (lastDay+1)*dayMicros
}

// NanosSuffix is appended to the Source of a time column, to form the Source of the column that
// holds its nanoseconds.
const NanosSuffix = ".nanos"

// NanosField returns the column for the nanoseconds of the time in another column.
func NanosField(name, source string) *schema.Field {
	return &schema.Field{Name: name + "_nanos", Source: source + NanosSuffix, Kind: schema.Long}
}

// Nanos returns the Part for a time with nanoseconds. A table's time columns hold only
// microseconds. A second column, such as created_nanos, has the nanoseconds beyond the microsecond;
// it is null if there are none. split returns the microseconds since 1970 and the nanoseconds after
// them.
func Nanos[V any](b *Budget, name string, kind schema.Kind, split func(v V) (micros, nanos int64)) Part[V] {
	b.columns += 2
	columns := []*schema.Field{{Name: name, Source: name, Kind: kind}, NanosField(name, name)}
	return Part[V]{Columns: columns, Put: func(_ *Arena, v V, columns []Value) bool {
		micros, nanos := split(v)
		scalar, ok := Micros(micros)
		if !ok || nanos < 0 || nanos > 999 {
			return false
		}
		columns[0].Scalar = scalar
		if nanos > 0 {
			columns[1].Scalar = parquet.Int64Value(nanos)
		}
		return true
	}}
}
