package protobuf

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Example implements schema.Schema for the first message.
func (s *Schema) Example() (text []byte, err error) {
	defer contain.Recover(&err)
	first, err := s.file.Message("")
	if err != nil {
		return nil, err
	}
	m, e := dynamicpb.NewMessage(first), exampler{open: map[protoreflect.FullName]bool{}}
	if !e.fill(m) {
		return nil, schema.ErrNoExample
	}
	payload, err := s.file.appendIndexes(nil, first)
	if err == nil {
		payload, err = proto.MarshalOptions{}.MarshalAppend(payload, m)
	}
	if err == nil {
		text, err = s.AppendJSON(nil, payload)
	}
	return schema.Accepted(s, text, err)
}

// exampler makes a message that contains no message of its own type, at any level.
type exampler struct {
	steps int
	open  map[protoreflect.FullName]bool // the messages that contain the current field
}

// fill sets the fields of m, and one field of each oneof. It returns false if a required field has
// no value.
func (e *exampler) fill(m protoreflect.Message) bool {
	d := m.Descriptor()
	if e.open[d.FullName()] || e.steps > schema.ExampleStepsMax {
		return false
	}
	if d.FullName() == anyName { // the only valid value without a type is the empty one
		return true
	}
	e.open[d.FullName()] = true
	defer delete(e.open, d.FullName())
	for f := range each(d.Fields()) {
		e.steps++
		required, oneof := f.Cardinality() == protoreflect.Required, f.ContainingOneof()
		// JSON has no form for a google.protobuf.Value without a field.
		brief := e.steps > schema.ExampleOptionalMax && isOrdinary(d)
		if !required && brief || oneof != nil && m.WhichOneof(oneof) != nil {
			continue
		}
		if !e.set(m, f) && required {
			return false
		}
	}
	return true
}

func (e *exampler) set(m protoreflect.Message, f protoreflect.FieldDescriptor) bool {
	element := f
	if f.IsMap() {
		element = f.MapValue()
	}
	v, ok := e.value(element)
	switch {
	case !ok:
	case f.IsMap():
		key, _ := e.value(f.MapKey()) // a scalar always has a value
		m.Mutable(f).Map().Set(key.MapKey(), v)
	case f.IsList():
		m.Mutable(f).List().Append(v)
	default:
		m.Set(f, v)
	}
	return ok
}

// value returns a value of a field, or an element if the field is repeated.
func (e *exampler) value(f protoreflect.FieldDescriptor) (protoreflect.Value, bool) {
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		m := dynamicpb.NewMessage(f.Message())
		return protoreflect.ValueOfMessage(m), e.fill(m)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(f.Enum().Values().Get(0).Number()), true
	case protoreflect.StringKind:
		return protoreflect.ValueOfString("text"), true
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte("text")), true
	}
	if f.IsList() { // a repeated field has no default
		return dynamicpb.NewMessage(f.ContainingMessage()).NewField(f).List().NewElement(), true
	}
	return f.Default(), true
}
