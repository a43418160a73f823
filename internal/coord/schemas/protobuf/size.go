package protobuf

import (
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// The memory that conversions need for each part of a message, with the copies that growing makes.
const (
	// For wireWriter.
	stackValueBytes = 96
	stackEntryBytes = 192
	// For wireEncoder: a node of the tree, and its encoding or its entry in a map.
	encodedValueBytes = jsonscan.ValueBytes + 40
	// For the library's dynamic messages. The first field of a message allocates a map's group,
	// which has room for groupFields, so a field may take nothing more.
	groupFields       = 8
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
func (s *size) parsedBytes(length int) schema.Estimate {
	least := s.messages*parsedEmptyBytes + s.filled*parsedGroupBytes + s.numbers*parsedNumberBytes + s.copied + length
	beyond := max(0, s.fields-s.filled*groupFields) // such as the items of a long list
	return schema.Estimate{Least: least + beyond*parsedNumberBytes, Most: least + s.fields*parsedFieldBytes}
}

// parsedJSONBytes returns the memory in which the library parses the JSON of a message.
func (s *Schema) parsedJSONBytes(d protoreflect.MessageDescriptor, text []byte) (schema.Estimate, error) {
	const countedFrom = 512 // values; fewer need no reservation
	values := jsonscan.ValuesAtMost(text)
	counted := size{messages: values, filled: values, fields: values}
	if values < countedFrom {
		return counted.parsedBytes(2 * len(text)), nil
	}
	all := s.file.layouts()
	err := s.memory.Run(jsontree.TreeBytes(text), func() {
		// An invalid text keeps the worst case. Lists double the depth.
		_ = jsontree.Visit(text, 2*schema.ValueDepthMax, func(v jsonscan.Value) {
			counted = size{}
			counted.addJSON(all, all[d.FullName()], v)
		})
	})
	return counted.parsedBytes(2 * len(text)), err
}

// addJSON counts the JSON of a message. If its layout is nil or has no plain fields, as that of a
// Struct, each value inside counts as a message too.
func (s *size) addJSON(all layouts, l *layout, v jsonscan.Value) {
	if (l == nil || l.form == valueForm) && (v.Is(jsonscan.Object) || v.Is(jsonscan.Array)) {
		s.messages, s.filled = s.messages+2, s.filled+2 // a Value, and its Struct or ListValue
	} else {
		s.addMessage(v.Is(jsonscan.Object) && v.Empty())
	}
	if l != nil && l.form == anyForm {
		url, _ := v.MemberText(typeKey)
		l = all[protoreflect.FullName(url[strings.LastIndexByte(url, '/')+1:])]
	}
	for member := range v.Items {
		var f *fieldLayout
		if l != nil && l.form == objectForm && v.Is(jsonscan.Object) {
			f = l.byName[member.Name()]
		}
		s.fields++
		switch {
		case f == nil || f.isMap && f.message.unusual:
			s.addJSON(all, nil, member)
		case f.isMap:
			s.addItems(all, f.message.declared[1], member)
		case f.list:
			s.addItems(all, f, member)
		case f.message != nil:
			s.addJSON(all, f.message, member)
		}
	}
}

// addItems counts the values of a list or a map.
func (s *size) addItems(all layouts, f *fieldLayout, v jsonscan.Value) {
	for item := range v.Items {
		s.fields++
		if f.message != nil {
			s.addJSON(all, f.message, item)
		}
	}
}
