package protobuf

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// AppendJSON implements schema.Schema with Protobuf's JSON mapping. Fields have their names from
// the schema, and those that cannot be absent are written even with their default value. Unknown
// fields are left out. An Any whose type the schema lacks has its bytes in "value". A Timestamp or
// Duration with invalid nanos is normalized, and one out of range is an object of its fields.
//
// As in an Any, the member "@type" names the message if the fields do not: if another message has
// the same ones, or the first message, which AppendPayload takes by default, has them too.
func (s *Schema) AppendJSON(dst, payload []byte) ([]byte, error) {
	indexes, message := SplitIndexes(payload)
	return s.AppendMessageJSON(dst, indexes, message, true)
}

// AppendMessageJSON is like AppendJSON for the results of SplitIndexes. Without typed, it never
// names the message.
func (s *Schema) AppendMessageJSON(dst, indexes, message []byte, typed bool) (out []byte, err error) {
	out = dst
	defer contain.Recover(&err)
	m, foreign, err := s.read(indexes, message)
	if err != nil {
		return dst, err
	}
	text, err := s.appendStandard(dst, m, foreign)
	if err != nil { // the mapping cannot express one of the values
		if m, _, err = s.read(indexes, message); err != nil { // appendStandard has changed m
			return dst, err
		}
		w := fieldWriter{schema: s, out: dst}
		w.message(m)
		text = w.out
	}
	if !typed || !s.needsType(m) {
		return text, nil
	}
	member := fmt.Appendf(nil, "%q:%q", typeKey, typePrefix+m.Descriptor().FullName())
	if len(text)-len(dst) > len("{}") {
		member = append(member, ',')
	}
	return slices.Insert(text, len(dst)+1, member...), nil
}

// AppendFields is like AppendMessageJSON, for queries: it never names the message, and all numbers
// are JSON numbers.
func (s *Schema) AppendFields(dst, indexes, message []byte) (out []byte, err error) {
	out = dst
	defer contain.Recover(&err)
	m, _, err := s.read(indexes, message)
	if err != nil {
		return dst, err
	}
	w := fieldWriter{schema: s, numbers: true, out: dst}
	w.message(m)
	return w.out, nil
}

// read parses a message. foreign says that it has an Any whose type the schema lacks.
func (s *Schema) read(indexes, message []byte) (_ protoreflect.Message, foreign bool, _ error) {
	c, err := s.file.check(indexes, message, true)
	if err != nil {
		return nil, false, err
	}
	if c.jsonBytes+len(message) > schema.JSONBytesMax {
		return nil, false, schema.Limit("the value has more than %d bytes as JSON", schema.JSONBytesMax)
	}
	m := dynamicpb.NewMessage(c.root)
	return m, c.foreign, s.unmarshal(message, m)
}

func (s *Schema) appendStandard(dst []byte, m protoreflect.Message, foreign bool) ([]byte, error) {
	o := protojson.MarshalOptions{AllowPartial: true, UseProtoNames: true, EmitDefaultValues: true, Resolver: s.types}
	if foreign {
		if err := (protorange.Options{Resolver: s.types}).Range(m, s.wrapForeign, nil); err != nil {
			return nil, err
		}
		o.Resolver = bytesIfForeign{s.types}
	}
	text, err := o.Marshal(m.Interface())
	if err != nil {
		return nil, err
	}
	compact := bytes.NewBuffer(dst) // protojson adds spaces at random
	err = json.Compact(compact, text)
	return compact.Bytes(), err
}

const typeKey, typePrefix = "@type", "type.googleapis.com/"

// isOrdinary reports whether the JSON of a message is an object of its fields.
func isOrdinary(m protoreflect.MessageDescriptor) bool {
	return m.ParentFile().Package() != "google.protobuf"
}

func (s *Schema) needsType(m protoreflect.Message) bool {
	d := m.Descriptor()
	if twin := s.twins()[d.FullName()]; twin || d == s.first {
		return twin && isOrdinary(d)
	}
	for f := range each(d.Fields()) {
		printed, name := !f.HasPresence() || m.Has(f), f.TextName()
		if printed && s.first.Fields().ByTextName(name) == nil && s.first.Fields().ByJSONName(name) == nil {
			return false
		}
	}
	return isOrdinary(d)
}

// twins returns the messages whose field names are the same as those of another message.
func (f *File) twins() map[protoreflect.FullName]bool {
	twins, byFields := map[protoreflect.FullName]bool{}, map[string]protoreflect.FullName{}
	for _, m := range messages(f.top().Messages(), nil) {
		var names []string
		for field := range each(m.Fields()) {
			names = append(names, field.TextName())
		}
		slices.Sort(names)
		key := strings.Join(names, " ")
		if other, ok := byFields[key]; ok {
			twins[other], twins[m.FullName()] = true, true
		}
		byFields[key] = m.FullName()
	}
	return twins
}

// typed returns the message type of a JSON text, and the text without its member "@type". name is
// the message that the caller expects, or empty.
func (s *Schema) typed(text []byte, name string) (protoreflect.MessageDescriptor, []byte, error) {
	m, err := s.file.Message(name)
	if err != nil || !isOrdinary(m) || !bytes.Contains(text, []byte(typeKey)) {
		return m, text, err
	}
	var members map[string]json.RawMessage
	var url string
	if json.Unmarshal(text, &members) != nil || json.Unmarshal(members[typeKey], &url) != nil ||
		!strings.HasPrefix(url, typePrefix) && m.Fields().ByJSONName(typeKey) != nil {
		return m, text, nil
	}
	named, err := s.file.Message(strings.TrimPrefix(url, typePrefix))
	if err != nil {
		return nil, nil, err
	}
	if name != "" && named != m {
		return nil, nil, fmt.Errorf("the JSON says that it is a %s, not a %s", named.FullName(), m.FullName())
	}
	delete(members, typeKey)
	text, err = json.Marshal(members)
	return named, text, err
}

// IsMessage reports whether a payload, split as by [SplitIndexes], is the message with that name.
func (s *Schema) IsMessage(indexes, message []byte, name string) bool {
	want, err := s.file.Message(name)
	c, failed := s.file.check(indexes, message, true)
	return err == nil && failed == nil && c.root == want
}

// wrapForeign puts the content of an Any whose type the schema lacks into a BytesValue.
func (s *Schema) wrapForeign(path protopath.Values) error {
	m, ok := path.Index(-1).Value.Interface().(protoreflect.Message)
	if !ok || m.Descriptor().FullName() != anyName {
		return nil
	}
	url, content := m.Descriptor().Fields().ByNumber(1), m.Descriptor().Fields().ByNumber(2)
	if _, err := s.types.FindMessageByURL(m.Get(url).String()); err == nil || !m.Has(content) {
		return nil
	}
	wrapped, err := proto.Marshal(wrapperspb.Bytes(m.Get(content).Bytes()))
	m.Set(content, protoreflect.ValueOfBytes(wrapped))
	return err
}

// bytesIfForeign resolves the types that the schema lacks to BytesValue.
type bytesIfForeign struct{ *dynamicpb.Types }

func (b bytesIfForeign) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	if t, err := b.Types.FindMessageByURL(url); err == nil {
		return t, nil
	}
	return new(wrapperspb.BytesValue).ProtoReflect().Type(), nil
}

// AppendPayload implements schema.Schema.
func (s *Schema) AppendPayload(dst, json []byte, message string) (out []byte, err error) {
	out = dst
	defer contain.Recover(&err)
	descriptor, json, err := s.typed(json, message)
	if err != nil {
		return dst, err
	}
	if s.file.implicit[descriptor.FullName()] {
		return dst, fmt.Errorf("%s is a group, which message indexes cannot name", descriptor.FullName())
	}
	m := dynamicpb.NewMessage(descriptor)
	o := protojson.UnmarshalOptions{Resolver: s.types, RecursionLimit: schema.ValueDepthMax}
	if err := o.Unmarshal(json, m); err != nil {
		return dst, err
	}
	payload, err := s.file.appendIndexes(dst, descriptor)
	if err == nil {
		payload, err = proto.MarshalOptions{Deterministic: true}.MarshalAppend(payload, m)
	}
	if err != nil {
		return dst, err
	}
	return payload, nil
}
