package protobuf

import (
	"strings"

	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"chronik/internal/coord/schemas/schema"
)

const metaFile = "confluent/meta.proto"

// isMeta reports whether an option is declared in metaFile. Confluent's libraries know these by
// their names alone: Kafka Connect's converter uses them without the import, also in packages that
// begin with io.confluent, where the rules of scopes hide them.
func isMeta(name string) bool {
	switch name {
	case "confluent.file_meta", "confluent.message_meta", "confluent.field_meta",
		"confluent.enum_meta", "confluent.enum_value_meta":
		return true
	}
	return false
}

// repair fixes the constructs that Confluent's Java libraries write and protoc refuses. It works on
// a file that is not linked yet, and estimates the cost of linking it.
type repair struct {
	bare     bool // drop custom options other than Confluent's
	usesMeta bool

	scopes      int // counts the scopes in which the linker looks for a relative name in other files
	names       int // counts the names that the linker looks for in each visible file
	comparisons int // counts the comparisons of map fields with the fields before them
	depth       int // the nesting of the deepest option, which the compiler reads recursively
}

func (r *repair) file(f *descriptorpb.FileDescriptorProto) error {
	r.scopes = 2 + strings.Count(f.GetPackage(), ".")
	r.options(f)
	err := walk.DescriptorProtos(f, func(name protoreflect.FullName, d proto.Message) error {
		r.options(d)
		switch d := d.(type) {
		case *descriptorpb.DescriptorProto:
			r.entries(d)
			jsonNames(d)
			for _, extensions := range d.GetExtensionRange() {
				r.options(extensions)
			}
		case *descriptorpb.FieldDescriptorProto:
			r.count(d.GetTypeName(), d.GetExtendee())
		case *descriptorpb.MethodDescriptorProto:
			r.count(d.GetInputType(), d.GetOutputType())
		}
		return schema.CheckName(string(name))
	})
	if r.depth > schema.NestingMax {
		return schema.Limit("an option is nested deeper than %d levels", schema.NestingMax)
	}
	return err
}

func (r *repair) count(names ...string) {
	for _, name := range names {
		if strings.HasPrefix(name, ".") {
			r.names++
		} else if name != "" {
			r.names += r.scopes
		}
	}
}

// options repairs the options of any kind of declaration.
func (r *repair) options(declaration proto.Message) {
	d := declaration.ProtoReflect()
	field := d.Descriptor().Fields().ByName("options")
	if !d.Has(field) {
		return
	}
	all := d.Mutable(field).Message()
	list, kept := all.Mutable(all.Descriptor().Fields().ByName("uninterpreted_option")).List(), 0
	for value := range each(list) {
		option := value.Message().Interface().(*descriptorpb.UninterpretedOption)
		parts := option.GetName()
		r.depth = max(r.depth, len(parts)+nesting(option.GetAggregateValue()))
		if len(parts) > 0 && parts[0].GetIsExtension() {
			if name := strings.TrimPrefix(parts[0].GetNamePart(), "."); isMeta(name) {
				parts[0].NamePart, r.usesMeta = new("."+name), true
			} else if r.bare {
				continue
			}
		}
		for _, part := range parts {
			if part.GetIsExtension() {
				r.count(part.GetNamePart())
			}
		}
		list.Set(kept, value)
		kept++
	}
	list.Truncate(kept)
}

// entries gives the entries of maps the names that the compiler demands. For the field labels, a
// dynamic message in Java has labelsEntry instead of LabelsEntry.
func (r *repair) entries(m *descriptorpb.DescriptorProto) {
	entries := map[string]*descriptorpb.DescriptorProto{}
	for _, nested := range m.GetNestedType() {
		if nested.GetOptions().GetMapEntry() {
			entries[nested.GetName()] = nested
		}
	}
	r.comparisons += len(entries) * len(m.GetField())
	for _, f := range m.GetField() {
		start := strings.LastIndexByte(f.GetTypeName(), '.') + 1
		scope, name := f.GetTypeName()[:start], f.GetTypeName()[start:]
		want := jsonName("_"+f.GetName()) + "Entry"
		if entry := entries[name]; entry != nil && strings.EqualFold(name, want) {
			entry.Name, f.TypeName = &want, new(scope+want)
		}
	}
}

// jsonNames handles fields whose JSON names collide, such as the columns USER_ID and USERID: each
// gets its own field name as its JSON name.
func jsonNames(m *descriptorpb.DescriptorProto) {
	uses := make(map[string]int, len(m.GetField()))
	for _, f := range m.GetField() {
		uses[f.GetJsonName()]++
	}
	for _, f := range m.GetField() {
		if uses[f.GetJsonName()] > 1 && f.GetJsonName() == jsonName(f.GetName()) {
			f.JsonName = f.Name
		}
	}
}
