package protobuf

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/schema"
)

// generator draws schemas, and messages that no serializer need write.
type generator struct{ *rand.Rand }

func pick[T any](g generator, values ...T) T { return values[g.IntN(len(values))] }

var (
	keyTypes = strings.Fields("int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string")
	// The types that begin with a dot are in google.protobuf.
	otherTypes = strings.Fields(`float double bytes string E E M N N confluent.type.Decimal .Any .Any .Timestamp
		.Duration .FieldMask .Struct .Value .ListValue .NullValue .Empty .Int64Value .StringValue .FloatValue`)
)

func (g generator) fieldType() string {
	name := pick(g, pick(g, keyTypes, otherTypes, otherTypes)...)
	if name[0] == '.' {
		return "google.protobuf" + name
	}
	return name
}

func (g generator) fields(old bool) (text string) {
	for _, i := range g.Perm(12)[:1+g.IntN(6)] {
		number := 1 + i*i*i // in any order, and with long tags
		switch kind := g.IntN(8); {
		case kind == 0:
			text += fmt.Sprintf("map<%s, %s> f_%d = %[3]d; ", pick(g, keyTypes...), g.fieldType(), number)
		case kind == 1:
			text += fmt.Sprintf("oneof o%d { %s a%[1]d = %[1]d; %[3]s b%[1]d = %[4]d; } ",
				number, g.fieldType(), g.fieldType(), number+2)
		case kind == 2 && old:
			text += fmt.Sprintf("%s group G%d = %[2]d { optional sint32 n = 1; } ",
				pick(g, "optional", "repeated"), number)
		case kind == 3 && old:
			text += fmt.Sprintf("%s int32 f_%d = %[2]d [default = 5]; ", pick(g, "optional", "required"), number)
		case kind < 6 && !old:
			text += fmt.Sprintf("%s f_%d = %[2]d; ", g.fieldType(), number)
		default:
			text += fmt.Sprintf("%s %s f_%d = %[3]d; ", pick(g, "optional", "repeated"), g.fieldType(), number)
		}
	}
	return text
}

func (g generator) schema() string {
	old := g.IntN(3) == 0
	text, ranges, extension := proto3, "", ""
	if old {
		text = proto2
		ranges = "extensions 5000 to 5001;"
		extension = "extend N { optional int64 extra = 5000; }"
	}
	for _, name := range strings.Fields("any timestamp duration field_mask struct empty wrappers") {
		text += `import "google/protobuf/` + name + `.proto"; `
	}
	return text + `import "confluent/type/decimal.proto"; message M { ` + g.fields(old) + "} message N { " +
		g.fields(old) + ranges + "} enum E { option allow_alias = true; ZERO = 0; ONE = 1; UNO = 1; MINUS = -1; } " +
		extension
}

func (g generator) number(f protoreflect.FieldDescriptor) []byte {
	fraction := pick(g, 0, math.Copysign(0, -1), 0.1, 1e-6, 9e-7, 1e-10, 1e21, 9e20,
		math.NaN(), math.Inf(-1), g.NormFloat64())
	whole := pick(g, 0, 1, 2, 1_000_000, 123_000, math.MaxUint64, math.MaxUint64-9, 1<<32, g.Uint64(), g.Uint64N(1e9))
	switch {
	case f.Kind() == protoreflect.FloatKind:
		return protowire.AppendFixed32(nil, math.Float32bits(float32(fraction)))
	case f.Kind() == protoreflect.DoubleKind:
		return protowire.AppendFixed64(nil, math.Float64bits(fraction))
	case wireType(f.Kind()) == protowire.Fixed32Type:
		return protowire.AppendFixed32(nil, uint32(whole))
	case wireType(f.Kind()) == protowire.Fixed64Type:
		return protowire.AppendFixed64(nil, whole)
	}
	return protowire.AppendVarint(nil, whole)
}

func delimited(number protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), content)
}

// occurrence returns a field with its tag.
func (g generator) occurrence(s *Schema, f protoreflect.FieldDescriptor, depth int) []byte {
	tag := protowire.AppendTag(nil, f.Number(), wireType(f.Kind()))
	switch {
	case f.Kind() == protoreflect.GroupKind:
		return protowire.AppendGroup(tag, f.Number(), g.message(s, f.Message(), depth-1))
	case f.Kind() == protoreflect.MessageKind:
		return delimited(f.Number(), g.message(s, f.Message(), depth-1))
	case wireType(f.Kind()) == protowire.BytesType && g.IntN(50) == 0:
		return delimited(f.Number(), []byte("\xff"))
	case wireType(f.Kind()) == protowire.BytesType:
		text := pick(g, "", "a", "a_b", "B", "é<\u2028\ufffd", "\"\\\n\b\x1b\x7f", "[", "{")
		return delimited(f.Number(), []byte(text))
	case f.IsList() && g.IntN(2) == 0:
		var packed []byte
		for range g.IntN(3) {
			packed = append(packed, g.number(f)...)
		}
		return delimited(f.Number(), packed)
	}
	return append(tag, g.number(f)...)
}

func (g generator) message(s *Schema, m protoreflect.MessageDescriptor, depth int) (b []byte) {
	if depth < 0 {
		return nil
	}
	if m.FullName() == anyName && g.IntN(8) > 0 {
		url := "x/" + g.fieldType()
		if inner := s.file.layouts().byURL([]byte(url)); inner != nil {
			m = inner.descriptor
		}
		return append(delimited(1, []byte(url)), delimited(2, g.message(s, m, depth-1))...)
	}
	var parts [][]byte
	for f := range each(m.Fields()) {
		times := pick(g, 0, 1, 1, 1)
		if o := f.ContainingOneof(); o != nil && g.IntN(o.Fields().Len()) > 0 {
			times = 0
		}
		if f.Cardinality() == protoreflect.Repeated || g.IntN(20) == 0 {
			times = g.IntN(4)
		}
		for range times {
			parts = append(parts, g.occurrence(s, f, depth))
		}
	}
	if g.IntN(10) == 0 { // an extension or an unknown field
		tag := protowire.AppendTag(nil, protowire.Number(5000+g.IntN(2)), protowire.VarintType)
		parts = append(parts, append(tag, 7))
	}
	if g.IntN(3) == 0 {
		g.Shuffle(len(parts), func(i, j int) { parts[i], parts[j] = parts[j], parts[i] })
	}
	for _, part := range parts {
		b = append(b, part...)
	}
	return b
}

// libraryJSON returns what protojson writes; nil for a message that it refuses.
func libraryJSON(s *Schema, m protoreflect.Message) []byte {
	o := protojson.MarshalOptions{AllowPartial: true, UseProtoNames: true, EmitDefaultValues: true, Resolver: s.types}
	text, err := o.Marshal(m.Interface())
	if err != nil {
		return nil
	}
	return jsonscan.Compact(text) // protojson adds spaces at random
}

// compareWriters checks that fieldWriter writes the same as protojson, and wireWriter the same as
// fieldWriter, unless they refuse the message. It reports who has written it.
func compareWriters(t *testing.T, s *Schema, c *checker, message []byte) (direct, library bool) {
	t.Helper()
	for _, numbers := range []bool{false, true} {
		want, m, err := s.appendParsed([]byte("["), c, message, numbers, schema.JSONBytesMax)
		var got []byte
		if got, direct = appendFromWire([]byte("["), c, message, numbers, schema.JSONBytesMax); direct &&
			(err != nil || string(got) != string(want)) {
			t.Fatalf("%s\n%x:\ngot  %s\nwant %s, %v", s.canonical, message, got, want, err)
		}
		if err != nil || numbers {
			continue
		}
		standard := libraryJSON(s, m)
		if library = standard != nil; library && string(standard) != string(want[1:]) {
			t.Fatalf("%s\n%x:\ngot       %s\nprotojson %s", s.canonical, message, want[1:], standard)
		}
		for f := range each(c.root.Fields()) {
			if direct && f.HasPresence() && hasField(message, f.Number()) != m.Has(f) {
				t.Fatalf("%s\n%x: %s is set: %v", s.canonical, message, f.Name(), m.Has(f))
			}
		}
	}
	return direct, library
}

func TestJSONFromTheWireIsTheLibrarys(t *testing.T) {
	g := generator{rand.New(rand.NewPCG(1, 2))}
	valid, direct, compared := 0, 0, 0
	for range 150 {
		s := mustParse(t, g.schema())
		for range 40 {
			message := g.message(s, s.first, 3)
			if len(message) > 0 && g.IntN(8) == 0 {
				message[g.IntN(len(message))] = byte(g.IntN(256))
			}
			c, err := s.checkForJSON([]byte{0}, message)
			if err != nil {
				continue
			}
			valid++
			switch fromWire, library := compareWriters(t, s, &c, message); {
			case fromWire:
				direct++
			case library:
				compared++
			}
		}
	}
	if direct < 2000 || compared < 100 {
		t.Errorf("of %d valid messages, %d were written from the wire, and %d others by protojson",
			valid, direct, compared)
	}
}

// A schema's own Timestamp may have any fields.
func TestOwnWellKnownTypesAreLeftToTheLibrary(t *testing.T) {
	s := mustParse(t, proto3+"package google.protobuf; message Timestamp { int32 nanos = 2; int64 seconds = 1; }")
	if got, err := s.AppendJSON(nil, []byte{0, 8, 60}); err != nil || string(got) != `"1970-01-01T00:01:00Z"` {
		t.Errorf("got %s, %v", got, err)
	}
}
