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

// SplitIndexes splits a payload into its message indexes and the message. The indexes are their
// number and each of them, as signed varints; they are empty if the payload does not begin so.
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

// appendIndexes appends the indexes of a message. It refuses those that name another message for
// Go's deserializer, which counts the entries of all maps.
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
	if other := f.at(indexes, allMessages); other != nil && other != message {
		return dst, disagreement(message, other)
	}
	dst = binary.AppendVarint(dst, int64(len(indexes)))
	for _, i := range indexes {
		dst = binary.AppendVarint(dst, int64(i))
	}
	return dst, nil
}

// disagreement is the error for indexes that name two messages. To declare the map last does not
// always help: Go's serializer registers a text that has it first.
func disagreement(a, b protoreflect.MessageDescriptor) error {
	return fmt.Errorf("%w: the record could be read as a %s or a %s, because serializers disagree about the indexes "+
		"of messages beside a map; in the next version, declare them at the top level of the file",
		schema.ErrAmbiguous, a.FullName(), b.FullName())
}

// shiftsOnlyParts returns [schema.Identity.Parts].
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

// Indexed is like At for encoded indexes.
func (f *File) Indexed(encoded []byte) (protoreflect.MessageDescriptor, error) {
	indexes, err := decodeIndexes(make([]int, 0, 8), encoded)
	if err != nil {
		return nil, err
	}
	return f.At(indexes)
}

func decodeIndexes(dst []int, encoded []byte) ([]int, error) {
	c := cursor.LittleEndian(encoded)
	for range min(c.Count(uint64(c.Varint()), 1), schema.NestingMax) {
		dst = append(dst, int(c.Varint()))
	}
	if c.Done() != nil {
		return nil, errors.New("the schema's ID is not followed by Protobuf's message indexes")
	}
	if len(dst) == 0 { // stands for the first message
		dst = append(dst, 0)
	}
	return dst, nil
}

// At returns the message that Confluent's message indexes most likely name; see candidates.
func (f *File) At(indexes []int) (protoreflect.MessageDescriptor, error) {
	var room [4]protoreflect.MessageDescriptor
	if all := f.candidates(room[:0], f.top().Messages(), indexes); len(all) > 0 {
		return all[0], nil
	}
	if m := f.at(indexes, allMessages); m != nil { // a group
		return m, nil
	}
	return nil, fmt.Errorf("the Protobuf schema has no message with the indexes %v", slices.Clone(indexes))
}

// Of is like Indexed, but lets the payload decide if the indexes can name several messages.
func (f *File) Of(encoded, message []byte) (protoreflect.MessageDescriptor, error) {
	indexes, err := decodeIndexes(make([]int, 0, 8), encoded)
	if err != nil {
		return nil, err
	}
	var room [4]protoreflect.MessageDescriptor
	if len(f.candidates(room[:0], f.top().Messages(), indexes)) < 2 {
		return f.At(indexes)
	}
	c, err := f.check(encoded, message, true)
	return c.root, err
}

// order describes the messages of one scope.
type order struct {
	declared int // without the entries of maps
	entries  int // that are declared
	implicit int
	// afterEntry and afterImplicit say that a declared message follows one of these.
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
		}
	}
	return o
}

// candidatesMax bounds the messages that one payload is checked against.
const candidatesMax = 16

// candidates appends the messages that indexes can name, the likeliest first.
//
// Each index is a position among the messages that the schema declares in the file or in the
// message before. A descriptor, and a source that a registry has made from one, declare a message
// for the entries of each map, so their indexes have one meaning. A field map<K, V> declares none,
// but the serializers for Go and Python count its entry all the same, at a place that the stored
// text no longer tells. In
//
//	message Event { map<string, string> labels = 1; message Paid {...} message Refunded {...} }
//
// [0, 1] is thus Refunded from Java and Paid from Go, whereas [0, 0] and [0, 2] are certain.
func (f *File) candidates(
	dst []protoreflect.MessageDescriptor, in protoreflect.MessageDescriptors, indexes []int,
) []protoreflect.MessageDescriptor {
	if len(indexes) == 0 {
		return dst
	}
	if indexes[0] == 0 && len(indexes) == 1 && in.Len() > 0 && !in.Get(0).IsMapEntry() && !f.implicit[in.Get(0).FullName()] {
		return append(dst, in.Get(0)) // the usual case, without a look at the others
	}
	o, lowest := f.order(in), indexes[0]
	if o.afterImplicit {
		lowest -= o.implicit
	}
	position := o.declared + o.entries
	for i := in.Len() - 1; i >= 0 && position > lowest && len(dst) <= candidatesMax; i-- {
		m := in.Get(i)
		if f.implicit[m.FullName()] {
			continue
		}
		switch position--; {
		case position > indexes[0] || m.IsMapEntry():
		case len(indexes) == 1:
			dst = append(dst, m)
		default:
			dst = f.candidates(dst, m.Messages(), indexes[1:])
		}
	}
	return dst
}

// counting says which messages count in indexes.
type counting uint8

const (
	allMessages counting = iota // as in Go and Python
	noEntries                   // as in JavaScript, although it registers a descriptor
)

// at returns the message with the indexes, or nil.
func (f *File) at(indexes []int, counted counting) (m protoreflect.MessageDescriptor) {
	in := f.top().Messages()
	for _, index := range indexes {
		m = nil
		for i := 0; i < in.Len() && index >= 0; i++ {
			next := in.Get(i)
			if counted == allMessages || counted == noEntries && !next.IsMapEntry() {
				m, index = next, index-1
			}
		}
		if m == nil || index >= 0 || m.IsMapEntry() {
			return nil
		}
		in = m.Messages()
	}
	return m
}
