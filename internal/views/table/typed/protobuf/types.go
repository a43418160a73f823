package protobuf

import (
	"iter"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/parquet-go/parquet-go"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

type compiler struct {
	budget typed.Budget
	open   []protoreflect.FullName // the messages that contain the current message
}

func (c *compiler) fields(m protoreflect.MessageDescriptor) (parts []typed.Part[value], fields []protoreflect.FieldDescriptor) {
	c.open = append(c.open, m.FullName())
	defer func() { c.open = c.open[:len(c.open)-1] }()
	fields = []protoreflect.FieldDescriptor{}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		key := schema.Key(string(m.FullName()), strconv.Itoa(int(f.Number())))
		parts, fields = append(parts, c.part(f).Identify(string(f.Name()), key)), append(fields, f)
	}
	return parts, fields
}

func (c *compiler) part(f protoreflect.FieldDescriptor) typed.Part[value] {
	name := string(f.Name())
	switch {
	case f.IsMap():
		return typed.Map(name, c.single("key", f.MapKey()), c.single("value", f.MapValue()), entries)
	case f.IsList():
		return typed.List(name, c.single("value", f), elements)
	}
	return c.single(name, f)
}

func elements(v value) (int, iter.Seq2[value, bool]) {
	list := v.List()
	return list.Len(), func(yield func(value, bool) bool) {
		for i := range list.Len() {
			if !yield(list.Get(i), true) {
				return
			}
		}
	}
}

func entries(v value) (int, iter.Seq2[value, bool]) {
	return v.Map().Len(), func(yield func(value, bool) bool) {
		v.Map().Range(func(k protoreflect.MapKey, e value) bool { return yield(k.Value(), true) && yield(e, true) })
	}
}

// single returns the Part for a field's type, ignoring whether the field is repeated.
func (c *compiler) single(name string, f protoreflect.FieldDescriptor) typed.Part[value] {
	one := func(k schema.Kind, put func(v value) parquet.Value) typed.Part[value] {
		return typed.Scalar(&c.budget, name, schema.Field{Kind: k}, func(v value) (parquet.Value, bool) { return put(v), true })
	}
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		if p, ok := c.decimal(name, f); ok {
			return p
		}
		return c.message(name, f.Message())
	case protoreflect.BoolKind:
		return one(schema.Boolean, func(v value) parquet.Value { return parquet.BooleanValue(v.Bool()) })
	case protoreflect.FloatKind:
		return one(schema.Float, func(v value) parquet.Value { return parquet.FloatValue(float32(v.Float())) })
	case protoreflect.DoubleKind:
		return one(schema.Double, func(v value) parquet.Value { return parquet.DoubleValue(v.Float()) })
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return one(schema.Long, func(v value) parquet.Value { return parquet.Int64Value(int64(v.Uint())) })
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.Decimal, Precision: 20}, func(v value) (parquet.Value, bool) {
			return parquet.ByteArrayValue(schema.Unsigned(v.Uint())), true
		})
	case protoreflect.BytesKind:
		return one(schema.Binary, func(v value) parquet.Value { return parquet.ByteArrayValue(v.Bytes()) })
	case protoreflect.StringKind:
		return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.String}, func(v value) (parquet.Value, bool) {
			return parquet.ValueOf(v.String()), utf8.ValidString(v.String())
		})
	case protoreflect.EnumKind:
		names := f.Enum().Values()
		return one(schema.String, func(v value) parquet.Value {
			if e := names.ByNumber(v.Enum()); e != nil {
				return parquet.ValueOf(string(e.Name()))
			}
			return parquet.ValueOf(strconv.Itoa(int(v.Enum())))
		})
	}
	return one(schema.Long, func(v value) parquet.Value { return parquet.Int64Value(v.Int()) })
}

// message returns the Part for a message. A message that contains itself, or is too deep, becomes
// JSON text.
func (c *compiler) message(name string, m protoreflect.MessageDescriptor) typed.Part[value] {
	if p, ok := c.special(name, m); ok {
		return p
	}
	defer c.budget.Leave()
	if !c.budget.Enter() || slices.Contains(c.open, m.FullName()) {
		return c.text(name)
	}
	parts, fields := c.fields(m)
	return known(typed.Struct(&c.budget, name, parts, fieldOf(fields)))
}

// known wraps the Part for a message, so that a value is not complete if it has fields that its
// schema lacks.
func known(p typed.Part[value]) typed.Part[value] {
	put := p.Put
	p.Put = func(a *typed.Arena, v value, columns []typed.Value) bool {
		return put(a, v, columns) && len(v.Message().GetUnknown()) == 0
	}
	return p
}
