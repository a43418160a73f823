package protobuf

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"math"
	"slices"
	"strconv"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
)

// wireWriter writes the JSON of a checked message straight from its bytes. Parsing it into a
// dynamic message for protojson takes twenty times as long.
//
// It writes what serializers write, and gives up on the rest, so that the rare rules stay in the
// library: a message in several pieces, which are merged; two members of a oneof; a map key that is
// given twice; extensions; and values that the JSON mapping cannot express.
type wireWriter struct {
	layouts layouts
	numbers bool // see fieldWriter
	out     []byte
	end     int // the length of out at which it gives up
	gaveUp  bool
	fields  int         // the values of all messages, which no stack exceeds
	values  []wireValue // a stack with the values of the messages that are being written
	entries []mapEntry  // likewise for maps
}

// wireValue is one occurrence of a field in a message.
type wireValue struct {
	index   int32  // of the field in layout.declared
	packed  bool   // content has several numbers
	number  uint64 // see numberOf
	content []byte
}

type mapEntry struct{ key, value wireValue }

var wireWriters = sync.Pool{New: func() any { return new(wireWriter) }}

// stackMax is the size of the largest stacks that are reused.
const stackMax = 1 << 14

// stackHuge is the size at which a stack grows for the last time. Further steps would leave more
// garbage than a small node has room for.
const stackHuge = 1 << 19

// appendFromWire appends a message that c has checked, or reports that the library must do that.
// It also gives up soon after most bytes. numbers is as in fieldWriter.
func appendFromWire(dst []byte, c *checker, message []byte, numbers bool, most int) (_ []byte, ok bool) {
	if c.lenient { // strings may not be UTF-8
		return dst, false
	}
	w := wireWriters.Get().(*wireWriter)
	*w = wireWriter{layouts: c.layouts, numbers: numbers, out: dst, values: w.values, entries: w.entries}
	w.end = len(dst) + most
	w.fields = c.size.fields
	w.message(c.layout, message)
	out, ok := w.out, !w.gaveUp
	if cap(w.values)+cap(w.entries) <= stackMax {
		*w = wireWriter{values: w.values, entries: w.entries}
		wireWriters.Put(w)
	}
	return out, ok
}

// push puts the values of a message on the stack and returns them, in the order of the schema.
// Protobuf allows any order.
func (w *wireWriter) push(l *layout, b []byte) []wireValue {
	start := len(w.values)
	sorted := true
	var oneofs uint64
	for len(b) > 0 {
		number, wire, n := protowire.ConsumeTag(b)
		b = b[n:]
		f := l.field(number)
		if f == nil {
			b = b[protowire.ConsumeFieldValue(number, wire, b):]
			continue
		}
		if f.index < 0 || oneofs&f.oneof != 0 {
			w.gaveUp = true
			break
		}
		oneofs |= f.oneof
		v := wireValue{index: int32(f.index), packed: wire != f.wire}
		switch wire {
		case protowire.BytesType:
			v.content, n = protowire.ConsumeBytes(b)
		case protowire.StartGroupType:
			v.content, n = protowire.ConsumeGroup(number, b)
		default:
			v.number, n = numberOf(f, b)
		}
		b = b[n:]
		sorted = sorted && (len(w.values) == start || w.values[len(w.values)-1].index <= v.index)
		if len(w.values) == stackHuge {
			w.values = slices.Grow(w.values, max(w.fields-stackHuge, 0))
		}
		w.values = append(w.values, v)
	}
	if !sorted {
		slices.SortStableFunc(w.values[start:], func(a, b wireValue) int { return cmp.Compare(a.index, b.index) })
	}
	return w.values[start:]
}

// pop takes the result of push off the stack.
func (w *wireWriter) pop(values []wireValue) {
	start := len(w.values) - len(values)
	clear(w.values[start:]) // the pool must not keep the payload
	w.values = w.values[:start]
}

// numberOf reads a number of a field, and returns it with its length. The result has the bits of an
// int64 if the type is signed, and those of a float or double as they are.
func numberOf(f *fieldLayout, b []byte) (number uint64, n int) {
	switch f.wire {
	case protowire.Fixed32Type:
		var narrow uint32
		narrow, n = protowire.ConsumeFixed32(b)
		number = uint64(narrow)
	case protowire.Fixed64Type:
		number, n = protowire.ConsumeFixed64(b)
	default:
		number, n = protowire.ConsumeVarint(b)
	}
	switch f.kind {
	case protoreflect.Int32Kind, protoreflect.Sfixed32Kind, protoreflect.EnumKind:
		number = uint64(int32(number))
	case protoreflect.Uint32Kind:
		number &= math.MaxUint32
	case protoreflect.Sint32Kind:
		number = uint64(protowire.DecodeZigZag(number & math.MaxUint32))
	case protoreflect.Sint64Kind:
		number = uint64(protowire.DecodeZigZag(number))
	case protoreflect.BoolKind:
		number = min(number, 1)
	}
	return number, n
}

// hasField reports whether a checked message has a field with that number.
func hasField(message []byte, number protowire.Number) bool {
	for len(message) > 0 {
		found, _, n := protowire.ConsumeField(message)
		if found == number {
			return true
		}
		message = message[n:]
	}
	return false
}

func (w *wireWriter) write(text string) { w.out = append(w.out, text...) }

// separate begins a member of an object, or an element of an array.
func (w *wireWriter) separate() {
	if last := w.out[len(w.out)-1]; last != '{' && last != '[' {
		w.out = append(w.out, ',')
	}
}

func (w *wireWriter) message(l *layout, b []byte) {
	if w.gaveUp = w.gaveUp || l.unusual; w.gaveUp {
		return
	}
	values := w.push(l, b)
	if l.form == objectForm {
		w.object(l, values)
	} else {
		w.wellKnown(l, values)
	}
	w.pop(values)
}

func (w *wireWriter) object(l *layout, values []wireValue) {
	w.write("{")
	w.members(l, values)
	w.write("}")
}

func (w *wireWriter) members(l *layout, values []wireValue) {
	for i, f := range l.declared {
		n := 0
		for n < len(values) && int(values[n].index) == i {
			n++
		}
		if !w.gaveUp && (n > 0 || !f.presence) {
			w.separate()
			w.write(f.label)
			w.field(f, values[:n])
		}
		values = values[n:]
	}
}

// field writes a field with all its occurrences.
func (w *wireWriter) field(f *fieldLayout, values []wireValue) {
	switch {
	case f.isMap:
		w.mapField(f.message, values)
	case f.list:
		w.list(f, values)
	default:
		w.value(f, w.single(f, values))
	}
}

// single returns the value that counts for a field that is not repeated: the last one among the
// values of its message, or the default.
func (w *wireWriter) single(f *fieldLayout, values []wireValue) wireValue {
	last := wireValue{number: f.unset}
	found := false
	for i := range values {
		if int(values[i].index) == f.index {
			w.gaveUp = w.gaveUp || found && f.message != nil
			last = values[i]
			found = true
		}
	}
	return last
}

func (w *wireWriter) list(f *fieldLayout, values []wireValue) {
	w.write("[")
	for _, v := range values {
		if !v.packed {
			w.separate()
			w.value(f, v)
			continue
		}
		for rest := v.content; len(rest) > 0; {
			number, n := numberOf(f, rest)
			rest = rest[n:]
			w.separate()
			w.value(f, wireValue{number: number})
		}
	}
	w.write("]")
}

func (w *wireWriter) mapField(entry *layout, values []wireValue) {
	if w.gaveUp = w.gaveUp || entry.unusual; w.gaveUp {
		return
	}
	key, value := entry.declared[0], entry.declared[1]
	start := len(w.entries)
	for _, v := range values {
		parts := w.push(entry, v.content)
		w.entries = append(w.entries, mapEntry{w.single(key, parts), w.single(value, parts)})
		w.pop(parts)
	}
	entries := w.entries[start:]
	compare := func(a, b mapEntry) int {
		return cmp.Or(compareNumbers(key.kind, a.key.number, b.key.number), bytes.Compare(a.key.content, b.key.content))
	}
	slices.SortFunc(entries, compare)
	w.write("{")
	for i, e := range entries {
		w.gaveUp = w.gaveUp || i > 0 && compare(entries[i-1], e) == 0
		w.separate()
		w.mapKey(key, e.key)
		w.write(":")
		w.value(value, e.value)
	}
	w.write("}")
	clear(w.entries[start:])
	w.entries = w.entries[:start]
}

func (w *wireWriter) mapKey(f *fieldLayout, v wireValue) {
	switch f.kind {
	case protoreflect.StringKind:
		w.quote(v.content)
	case protoreflect.BoolKind:
		w.out = append(strconv.AppendBool(append(w.out, '"'), v.number != 0), '"')
	default:
		w.integer(f.kind, v.number, true)
	}
}

func compareNumbers(k protoreflect.Kind, a, b uint64) int {
	if isSigned(k) {
		return cmp.Compare(int64(a), int64(b))
	}
	return cmp.Compare(a, b)
}

func isWide(k protoreflect.Kind) bool {
	return k == protoreflect.Int64Kind || k == protoreflect.Sint64Kind || k == protoreflect.Uint64Kind ||
		wireType(k) == protowire.Fixed64Type
}

func isSigned(k protoreflect.Kind) bool {
	return k != protoreflect.Uint32Kind && k != protoreflect.Uint64Kind &&
		k != protoreflect.Fixed32Kind && k != protoreflect.Fixed64Kind
}

func (w *wireWriter) value(f *fieldLayout, v wireValue) {
	if w.gaveUp = w.gaveUp || len(w.out) > w.end; w.gaveUp {
		return
	}
	switch f.kind {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		w.message(f.message, v.content)
	case protoreflect.StringKind:
		w.quote(v.content)
	case protoreflect.BytesKind:
		w.bytes(v.content)
	case protoreflect.BoolKind:
		w.out = strconv.AppendBool(w.out, v.number != 0)
	case protoreflect.EnumKind:
		w.enum(f.enum, protoreflect.EnumNumber(v.number))
	case protoreflect.FloatKind:
		w.out = appendFloat(w.out, float64(math.Float32frombits(uint32(v.number))), 32)
	case protoreflect.DoubleKind:
		w.out = appendFloat(w.out, math.Float64frombits(v.number), 64)
	default:
		w.integer(f.kind, v.number, isWide(f.kind) && !w.numbers)
	}
}

func (w *wireWriter) quote(text []byte) { w.out = appendString(w.out, text, w.numbers) }

// appendString appends a string. Queries have the escape \u001B where protojson has \u001b.
func appendString[T string | []byte](dst []byte, text T, forQueries bool) []byte {
	if forQueries {
		return jsontree.AppendString(dst, text)
	}
	return jsonscan.AppendString(dst, text)
}

func (w *wireWriter) bytes(data []byte) {
	w.out = append(base64.StdEncoding.AppendEncode(append(w.out, '"'), data), '"')
}

func (w *wireWriter) integer(k protoreflect.Kind, number uint64, quoted bool) {
	if quoted {
		w.write(`"`)
	}
	if isSigned(k) {
		w.out = strconv.AppendInt(w.out, int64(number), 10)
	} else {
		w.out = strconv.AppendUint(w.out, number, 10)
	}
	if quoted {
		w.write(`"`)
	}
}

func (w *wireWriter) enum(e *enumLayout, number protoreflect.EnumNumber) {
	switch name := e.quoted[number]; {
	case e.isNull:
		w.write("null")
	case name == "":
		w.out = strconv.AppendInt(w.out, int64(number), 10)
	default:
		w.write(name)
	}
}

// appendFloat appends a float or a double as protojson writes it.
func appendFloat(dst []byte, f float64, bits int) []byte {
	low, high := 1e-6, 1e21
	if bits == 32 {
		low = float64(float32(low))
		high = float64(float32(high))
	}
	switch size := math.Abs(f); {
	case math.IsNaN(f):
		return append(dst, `"NaN"`...)
	case math.IsInf(f, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(f, -1):
		return append(dst, `"-Infinity"`...)
	case size == 0 || size >= low && size < high:
		return strconv.AppendFloat(dst, f, 'f', -1, bits)
	}
	dst = strconv.AppendFloat(dst, f, 'e', -1, bits)
	if n := len(dst); string(dst[n-4:n-1]) == "e-0" {
		return append(dst[:n-2], dst[n-1])
	}
	return dst
}
