package protobuf

import (
	"errors"
	"sync"

	"github.com/parquet-go/parquet-go"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/protobuf"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// Decoder decodes the values of one message type. It implements typed.Decoder.
type Decoder struct {
	file    *protobuf.File
	message protoreflect.MessageDescriptor
	parts   []typed.Part[value]                // one part for each field, or a single part for the whole message
	field   func(m value, i int) (value, bool) // nil for a single part
	columns []*schema.Field
}

type value = *protobuf.Value

// valueName is the name of the single column of a message that does not become a struct.
const valueName = "value"

// DecoderOf returns the decoder of a message that Message has returned.
func (f *File) DecoderOf(m protoreflect.MessageDescriptor) *Decoder {
	d := &Decoder{file: f.compiled, message: m}
	c := compiler{}
	if p, special := c.special(valueName, m); special {
		d.parts = []typed.Part[value]{p}
	} else {
		d.parts, d.field = c.fields(m), fieldOf(m)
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

var readers = sync.Pool{New: func() any { return new(protobuf.Reader) }}

// Decode implements typed.Decoder. A value with fields that the schema does not have is not
// complete.
func (d *Decoder) Decode(a *typed.Arena, encoded []byte) ([]typed.Value, bool, error) {
	r := readers.Get().(*protobuf.Reader)
	defer readers.Put(r)
	defer r.Reset()
	r.ValuesMax = a.DecodedMax()
	m, err := r.Read(d.file, d.message, encoded)
	if errors.Is(err, protobuf.ErrTooLarge) {
		err = typed.ErrTooLarge
	}
	if err != nil {
		return nil, false, err
	}
	columns := a.Make(len(d.columns))
	if d.field == nil {
		return columns, d.parts[0].Put(a, m, columns) && !m.Unknown, nil
	}
	return columns, typed.PutFields(a, m, d.parts, columns, d.field) && !m.Unknown, nil
}

// fieldOf returns a function that gets field i of a message. An absent field is null if the schema
// distinguishes absence from the default value.
func fieldOf(m protoreflect.MessageDescriptor) func(m value, i int) (value, bool) {
	optional := make([]bool, m.Fields().Len())
	for i := range optional {
		optional[i] = m.Fields().Get(i).HasPresence()
	}
	return func(m value, i int) (value, bool) {
		f := m.Field(i)
		return f, f.Present || !optional[i]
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
func (f *File) Decoder(name string) (*Decoder, error) {
	m, err := f.compiled.Message(name)
	if err != nil {
		return nil, err
	}
	return f.DecoderOf(m), nil
}

// Message returns the message type of a record; see [protobuf.File.Of].
func (f *File) Message(indexes, message []byte) (protoreflect.MessageDescriptor, error) {
	return f.compiled.Of(indexes, message)
}

// special returns the Part for a well-known type that does not become a struct, such as Timestamp.
func (c *compiler) special(name string, m protoreflect.MessageDescriptor) (typed.Part[value], bool) {
	switch m.FullName() {
	case "google.protobuf.Timestamp":
		seconds, nanos := m.Fields().ByNumber(1).Index(), m.Fields().ByNumber(2).Index()
		return known(typed.Nanos(&c.budget, name, schema.Timestamp, func(v value) (int64, int64) {
			s, n := int64(v.Field(seconds).Number), int64(v.Field(nanos).Number)
			if n < 0 || n >= 1e9 || s < -secondsMax || s > secondsMax {
				return 0, -1
			}
			return s*1e6 + n/1000, n % 1000
		})), true
	case "google.protobuf.DoubleValue", "google.protobuf.FloatValue", "google.protobuf.Int64Value", "google.protobuf.UInt64Value", "google.protobuf.Int32Value",
		"google.protobuf.UInt32Value", "google.protobuf.BoolValue", "google.protobuf.StringValue", "google.protobuf.BytesValue":
		p := c.single(name, m.Fields().Get(0))
		put := p.Put
		p.Put = func(a *typed.Arena, v value, columns []typed.Value) bool { return put(a, v.Field(0), columns) }
		return known(p), true
	case "google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue":
		return c.text(name, m), true
	}
	return typed.Part[value]{}, false
}

const secondsMax = 1e12 // beyond any year that a table can hold

// The options ignore extensions that happen to be compiled into this program: they count as unknown
// fields, like any that the schema lacks.
var (
	decoding = proto.UnmarshalOptions{AllowPartial: true, Resolver: new(protoregistry.Types)}
	encoding = protojson.MarshalOptions{UseProtoNames: true, AllowPartial: true, Resolver: new(protoregistry.Types)}
)

// text returns the Part for a message that becomes JSON text. The library writes it, because the
// registry's JSON has other rules, such as for fields with default values.
func (c *compiler) text(name string, d protoreflect.MessageDescriptor) typed.Part[value] {
	return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.String}, func(v value) (parquet.Value, bool) {
		m := dynamicpb.NewMessage(d)
		if hasCut(v) || decoding.Unmarshal(v.Bytes, m) != nil {
			return parquet.Value{}, false
		}
		b, err := encoding.Marshal(m)
		if err != nil {
			return parquet.Value{}, false
		}
		return parquet.ByteArrayValue(jsonscan.Compact(b)), !unknown(m) // protojson adds spaces at random
	})
}

func hasCut(v value) bool {
	for i := range v.Items {
		if hasCut(&v.Items[i]) {
			return true
		}
	}
	return v.Cut
}

// unknown reports whether a message has fields that its schema lacks, at any depth. JSON text would
// lose them.
func unknown(m protoreflect.Message) bool {
	found := len(m.GetUnknown()) > 0
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.IsMap() && f.MapValue().Message() != nil:
			v.Map().Range(func(_ protoreflect.MapKey, e protoreflect.Value) bool {
				found = found || unknown(e.Message())
				return !found
			})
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
		b := v.Field(unscaled.Index()).Bytes
		sameScale := int64(v.Field(scale.Index()).Number) == int64(column.Scale)
		return parquet.ByteArrayValue(b), sameScale && schema.DecimalHolds(b, column.Precision)
	})), true
}

// hasOne reports whether a field exists and has one value of that kind.
func hasOne(f protoreflect.FieldDescriptor, k protoreflect.Kind) bool {
	return f != nil && f.Kind() == k && f.Cardinality() != protoreflect.Repeated
}
