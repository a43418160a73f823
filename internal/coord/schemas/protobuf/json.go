package protobuf

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"chronik/internal/base/contain"
	"chronik/internal/base/jsonscan"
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
	c, err := s.checkForJSON(indexes, message)
	if err != nil {
		return dst, err
	}
	text, parsed, err := s.appendChecked(dst, &c, message, false)
	has := func(f protoreflect.FieldDescriptor) bool {
		if parsed != nil {
			return parsed.Has(f)
		}
		return hasField(message, f.Number())
	}
	if err != nil || !typed || !s.needsType(c.root, has) {
		return text, err
	}
	member := fmt.Appendf(nil, "%q:%q", typeKey, typePrefix+c.root.FullName())
	if len(text)-len(dst) > len("{}") {
		member = append(member, ',')
	}
	return slices.Insert(text, len(dst)+1, member...), nil
}

// appendChecked appends the JSON of a message that c has checked. If the library had to parse the
// message, it also returns the result. numbers is as in fieldWriter.
func (s *Schema) appendChecked(
	dst []byte, c *checker, message []byte, numbers bool,
) (text []byte, parsed protoreflect.Message, err error) {
	// A string is written whole, and each of its bytes may become an escape.
	const escapeBytes, usualGrowth = len(`\u0000`), 4
	work, guess := escapeBytes*len(message), c.jsonBytes+usualGrowth*len(message)+64
	var direct bool
	refused := s.memory.WriteJSON(work+c.size.stackBytes(), guess, func(most int) bool {
		text, direct = appendFromWire(dst, c, message, numbers, most)
		return len(text)-len(dst) <= most
	})
	if refused == nil && !direct {
		work, refused = s.memory.AdmitRange(c.size.parsedBytes(len(message)).Plus(schema.Estimate{Most: work}))
	}
	if refused == nil && !direct {
		refused = s.memory.WriteJSON(work, guess, func(most int) bool {
			text, parsed, err = s.appendParsed(dst, c, message, numbers, most)
			return len(text)-len(dst) <= most
		})
	}
	if err = cmp.Or(refused, err); err != nil {
		return dst, nil, err
	}
	return text, parsed, nil
}

// appendParsed writes a message that appendFromWire leaves to the library, and also returns the
// message. It stops soon after most bytes.
func (s *Schema) appendParsed(
	dst []byte, c *checker, message []byte, numbers bool, most int,
) ([]byte, protoreflect.Message, error) {
	m := dynamicpb.NewMessage(c.root)
	if err := s.unmarshal(message, m); err != nil {
		return dst, nil, err
	}
	w := fieldWriter{schema: s, numbers: numbers, out: dst, end: len(dst) + most}
	w.message(m)
	return w.out, m, nil
}

// AppendFields is like AppendMessageJSON, for queries: it never names the message, and all numbers
// are JSON numbers.
func (s *Schema) AppendFields(dst, indexes, message []byte) (out []byte, err error) {
	out = dst
	defer contain.Recover(&err)
	c, err := s.checkForJSON(indexes, message)
	if err != nil {
		return dst, err
	}
	out, _, err = s.appendChecked(dst, &c, message, true)
	return out, err
}

// checkForJSON checks a message, and the size that it would have as JSON.
func (s *Schema) checkForJSON(indexes, message []byte) (checker, error) {
	c, err := s.file.check(indexes, message, true)
	if err == nil && c.jsonBytes+len(message) > schema.JSONBytesMax {
		err = schema.Limit("the value has more than %d MiB as JSON", schema.JSONBytesMax>>20)
	}
	return c, err
}

const typeKey, typePrefix = "@type", "type.googleapis.com/"

// isOrdinary reports whether the JSON of a message is an object of its fields.
func isOrdinary(m protoreflect.MessageDescriptor) bool {
	return m.ParentFile().Package() != "google.protobuf"
}

// needsType reports whether the JSON of a message must name it. has says which fields are set.
func (s *Schema) needsType(d protoreflect.MessageDescriptor, has func(protoreflect.FieldDescriptor) bool) bool {
	if twin := s.twins()[d.FullName()]; twin || d == s.first {
		return twin && isOrdinary(d)
	}
	for f := range each(d.Fields()) {
		printed, name := !f.HasPresence() || has(f), f.TextName()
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
	const memberBytes = 128
	refused := s.memory.Run(bytes.Count(text, []byte(":"))*memberBytes+3*len(text), func() {
		m, text, err = s.withoutType(m, text, name != "")
	})
	return m, text, cmp.Or(refused, err)
}

// withoutType is the part of typed that reads the text. m is the message for a text that names
// none, and with fixed the only one that it may name.
func (s *Schema) withoutType(
	m protoreflect.MessageDescriptor, text []byte, fixed bool,
) (protoreflect.MessageDescriptor, []byte, error) {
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
	if fixed && named != m {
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
	payload, unnamed := s.file.appendIndexes(dst, descriptor)
	var encoded []byte
	var direct bool
	refused := s.memory.Run(jsonscan.ValuesAtMost(json)*encodedValueBytes+3*len(json), func() {
		encoded, direct = s.appendToWire(payload, descriptor, json)
	})
	var work int
	if refused == nil && !direct {
		estimate, uncounted := s.parsedJSONBytes(descriptor, json)
		work, refused = s.memory.AdmitRange(estimate)
		refused = cmp.Or(uncounted, refused)
	}
	if refused == nil && !direct {
		refused = s.memory.Run(work, func() {
			encoded, err = s.appendMarshaled(payload, descriptor, json)
		})
	}
	if err = cmp.Or(refused, err, unnamed); err != nil {
		return dst, err
	}
	return encoded, nil
}

// appendMarshaled lets the library encode the JSON of a message.
func (s *Schema) appendMarshaled(dst []byte, d protoreflect.MessageDescriptor, json []byte) ([]byte, error) {
	m := dynamicpb.NewMessage(d)
	o := protojson.UnmarshalOptions{Resolver: s.types, RecursionLimit: schema.ValueDepthMax}
	if err := o.Unmarshal(json, m); err != nil {
		return dst, err
	}
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(dst, m)
}
