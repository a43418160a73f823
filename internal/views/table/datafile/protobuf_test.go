package datafile

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
	"chronik/internal/views/table/typed/protobuf"
)

// TestProtobufRoundTrip writes random messages of random schemas into one table, and makes messages
// of its rows again.
func TestProtobufRoundTrip(t *testing.T) {
	whole, complete := 0, 0
	for seed := range testkit.Seeds(t, 200, 30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := schema.First()
		for version := range 3 {
			text := `syntax = "proto3"; package p; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto"; enum E { A = 0; B = 5; }` + "\n" +
				randomMessage(rng, "M", 3)
			file, err := protobuf.Compile(text, nil)
			if err != nil {
				t.Fatalf("seed %d: %v\n%s", seed, err, text)
			}
			d, err := file.Decoder("M")
			if err != nil {
				t.Fatal(err)
			}
			var values [][]byte
			for range 4 {
				b, err := proto.Marshal(fill(rng, d.Message()))
				if err != nil {
					t.Fatal(err)
				}
				values = append(values, append([]byte{}, b...))
			}
			var f *File
			f, s = writeTyped(t, s, typed.One{Decoder: d}, values...)
			if f.Unmatched > 0 {
				t.Errorf("seed %d: %d values do not match %s", seed, f.Unmatched, text)
			}
			for i, row := range readRows(t, s, f.Content) {
				if kept := row[schema.KafkaID].(map[int]any)[schema.ValueID]; kept != nil {
					if string(kept.(parquet.Value).ByteArray()) != string(values[i]) {
						t.Errorf("seed %d: kafka.value has %v, want %x", seed, kept, values[i])
					}
					whole++
					continue
				}
				want := dynamicpb.NewMessage(d.Message())
				if err := proto.Unmarshal(values[i], want); err != nil {
					t.Fatal(err)
				}
				got := dynamicpb.NewMessage(d.Message())
				restoreMessage(got, s.Columns(), row)
				if !proto.Equal(got, want) {
					t.Fatalf("seed %d, version %d: %s\ncolumns %s\n got %v\nwant %v", seed, version, text, describe(s), got, want)
				}
				complete++
			}
		}
	}
	if complete < 5*whole {
		t.Errorf("%d rows have all of their value in columns, %d have not", complete, whole)
	}
}

func randomMessage(rng *rand.Rand, name string, depth int) string {
	var inner, fields strings.Builder
	for i, field := range []string{"a", "b", "c", "Price", "e", "f"} {
		types := []string{"bool", "int32", "sint64", "uint32", "uint64", "fixed64", "float", "double", "string", "bytes", "E",
			"google.protobuf.Timestamp", "google.protobuf.Int64Value", "google.protobuf.StringValue"}
		typ := types[rng.IntN(len(types))]
		if depth > 1 && rng.IntN(4) == 0 {
			typ = fmt.Sprint("M", i)
			inner.WriteString(randomMessage(rng, typ, depth-1))
		}
		switch rng.IntN(7) {
		case 0:
			continue
		case 1:
			typ = "repeated " + typ
		case 2:
			typ = fmt.Sprintf("map<%s, %s>", []string{"string", "int64", "bool"}[rng.IntN(3)], typ)
		case 3:
			typ = "optional " + typ
		case 4:
			fmt.Fprintf(&fields, "oneof o%d { %s %s = %d; string %s_o = %d; }\n", i, typ, field, i+1, field, i+20)
			continue
		}
		fmt.Fprintf(&fields, "%s %s = %d;\n", typ, field, i+1)
	}
	return "message " + name + " {\n" + inner.String() + fields.String() + "}\n"
}

// fill returns a random message.
func fill(rng *rand.Rand, d protoreflect.MessageDescriptor) *dynamicpb.Message {
	m := dynamicpb.NewMessage(d)
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		switch {
		case rng.IntN(4) == 0:
		case f.IsMap():
			for range rng.IntN(3) {
				m.Mutable(f).Map().Set(randomScalar(rng, f.MapKey()).MapKey(), randomField(rng, f.MapValue()))
			}
		case f.IsList():
			for range rng.IntN(4) {
				m.Mutable(f).List().Append(randomField(rng, f))
			}
		default:
			m.Set(f, randomField(rng, f))
		}
	}
	return m
}

func randomField(rng *rand.Rand, f protoreflect.FieldDescriptor) protoreflect.Value {
	if f.Message() == nil {
		return randomScalar(rng, f)
	}
	m := fill(rng, f.Message())
	if f.Message().FullName() == "google.protobuf.Timestamp" {
		m.Set(f.Message().Fields().ByNumber(1), protoreflect.ValueOfInt64(rng.Int64N(4e9)-2e9))
		m.Set(f.Message().Fields().ByNumber(2), protoreflect.ValueOfInt32([]int32{0, 999, 5000, 999_999_999}[rng.IntN(4)]))
	}
	return protoreflect.ValueOfMessage(m)
}

func randomScalar(rng *rand.Rand, f protoreflect.FieldDescriptor) protoreflect.Value {
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(rng.IntN(2) == 0)
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(rng.Uint32()))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind:
		return protoreflect.ValueOfInt64(int64(rng.Uint64()))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(rng.Uint32())
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOfUint64(rng.Uint64())
	case protoreflect.FloatKind:
		return protoreflect.ValueOfFloat32(rng.Float32())
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(rng.Float64())
	case protoreflect.StringKind:
		return protoreflect.ValueOfString([]string{"", "x", "é"}[rng.IntN(3)])
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte{byte(rng.Uint32())})
	}
	return protoreflect.ValueOfEnum([]protoreflect.EnumNumber{0, 5, 77}[rng.IntN(3)])
}

// restoreMessage sets the fields that a row or struct has, as the documentation of tables describes
// it.
func restoreMessage(m protoreflect.Message, columns []*schema.Field, row map[int]any) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		for _, c := range columns {
			if v := row[c.ID]; v != nil && c.Source == string(f.Name()) && kindOf(c) == protobufKind(f) {
				if restored := restoreRepeated(m, f, c, columns, row, v); restored.IsValid() {
					m.Set(f, restored)
				}
				break
			}
		}
	}
}

func restoreRepeated(m protoreflect.Message, f protoreflect.FieldDescriptor, c *schema.Field, columns []*schema.Field, row map[int]any, v any) protoreflect.Value {
	switch v := v.(type) {
	case []any:
		list := m.NewField(f)
		for _, e := range v {
			list.List().Append(restoreElement(list.List().NewElement, f, c.Fields[0], e))
		}
		return list
	case [][2]any:
		entries := m.NewField(f)
		for _, e := range v {
			key := restoreSingle(nil, f.MapKey(), c.Fields[0], nil, nil, e[0])
			entries.Map().Set(key.MapKey(), restoreElement(entries.Map().NewValue, f.MapValue(), c.Fields[1], e[1]))
		}
		return entries
	}
	return restoreSingle(func() protoreflect.Value { return m.NewField(f) }, f, c, columns, row, v)
}

func restoreElement(create func() protoreflect.Value, f protoreflect.FieldDescriptor, c *schema.Field, v any) protoreflect.Value {
	if f.Message() != nil && f.Message().FullName() == "google.protobuf.Timestamp" {
		row := v.(map[int]any)
		i := slices.IndexFunc(c.Fields, func(f *schema.Field) bool { return f.Source == "value" && f.Kind == schema.Timestamp })
		return restoreSingle(create, f, c.Fields[i], c.Fields, row, row[c.Fields[i].ID])
	}
	return restoreSingle(create, f, c, nil, nil, v)
}

func restoreSingle(create func() protoreflect.Value, f protoreflect.FieldDescriptor, c *schema.Field, columns []*schema.Field, row map[int]any, v any) protoreflect.Value {
	if f.Message() != nil {
		m := create()
		set := m.Message()
		fields := f.Message().Fields()
		switch name := f.Message().Name(); {
		case name == "Timestamp":
			micros, nanos := v.(parquet.Value).Int64(), int64(0)
			for _, rest := range columns {
				if r := row[rest.ID]; r != nil && rest.Source == c.Source+".nanos" {
					nanos = r.(parquet.Value).Int64()
				}
			}
			seconds := (micros - (micros%1e6+1e6)%1e6) / 1e6
			set.Set(fields.ByNumber(1), protoreflect.ValueOfInt64(seconds))
			set.Set(fields.ByNumber(2), protoreflect.ValueOfInt32(int32((micros-seconds*1e6)*1000+nanos)))
		case strings.HasSuffix(string(name), "Value"):
			set.Set(fields.ByNumber(1), restoreSingle(nil, fields.ByNumber(1), c, nil, nil, v))
		case fields.Len() > 0:
			restoreMessage(set, c.Fields, v.(map[int]any))
		}
		return m
	}
	p := v.(parquet.Value)
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(p.Boolean())
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(int32(p.Int64()))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind:
		return protoreflect.ValueOfInt64(p.Int64())
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(uint32(p.Int64()))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		n := uint64(0)
		for _, b := range p.ByteArray() {
			n = n<<8 | uint64(b)
		}
		return protoreflect.ValueOfUint64(n)
	case protoreflect.FloatKind:
		return protoreflect.ValueOfFloat32(p.Float())
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(p.Double())
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(string(p.ByteArray()))
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes(p.ByteArray())
	}
	return protoreflect.ValueOfEnum(map[string]protoreflect.EnumNumber{"A": 0, "B": 5, "77": 77}[string(p.ByteArray())])
}

// protobufKind returns the type of a field's column as kindOf names it.
func protobufKind(f protoreflect.FieldDescriptor) string {
	if f.IsMap() {
		if m := f.MapValue().Message(); m != nil && m.Name() == "Timestamp" {
			return "map of struct"
		}
		return "map of " + protobufKind(f.MapValue())
	}
	kind := map[protoreflect.Kind]string{protoreflect.BoolKind: "boolean", protoreflect.FloatKind: "float", protoreflect.DoubleKind: "double",
		protoreflect.StringKind: "string", protoreflect.EnumKind: "string", protoreflect.BytesKind: "binary",
		protoreflect.Uint64Kind: "decimal 0", protoreflect.Fixed64Kind: "decimal 0", protoreflect.MessageKind: "struct"}[f.Kind()]
	if kind == "" {
		kind = "long"
	}
	if m := f.Message(); m != nil {
		switch {
		case m.Name() == "Timestamp" && !f.IsList():
			kind = "timestamptz"
		case strings.HasSuffix(string(m.Name()), "Value"):
			kind = protobufKind(m.Fields().ByNumber(1))
		case m.Fields().Len() == 0:
			kind = "boolean"
		}
	}
	if f.IsList() {
		return "list of " + kind
	}
	return kind
}
