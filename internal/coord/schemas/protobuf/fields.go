package protobuf

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/coord/schemas/jsontree"
)

// fieldWriter writes a message in Protobuf's JSON mapping, as protojson would.
//
// But protojson refuses a whole message for one value that the mapping cannot express, such as a
// Timestamp with negative nanos, although all libraries parse such a message. And queries must tell
// numbers from text, but the mapping has 64-bit integers as strings, and decimals in base64.
// Nor can its output be limited.
type fieldWriter struct {
	schema *Schema
	// numbers writes integers without quotes, and a decimal as the array of its number and its
	// fields. Queries look into arrays, so they find both price:12.5 and price.scale:2.
	numbers bool
	out     []byte
	end     int // the length of out after which no more values are written
}

func (w *fieldWriter) write(text string) { w.out = append(w.out, text...) }

func (w *fieldWriter) quote(text string) {
	w.out = appendString(w.out, strings.ToValidUTF8(text, "\ufffd"), w.numbers)
}

// name begins a member of an object.
func (w *fieldWriter) name(name string) {
	if w.out[len(w.out)-1] != '{' {
		w.write(",")
	}
	w.quote(name)
	w.write(":")
}

func (w *fieldWriter) message(m protoreflect.Message) {
	if w.wellKnown(m) {
		return
	}
	if number := w.decimal(m); number != "" {
		w.write("[" + number + ",")
		defer w.write("]")
	}
	w.write("{")
	w.members(m)
	w.write("}")
}

func (w *fieldWriter) members(m protoreflect.Message) {
	var extensions []protoreflect.FieldDescriptor
	if m.Descriptor().ExtensionRanges().Len() > 0 {
		for f := range m.Range {
			if f.IsExtension() {
				extensions = append(extensions, f)
			}
		}
	}
	slices.SortFunc(extensions, func(a, b protoreflect.FieldDescriptor) int { return cmp.Compare(a.FullName(), b.FullName()) })
	for f := range each(m.Descriptor().Fields()) {
		w.member(m, f)
	}
	for _, f := range extensions {
		w.member(m, f)
	}
}

func (w *fieldWriter) member(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	if len(w.out) <= w.end && (!f.HasPresence() || m.Has(f)) {
		w.name(f.TextName())
		w.field(f, m.Get(f))
	}
}

// wellKnown writes a message that has a JSON form of its own. It returns false for other messages,
// and for a value that this form cannot express.
func (w *fieldWriter) wellKnown(m protoreflect.Message) bool {
	d := m.Descriptor()
	if !hasOwnForm(d) {
		return false
	}
	switch d.Name() {
	case "Any":
		w.packed(m)
	case "Timestamp", "Duration", "FieldMask":
		text, err := protojson.Marshal(normalized(m).Interface())
		w.out = append(w.out, text...)
		return err == nil
	case "Value":
		if f := m.WhichOneof(d.Oneofs().Get(0)); f != nil {
			w.field(f, m.Get(f))
		} else {
			w.write("null")
		}
	default: // a wrapper of its first field
		f := d.Fields().ByNumber(1)
		w.field(f, m.Get(f))
	}
	return true
}

func hasOwnForm(d protoreflect.MessageDescriptor) bool {
	if d.FullName().Parent() != "google.protobuf" {
		return false
	}
	switch d.Name() {
	case "Any", "Timestamp", "Duration", "FieldMask", "Struct", "ListValue", "Value", "BoolValue", "StringValue", "BytesValue",
		"Int32Value", "Int64Value", "UInt32Value", "UInt64Value", "FloatValue", "DoubleValue":
		return true
	}
	return false
}

// normalized returns a Timestamp or Duration with the same sum of seconds and nanos, whose nanos
// are in their valid range.
func normalized(m protoreflect.Message) protoreflect.Message {
	const second = 1e9
	d := m.Descriptor()
	if d.Name() == "FieldMask" {
		return m
	}
	secondsField, nanosField := d.Fields().ByNumber(1), d.Fields().ByNumber(2)
	seconds := m.Get(secondsField).Int() + m.Get(nanosField).Int()/second
	nanos := m.Get(nanosField).Int() % second
	if nanos < 0 {
		seconds, nanos = seconds-1, nanos+second
	}
	if d.Name() == "Duration" && seconds < 0 && nanos > 0 { // its parts have the same sign
		seconds, nanos = seconds+1, nanos-second
	}
	valid := m.New()
	valid.Set(secondsField, protoreflect.ValueOfInt64(seconds))
	valid.Set(nanosField, protoreflect.ValueOfInt32(int32(nanos)))
	return valid
}

// packed writes an Any. Content of a type that the schema lacks stays bytes.
func (w *fieldWriter) packed(m protoreflect.Message) {
	urlField, contentField := m.Descriptor().Fields().ByNumber(1), m.Descriptor().Fields().ByNumber(2)
	w.write("{")
	defer w.write("}")
	if !m.Has(urlField) && !m.Has(contentField) {
		return
	}
	url, content := m.Get(urlField).String(), m.Get(contentField)
	w.name(typeKey)
	w.quote(url)
	var inner protoreflect.Message
	if kind, err := w.schema.types.FindMessageByURL(url); err == nil {
		inner = dynamicpb.NewMessage(kind.Descriptor())
	}
	switch {
	case inner == nil || w.schema.unmarshal(content.Bytes(), inner) != nil:
		w.name("value")
		w.value(contentField, content)
	case hasOwnForm(inner.Descriptor()):
		w.name("value")
		w.message(inner)
	default:
		w.members(inner)
	}
}

// decimal returns the number of a decimal, if that is to be written; otherwise "".
func (w *fieldWriter) decimal(m protoreflect.Message) string {
	if !w.numbers || !isDecimal(m.Descriptor()) {
		return ""
	}
	fields := m.Descriptor().Fields()
	return DecimalText(m.Get(fields.ByName("value")).Bytes(), m.Get(fields.ByName("scale")).Int())
}

// isDecimal also checks the fields, because a schema may have its own message of that name.
func isDecimal(m protoreflect.MessageDescriptor) bool {
	return m.FullName() == decimalName && isSingle(m.Fields().ByName("value"), protoreflect.BytesKind) &&
		isSingle(m.Fields().ByName("scale"), protoreflect.Int32Kind)
}

func isSingle(f protoreflect.FieldDescriptor, kind protoreflect.Kind) bool {
	return f != nil && f.Kind() == kind && !f.IsList()
}

func (w *fieldWriter) field(f protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch {
	case f.IsList():
		w.write("[")
		for i := range v.List().Len() {
			w.out = jsontree.Comma(w.out, i)
			w.value(f, v.List().Get(i))
		}
		w.write("]")
	case f.IsMap():
		w.write("{")
		for _, key := range sortedKeys(v.Map()) {
			w.name(key.String())
			w.value(f.MapValue(), v.Map().Get(key))
		}
		w.write("}")
	default:
		w.value(f, v)
	}
}

func sortedKeys(m protoreflect.Map) (keys []protoreflect.MapKey) {
	for key := range m.Range {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, func(a, b protoreflect.MapKey) int {
		switch a.Interface().(type) {
		case int32, int64:
			return cmp.Compare(a.Int(), b.Int())
		case uint32, uint64:
			return cmp.Compare(a.Uint(), b.Uint())
		}
		return cmp.Compare(a.String(), b.String())
	})
	return keys
}

func (w *fieldWriter) value(f protoreflect.FieldDescriptor, v protoreflect.Value) {
	if len(w.out) > w.end {
		return
	}
	switch value := v.Interface().(type) {
	case protoreflect.Message:
		w.message(value)
	case protoreflect.EnumNumber:
		w.enum(f.Enum(), value)
	case string:
		w.quote(value)
	case []byte:
		w.quote(base64.StdEncoding.EncodeToString(value))
	case float32:
		w.out = appendFloat(w.out, float64(value), 32)
	case float64:
		w.out = appendFloat(w.out, value, 64)
	case int64, uint64:
		if w.numbers {
			w.out = fmt.Append(w.out, value)
		} else {
			w.quote(v.String())
		}
	default:
		w.out = fmt.Append(w.out, value)
	}
}

const nullValueName = "google.protobuf.NullValue"

func (w *fieldWriter) enum(e protoreflect.EnumDescriptor, number protoreflect.EnumNumber) {
	switch known := e.Values().ByNumber(number); {
	case e.FullName() == nullValueName:
		w.write("null")
	case known == nil:
		w.write(strconv.Itoa(int(number)))
	default:
		w.quote(string(known.Name()))
	}
}
