package protobuf

import (
	"bytes"
	"encoding/json"
	"errors"

	"github.com/parquet-go/parquet-go"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// Decoder decodes the values of one message type. It implements typed.Decoder.
type Decoder struct {
	message protoreflect.MessageDescriptor
	parts   []typed.Part[value] // one part for each field, or a single part for the whole message
	fields  []protoreflect.FieldDescriptor
	columns []*schema.Field
}

type value = protoreflect.Value

// valueName is the name of the single column of a message that does not become a struct.
const valueName = "value"

func newDecoder(m protoreflect.MessageDescriptor) *Decoder {
	d := &Decoder{message: m}
	c := compiler{}
	if p, special := c.special(valueName, m); special {
		d.parts = []typed.Part[value]{p}
	} else {
		d.parts, d.fields = c.fields(m)
	}
	for _, p := range d.parts {
		d.columns = append(d.columns, p.Columns...)
	}
	return d
}

// Message returns the type of the values.
func (d *Decoder) Message() protoreflect.MessageDescriptor { return d.message }

// Columns implements typed.Decoder.
func (d *Decoder) Columns() []*schema.Field { return d.columns }

// RecordType implements typed.Decoder.
func (d *Decoder) RecordType([]byte) string { return string(d.message.FullName()) }

// decoding ignores extensions that happen to be compiled into this program: they count as unknown
// fields, like any that the schema lacks.
var decoding = proto.UnmarshalOptions{AllowPartial: true, Resolver: new(protoregistry.Types)}

// Decode implements typed.Decoder. A value with fields that the schema does not have is not
// complete.
func (d *Decoder) Decode(a *typed.Arena, encoded []byte) ([]typed.Value, bool, error) {
	m := dynamicpb.NewMessage(d.message)
	if err := decoding.Unmarshal(encoded, m); err != nil {
		return nil, false, err
	}
	columns, v := a.Make(len(d.columns)), protoreflect.ValueOfMessage(m)
	complete := len(m.GetUnknown()) == 0
	if d.fields == nil && len(d.parts) == 1 {
		return columns, d.parts[0].Put(a, v, columns) && complete, nil
	}
	return columns, typed.PutFields(a, v, d.parts, columns, fieldOf(d.fields)) && complete, nil
}

// fieldOf returns a function that gets field i of a message. An absent field is null if the schema
// distinguishes absence from the default value.
func fieldOf(fields []protoreflect.FieldDescriptor) func(v value, i int) (value, bool) {
	return func(v value, i int) (value, bool) {
		m := v.Message()
		if fields[i].HasPresence() && !m.Has(fields[i]) {
			return value{}, false
		}
		return m.Get(fields[i]), true
	}
}

// File is a schema with its messages.
type File struct{ compiled *protobuf.File }

// Compile is like [protobuf.Compile], but refuses files that define messages of google.protobuf,
// which would be mistaken for the standard messages that have special columns.
func Compile(text string, references map[string]string) (*File, error) {
	compiled, err := protobuf.Compile(text, references)
	if err != nil {
		return nil, err
	}
	for _, f := range compiled.Files() {
		if f.Package() == "google.protobuf" && !protobuf.IsStandard(f.Path()) {
			return nil, errors.New("read the Protobuf schema: " +
				"the package google.protobuf is reserved for Protobuf's own files: choose another name")
		}
	}
	return &File{compiled}, nil
}

// Decoder returns the decoder for the Protobuf message with that name. The package may be omitted
// from the name, and an empty name selects the first message.
func (f *File) Decoder(name string) (*Decoder, error) { return decoderOf(f.compiled.Message(name)) }

// Message returns the message type of a record; see [protobuf.File.Of].
func (f *File) Message(indexes, message []byte) (protoreflect.MessageDescriptor, error) {
	return f.compiled.Of(indexes, message)
}

// DecoderOf returns the decoder of a message that Message has returned.
func (f *File) DecoderOf(m protoreflect.MessageDescriptor) *Decoder { return newDecoder(m) }

func decoderOf(m protoreflect.MessageDescriptor, err error) (*Decoder, error) {
	if err != nil {
		return nil, err
	}
	return newDecoder(m), nil
}

// special returns the Part for a well-known type that does not become a struct, such as Timestamp.
func (c *compiler) special(name string, m protoreflect.MessageDescriptor) (typed.Part[value], bool) {
	switch m.FullName() {
	case "google.protobuf.Timestamp":
		seconds, nanos := m.Fields().ByNumber(1), m.Fields().ByNumber(2)
		return known(typed.Nanos(&c.budget, name, schema.Timestamp, func(v value) (int64, int64) {
			s, n := v.Message().Get(seconds).Int(), v.Message().Get(nanos).Int()
			if n < 0 || n >= 1e9 || s < -secondsMax || s > secondsMax {
				return 0, -1
			}
			return s*1e6 + n/1000, n % 1000
		})), true
	case "google.protobuf.DoubleValue", "google.protobuf.FloatValue", "google.protobuf.Int64Value", "google.protobuf.UInt64Value", "google.protobuf.Int32Value",
		"google.protobuf.UInt32Value", "google.protobuf.BoolValue", "google.protobuf.StringValue", "google.protobuf.BytesValue":
		f := m.Fields().ByNumber(1)
		p := c.single(name, f)
		put := p.Put
		p.Put = func(a *typed.Arena, v value, columns []typed.Value) bool { return put(a, v.Message().Get(f), columns) }
		return known(p), true
	case "google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue":
		return c.text(name), true
	}
	return typed.Part[value]{}, false
}

const secondsMax = 1e12 // beyond any year that a table can hold

var encoding = protojson.MarshalOptions{UseProtoNames: true, AllowPartial: true, Resolver: new(protoregistry.Types)}

// text returns the Part for a message that becomes JSON text.
func (c *compiler) text(name string) typed.Part[value] {
	return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.String}, func(v value) (parquet.Value, bool) {
		m := v.Message()
		b, err := encoding.Marshal(m.Interface())
		var compact bytes.Buffer // protojson adds spaces at random
		if err != nil || json.Compact(&compact, b) != nil {
			return parquet.Value{}, false
		}
		return parquet.ByteArrayValue(compact.Bytes()), !unknown(m)
	})
}

// unknown reports whether a message has fields that its schema lacks, at any depth. JSON text would
// lose them.
func unknown(m protoreflect.Message) bool {
	found := len(m.GetUnknown()) > 0
	m.Range(func(f protoreflect.FieldDescriptor, v value) bool {
		switch {
		case f.IsMap() && f.MapValue().Message() != nil:
			v.Map().Range(func(_ protoreflect.MapKey, e value) bool { found = found || unknown(e.Message()); return !found })
		case f.IsList() && f.Message() != nil:
			for i := range v.List().Len() {
				found = found || unknown(v.List().Get(i).Message())
			}
		case f.Message() != nil && !f.IsMap():
			found = found || unknown(v.Message())
		}
		return !found
	})
	return found
}

// decimal returns the Part for a confluent.type.Decimal if the field's options state its precision
// and scale. Without them, it is a struct.
func (c *compiler) decimal(name string, f protoreflect.FieldDescriptor) (typed.Part[value], bool) {
	m := f.Message()
	if m.FullName() != "confluent.type.Decimal" {
		return typed.Part[value]{}, false
	}
	column := schema.Field{Kind: schema.Decimal}
	column.Precision, column.Scale = protobuf.DecimalOptions(f)
	unscaled, scale := m.Fields().ByName("value"), m.Fields().ByName("scale")
	if column.Precision < 1 || column.Precision > schema.PrecisionMax || column.Scale < 0 || column.Scale > column.Precision ||
		!hasOne(unscaled, protoreflect.BytesKind) || !hasOne(scale, protoreflect.Int32Kind) {
		return typed.Part[value]{}, false
	}
	return known(typed.Scalar(&c.budget, name, column, func(v value) (parquet.Value, bool) {
		b := v.Message().Get(unscaled).Bytes()
		return parquet.ByteArrayValue(b), int(v.Message().Get(scale).Int()) == column.Scale && schema.DecimalHolds(b, column.Precision)
	})), true
}

// hasOne reports whether a field exists and has one value of that kind.
func hasOne(f protoreflect.FieldDescriptor, k protoreflect.Kind) bool {
	return f != nil && f.Kind() == k && f.Cardinality() != protoreflect.Repeated
}
