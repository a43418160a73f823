package protobuf

import (
	"cmp"
	"encoding/base64"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
)

// wireEncoder is the inverse of wireWriter. It writes the same bytes as the library for the usual
// spellings of values. It gives up on others, such as 1e3 for an integer, and on all mistakes, so
// that the errors are the library's.
type wireEncoder struct {
	schema *Schema
	out    []byte
	gaveUp bool
}

// encodedDepthMax keeps wireEncoder far from the depth at which the library refuses a message.
const encodedDepthMax = 100

// marshaledBytesMax limits the JSON of a well-known type that wireEncoder hands to the library, for
// which it has reserved no memory.
const marshaledBytesMax = 4 << 10

// appendToWire appends the encoding of a message's JSON, or reports that the library must do that.
func (s *Schema) appendToWire(dst []byte, d protoreflect.MessageDescriptor, json []byte) (_ []byte, ok bool) {
	e, l := wireEncoder{schema: s, out: dst}, s.file.layouts()[d.FullName()]
	err := jsontree.Visit(json, encodedDepthMax, func(v jsonscan.Value) { e.message(l, v) })
	return e.out, err == nil && !e.gaveUp
}

// need gives up unless a condition holds, and reports whether the encoder goes on.
func (e *wireEncoder) need(condition bool) bool {
	e.gaveUp = e.gaveUp || !condition
	return !e.gaveUp
}

func (e *wireEncoder) message(l *layout, v jsonscan.Value) {
	switch {
	case !e.need(!l.unusual):
	case l.form == objectForm || l.form == decimalForm:
		e.object(l, v)
	case l.form == wrapperForm:
		e.field(l.declared[0], v)
	case l.form == valueForm:
		e.field(l.field(valueFields[v.Kind()]), v)
	case l.form == timestampForm:
		e.timestamp(l, v)
	case e.need(len(v.Raw()) <= marshaledBytesMax):
		var err error
		e.out, err = e.schema.appendMarshaled(e.out, l.descriptor, []byte(v.Raw()))
		e.need(err == nil)
	}
}

// valueFields has the field of google.protobuf.Value for each kind of JSON.
var valueFields = [...]protowire.Number{
	jsonscan.Null: 1, jsonscan.Number: 2, jsonscan.String: 3, jsonscan.Boolean: 4, jsonscan.Object: 5,
	jsonscan.Array: 6,
}

// isWhole reports whether a string cannot have had half of a surrogate pair, which the library
// refuses.
func isWhole(text string) bool { return !strings.Contains(text, "\ufffd") }

func (e *wireEncoder) timestamp(l *layout, v jsonscan.Value) {
	at, err := time.Parse(time.RFC3339Nano, v.Text())
	_, fraction, _ := strings.Cut(v.Text(), ".")
	digits := len(fraction) - len(strings.TrimLeft(fraction, "0123456789"))
	if e.need(err == nil && digits <= 9 && timestamppb.New(at).IsValid()) {
		e.unlessDefault(l.declared[0], scalar{number: uint64(at.Unix())})
		e.unlessDefault(l.declared[1], scalar{number: uint64(at.Nanosecond())})
	}
}

func (e *wireEncoder) object(l *layout, v jsonscan.Value) {
	given := append(make([]jsonscan.Value, 0, 32), make([]jsonscan.Value, len(l.declared))...) // usually on the stack
	if !e.need(v.Is(jsonscan.Object)) {
		return
	}
	for member := range v.Items {
		f := l.byName[member.Name()]
		if !e.need(f != nil && given[f.index].Absent()) {
			return
		}
		given[f.index] = member
	}
	var oneofs uint64
	for _, f := range l.onWire {
		member := given[f.index]
		if member.Absent() || member.Is(jsonscan.Null) && !f.takesNull() {
			e.need(f.required < 0)
		} else if e.need(oneofs&f.oneof == 0) {
			oneofs |= f.oneof
			e.field(f, member)
		}
	}
}

// takesNull reports whether null is a value of the field, and does not mean that it is not set.
func (f *fieldLayout) takesNull() bool {
	return f.message != nil && f.message.form == valueForm || f.enum != nil && f.enum.isNull
}

func (e *wireEncoder) field(f *fieldLayout, v jsonscan.Value) {
	switch {
	case f.isMap:
		e.mapField(f, v)
	case f.list:
		e.list(f, v)
	case f.message != nil:
		e.value(f, v)
	default:
		e.unlessDefault(f, e.parse(f, tokenOf(v)))
	}
}

func (e *wireEncoder) list(f *fieldLayout, v jsonscan.Value) {
	if !e.need(v.Is(jsonscan.Array)) || v.Empty() {
		return
	}
	if !f.packed {
		for item := range v.Items {
			e.value(f, item)
		}
		return
	}
	start := e.begin(f)
	for item := range v.Items {
		e.scalar(f, e.parse(f, tokenOf(item)))
	}
	e.end(start)
}

func (e *wireEncoder) mapField(f *fieldLayout, v jsonscan.Value) {
	if !e.need(v.Is(jsonscan.Object) && !f.message.unusual) {
		return
	}
	type entry struct {
		key   scalar
		value jsonscan.Value
	}
	key, value := f.message.declared[0], f.message.declared[1]
	entries := slices.Grow(make([]entry, 0, 16), v.Len())
	for item := range v.Items {
		name := token{jsonscan.String, item.Name()}
		if key.kind == protoreflect.BoolKind && (name.Text == "true" || name.Text == "false") {
			name.Kind = jsonscan.Boolean
		}
		entries = append(entries, entry{e.parse(key, name), item})
	}
	compare := func(a, b entry) int {
		return cmp.Or(compareNumbers(key.kind, a.key.number, b.key.number), strings.Compare(a.key.text, b.key.text))
	}
	slices.SortFunc(entries, compare)
	for i, current := range entries {
		e.need(i == 0 || compare(entries[i-1], current) != 0)
		start := e.begin(f)
		e.tagged(key, current.key)
		e.value(value, current.value)
		e.end(start)
	}
}

// value writes one value with its tag.
func (e *wireEncoder) value(f *fieldLayout, v jsonscan.Value) {
	switch f.kind {
	case protoreflect.MessageKind:
		start := e.begin(f)
		e.message(f.message, v)
		e.end(start)
	case protoreflect.GroupKind:
		e.out = protowire.AppendTag(e.out, f.number, protowire.StartGroupType)
		e.message(f.message, v)
		e.out = protowire.AppendTag(e.out, f.number, protowire.EndGroupType)
	default:
		e.tagged(f, e.parse(f, tokenOf(v)))
	}
}

// begin writes the tag of a value whose length is not known yet, and returns the argument for end.
func (e *wireEncoder) begin(f *fieldLayout) int {
	e.out = protowire.AppendTag(e.out, f.number, protowire.BytesType)
	return len(e.out)
}

func (e *wireEncoder) end(start int) {
	var room [10]byte
	e.out = slices.Insert(e.out, start, protowire.AppendVarint(room[:0], uint64(len(e.out)-start))...)
}

// scalar is a string, bytes, or a number as numberOf returns it.
type scalar struct {
	number uint64
	text   string
}

func (e *wireEncoder) unlessDefault(f *fieldLayout, s scalar) {
	if f.presence || s != (scalar{}) {
		e.tagged(f, s)
	}
}

func (e *wireEncoder) tagged(f *fieldLayout, s scalar) {
	e.out = protowire.AppendTag(e.out, f.number, f.wire)
	e.scalar(f, s)
}

func (e *wireEncoder) scalar(f *fieldLayout, s scalar) {
	switch {
	case f.wire == protowire.BytesType:
		e.out = protowire.AppendString(e.out, s.text)
	case f.wire == protowire.Fixed32Type:
		e.out = protowire.AppendFixed32(e.out, uint32(s.number))
	case f.wire == protowire.Fixed64Type:
		e.out = protowire.AppendFixed64(e.out, s.number)
	case f.kind == protoreflect.Sint32Kind || f.kind == protoreflect.Sint64Kind:
		e.out = protowire.AppendVarint(e.out, protowire.EncodeZigZag(int64(s.number)))
	default:
		e.out = protowire.AppendVarint(e.out, s.number)
	}
}

// token is a value of JSON, or the name of a member.
type token struct {
	Kind jsonscan.Kind
	Text string
}

func tokenOf(v jsonscan.Value) token { return token{v.Kind(), v.Text()} }

// parse reads the JSON of a field that is not a message.
func (e *wireEncoder) parse(f *fieldLayout, v token) (s scalar) {
	switch f.kind {
	case protoreflect.StringKind:
		e.need(v.Kind == jsonscan.String && isWhole(v.Text))
		s.text = v.Text
	case protoreflect.BytesKind:
		data, err := base64.StdEncoding.DecodeString(v.Text)
		e.need(v.Kind == jsonscan.String && err == nil && len(v.Text)%4 == 0)
		s.text = string(data)
	case protoreflect.BoolKind:
		e.need(v.Kind == jsonscan.Boolean)
		s.number = protowire.EncodeBool(v.Text == "true")
	case protoreflect.FloatKind:
		number, err := strconv.ParseFloat(v.Text, 32)
		e.need(v.Kind == jsonscan.Number && err == nil)
		s.number = uint64(math.Float32bits(float32(number)))
	case protoreflect.DoubleKind:
		number, err := strconv.ParseFloat(v.Text, 64)
		e.need(v.Kind == jsonscan.Number && err == nil)
		s.number = math.Float64bits(number)
	case protoreflect.EnumKind:
		s.number = e.enum(f.enum, v)
	default:
		s.number = e.integer(f.kind, v)
	}
	return s
}

func (e *wireEncoder) enum(l *enumLayout, v token) uint64 {
	switch {
	case v.Kind == jsonscan.String:
		number, known := l.numbers[v.Text]
		e.need(known)
		return uint64(number)
	case v.Kind == jsonscan.Null && l.isNull:
		return 0
	}
	return e.integer(protoreflect.Int32Kind, v)
}

// integer reads digits, which may be in quotes.
func (e *wireEncoder) integer(k protoreflect.Kind, v token) uint64 {
	bits := 32
	if isWide(k) {
		bits = 64
	}
	var number uint64
	var err error
	if isSigned(k) {
		var signed int64
		signed, err = strconv.ParseInt(v.Text, 10, bits)
		number = uint64(signed)
	} else {
		number, err = strconv.ParseUint(v.Text, 10, bits)
	}
	e.need(err == nil && (v.Kind == jsonscan.Number || jsonscan.Valid(v.Text))) // not "+1" or "01"
	return number
}
