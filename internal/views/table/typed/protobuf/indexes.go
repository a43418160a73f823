package protobuf

import (
	"fmt"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/parser"
	"github.com/bufbuild/protocompile/reporter"
	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
)

// At returns the decoder of the message that Confluent's message indexes name. Each index is a
// position among the messages that the schema declares in the file or in the message before. A
// field map<K, V> declares none; a descriptor, and a source that a registry has made from one,
// declare a message for the map's entries.
//
// The serializers for Go and Python always count entries. Indexes that name no declared message can
// only come from these serializers.
func (f *File) At(indexes []int) (*Decoder, error) {
	for _, skipped := range []map[protoreflect.FullName]bool{f.implicit, nil} {
		if m := f.at(indexes, skipped); m != nil && !m.IsMapEntry() {
			return newDecoder(m), nil
		}
	}
	return nil, fmt.Errorf("the Protobuf schema has no message with the indexes %v", indexes)
}

func (f *File) at(indexes []int, skipped map[protoreflect.FullName]bool) (m protoreflect.MessageDescriptor) {
	in := f.descriptor.Messages()
	for _, index := range indexes {
		var counted []protoreflect.MessageDescriptor
		for i := range in.Len() {
			if !skipped[in.Get(i).FullName()] {
				counted = append(counted, in.Get(i))
			}
		}
		if index < 0 || index >= len(counted) {
			return nil
		}
		m = counted[index]
		in = m.Messages()
	}
	return m
}

// source prepares the source of a file for the compiler, and adds the messages that it does not
// declare to implicit. The compiler refuses `option map_entry = true` in a source, which
// Confluent's registry writes for each map of a descriptor, so such a source is passed as a
// descriptor.
func source(name, text string, implicit map[protoreflect.FullName]bool) protocompile.SearchResult {
	unchanged := protocompile.SearchResult{Source: strings.NewReader(text)}
	tree, err := parser.Parse(name, strings.NewReader(text), reporter.NewHandler(nil))
	if err != nil {
		return unchanged // the compiler reports the error if the file is needed
	}
	parsed, err := parser.ResultFromAST(tree, false, reporter.NewHandler(nil))
	if err != nil {
		return unchanged
	}
	entries := false
	err = walk.DescriptorProtos(parsed.FileDescriptorProto(), func(full protoreflect.FullName, d proto.Message) error {
		if m, ok := d.(*descriptorpb.DescriptorProto); ok {
			if _, declared := parsed.MessageNode(m).(*ast.MessageNode); !declared {
				implicit[full] = true
			}
			entries = markEntry(m) || entries
		}
		return nil
	})
	if err != nil || !entries {
		return unchanged
	}
	return protocompile.SearchResult{Proto: parsed.FileDescriptorProto()}
}

// markEntry interprets a message's option map_entry = true, and reports whether it has that option.
func markEntry(m *descriptorpb.DescriptorProto) bool {
	options := m.GetOptions().GetUninterpretedOption()
	i := slices.IndexFunc(options, func(o *descriptorpb.UninterpretedOption) bool {
		name := o.GetName()
		return len(name) == 1 && !name[0].GetIsExtension() && name[0].GetNamePart() == "map_entry" &&
			o.GetIdentifierValue() == "true"
	})
	if i < 0 {
		return false
	}
	m.Options.MapEntry, m.Options.UninterpretedOption = new(true), slices.Delete(options, i, i+1)
	return true
}

// checkEntries returns an error if a declared map entry lacks its key or its value. The compiler
// checks only the entries that it derives.
func checkEntries(in protoreflect.MessageDescriptors) error {
	for i := range in.Len() {
		m := in.Get(i)
		if m.IsMapEntry() && (m.Fields().ByNumber(1) == nil || m.Fields().ByNumber(2) == nil) {
			return fmt.Errorf("the map entry %s needs the fields 1 and 2", m.FullName())
		}
		if err := checkEntries(m.Messages()); err != nil {
			return err
		}
	}
	return nil
}
