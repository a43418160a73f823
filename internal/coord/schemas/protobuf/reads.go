package protobuf

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Reads implements schema.Schema. It compares messages by name and fields by number, also those of
// imported messages that fields use. Rules have Confluent's names, which describe the change from
// the writer to the reader.
func (s *Schema) Reads(writer schema.Schema, o schema.Options) (_ []schema.Problem, err error) {
	defer contain.Recover(&err)
	other, ok := writer.(*Schema)
	if !ok {
		return nil, errors.New("a Protobuf schema can only be compared with another Protobuf schema")
	}
	c := comparison{forward: o.ReaderIsOld, seen: map[pair]bool{}}
	r, w := s.file.top(), other.file.top()
	if r.Package() != w.Package() {
		earlier, proposed := versions(&c, r.Package(), w.Package())
		fix := fmt.Sprintf("keep the package %s", earlier)
		if earlier == "" {
			fix = "declare no package"
		}
		c.report("PACKAGE_CHANGED", "package", fmt.Sprintf("the package changed from %q to %q, which renames every message",
			earlier, proposed), fix)
	}
	if c.forward {
		c.fieldTypes = fieldTypes(s, other)
	}
	c.messages(r.Messages(), w.Messages())
	for i := 0; i < len(c.queue) && len(c.problems) < schema.ProblemsMax; i++ {
		if c.message(c.queue[i].r, c.queue[i].w); c.steps > schema.StepsMax {
			return nil, schema.Limit("comparing the schemas takes more than %d steps", schema.StepsMax)
		}
	}
	return c.problems, nil
}

// fieldTypes returns the messages that serve as types of fields: those that the proposed schema
// reaches from the messages common to both schemas, and the messages that enclose them. A new
// message in this set is only a part of known records, and old readers skip it. Any other new
// message is a new kind of record, which they cannot read.
func fieldTypes(earlier, proposed *Schema) map[protoreflect.FullName]bool {
	var queue []protoreflect.MessageDescriptor
	for _, m := range messages(proposed.file.top().Messages(), nil) {
		if _, err := earlier.files.FindDescriptorByName(m.FullName()); err == nil {
			queue = append(queue, m)
		}
	}
	types, queued := map[protoreflect.FullName]bool{}, map[protoreflect.FullName]bool{}
	for i := 0; i < len(queue); i++ {
		for f := range each(queue[i].Fields()) {
			if m := f.Message(); m != nil && !queued[m.FullName()] {
				queued[m.FullName()], queue = true, append(queue, m)
				for name := m.FullName(); name != ""; name = name.Parent() {
					types[name] = true
				}
			}
		}
	}
	return types
}

type pair struct {
	r, w protoreflect.MessageDescriptor
}

type comparison struct {
	forward    bool                           // the writer is the proposed schema
	fieldTypes map[protoreflect.FullName]bool // filled only if forward is set
	seen       map[pair]bool
	queue      []pair
	steps      int
	problems   []schema.Problem
}

// versions takes a value for the reader and one for the writer, and returns them in the order
// earlier schema, proposed schema.
func versions[T any](c *comparison, r, w T) (earlier, proposed T) {
	if c.forward {
		return r, w
	}
	return w, r
}

func (c *comparison) report(rule string, path protoreflect.FullName, change, fix string) {
	consequence := "; consumers with the new schema cannot rely on reading earlier records"
	if c.forward {
		consequence = "; consumers with the earlier schema cannot rely on reading new records"
	}
	if len(c.problems) < schema.ProblemsMax {
		p := schema.Problem{Rule: rule, Path: string(path), Detail: change + consequence, Fix: fix}
		c.problems = append(c.problems, p)
	}
}

// alone reports a problem for a declaration that only one of the two schemas has.
func (c *comparison) alone(rule string, path protoreflect.FullName, what string, inReader bool, keep, remove string) {
	if inReader == c.forward {
		c.report(rule, path, what+" was removed", keep)
	} else {
		c.report(rule, path, what+" was added", remove)
	}
}

func (c *comparison) enqueue(r, w protoreflect.MessageDescriptor) {
	if p := (pair{r, w}); r != w && !c.seen[p] {
		c.seen[p], c.queue = true, append(c.queue, p)
	}
}

func (c *comparison) messages(readers, writers protoreflect.MessageDescriptors) {
	c.steps += readers.Len() + writers.Len()
	byName := map[protoreflect.Name]protoreflect.MessageDescriptor{}
	for r := range each(readers) {
		byName[r.Name()] = r
	}
	for w := range each(writers) {
		switch r, what := byName[w.Name()], "the message "+string(w.Name()); {
		case w.IsMapEntry(), r == nil && c.fieldTypes[w.FullName()]:
		case r == nil:
			c.alone("MESSAGE_REMOVED", w.FullName(), what, false, "keep "+what, "remove "+what+", or use it only as the type of a field")
		default:
			c.enqueue(r, w)
		}
	}
}

type fieldsByNumber map[protowire.Number]protoreflect.FieldDescriptor

func fieldsOf(m protoreflect.MessageDescriptor) fieldsByNumber {
	fields := fieldsByNumber{}
	for f := range each(m.Fields()) {
		fields[f.Number()] = f
	}
	return fields
}

func describe(f protoreflect.FieldDescriptor) string {
	return fmt.Sprintf("field %s = %d", f.Name(), f.Number())
}

func required(f protoreflect.FieldDescriptor) bool { return f.Cardinality() == protoreflect.Required }

func (c *comparison) message(r, w protoreflect.MessageDescriptor) {
	readers, writers := fieldsOf(r), fieldsOf(w)
	c.steps += 1 + len(readers) + len(writers)
	for f := range each(w.Fields()) {
		if match := readers[f.Number()]; match != nil {
			c.field(match, f)
		} else if required(f) {
			c.requiredField("REQUIRED_FIELD_REMOVED", f, false)
		}
	}
	for f := range each(r.Fields()) {
		if writers[f.Number()] == nil && required(f) {
			c.requiredField("REQUIRED_FIELD_ADDED", f, true)
		}
	}
	names := map[protoreflect.Name]bool{}
	for o := range each(r.Oneofs()) {
		names[o.Name()] = true
		c.exclusion(o, writers)
	}
	for o := range each(w.Oneofs()) {
		c.members(o, readers, names[o.Name()])
	}
	c.messages(r.Messages(), w.Messages())
}

func (c *comparison) requiredField(rule string, f protoreflect.FieldDescriptor, inReader bool) {
	c.alone(rule, f.FullName(), "the required "+describe(f), inReader, "keep the "+describe(f), "make the field optional")
}

// members reports a problem for the members of a writer's oneof that the reader lacks. Removing a
// whole oneof is allowed.
func (c *comparison) members(w protoreflect.OneofDescriptor, readers fieldsByNumber, nameStays bool) {
	all := slices.Collect(each(w.Fields()))
	missing := slices.DeleteFunc(slices.Clone(all), func(f protoreflect.FieldDescriptor) bool {
		return readers[f.Number()] != nil
	})
	if w.IsSynthetic() || len(missing) == len(all) && !nameStays {
		return
	}
	for _, f := range missing {
		c.alone("ONEOF_FIELD_REMOVED", f.FullName(), fmt.Sprintf("the %s of the oneof %s", describe(f), w.Name()), false,
			"keep the "+describe(f)+" in the oneof", "declare the field outside the oneof")
	}
}

// exclusion reports a problem if a reader's oneof has members that the writer can set together.
func (c *comparison) exclusion(r protoreflect.OneofDescriptor, writers fieldsByNumber) {
	origins, plain := map[protoreflect.Descriptor]bool{}, 0
	var names []string
	for f := range each(r.Fields()) {
		w := writers[f.Number()]
		if w == nil {
			continue
		}
		if names = append(names, string(w.Name())); oneofOf(w) != nil {
			origins[oneofOf(w)] = true
		} else {
			origins[w], plain = true, plain+1
		}
	}
	if len(origins) < 2 {
		return
	}
	rule, list := "FIELD_MOVED_TO_EXISTING_ONEOF", strings.Join(names, ", ")
	if plain > 1 {
		rule = "MULTIPLE_FIELDS_MOVED_TO_ONEOF"
	}
	if c.forward {
		c.report(rule, r.FullName(), fmt.Sprintf("the fields %s are no longer in one oneof", list),
			fmt.Sprintf("keep the fields %s in the oneof %s", list, r.Name()))
	} else {
		c.report(rule, r.FullName(), fmt.Sprintf("the fields %s could be set together, and are now in one oneof", list),
			"leave the fields where they were, and give the new members of the oneof new numbers")
	}
}

func (c *comparison) field(r, w protoreflect.FieldDescriptor) {
	earlier, proposed := versions(c, r, w)
	rule := c.types(r, w)
	switch {
	case rule != "":
	case r.IsList() && !w.IsList() && !w.HasOptionalKeyword() && !required(w):
		return // a list reads a single value; Confluent's registry objects only if both have a label
	case r.IsList() != w.IsList() && r.Message() == nil && wireType(r.Kind()) != protowire.BytesType:
		rule = "FIELD_NUMERIC_LABEL_CHANGED"
	case required(r) && !required(w):
		rule = "REQUIRED_FIELD_ADDED"
	default:
		return
	}
	c.report(rule, proposed.FullName(),
		fmt.Sprintf("the %s changed from %s to %s", describe(proposed), declaration(earlier), declaration(proposed)),
		fmt.Sprintf("keep the field as %s", declaration(earlier)))
}

func declaration(f protoreflect.FieldDescriptor) string {
	name := strings.TrimPrefix(typeName(f), ".")
	if f.Kind() == protoreflect.GroupKind {
		name = "group " + name
	}
	if f.IsList() || required(f) || f.HasOptionalKeyword() {
		return f.Cardinality().String() + " " + name
	}
	return name
}

// types returns the rule that a change of a field's type breaks, or "".
func (c *comparison) types(r, w protoreflect.FieldDescriptor) string {
	switch {
	case r.IsMap() != w.IsMap(), (r.Message() != nil || w.Message() != nil) && r.Kind() != w.Kind():
		return "FIELD_KIND_CHANGED"
	case r.IsMap():
		if rule := c.types(r.MapKey(), w.MapKey()); rule != "" {
			return rule
		}
		return c.types(r.MapValue(), w.MapValue())
	case r.Message() != nil && localName(r.Message()) != localName(w.Message()):
		return "FIELD_NAMED_TYPE_CHANGED"
	case r.Message() != nil:
		c.enqueue(r.Message(), w.Message())
	case family(r.Kind()) != family(w.Kind()):
		return "FIELD_SCALAR_KIND_CHANGED"
	}
	return ""
}

func localName(m protoreflect.MessageDescriptor) string {
	return strings.TrimPrefix(string(m.FullName()), string(m.ParentFile().Package())+".")
}

// family returns the same kind for all scalar kinds that read each other's values.
func family(k protoreflect.Kind) protoreflect.Kind {
	switch k {
	case protoreflect.Int32Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind,
		protoreflect.BoolKind, protoreflect.EnumKind:
		return protoreflect.Int64Kind
	case protoreflect.Sint32Kind:
		return protoreflect.Sint64Kind
	case protoreflect.StringKind:
		return protoreflect.BytesKind
	case protoreflect.Sfixed32Kind:
		return protoreflect.Fixed32Kind
	case protoreflect.Sfixed64Kind:
		return protoreflect.Fixed64Kind
	}
	return k
}
