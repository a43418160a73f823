package avro

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/parquet-go/parquet-go"
	"github.com/twmb/avro"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// Decoder decodes the values of one schema. It implements typed.Decoder.
type Decoder struct {
	schema  *avro.Schema
	options []avro.Opt
	fields  []typed.Part[any] // a record's fields; any other type has a single field, named "value"
	names   []string          // the names of a record's fields
	columns []*schema.Field
	name    string          // the full name of a record
	counter func() budgeted // nil if the registry's parser refuses the schema
	union   []string        // the full names of the types of a union
}

// valueName is the name of the column of values that are not records.
const valueName = "value"

// logicalTypes are decoded as their plain types, so that nothing is rounded.
var logicalTypes = []string{"date", "time-millis", "time-micros", "timestamp-millis", "timestamp-micros", "timestamp-nanos", "local-timestamp-millis",
	"local-timestamp-micros", "local-timestamp-nanos", "decimal", "big-decimal", "uuid", "duration"}

// plain returns the options with which all schemas are parsed.
func plain() []avro.SchemaOpt {
	options := []avro.SchemaOpt{avro.WithLaxNames(avro.JavaNaming)}
	for _, t := range logicalTypes {
		options = append(options, avro.CustomType{LogicalType: t})
	}
	return options
}

// New returns the decoder of a schema. references are the schemas whose types it uses, each listed
// after its own references.
func New(text string, references ...string) (*Decoder, error) {
	var cache avro.SchemaCache
	for i, r := range references {
		if slices.Contains(references[:i], r) {
			continue
		}
		if _, err := cache.Parse(r, plain()...); err != nil {
			return nil, fmt.Errorf("parse a referenced Avro schema: %w", err)
		}
	}
	s, err := cache.Parse(text, plain()...)
	if err != nil {
		return nil, fmt.Errorf("parse the Avro schema: %w", err)
	}
	d := &Decoder{schema: s, options: []avro.Opt{avro.AliasInput()}}
	d.counter = sync.OnceValue(func() budgeted { return counterOf(s) })
	c := compiler{}
	root := s.Root()
	if root.Type == "record" {
		d.fields, d.names = c.record(root)
	} else {
		d.fields = []typed.Part[any]{c.value(root)}
	}
	d.name = fullName(root)
	for i := range root.Branches {
		branch, _ := c.resolve(&root.Branches[i])
		d.union = append(d.union, fullName(branch))
	}
	if c.err != nil {
		return nil, c.err
	}
	for _, f := range d.fields {
		d.columns = append(d.columns, f.Columns...)
	}
	if c.tagged {
		d.options = append(d.options, avro.TaggedUnions())
	}
	return d, nil
}

// Columns implements typed.Decoder.
func (d *Decoder) Columns() []*schema.Field { return d.columns }

// RecordType implements typed.Decoder.
func (d *Decoder) RecordType(encoded []byte) string {
	if d.union == nil {
		return d.name
	}
	branch, _ := binary.Varint(encoded)
	return d.union[branch]
}

// Encoding implements typed.Decoder. An int is written like a long.
func (d *Decoder) Encoding() string {
	return strings.ReplaceAll(string(d.schema.Canonical()), `"int"`, `"long"`)
}

var errTrailing = errors.New("extra bytes follow the Avro value")

// Decode implements typed.Decoder.
func (d *Decoder) Decode(a *typed.Arena, encoded []byte) ([]typed.Value, bool, error) {
	if d.tooLarge(encoded, a.DecodedMax()) {
		return nil, false, typed.ErrTooLarge
	}
	var v any
	rest, err := d.schema.Decode(encoded, &v, d.options...)
	if err == nil && len(rest) > 0 {
		err = errTrailing
	}
	if err != nil {
		return nil, false, err
	}
	columns := a.Make(len(d.columns))
	if d.names == nil {
		return columns, v == nil || d.fields[0].Put(a, v, columns), nil
	}
	return columns, typed.PutFields(a, v, d.fields, columns, fieldOf(d.names)), nil
}

// Raw returns a decoder for values from Confluent's serializers, which omit the length if the whole
// schema is "bytes".
func (d *Decoder) Raw() typed.Decoder {
	if d.schema.Root().Type == "bytes" {
		return raw{d}
	}
	return d
}

type raw struct{ *Decoder }

func (r raw) Decode(a *typed.Arena, encoded []byte) ([]typed.Value, bool, error) {
	return r.Decoder.Decode(a, slices.Concat(binary.AppendVarint(nil, int64(len(encoded))), encoded))
}

// fieldOf returns a function that gets field i of a decoded record.
func fieldOf(names []string) func(v any, i int) (any, bool) {
	names = slices.Clone(names)
	return func(v any, i int) (any, bool) {
		f := v.(map[string]any)[names[i]]
		return f, f != nil
	}
}

// scalar returns the Part for a type without inner types.
func (c *compiler) scalar(name string, n *avro.SchemaNode) typed.Part[any] {
	logical := n.LogicalType
	if !n.OkLogicalType() {
		logical = ""
	}
	one := func(k schema.Kind, put func(v any) (parquet.Value, bool)) typed.Part[any] {
		return typed.Scalar(&c.budget, name, schema.Field{Kind: k}, put)
	}
	switch logical {
	case "date":
		return one(schema.Date, func(v any) (parquet.Value, bool) { return typed.Date(int64(v.(int32))) })
	case "time-millis":
		return one(schema.Time, func(v any) (parquet.Value, bool) { return typed.Time(int64(v.(int32)) * 1000) })
	case "time-micros":
		return one(schema.Time, func(v any) (parquet.Value, bool) { return typed.Time(v.(int64)) })
	case "timestamp-millis", "timestamp-micros", "timestamp-nanos":
		return timestamp(&c.budget, name, schema.Timestamp, logical[len("timestamp-"):])
	case "local-timestamp-millis", "local-timestamp-micros", "local-timestamp-nanos":
		return timestamp(&c.budget, name, schema.LocalTimestamp, logical[len("local-timestamp-"):])
	case "decimal":
		return c.decimal(name, n)
	case "duration":
		return c.duration(name)
	case "uuid":
		if n.Type == "fixed" {
			return one(schema.UUID, func(v any) (parquet.Value, bool) { return parquet.FixedLenByteArrayValue(v.([]byte)), true })
		}
		return one(schema.UUID, func(v any) (parquet.Value, bool) {
			id, ok := schema.AsUUID(v.(string))
			return parquet.FixedLenByteArrayValue(id), ok
		})
	}
	switch n.Type {
	case "boolean":
		return one(schema.Boolean, func(v any) (parquet.Value, bool) { return parquet.BooleanValue(v.(bool)), true })
	case "int": // use a long column, because a field of type int often becomes a long later
		return one(schema.Long, func(v any) (parquet.Value, bool) { return parquet.Int64Value(int64(v.(int32))), true })
	case "long":
		return one(schema.Long, func(v any) (parquet.Value, bool) { return parquet.Int64Value(v.(int64)), true })
	case "float":
		return one(schema.Float, func(v any) (parquet.Value, bool) { return parquet.FloatValue(v.(float32)), true })
	case "double":
		return one(schema.Double, func(v any) (parquet.Value, bool) { return parquet.DoubleValue(v.(float64)), true })
	case "string", "enum":
		return one(schema.String, text)
	}
	return one(schema.Binary, func(v any) (parquet.Value, bool) { return parquet.ByteArrayValue(v.([]byte)), true })
}

func text(v any) (parquet.Value, bool) {
	s := v.(string)
	return parquet.ValueOf(s), utf8.ValidString(s)
}

// timestamp returns the Part for a time since 1970. Nanoseconds have a second column for the digits
// beyond microseconds.
func timestamp(b *typed.Budget, name string, kind schema.Kind, unit string) typed.Part[any] {
	column := schema.Field{Kind: kind}
	switch unit {
	case "millis":
		return typed.Scalar(b, name, column, func(v any) (parquet.Value, bool) { return typed.Millis(v.(int64)) })
	case "micros":
		return typed.Scalar(b, name, column, func(v any) (parquet.Value, bool) { return typed.Micros(v.(int64)) })
	}
	return typed.Nanos(b, name, kind, func(v any) (int64, int64) {
		nanos := v.(int64)
		micros, rest := nanos/1000, nanos%1000
		if rest < 0 {
			micros, rest = micros-1, rest+1000
		}
		return micros, rest
	})
}

// decimalTextMax is the largest decimal that is converted to text, in bytes. Decimals become text
// if their precision is too high for tables.
const decimalTextMax = 1024

func (c *compiler) decimal(name string, n *avro.SchemaNode) typed.Part[any] {
	if n.Precision > schema.PrecisionMax {
		return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.String}, func(v any) (parquet.Value, bool) {
			unscaled := v.([]byte)
			if len(unscaled) > decimalTextMax { // the conversion would take too long
				return parquet.Value{}, false
			}
			return parquet.ValueOf(avro.RatFromBytes(unscaled, n.Scale).FloatString(n.Scale)), true
		})
	}
	column := schema.Field{Kind: schema.Decimal, Precision: n.Precision, Scale: n.Scale}
	return typed.Scalar(&c.budget, name, column, func(v any) (parquet.Value, bool) {
		unscaled := v.([]byte)
		return parquet.ByteArrayValue(unscaled), schema.DecimalHolds(unscaled, n.Precision)
	})
}

// duration returns the Part for a duration, which has three independent numbers.
func (c *compiler) duration(name string) typed.Part[any] {
	var fields []typed.Part[any]
	for i, unit := range []string{"months", "days", "millis"} {
		fields = append(fields, typed.Scalar(&c.budget, unit, schema.Field{Kind: schema.Long}, func(v any) (parquet.Value, bool) {
			return parquet.Int64Value(int64(binary.LittleEndian.Uint32(v.([]byte)[4*i:]))), true
		}))
	}
	return typed.Struct(&c.budget, name, fields, func(v any, _ int) (any, bool) { return v, true })
}
