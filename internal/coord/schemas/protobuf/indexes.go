package protobuf

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/cursor"
	"chronik/internal/coord/schemas/schema"
)

// SplitIndexes splits a payload into its message indexes and the message. The indexes are encoded
// as signed varints: first their count, then each index. The result indexes is empty if the payload
// does not begin that way.
func SplitIndexes(payload []byte) (indexes, message []byte) {
	c := cursor.LittleEndian(payload)
	for range c.Count(uint64(c.Varint()), 1) {
		c.Varint()
	}
	if c.Err() != nil {
		return nil, payload
	}
	return payload[:len(payload)-c.Len()], c.Rest()
}

// appendIndexes appends the indexes of a message. It refuses indexes that would name a different
// message for Go's deserializer, which counts the entries of all maps.
func (f *File) appendIndexes(dst []byte, message protoreflect.MessageDescriptor) ([]byte, error) {
	var indexes []int
	for m, ok := message, true; ok; m, ok = m.Parent().(protoreflect.MessageDescriptor) {
		siblings := m.Parent().(interface {
			Messages() protoreflect.MessageDescriptors
		}).Messages()
		indexes = append(indexes, 0)
		for i := range m.Index() {
			if !f.implicit[siblings.Get(i).FullName()] {
				indexes[len(indexes)-1]++
			}
		}
	}
	if len(indexes) == 1 && indexes[0] == 0 {
		return append(dst, 0), nil
	}
	slices.Reverse(indexes)
	if other := f.at(indexes); other != nil && other != message {
		return dst, disagreement(message, other)
	}
	dst = binary.AppendVarint(dst, int64(len(indexes)))
	for _, i := range indexes {
		dst = binary.AppendVarint(dst, int64(i))
	}
	return dst, nil
}

// disagreement is the error for indexes that name two messages. Declaring the map last does not
// always help, because Go's serializer moves it to the front in the text that it registers.
func disagreement(a, b protoreflect.MessageDescriptor) error {
	return fmt.Errorf("%w: the record could be read as a %s or a %s, because serializers disagree about the indexes "+
		"of messages beside a map; in the next version, declare them at the top level of the file",
		schema.ErrAmbiguous, a.FullName(), b.FullName())
}

// shiftsOnlyParts reports whether each message whose index depends on map entries is used as the
// type of a field; see [schema.Numbering].
func (f *File) shiftsOnlyParts() bool {
	all, types := messages(f.top().Messages(), nil), map[protoreflect.FullName]bool{}
	for _, m := range all {
		for field := range each(m.Fields()) {
			if field.Message() != nil {
				types[field.Message().FullName()] = true
			}
		}
	}
	var only func(in protoreflect.MessageDescriptors, shifted bool) bool
	only = func(in protoreflect.MessageDescriptors, shifted bool) bool {
		for m := range each(in) {
			if shifted && !types[m.FullName()] || !only(m.Messages(), shifted) {
				return false
			}
			shifted = shifted || m.IsMapEntry()
		}
		return true
	}
	return only(f.top().Messages(), false)
}

func decodeIndexes(dst []int, encoded []byte) ([]int, error) {
	c := cursor.LittleEndian(encoded)
	for range min(c.Count(uint64(c.Varint()), 1), schema.NestingMax) {
		dst = append(dst, int(c.Varint()))
	}
	if c.Done() != nil {
		return nil, errors.New("the schema's ID is not followed by Protobuf's message indexes")
	}
	if len(dst) == 0 { // an empty list stands for the first message
		dst = append(dst, 0)
	}
	return dst, nil
}

// Of returns the message type of a record. If its indexes can name several, the payload must fit
// exactly one of them; otherwise the error wraps schema.ErrAmbiguous.
func (f *File) Of(encoded, message []byte) (protoreflect.MessageDescriptor, error) {
	indexes, err := decodeIndexes(make([]int, 0, 8), encoded)
	if err != nil {
		return nil, err
	}
	var room [4]protoreflect.MessageDescriptor
	if all := f.candidates(room[:0], f.top().Messages(), indexes, true); len(all) == 1 {
		return all[0], nil
	}
	c, err := f.check(encoded, message, true)
	return c.root, err
}

// candidatesMax bounds the messages that one payload is checked against.
const candidatesMax = 16

// named returns the messages that encoded indexes can name, and for which fits returns true. It
// stores the result in room's memory if that is large enough.
func (f *File) named(
	room []protoreflect.MessageDescriptor, encoded []byte, fits func(protoreflect.MessageDescriptor) bool,
) ([]protoreflect.MessageDescriptor, error) {
	indexes, err := decodeIndexes(make([]int, 0, 8), encoded)
	if err != nil {
		return nil, err
	}
	misfits := func(m protoreflect.MessageDescriptor) bool { return !fits(m) }
	for _, skipping := range [...]bool{false, true} {
		if !skipping && !f.pinned {
			continue
		}
		all := f.candidates(room[:0], f.top().Messages(), indexes, skipping)
		var unchecked protoreflect.MessageDescriptor
		if len(all) > candidatesMax { // too many: check only those that assume the most and the fewest map entries
			unchecked = all[candidatesMax/2]
			all = slices.Delete(all, candidatesMax/2, len(all)-candidatesMax/2)
		}
		if all = slices.DeleteFunc(all, misfits); len(all) > 0 && unchecked != nil {
			return append(all, unchecked), nil
		} else if len(all) > 0 {
			return all, nil
		}
	}
	if m := f.at(indexes); m != nil && fits(m) { // the indexes may name a Protobuf group
		return append(room[:0], m), nil
	}
	return nil, fmt.Errorf("the Protobuf schema has no message with the indexes %v", slices.Clone(indexes))
}

// order describes the messages of one scope.
type order struct {
	declared int // the number of declared messages, not counting map entries
	leading  int // declared messages before the first map entry or group
	entries  int // the number of map entries that are declared as messages
	implicit int
	// afterEntry and afterImplicit are set if a declared message follows a declared map entry, or
	// an implicit message, respectively.
	afterEntry, afterImplicit bool
}

func (f *File) order(in protoreflect.MessageDescriptors) (o order) {
	for i := range in.Len() {
		switch m := in.Get(i); {
		case f.implicit[m.FullName()]:
			o.implicit++
		case m.IsMapEntry():
			o.entries++
		default:
			o.declared, o.afterEntry, o.afterImplicit = o.declared+1, o.entries > 0, o.implicit > 0
			if o.entries+o.implicit == 0 {
				o.leading++
			}
		}
	}
	return o
}

// candidates appends the messages that some serializer names with these indexes.
//
// Each index is a position among the messages of the file, or of the enclosing message. A compiler
// adds a message for the entries of each map, and serializers disagree about whether it counts. In
//
//	message Event { map<string, string> labels = 1; message Paid {...} message Refunded {...} }
//
// [0, 1] is Paid from Go, Python and Java, but Refunded from JavaScript, or from Java with
// normalize. [0, 0] and [0, 2] are certain. To take the text's own numbering on trust would print a
// refund as a payment.
//
// If a text declares the entries as messages, their positions are known; without skipping, only the
// numbering that counts them is considered. If it has fields map<K, V>, their positions are lost:
// any of them may precede each message that follows the first.
func (f *File) candidates(
	dst []protoreflect.MessageDescriptor, in protoreflect.MessageDescriptors, indexes []int, skipping bool,
) []protoreflect.MessageDescriptor {
	declared, entries, implicit := 0, 0, 0 // count the messages that precede, or may precede, this one
	for i := 0; i < in.Len() && declared <= indexes[0]; i++ {
		switch m := in.Get(i); {
		case f.implicit[m.FullName()]:
			if implicit == 0 {
				implicit = f.order(in).implicit
			}
		case m.IsMapEntry():
			entries++
		default:
			shift := indexes[0] - declared
			switch declared++; {
			case (shift < entries || shift > entries+implicit) && (shift > 0 || !skipping):
			case len(indexes) == 1:
				dst = append(dst, m)
			default:
				dst = f.candidates(dst, m.Messages(), indexes[1:], skipping)
			}
		}
	}
	return dst
}

// at returns the message type that Confluent's Go deserializer would pick for these message
// indexes, or nil.
func (f *File) at(indexes []int) (m protoreflect.MessageDescriptor) {
	in := f.top().Messages()
	for _, index := range indexes {
		if index < 0 || index >= in.Len() || in.Get(index).IsMapEntry() {
			return nil
		}
		m = in.Get(index)
		in = m.Messages()
	}
	return m
}
