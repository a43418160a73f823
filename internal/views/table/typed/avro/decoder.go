package avro

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/avro"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// Decoder decodes the values of one schema. It implements typed.Decoder.
type Decoder struct {
	schema  *avro.Schema
	options []avro.Opt
	fields  []typed.Part[any] // of a record; any other type is one field with the name value
	names   []string          // of a record's fields
	columns []*schema.Field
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
	c := compiler{}
	root := s.Root()
	if root.Type == "record" {
		d.fields, d.names = c.record(root)
	} else {
		d.fields = []typed.Part[any]{c.part(valueName, root)}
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

var errTrailing = errors.New("bytes follow the value")

// Decode implements typed.Decoder.
func (d *Decoder) Decode(a *typed.Arena, encoded []byte) ([]typed.Value, bool, error) {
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
