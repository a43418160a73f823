package protobuf

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/coord/schemas/schema"
)

// printer writes a compiled file as a source.
type printer struct {
	schema       *Schema
	normalize    bool
	noExtensions bool // leaves out extensions and custom options
	noEntries    bool // writes all maps as map<K, V>, even if that changes message indexes
	entriesLast  bool // writes nested messages before maps, wherever the schema has them
	identity     bool // the text is only compared, so even enum values, whose order matters, may be sorted

	out    []byte
	depth  int
	opened bool                           // the last line opened a block
	spaced bool                           // an empty line is to be printed before the next line
	groups map[protoreflect.FullName]bool // the messages that proto2 group fields declare
	inner  map[string]bool                // see innerNames
	copied int                            // bytes copied so far; see copiedBytesMax
	err    error
}

// printedBytesMax bounds a canonical text, in which qualified names can take more than the source.
const printedBytesMax = schema.TextBytesMax

func (p *printer) line(format string, args ...any) {
	if len(p.out) > printedBytesMax && !p.normalize && !p.identity {
		p.err = schema.Limit("with qualified names, the schema has more than %d bytes; split it", printedBytesMax)
		return
	}
	if p.opened || p.spaced && len(p.out) > 0 {
		p.out = append(p.out, '\n')
	}
	p.opened, p.spaced = false, false
	indent := strings.Repeat("  ", p.depth)
	p.out = append(append(p.out, indent...), strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "\n"+indent)...)
	p.out = append(p.out, '\n')
}

// section starts a new section: if the current block has another line, an empty line precedes it.
func (p *printer) section() { p.spaced = true }

func (p *printer) block(head string, body func()) {
	if p.line("%s {", head); p.err != nil {
		return
	}
	p.out, p.opened = p.out[:len(p.out)-1], true
	p.depth++
	body()
	p.depth--
	if p.spaced = false; p.opened {
		p.out, p.opened = append(p.out, "}\n"...), false
	} else {
		p.line("}")
	}
}

func (p *printer) syntax() protoreflect.Syntax { return p.schema.file.descriptor.Syntax() }

func (p *printer) print() string {
	f := p.schema.file.descriptor
	p.groups = map[protoreflect.FullName]bool{}
	p.findGroups(f.Extensions())
	for _, m := range messages(f.Messages(), nil) {
		p.findGroups(m.Fields())
		p.findGroups(m.Extensions())
	}
	if f.Syntax() == protoreflect.Editions {
		p.line(`edition = "2023";`) // the only edition that the compiler accepts
	} else {
		p.line("syntax = %q;", f.Syntax())
	}
	if f.Package() != "" {
		p.line("package %s;", f.Package())
	}
	p.section()
	imports := slices.Collect(each(f.Imports()))
	if p.normalize {
		slices.SortFunc(imports, func(a, b protoreflect.FileImport) int { return cmp.Compare(a.Path(), b.Path()) })
	}
	for _, keyword := range []string{"import", "import public"} {
		for _, i := range imports {
			if i.IsPublic == (keyword != "import") {
				p.line("%s %s;", keyword, quote(i.Path()))
			}
		}
	}
	p.section()
	p.statements(f.Options())
	p.section()
	p.messages(slices.Collect(each(f.Messages())), false)
	p.enums(f.Enums())
	p.section()
	p.extensions(f.Extensions())
	p.section()
	for s := range each(f.Services()) {
		p.service(s)
	}
	return string(p.out)
}

func (p *printer) isGroup(f protoreflect.FieldDescriptor) bool {
	return f.Kind() == protoreflect.GroupKind && p.syntax() == protoreflect.Proto2
}

func (p *printer) findGroups(fields list[protoreflect.FieldDescriptor]) {
	for f := range each(fields) {
		if p.isGroup(f) {
			p.groups[f.Message().FullName()] = true
		}
	}
}

// keepsEntries reports whether the entries of a message's maps are printed as messages. That is
// needed if they shift the message indexes of a later message. A normalized text omits them if only
// one nested message is declared, because no index can then name the wrong one.
func (p *printer) keepsEntries(m protoreflect.MessageDescriptor) bool {
	o := p.schema.file.order(m.Messages())
	return o.afterEntry && !p.noEntries && (!p.normalize || o.declared > 1)
}

// splitTypes divides a message's nested messages into those that are printed before its fields and
// the others. Messages that precede all maps and groups must stay there, because all serializers
// agree about their indexes. If that holds for all of them, enums come first too.
func (p *printer) splitTypes(m protoreflect.MessageDescriptor) (before, after []protoreflect.MessageDescriptor) {
	all := slices.Collect(each(m.Messages()))
	leading := slices.IndexFunc(all, p.isDerived)
	switch declared := slices.DeleteFunc(slices.Clone(all), p.isDerived); {
	case leading < 0 || len(declared) < 2 || p.identity:
		return nil, all
	case leading == len(declared) || p.entriesLast:
		return all, nil
	case p.keepsEntries(m):
		return nil, all
	}
	return all[:leading], all[leading:]
}

// isDerived reports whether a message is a map's entry type, or was declared by a proto2 group
// field.
func (p *printer) isDerived(m protoreflect.MessageDescriptor) bool {
	return m.IsMapEntry() || p.groups[m.FullName()]
}

func (p *printer) messages(all []protoreflect.MessageDescriptor, entries bool) {
	for _, m := range all {
		if !p.groups[m.FullName()] && (!m.IsMapEntry() || entries && !p.schema.file.implicit[m.FullName()]) {
			p.message("message "+string(m.Name()), m)
		}
	}
}

func (p *printer) enums(all protoreflect.EnumDescriptors) {
	for e := range each(all) {
		p.enum(e)
	}
}

func byNumber(a, b protoreflect.FieldDescriptor) int { return cmp.Compare(a.Number(), b.Number()) }

func (p *printer) message(head string, m protoreflect.MessageDescriptor) {
	p.block(head, func() {
		var ranges [][2]int64
		for r := range each(m.ReservedRanges()) {
			ranges = append(ranges, [2]int64{int64(r[0]), int64(r[1]) - 1})
		}
		p.reserved(ranges, int64(protowire.MaxValidNumber), m.ReservedNames())
		p.section()
		p.statements(m.Options())
		p.section()
		entries := p.keepsEntries(m)
		before, after := p.splitTypes(m)
		enumsFirst := len(before) > 0 && len(after) == 0
		if p.messages(before, entries); enumsFirst {
			p.enums(m.Enums())
		}
		p.section()
		p.fields(m, entries)
		p.section()
		p.extensionRanges(m)
		p.section()
		p.extensions(m.Extensions())
		p.section()
		if p.messages(after, entries); !enumsFirst {
			p.enums(m.Enums())
		}
	})
}

// oneofOf returns the oneof that a field is declared in, or nil.
func oneofOf(f protoreflect.FieldDescriptor) protoreflect.OneofDescriptor {
	if o := f.ContainingOneof(); o != nil && !o.IsSynthetic() {
		return o
	}
	return nil
}

func (p *printer) fields(m protoreflect.MessageDescriptor, entries bool) {
	fields := slices.Collect(each(m.Fields()))
	if p.normalize {
		slices.SortFunc(fields, byNumber)
	}
	var oneofs []protoreflect.OneofDescriptor
	members := map[protoreflect.OneofDescriptor][]protoreflect.FieldDescriptor{}
	for _, f := range fields {
		if o := oneofOf(f); o == nil {
			p.field(f, entries)
		} else if members[o] = append(members[o], f); len(members[o]) == 1 {
			oneofs = append(oneofs, o)
		}
	}
	p.section()
	for _, o := range oneofs {
		p.block("oneof "+string(o.Name()), func() {
			p.statements(o.Options())
			p.section()
			for _, f := range members[o] {
				p.field(f, entries)
			}
		})
	}
}

func typeName(f protoreflect.FieldDescriptor) string {
	switch {
	case f.IsMap():
		return fmt.Sprintf("map<%s, %s>", typeName(f.MapKey()), typeName(f.MapValue()))
	case f.Message() != nil:
		return "." + string(f.Message().FullName())
	case f.Enum() != nil:
		return "." + string(f.Enum().FullName())
	}
	return f.Kind().String()
}

func (p *printer) field(f protoreflect.FieldDescriptor, entries bool) {
	label, typ := "", typeName(f)
	switch {
	case f.IsMap() && entries && !p.schema.file.implicit[f.Message().FullName()]:
		label, typ = "repeated ", "."+string(f.Message().FullName())
	case f.IsMap() || oneofOf(f) != nil:
	case f.IsList() || p.syntax() == protoreflect.Proto2:
		label = f.Cardinality().String() + " "
	case p.syntax() == protoreflect.Proto3 && f.HasOptionalKeyword():
		label = "optional "
	}
	options := p.options(f.Options())
	if f.HasDefault() {
		options = append(options, "default = "+p.value(f, f.Default()))
	}
	if !f.IsExtension() && f.JSONName() != jsonName(string(f.Name())) {
		options = append(options, "json_name = "+quote(f.JSONName()))
	}
	if p.isGroup(f) {
		if f.Message().Parent() != f.Parent() { // a descriptor can make a group contain itself
			p.err = fmt.Errorf("the group %s must be declared in the same message as its field", f.FullName())
			return
		}
		p.message(fmt.Sprintf("%sgroup %s = %d%s", label, f.Message().Name(), f.Number(), bracketed(options)), f.Message())
		return
	}
	p.line("%s%s %s = %d%s;", label, typ, f.Name(), f.Number(), bracketed(options))
}

func rangeText(first, last, highest int64) string {
	switch last {
	case first:
		return strconv.FormatInt(first, 10)
	case highest:
		return fmt.Sprintf("%d to max", first)
	}
	return fmt.Sprintf("%d to %d", first, last)
}

func (p *printer) reserved(ranges [][2]int64, highest int64, list protoreflect.Names) {
	names := slices.Collect(each(list))
	if p.normalize {
		slices.SortFunc(ranges, func(a, b [2]int64) int { return cmp.Compare(a[0], b[0]) })
		slices.Sort(names)
	}
	for _, r := range ranges {
		p.line("reserved %s;", rangeText(r[0], r[1], highest))
	}
	for _, name := range names {
		if p.syntax() == protoreflect.Editions {
			p.line("reserved %s;", name)
		} else {
			p.line("reserved %s;", quote(string(name)))
		}
	}
}

func (p *printer) extensionRanges(m protoreflect.MessageDescriptor) {
	ranges := m.ExtensionRanges()
	var order []int
	for i := 0; i < ranges.Len() && !p.noExtensions; i++ {
		order = append(order, i)
	}
	if p.normalize {
		slices.SortFunc(order, func(i, j int) int { return cmp.Compare(ranges.Get(i)[0], ranges.Get(j)[0]) })
	}
	for _, i := range order {
		r := ranges.Get(i)
		p.line("extensions %s%s;", rangeText(int64(r[0]), int64(r[1])-1, int64(protowire.MaxValidNumber)),
			bracketed(p.options(m.ExtensionRangeOptions(i))))
	}
}

func (p *printer) extensions(all protoreflect.ExtensionDescriptors) {
	var extended []protoreflect.FullName
	fields := map[protoreflect.FullName][]protoreflect.FieldDescriptor{}
	for f := range each(all) {
		name := f.ContainingMessage().FullName()
		if fields[name] = append(fields[name], f); len(fields[name]) == 1 && !p.noExtensions {
			extended = append(extended, name)
		}
	}
	for _, name := range extended {
		if p.normalize {
			slices.SortFunc(fields[name], byNumber)
		}
		p.block("extend ."+string(name), func() {
			for _, f := range fields[name] {
				p.field(f, false)
			}
		})
	}
}

func (p *printer) enum(e protoreflect.EnumDescriptor) {
	p.block("enum "+string(e.Name()), func() {
		var ranges [][2]int64
		for r := range each(e.ReservedRanges()) {
			ranges = append(ranges, [2]int64{int64(r[0]), int64(r[1])})
		}
		p.reserved(ranges, math.MaxInt32, e.ReservedNames())
		p.statements(e.Options())
		values := slices.Collect(each(e.Values()))
		if p.normalize && p.identity { // as in Confluent's registry
			slices.SortFunc(values, func(a, b protoreflect.EnumValueDescriptor) int {
				return cmp.Or(cmp.Compare(a.Number(), b.Number()), cmp.Compare(a.Name(), b.Name()))
			})
		} else if p.normalize { // the first value is the default, so it keeps its place
			slices.SortStableFunc(values[1:], func(a, b protoreflect.EnumValueDescriptor) int {
				return cmp.Compare(a.Number(), b.Number())
			})
		}
		for _, v := range values {
			p.line("%s = %d%s;", v.Name(), v.Number(), bracketed(p.options(v.Options())))
		}
	})
}

func (p *printer) service(s protoreflect.ServiceDescriptor) {
	stream := map[bool]string{true: "stream "}
	p.block("service "+string(s.Name()), func() {
		p.statements(s.Options())
		p.section()
		for m := range each(s.Methods()) {
			head := fmt.Sprintf("rpc %s (%s.%s) returns (%s.%s)", m.Name(),
				stream[m.IsStreamingClient()], m.Input().FullName(), stream[m.IsStreamingServer()], m.Output().FullName())
			if len(p.options(m.Options())) == 0 {
				p.line("%s;", head)
			} else {
				p.block(head, func() { p.statements(m.Options()) })
			}
		}
	})
}
