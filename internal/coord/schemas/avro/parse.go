package avro

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/avro"

	"chronik/internal/base/contain"
	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

type value = jsonscan.Value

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

	name    string // the full name, with the namespace; empty unless the node is a record, enum or fixed
	doc     value
	aliases []string // full names, with their namespaces
	isError bool     // a record that is declared as "error"
	text    int      // which of the parsed texts defines the name

	fields        []field
	symbols       []string
	defaultSymbol value
	index         map[string]int // the position of each field or symbol, by name
	size          int
	element       *node // the type of an array's items or a map's values
	branches      []*node
}

type field struct {
	name    string
	node    *node
	doc     value
	order   string
	aliases []string
	props   []value
	written value // the default as the schema states it
	usable  bool  // the default is a value of the type
}

// typeName returns the name of a named type, or else the type's kind.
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
	referenced []*node // the root types of the referenced schemas
	library    *avro.Schema
	canonical  string
	records    []string
	memory     *schema.Memory
}

// Records implements schema.Schema.
func (s *Schema) Records() []string { return s.records }

// Parse parses an Avro schema.
func Parse(source *schema.Source) (_ schema.Schema, err error) {
	defer contain.Recover(&err)
	references, err := source.Flatten()
	if err != nil {
		return nil, err
	}
	s, p := &Schema{memory: source.Memory}, parser{names: map[string]*node{}}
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
	if jsonscan.Deeper(essence, schema.NestingMax) {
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

	// These fields describe the text that is being parsed.
	forward []*node
	records []*node
	repeats [][2]*node // pairs of definitions: one that repeats a name from an earlier text, and the earlier one
}

func (p *parser) parse(text string, stored bool) (*node, error) {
	v, err := jsontree.Parse(blankComments([]byte(text)), schema.NestingMax)
	if err != nil {
		return nil, err
	}
	*p = parser{names: p.names, text: p.text + 1}
	root, err := p.node(v, "")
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
	e := encoder{steps: schema.StepsMax, end: schema.JSONBytesMax, defaults: true}
	for _, r := range p.records {
		for i := range r.fields {
			f := &r.fields[i]
			if f.written.Absent() {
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

func (p *parser) node(v value, namespace string) (n *node, err error) {
	switch v.Kind() {
	case jsonscan.String:
		return p.byName(v.Text(), namespace), nil
	case jsonscan.Array:
		n = &node{kind: kindUnion}
		for item := range v.Items {
			branch, err := p.node(item, namespace)
			if err != nil {
				return nil, err
			}
			n.branches = append(n.branches, branch)
		}
		return n, nil
	}
	name, ok := v.MemberText("type")
	if !ok {
		return nil, fmt.Errorf(`%v is not a type: write a name, a union, or an object whose "type" is a name`, v)
	}
	switch name {
	case "record", "error", "enum", "fixed":
		return p.define(v, name, namespace)
	case "array", "map":
		n = &node{kind: kindOf(name)}
		element := v.Member(n.elementKey())
		if element.Absent() {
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
func (p *parser) define(v value, typ, namespace string) (_ *node, err error) {
	name, _ := v.MemberText("name")
	if err := avro.JavaNaming(shortName(name)); err != nil {
		return nil, fmt.Errorf("the name %q of the %s: %w", name, typ, err)
	}
	if own, ok := v.MemberText("namespace"); ok {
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
		err = p.fields(n, v.Member("fields"), namespace)
	case kindEnum:
		if n.symbols, err = stringsOf(v, "symbols"); n.symbols == nil && err == nil {
			err = fmt.Errorf(`the enum %s has no "symbols"`, name)
		}
		if d := v.Member("default"); d.Is(jsonscan.String) {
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
		if n.size, ok = integer(v.Member("size")); !ok {
			err = fmt.Errorf(`the fixed %s needs a "size" in bytes`, name)
		}
	}
	n.setProps(v)
	return known, err
}

func (p *parser) fields(n *node, list value, namespace string) error {
	if !list.Is(jsonscan.Array) {
		return fmt.Errorf(`the record %s needs an array "fields"`, n.name)
	}
	p.records = append(p.records, n)
	n.fields, n.index = make([]field, list.Len()), make(map[string]int, list.Len())
	for i, v := range slices.Collect(list.Items) {
		f := &n.fields[i]
		f.name, _ = v.MemberText("name")
		err := checkName(f.name)
		if err != nil {
			return fmt.Errorf("the name %.200q of a field of %s: %w", f.name, n.name, err)
		}
		typ := v.Member("type")
		if typ.Absent() {
			return fmt.Errorf(`the field %s.%s has no "type"`, n.name, f.name)
		}
		if f.node, err = p.node(typ, namespace); err != nil {
			return err
		}
		if f.aliases, err = aliases(v, ""); err != nil {
			return fmt.Errorf("%s.%s: %w", n.name, f.name, err)
		}
		if order, _ := v.MemberText("order"); !strings.EqualFold(order, "ascending") {
			f.order = strings.ToLower(order)
		}
		f.doc, f.written, n.index[f.name] = doc(v), defaultOf(v, f.node), i
		f.props = props(v, "name", "type", "doc", "default", "order", "aliases")
	}
	return nil
}

// defaultOf returns the default of a field, if any. As in Java, a float's default may be quoted.
func defaultOf(field value, n *node) value {
	d := field.Member("default")
	if d.Is(jsonscan.String) && (n.kind == kindFloat || n.kind == kindDouble) {
		if f, err := strconv.ParseFloat(d.Text(), 64); err == nil && !math.IsNaN(f) && !math.IsInf(f, 0) {
			return jsontree.Scan(strconv.FormatFloat(f, 'e', -1, 64))
		}
	}
	return d
}

func doc(v value) value {
	if d := v.Member("doc"); d.Is(jsonscan.String) {
		return d
	}
	return value{}
}

// integer returns a number that is not negative.
func integer(v value) (int, bool) {
	if !v.Is(jsonscan.Number) {
		return 0, false
	}
	i, err := strconv.ParseUint(v.Text(), 10, 31)
	return int(i), err == nil
}

// stringsOf returns the strings of a member, or nil if it is absent.
func stringsOf(v value, key string) ([]string, error) {
	list := v.Member(key)
	if list.Absent() {
		return nil, nil
	}
	all := make([]string, 0, list.Len())
	for item := range list.Items {
		if item.Is(jsonscan.String) {
			all = append(all, item.Text())
		}
	}
	if !list.Is(jsonscan.Array) || len(all) < list.Len() {
		return nil, fmt.Errorf("%q must be an array of strings, not %v", key, list)
	}
	return all, nil
}

func aliases(v value, namespace string) (all []string, err error) {
	written, err := stringsOf(v, "aliases")
	seen := map[string]bool{}
	for _, alias := range written {
		if alias = qualify(namespace, alias); !seen[alias] {
			seen[alias], all = true, append(all, alias)
		}
	}
	return all, err
}

func (n *node) setProps(v value) {
	reserved := []string{"default", "type", "name", "namespace", "doc", "aliases",
		"fields", "symbols", "size", "items", "values"}
	if n.kind != kindEnum {
		reserved = reserved[1:]
	}
	n.props = props(v, reserved...)
	n.logical = logicalOf(n, v)
}

// props returns the members that are not reserved.
func props(v value, reserved ...string) []value {
	return slices.DeleteFunc(jsontree.Distinct(v), func(m value) bool { return slices.Contains(reserved, m.Name()) })
}

// blankComments overwrites the comments that Java's parser allows with spaces.
func blankComments(text []byte) []byte {
	quoted := false
	for i := 0; i < len(text); i++ {
		size := 0
		switch rest := text[i:]; {
		case rest[0] == '"':
			quoted = !quoted
		case quoted && rest[0] == '\\':
			i++
		case quoted:
		case bytes.HasPrefix(rest, []byte("//")):
			if size = bytes.IndexAny(rest, "\r\n"); size < 0 {
				size = len(rest)
			}
		case bytes.HasPrefix(rest, []byte("/*")):
			comment, _, closed := bytes.Cut(rest[2:], []byte("*/"))
			if size = len("/**/") + len(comment); !closed {
				return text
			}
		}
		for j := range size {
			text[i+j] = ' '
		}
	}
	return text
}
