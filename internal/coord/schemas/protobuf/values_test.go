package protobuf

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// describeRead and describeParsed write the same text for equal messages.
func describeRead(d protoreflect.MessageDescriptor, m *Value) string {
	one := func(f protoreflect.FieldDescriptor, v *Value) string {
		if f.Message() != nil {
			return describeRead(f.Message(), v)
		}
		return fmt.Sprintf("%d%q", v.Number, v.Bytes)
	}
	text := fmt.Sprint(m.Unknown)
	for f := range each(d.Fields()) {
		var items []string
		switch v := m.Field(f.Index()); {
		case f.IsMap():
			for _, e := range v.Entries() {
				items = append(items, one(f.MapKey(), e.Field(0))+one(f.MapValue(), e.Field(1)))
			}
			slices.Sort(items)
		case f.IsList():
			for i := range v.Items {
				items = append(items, one(f, &v.Items[i]))
			}
		case v.Present || !f.HasPresence():
			items = []string{one(f, v)}
		}
		text += fmt.Sprint(items)
	}
	return text
}

func describeParsed(m protoreflect.Message) string {
	one := func(v protoreflect.Value) string {
		var number uint64
		var content []byte
		switch x := v.Interface().(type) {
		case protoreflect.Message:
			return describeParsed(x)
		case string:
			content = []byte(x)
		case []byte:
			content = x
		case bool:
			number = protowire.EncodeBool(x)
		case protoreflect.EnumNumber:
			number = uint64(x)
		case float64:
			number = math.Float64bits(x)
		case int32, int64:
			number = uint64(v.Int())
		default:
			number = v.Uint()
		}
		return fmt.Sprintf("%d%q", number, content)
	}
	text := fmt.Sprint(len(m.GetUnknown()) > 0)
	for f := range each(m.Descriptor().Fields()) {
		var items []string
		switch v := m.Get(f); {
		case f.IsMap():
			for k, e := range v.Map().Range {
				items = append(items, one(k.Value())+one(e))
			}
			slices.Sort(items)
		case f.IsList():
			for i := range v.List().Len() {
				items = append(items, one(v.List().Get(i)))
			}
		case m.Has(f) || !f.HasPresence():
			items = []string{one(v)}
		}
		text += fmt.Sprint(items)
	}
	return text
}

// randomFields returns fields with low numbers and any wire type, so that many come twice.
func randomFields(r *rand.Rand, depth int) (b []byte) {
	for range r.IntN(5) {
		number := protowire.Number(1 + r.IntN(1+r.IntN(13)))
		switch n := r.IntN(10); {
		case n < 3:
			b = protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), uint64(r.IntN(4)-1))
		case n == 3:
			b = protowire.AppendFixed64(protowire.AppendTag(b, number, protowire.Fixed64Type), uint64(r.IntN(3)))
		case n == 4 && depth > 0:
			b = append(protowire.AppendTag(b, number, protowire.StartGroupType), randomFields(r, depth-1)...)
			b = protowire.AppendTag(b, number, protowire.EndGroupType)
		case n < 9 && depth > 0:
			b = protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), randomFields(r, depth-1))
		default:
			b = protowire.AppendString(protowire.AppendTag(b, number, protowire.BytesType), []string{"", "a", "\xff"}[r.IntN(3)])
		}
	}
	return b
}

func TestReaderIsLikeTheLibrary(t *testing.T) {
	const fields = `map<sint32, M> a = 1; @ M b = 2; oneof o { M c = 3; string d = 4; bool e = 5; } repeated uint32 f = 6;
		map<string, E> g = 7; repeated M h = 8; @ double i = 9; @ bytes j = 10; repeated fixed64 k = 11;`
	for _, text := range []string{
		`syntax = "proto3"; enum E { A = 0; } message M { ` + strings.ReplaceAll(fields, "@", "") + ` }`,
		`syntax = "proto2"; enum E { A = 0; } message M { ` + strings.ReplaceAll(fields, "@", "optional") +
			` optional group L = 12 { required int32 n = 1; } extensions 13; } extend M { optional int32 x = 13; }`,
	} {
		file, err := Compile(text, nil)
		if err != nil {
			t.Fatal(err)
		}
		d, _ := file.Message("M")
		r, accepted := rand.New(rand.NewPCG(1, 0)), 0
		var reader Reader
		for range 10_000 {
			encoded := randomFields(r, 3)
			want := dynamicpb.NewMessage(d)
			failure := unmarshalPartial(encoded, want)
			got, err := reader.Read(file, d, encoded)
			if failure == errLibraryPanics {
				continue
			}
			if (err == nil) != (failure == nil) {
				t.Fatalf("%x: %v; the library says %v", encoded, err, failure)
			}
			if err != nil {
				continue
			}
			accepted++
			if got, want := describeRead(d, got), describeParsed(want); got != want {
				t.Fatalf("%x is read as\n%s\nwant\n%s", encoded, got, want)
			}
		}
		if accepted < 3000 {
			t.Errorf("%d messages were valid", accepted)
		}
	}
}

var errLibraryPanics = fmt.Errorf("a map's key comes again with another wire type")

func unmarshalPartial(encoded []byte, m proto.Message) (err error) {
	defer func() {
		if recover() != nil {
			err = errLibraryPanics
		}
	}()
	return proto.UnmarshalOptions{AllowPartial: true, Resolver: new(protoregistry.Types)}.Unmarshal(encoded, m)
}
