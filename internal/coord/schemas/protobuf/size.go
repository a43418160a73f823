package protobuf

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/jsonscan"
)

// The memory that conversions need for each part of a message, with the copies that growing makes.
const (
	// For wireWriter.
	stackValueBytes = 96
	stackEntryBytes = 192
	// For wireEncoder: a node of the tree, and its encoding or its entry in a map.
	encodedValueBytes = jsonscan.ValueBytes + 40
	// For the library's dynamic messages. The first field of a message allocates a map's group.
	parsedEmptyBytes  = 192
	parsedGroupBytes  = 320
	parsedFieldBytes  = 96
	parsedNumberBytes = 56
)

// size counts the parts of a message, at any depth.
type size struct {
	messages, filled int // filled are those that are not empty
	fields, entries  int // each occurrence counts
	numbers          int
	copied           int // the bytes inside each Any
}

func (s *size) addMessage(empty bool) {
	s.messages++
	if !empty {
		s.filled++
	}
}

func (s *size) addField(f *fieldLayout) {
	s.fields++
	if f.isMap {
		s.entries++
	}
}

// stackBytes returns the memory that wireWriter needs beside its output.
func (s *size) stackBytes() int { return s.fields*stackValueBytes + s.entries*stackEntryBytes }

// parsedBytes returns the memory in which the library parses the message, which has that length.
func (s *size) parsedBytes(length int) int {
	return s.messages*parsedEmptyBytes + s.filled*parsedGroupBytes + s.fields*parsedFieldBytes +
		s.numbers*parsedNumberBytes + s.copied + length
}

// parsedJSONBytes returns the memory in which the library parses the JSON of a message.
func (s *Schema) parsedJSONBytes(text []byte) int {
	values := jsonscan.ValuesAtMost(text)
	messages := bytes.Count(text, []byte("{"))
	switch s.bareMessages() {
	case inMembers:
		messages += bytes.Count(text, []byte(":"))
	case anywhere:
		messages = values
	}
	return min(messages, values)*(parsedEmptyBytes+parsedGroupBytes) + values*parsedFieldBytes + 2*len(text)
}

// bareMessages says which values of JSON can be messages without being objects, as a Timestamp is.
type bareMessages int

const (
	nowhere bareMessages = iota
	inMembers
	anywhere // also in arrays
)

func (f *File) bareMessages() (where bareMessages) {
	for _, l := range f.layouts() {
		if !isOrdinary(l.descriptor) {
			continue // counts only if a field has its type
		}
		for _, field := range l.declared {
			if field.message == nil || field.message.form == objectForm || field.message.form == decimalForm {
				continue
			}
			open := []protoreflect.Name{"Any", "Struct", "ListValue", "Value"}
			if field.list || slices.Contains(open, field.message.descriptor.Name()) {
				return anywhere
			}
			where = inMembers
		}
	}
	return where
}
