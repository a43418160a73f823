package protobuf

import (
	"iter"
	"math"
	"slices"
	"strconv"

	"github.com/parquet-go/parquet-go"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

type compiler struct {
	budget typed.Budget
	open   []protoreflect.FullName // the messages that contain the current message
}

func (c *compiler) fields(m protoreflect.MessageDescriptor) (parts []typed.Part[value]) {
	c.open = append(c.open, m.FullName())
	defer func() { c.open = c.open[:len(c.open)-1] }()
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		key := schema.Key(string(m.FullName()), strconv.Itoa(int(f.Number())))
		parts = append(parts, c.part(f).Identify(string(f.Name()), key))
	}
	return parts
}

func (c *compiler) part(f protoreflect.FieldDescriptor) typed.Part[value] {
	name := string(f.Name())
	switch {
	case f.IsMap():
		return uncut(typed.Map(name, c.single("key", f.MapKey()), c.single("value", f.MapValue()), entries))
	case f.IsList():
		return uncut(typed.List(name, c.single("value", f), length, element))
	}
	return c.single(name, f)
}

// uncut wraps the Part for a list or map, so that one that was too long to read is null.
func uncut(p typed.Part[value]) typed.Part[value] {
	put := p.Put
	p.Put = func(a *typed.Arena, v value, columns []typed.Value) bool { return !v.Cut && put(a, v, columns) }
	return p
}

func length(list value) int { return len(list.Items) }

func element(list value, i int) (value, bool) { return &list.Items[i], true }

func entries(m value) (int, iter.Seq2[value, bool]) {
	all := m.Entries()
	return len(all), func(yield func(value, bool) bool) {
		for i := range all {
			if !yield(all[i].Field(0), true) || !yield(all[i].Field(1), true) {
				return
			}
		}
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
		return one(schema.Boolean, func(v value) parquet.Value { return parquet.BooleanValue(v.Number != 0) })
	case protoreflect.FloatKind:
		return one(schema.Float, func(v value) parquet.Value {
			return parquet.FloatValue(math.Float32frombits(uint32(v.Number)))
		})
	case protoreflect.DoubleKind:
		return one(schema.Double, func(v value) parquet.Value {
			return parquet.DoubleValue(math.Float64frombits(v.Number))
		})
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.Decimal, Precision: 20}, func(v value) (parquet.Value, bool) {
			return parquet.ByteArrayValue(schema.Unsigned(v.Number)), true
		})
	case protoreflect.BytesKind:
		return one(schema.Binary, func(v value) parquet.Value { return parquet.ByteArrayValue(v.Bytes) })
	case protoreflect.StringKind:
		return typed.Scalar(&c.budget, name, schema.Field{Kind: schema.String}, func(v value) (parquet.Value, bool) {
			return parquet.ByteArrayValue(v.Bytes), !v.NotUTF8
		})
	case protoreflect.EnumKind:
		names := map[int64][]byte{}
		for i := f.Enum().Values().Len() - 1; i >= 0; i-- { // of several aliases, the first counts
			e := f.Enum().Values().Get(i)
			names[int64(e.Number())] = []byte(e.Name())
		}
		return one(schema.String, func(v value) parquet.Value {
			if name := names[int64(v.Number)]; name != nil {
				return parquet.ByteArrayValue(name)
			}
			return parquet.ByteArrayValue(strconv.AppendInt(nil, int64(v.Number), 10))
		})
	}
	return one(schema.Long, func(v value) parquet.Value { return parquet.Int64Value(int64(v.Number)) })
}

// message returns the Part for a message. A message that contains itself, or is too deep, becomes
// JSON text.
func (c *compiler) message(name string, m protoreflect.MessageDescriptor) typed.Part[value] {
	if p, ok := c.special(name, m); ok {
		return p
	}
	defer c.budget.Leave()
	if !c.budget.Enter() || slices.Contains(c.open, m.FullName()) {
		return c.text(name, m)
	}
	return known(typed.Struct(&c.budget, name, c.fields(m), fieldOf(m)))
}

// known wraps the Part for a message, so that a value is not complete if it has fields that its
// schema lacks.
func known(p typed.Part[value]) typed.Part[value] {
	put := p.Put
	p.Put = func(a *typed.Arena, v value, columns []typed.Value) bool {
		return put(a, v, columns) && !v.Unknown
	}
	return p
}
