package protobuf

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/coord/schemas/schema"
)

// Memory implements schema.Typed.
func (s *Schema) Memory() *schema.Memory { return s.memory }

// Until implements schema.Schema.
func (s *Schema) Until(done <-chan struct{}) schema.Schema {
	same := *s
	same.memory = s.memory.Until(done)
	return &same
}

// Field implements schema.Typed.
func (s *Schema) Field(path []string, message string) schema.Field {
	m, err := s.file.Message(message)
	if err != nil {
		return schema.Field{}
	}
	var d protoreflect.FieldDescriptor
	for _, name := range path {
		switch {
		case name == schema.Element && d != nil && d.IsList():
		case d != nil && d.IsMap():
			d = d.MapValue()
		case m == nil:
			return schema.Field{}
		default:
			d = cmp.Or(m.Fields().ByJSONName(name), m.Fields().ByTextName(name))
		}
		if d == nil {
			return schema.Field{}
		}
		m = d.Message()
	}
	if d == nil {
		return schema.Field{Nested: true}
	}
	if path[len(path)-1] != schema.Element && (d.IsList() || d.IsMap()) {
		return schema.Field{Optional: true, Nested: true}
	}
	return describeValue(d)
}

// describeValue describes one value of a field.
func describeValue(d protoreflect.FieldDescriptor) schema.Field {
	f := schema.Field{Optional: true}
	m := d.Message()
	switch {
	case m != nil && m.FullName() == decimalName:
		f.Nested = true
		f.Number = true
		f.Fraction = true
		f.Decimal = true
		_, f.Scale = DecimalOptions(d)
	case m != nil && m.FullName() == "google.protobuf.Timestamp":
		f.TimeLayout = time.RFC3339Nano
	case m != nil && m.ParentFile().Path() == "google/protobuf/wrappers.proto" && m.Fields().Len() == 1 && m.Fields().Get(0).Message() == nil:
		return describeValue(m.Fields().Get(0))
	case m != nil:
		f.Nested = true
	case d.Kind() == protoreflect.BoolKind:
		f.Boolean = true
	case d.Kind() == protoreflect.StringKind, d.Kind() == protoreflect.BytesKind:
		f.Text = true
	default: // also an enum, which has numbers as well as names
		f.Number = true
		f.Fraction = d.Kind() == protoreflect.FloatKind || d.Kind() == protoreflect.DoubleKind
	}
	return f
}
