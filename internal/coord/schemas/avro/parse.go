package avro

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/avro"

	"chronik/internal/coord/schemas/schema"
)

type kind uint8

const (
	kindUndefined kind = iota // a name that is used before its definition
	kindNull
	kindBoolean
	kindInt
	kindLong
	kindFloat
	kindDouble
	kindBytes
	kindString
	kindRecord
	kindEnum
	kindFixed
	kindArray
	kindMap
	kindUnion
)

var kindNames = [...]string{"", "null", "boolean", "int", "long", "float", "double", "bytes", "string",
	"record", "enum", "fixed", "array", "map", "union"}

func (k kind) String() string { return kindNames[k] }

// node is a type. All uses of a named type share one node, so the graph can have cycles.
type node struct {
	kind    kind
	logical logical
	props   []value

	name    string // with the namespace; empty unless a record, enum or fixed
	doc     *value
	aliases []string // with their namespaces
	isError bool     // a record that is declared as "error"
	text    int      // which of the parsed texts defines the name

	fields        []field
	symbols       []string
	defaultSymbol *value
	index         map[string]int // of fields or symbols, by name
	size          int
	element       *node // of an array or a map
	branches      []*node
}

type field struct {
	name    string
	node    *node
	doc     *value
	order   string
	aliases []string
	props   []value
	written *value // the default as the schema states it
	usable  bool   // the default is a value of the type
}

// typeName returns the name of a named type, and the kind of another.
func (n *node) typeName() string { return cmp.Or(n.name, n.kind.String()) }

func splitName(full string) (namespace, name string) {
	i := strings.LastIndexByte(full, '.')
	return full[:max(i, 0)], full[i+1:]
}

func shortName(full string) string { return full[strings.LastIndexByte(full, '.')+1:] }

func qualify(namespace, name string) string {
	if strings.Contains(name, ".") || namespace == "" {
		return strings.TrimPrefix(name, ".")
	}
	return namespace + "." + name
}

// Schema is an Avro schema.
type Schema struct {
	root       *node
	referenced []*node // the roots of the references
	library    *avro.Schema
	canonical  string
	records    []string
}

// Records implements schema.Schema.
func (s *Schema) Records() []string { return s.records }

// Parse parses an Avro schema.
func Parse(source *schema.Source) (_ schema.Schema, err error) {
	defer schema.Recover(&err)
	references, err := source.Flatten()
	if err != nil {
		return nil, err
	}
	s, p := &Schema{}, parser{names: map[string]*node{}}
	for _, r := range references {
		root, err := p.parse(r.Source.Text, true)
		if err != nil {
			return nil, fmt.Errorf("invalid Avro schema in the reference %s: %w", r.Name, err)
		}
		s.referenced = append(s.referenced, root)
	}
	if s.root, err = p.parse(source.Text, source.Stored); err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %w", err)
	}
	essence := printer{essential: true}.print(s.root, nil)
	if nesting(essence) > schema.NestingMax {
		return nil, schema.Limit("with its references, the schema is nested deeper than %d levels", schema.NestingMax)
	}
	if s.library, err = avro.Parse(string(essence), avro.WithLaxNames(anyName)); err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %s", strings.TrimPrefix(err.Error(), "avro: "))
	}
	s.canonical = string(printer{}.print(s.root, s.referenced))
	if s.root.name != "" {
		s.records = []string{s.root.name}
	}
	return s, nil
}

// anyName accepts every namespace, as Confluent's registry long has: Debezium makes namespaces of
// the names of servers and tables. The parser checks all other names.
func anyName(string) error { return nil }

func checkName(name string) error { return cmp.Or(schema.CheckName(name), avro.JavaNaming(name)) }

type parser struct {
	names map[string]*node
	text  int // the number of the current text

	// of the current text
	forward []*node
	records []*node
	repeats [][2]*node // definitions of names that an earlier text has, with the earlier ones
}

func (p *parser) parse(text string, stored bool) (*node, error) {
	v, err := parseJSON(blankComments([]byte(text)), schema.NestingMax)
	if err != nil {
		return nil, err
	}
	*p = parser{names: p.names, text: p.text + 1}
	root, err := p.node(&v, "")
	if err != nil {
		return nil, err
	}
	for _, n := range p.forward {
		if n.kind == kindUndefined {
			return nil, fmt.Errorf("the type %q is not defined; define it, or add a reference that does", n.name)
		}
	}
	for _, r := range p.repeats {
		if shallow := (printer{shallow: true}); !slices.Equal(shallow.print(r[0], nil), shallow.print(r[1], nil)) {
			return nil, fmt.Errorf("the type %s differs from its definition in a reference", r[0].name)
		}
	}
	return root, p.checkDefaults(stored)
}

func (p *parser) checkDefaults(stored bool) error {
	e := encoder{steps: schema.StepsMax, defaults: true}
	for _, r := range p.records {
		for i := range r.fields {
			f := &r.fields[i]
			if f.written == nil {
				continue
			}
			_, bad := e.value(nil, f.node, f.written, 0)
			if f.usable = bad == nil; !f.usable {
				e.lax = true
				_, bad = e.value(nil, f.node, f.written, 0)
				e.lax = false
			}
			if bad != nil && (!stored || e.steps < 0) {
				return fmt.Errorf("the default of the field %s.%s: %w", r.name, f.name, bad)
			}
		}
	}
	return nil
}

func (p *parser) node(v *value, namespace string) (n *node, err error) {
	switch v.kind {
	case jsonString:
		return p.byName(v.text, namespace), nil
	case jsonArray:
		n = &node{kind: kindUnion, branches: make([]*node, len(v.items))}
		for i := 0; i < len(v.items) && err == nil; i++ {
			n.branches[i], err = p.node(&v.items[i], namespace)
		}
		return n, err
	}
	name, ok := v.string("type")
	if !ok {
		return nil, fmt.Errorf(`%v is no type: write a name, a union, or an object whose "type" is a name`, v)
	}
	switch name {
	case "record", "error", "enum", "fixed":
		return p.define(v, name, namespace)
	case "array", "map":
		n = &node{kind: kindOf(name)}
		element := v.member(n.elementKey())
		if element == nil {
			return nil, fmt.Errorf("the %s has no %q", name, n.elementKey())
		}
		n.element, err = p.node(element, namespace)
	default:
		if n = p.byName(name, namespace); n.name != "" {
			return n, nil
		}
	}
	n.setProps(v)
	return n, err
}

func kindOf(name string) kind { return kind(max(0, slices.Index(kindNames[:], name))) }

func (n *node) elementKey() string {
	if n.kind == kindArray {
		return "items"
	}
	return "values"
}

func (p *parser) byName(name, namespace string) *node {
	if k := kindOf(name); k >= kindNull && k <= kindString {
		return &node{kind: k}
	}
	full := qualify(namespace, name)
	n := cmp.Or(p.names[full], p.names[name])
	if n == nil {
		n = &node{name: full}
		p.names[full], p.forward = n, append(p.forward, n)
	}
	return n
}

// define parses the definition of a named type.
func (p *parser) define(v *value, typ, namespace string) (_ *node, err error) {
	name, _ := v.string("name")
	if err := avro.JavaNaming(shortName(name)); err != nil {
		return nil, fmt.Errorf("the name %q of the %s: %w", name, typ, err)
	}
	if own, ok := v.string("namespace"); ok {
		namespace = own
	}
	name = qualify(namespace, name)
	if err := schema.CheckName(name); err != nil {
		return nil, err
	}
	namespace, _ = splitName(name)
	n, known := &node{}, p.names[name]
	switch {
	case known == nil:
		p.names[name], known = n, n
	case known.kind == kindUndefined:
		n = known
	case known.text == p.text:
		return nil, fmt.Errorf("the type %s is defined twice; write only its name the second time", name)
	default:
		p.repeats = append(p.repeats, [2]*node{n, known})
	}
	*n = node{kind: cmp.Or(kindOf(typ), kindRecord), name: name, doc: doc(v), isError: typ == "error", text: p.text}
	if n.aliases, err = aliases(v, namespace); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	switch n.kind {
	case kindRecord:
		err = p.fields(n, v.member("fields"), namespace)
	case kindEnum:
		if n.symbols, err = stringsOf(v, "symbols"); n.symbols == nil && err == nil {
			err = fmt.Errorf(`the enum %s has no "symbols"`, name)
		}
		if d := v.member("default"); d != nil && d.kind == jsonString {
			n.defaultSymbol = d
		}
		n.index = make(map[string]int, len(n.symbols))
		for i, symbol := range n.symbols {
			if n.index[symbol] = i; avro.JavaNaming(symbol) != nil {
				err = fmt.Errorf("the symbol %q of %s is not a valid name", symbol, name)
			}
		}
	case kindFixed:
		var ok bool
		if n.size, ok = integer(v.member("size")); !ok {
			err = fmt.Errorf(`the fixed %s needs a "size" in bytes`, name)
		}
	}
	n.setProps(v)
	return known, err
}

func (p *parser) fields(n *node, list *value, namespace string) error {
	if list == nil || list.kind != jsonArray {
		return fmt.Errorf(`the record %s needs an array "fields"`, n.name)
	}
	p.records = append(p.records, n)
	n.fields, n.index = make([]field, len(list.items)), make(map[string]int, len(list.items))
	for i := range list.items {
		v, f := &list.items[i], &n.fields[i]
		f.name, _ = v.string("name")
		err := checkName(f.name)
		if err != nil {
			return fmt.Errorf("the name %.200q of a field of %s: %w", f.name, n.name, err)
		}
		typ := v.member("type")
		if typ == nil {
			return fmt.Errorf(`the field %s.%s has no "type"`, n.name, f.name)
		}
		if f.node, err = p.node(typ, namespace); err != nil {
			return err
		}
		if f.aliases, err = aliases(v, ""); err != nil {
			return fmt.Errorf("%s.%s: %w", n.name, f.name, err)
		}
		if order, _ := v.string("order"); !strings.EqualFold(order, "ascending") {
			f.order = strings.ToLower(order)
		}
		f.doc, f.written, n.index[f.name] = doc(v), defaultOf(v, f.node), i
		f.props = props(v, "name", "type", "doc", "default", "order", "aliases")
	}
	return nil
}

// defaultOf returns the default of a field, or nil. As in Java, a float's default may be quoted.
func defaultOf(field *value, n *node) *value {
	d := field.member("default")
	if d != nil && d.kind == jsonString && (n.kind == kindFloat || n.kind == kindDouble) {
		if f, err := strconv.ParseFloat(d.text, 64); err == nil && !math.IsNaN(f) && !math.IsInf(f, 0) {
			return &value{kind: jsonNumber, text: strconv.FormatFloat(f, 'e', -1, 64)}
		}
	}
	return d
}

func doc(v *value) *value {
	if d := v.member("doc"); d != nil && d.kind == jsonString {
		return d
	}
	return nil
}

// integer returns a number that is not negative.
func integer(v *value) (int, bool) {
	if v == nil || v.kind != jsonNumber {
		return 0, false
	}
	i, err := strconv.ParseUint(v.text, 10, 31)
	return int(i), err == nil
}

// stringsOf returns the strings of a member, or nil if it is absent.
func stringsOf(v *value, key string) ([]string, error) {
	list := v.member(key)
	if list == nil {
		return nil, nil
	}
	if list.kind != jsonArray || slices.ContainsFunc(list.items, func(v value) bool { return v.kind != jsonString }) {
		return nil, fmt.Errorf("%q must be an array of strings, not %v", key, list)
	}
	all := make([]string, len(list.items))
	for i, item := range list.items {
		all[i] = item.text
	}
	return all, nil
}

func aliases(v *value, namespace string) (all []string, err error) {
	written, err := stringsOf(v, "aliases")
	seen := map[string]bool{}
	for _, alias := range written {
		if alias = qualify(namespace, alias); !seen[alias] {
			seen[alias], all = true, append(all, alias)
		}
	}
	return all, err
}

func (n *node) setProps(v *value) {
	reserved := []string{"default", "type", "name", "namespace", "doc", "aliases",
		"fields", "symbols", "size", "items", "values"}
	if n.kind != kindEnum {
		reserved = reserved[1:]
	}
	n.props = props(v, reserved...)
	n.logical = logicalOf(n, v)
}

// props returns the members that are not reserved. A repeated key has its last value in its first
// place.
func props(v *value, reserved ...string) (all []value) {
	places := map[string]int{}
	for _, m := range v.items {
		if i, ok := places[m.key]; ok {
			all[i] = m
		} else if !slices.Contains(reserved, m.key) {
			places[m.key], all = len(all), append(all, m)
		}
	}
	return all
}
