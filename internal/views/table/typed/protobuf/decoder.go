package protobuf

import (
	"errors"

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
	parts   []typed.Part[value] // of its fields, or one of the whole message
	fields  []protoreflect.FieldDescriptor
	columns []*schema.Field
}

type value = protoreflect.Value

// valueName is the name of the column of messages that are not structs.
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

// decoding ignores extensions that this program happens to know: they are unknown fields, like any
// that the schema lacks.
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
				"the package google.protobuf is that of Protobuf's own files: choose another one")
		}
	}
	return &File{compiled}, nil
}

// Decoder returns the decoder of a message with that name, which may lack the package. An empty
// name stands for the first message.
func (f *File) Decoder(name string) (*Decoder, error) { return decoderOf(f.compiled.Message(name)) }

// Message is [protobuf.File.Of].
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
