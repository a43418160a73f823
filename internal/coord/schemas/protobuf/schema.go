package protobuf

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Schema is a Protobuf schema.
type Schema struct {
	file      *File
	files     *protoregistry.Files // the file and its imports
	types     *dynamicpb.Types
	canonical string
	records   []string
	generated bool                           // the schema came as a descriptor, not as source text
	first     protoreflect.MessageDescriptor // the file's first message; nil if it has none
	memory    *schema.Memory
	twins     func() map[protoreflect.FullName]bool
}

// Parse parses the source of a .proto file, or a descriptor in base64.
func Parse(source *schema.Source) (_ schema.Schema, err error) {
	defer contain.Recover(&err)
	flat, err := source.Flatten()
	if err != nil {
		return nil, err
	}
	references := map[string]string{}
	for _, r := range flat {
		references[r.Name] = r.Source.Text
	}
	text := source.Text
	if !source.Stored { // for the compiler, a comment ends only at a line feed
		text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	}
	s, err := parse(text, references, source.Stored)
	if err == nil && s.file.unchecked {
		// The registry stores the canonical text, so that text has to compile too.
		if _, err = protodesc.NewFile(protodesc.ToFileDescriptorProto(s.file.descriptor), s.importsOnly()); err != nil {
			return nil, fmt.Errorf("read the Protobuf schema: %w", err)
		}
		if s.canonical != source.Text {
			s, err = parse(s.canonical, references, source.Stored)
		}
	}
	if err != nil {
		return nil, err
	}
	s.memory = source.Memory
	s.generated, s.file.pinned = len(descriptors(text)) > 0, strings.HasSuffix(text, pin)
	return s, nil
}

func parse(text string, references map[string]string, stored bool) (_ *Schema, err error) {
	var file *File
	if stored {
		file, err = Compile(text, references)
	} else {
		file, err = compile(text, references, false)
	}
	if err != nil {
		return nil, err
	}
	s := &Schema{file: file, files: new(protoregistry.Files)}
	for _, f := range file.Files() {
		if err := s.files.RegisterFile(f); err != nil {
			return nil, fmt.Errorf("read the Protobuf schema: %w", err)
		}
	}
	s.addRecords(file.top().Messages())
	s.types = dynamicpb.NewTypes(s.files)
	s.first, _ = file.Message("") // any error is reported when a payload needs the message
	s.twins = sync.OnceValue(file.twins)
	p := printer{schema: s}
	if s.canonical = p.print(); p.err != nil {
		return nil, fmt.Errorf("read the Protobuf schema: %w", p.err)
	}
	return s, nil
}

func (s *Schema) addRecords(in protoreflect.MessageDescriptors) {
	for m := range each(in) {
		s.records = append(s.records, string(m.FullName()))
		s.addRecords(m.Messages())
	}
}

// Records implements schema.Schema.
func (s *Schema) Records() []string { return s.records }

// AppendNames appends the full names of the messages that a payload's encoded message indexes can
// refer to; usually there is one. If fitting is set and the encoded message fits some of them, the
// others are left out.
func (s *Schema) AppendNames(dst []string, indexes, message []byte, fitting bool) ([]string, error) {
	var room [4]protoreflect.MessageDescriptor
	all, err := s.file.named(room[:0], indexes, func(protoreflect.MessageDescriptor) bool { return true })
	if fitting && len(all) > 1 {
		fit, misfit := s.file.named(nil, indexes, func(m protoreflect.MessageDescriptor) bool {
			_, err := s.file.checkAs(m, message, false)
			return err == nil
		})
		if misfit == nil {
			all = fit
		}
	}
	for _, m := range all {
		dst = append(dst, string(m.FullName()))
	}
	return dst, err
}

func (s *Schema) importsOnly() *protoregistry.Files {
	imported, all := new(protoregistry.Files), s.file.Files()
	for _, f := range all[:len(all)-1] {
		_ = imported.RegisterFile(f) // cannot fail: s.files has accepted the same files
	}
	return imported
}

// Canonical implements schema.Schema. The text has the layout of Confluent's, without comments and
// with qualified names.
func (s *Schema) Canonical() string { return s.canonical }

// Normalized implements schema.Schema. It sorts imports, fields and reserved numbers.
func (s *Schema) Normalized() string { return (&printer{schema: s, normalize: true}).print() }

// TextFor returns the text to store for a client, so that it numbers nested messages as the client
// does. asked means that the client itself, not a setting, has asked to normalize; Java's
// serializer, which sends source text, then does not count map entries. skips means that the client
// never counts them.
func (s *Schema) TextFor(normalize, asked, skips bool) string {
	id, p := s.numbering(), printer{schema: s, normalize: normalize}
	pinned := id.Entries == schema.EntriesCounted
	if (skips || asked && !s.generated) && (normalize || pinned) {
		// With the maps last, all deserializers count messages as this client does. But if the
		// affected messages are only used as fields of others, the maps stay in place, so that
		// other serializers still find this version.
		pinned = pinned && !id.Parts && s.file.top() == s.file.descriptor
		p.noEntries, p.entriesLast = true, pinned
	}
	text := s.canonical
	if normalize || p.noEntries {
		text = p.print()
	}
	if pinned {
		text += pin
	}
	return text
}

// Identity implements schema.Schema.
func (s *Schema) Identity() schema.Identity {
	id := s.numbering()
	id.Plain = (&printer{schema: s, identity: true, noEntries: true}).print()
	id.Normalized = (&printer{schema: s, identity: true, noEntries: true, normalize: true}).print()
	return id
}

// numbering returns a schema.Identity with only the fields that describe message indexes.
func (s *Schema) numbering() (id schema.Identity) {
	var indexes []byte
	var visit func(in protoreflect.MessageDescriptors)
	visit = func(in protoreflect.MessageDescriptors) {
		o := s.file.order(in)
		if o.declared > 1 && o.afterEntry {
			id.Entries = schema.EntriesCounted
		} else if o.declared > 1 && o.afterImplicit && id.Entries == schema.EntriesHarmless {
			id.Entries = schema.EntriesOpen
		}
		id.MapsLater = id.MapsLater || o.declared > 1 && o.leading > 0 && o.implicit > 0
		index := 0
		for m := range each(in) {
			if s.file.implicit[m.FullName()] {
				continue
			}
			if index++; !m.IsMapEntry() {
				indexes = fmt.Append(indexes, m.Name(), "=", index, ";")
				visit(m.Messages())
			}
		}
	}
	visit(s.file.top().Messages())
	id.Indexes, id.Parts, id.Pinned = string(indexes), s.file.shiftsOnlyParts(), s.file.pinned
	return id
}

// Format implements schema.Schema. The format "serialized" is a descriptor in base64.
func (s *Schema) Format(name string) (string, bool) {
	switch name {
	case "ignore_extensions":
		return (&printer{schema: s, noExtensions: true}).print(), true
	case "serialized":
		f := protodesc.ToFileDescriptorProto(s.file.descriptor)
		f.Name = new("default")
		s.declaredFirst(f.GetMessageType(), s.file.descriptor.Package())
		b, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(f)
		return base64.StdEncoding.EncodeToString(b), err == nil
	}
	return "", false
}

// declaredFirst moves the messages of map entries and proto2 groups to the end, so that message
// indexes have the same meaning in the descriptor as in the text.
func (s *Schema) declaredFirst(messages []*descriptorpb.DescriptorProto, scope protoreflect.FullName) {
	rank := func(m *descriptorpb.DescriptorProto) int {
		if s.file.implicit[scope.Append(protoreflect.Name(m.GetName()))] {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(messages, func(a, b *descriptorpb.DescriptorProto) int { return rank(a) - rank(b) })
	for _, m := range messages {
		s.declaredFirst(m.GetNestedType(), scope.Append(protoreflect.Name(m.GetName())))
	}
}
