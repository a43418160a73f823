package avro

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// Canonical implements schema.Schema. The text is that of Java's Schema.toString, in which the
// types of references appear by name.
func (s *Schema) Canonical() string { return s.canonical }

// Normalized implements schema.Schema. It sorts properties, aliases and the members of defaults.
func (s *Schema) Normalized() string {
	return string(printer{normalize: true}.print(s.root, s.referenced))
}

// Identity implements schema.Schema. Java compares parsed schemas, so the order of properties never
// counts, nor whether a type is in the text or in a reference.
func (s *Schema) Identity() schema.Identity {
	text := string(printer{normalize: true}.print(s.root, nil))
	return schema.Identity{Plain: text, Normalized: text}
}

// Format implements schema.Schema. The format "resolved" needs no references.
func (s *Schema) Format(name string) (string, bool) {
	if name != "resolved" {
		return "", false
	}
	return string(printer{}.print(s.root, nil)), true
}

type printer struct {
	normalize bool
	essential bool // print only what the Avro library needs to decide validity and compatibility
	shallow   bool // named types within the root appear by name

	defined map[*node]bool
	out     []byte
}

// print returns the text of a type, without the definitions of the types in known.
func (p printer) print(root *node, known []*node) []byte {
	p.defined = map[*node]bool{}
	for _, n := range known {
		p.defined[n] = true
	}
	p.node(root, "")
	return p.out
}

func (p *printer) write(text string) { p.out = append(p.out, text...) }

func (p *printer) key(key string) {
	p.out = append(jsontree.AppendString(append(p.out, ','), key), ':')
}

func (p *printer) string(key, text string) {
	p.key(key)
	p.out = jsontree.AppendString(p.out, text)
}

func (p *printer) value(key string, v value) {
	if !v.Absent() {
		p.key(key)
		var style jsontree.Style
		if p.normalize {
			style.Order = strings.Compare
		}
		p.out = style.Append(p.out, v)
	}
}

func (p *printer) strings(key string, list []string) {
	p.key(key)
	p.write("[")
	for i, s := range list {
		p.out = jsontree.AppendString(jsontree.Comma(p.out, i), s)
	}
	p.write("]")
}

// relative returns how a full name is written within a namespace.
func relative(full, namespace string) string {
	if space, name := splitName(full); space == namespace && kindOf(name) == kindUndefined {
		return name
	}
	return full
}

func (p *printer) node(n *node, namespace string) {
	switch {
	case n.kind == kindUnion:
		p.write("[")
		for i, b := range n.branches {
			p.out = jsontree.Comma(p.out, i)
			p.node(b, namespace)
		}
		p.write("]")
	case n.name != "" && (p.defined[n] || p.shallow && len(p.defined) > 0):
		p.out = jsontree.AppendString(p.out, relative(n.name, namespace))
	case n.name != "":
		p.definition(n, namespace)
	case n.element == nil && len(n.props) == 0:
		p.out = jsontree.AppendString(p.out, n.kind.String())
	default:
		p.out = jsontree.AppendString(append(p.out, `{"type":`...), n.kind.String())
		if n.element != nil {
			p.key(n.elementKey())
			p.node(n.element, namespace)
		}
		p.props(n.props, n.logical)
		p.write("}")
	}
}

func (p *printer) definition(n *node, outer string) {
	p.defined[n] = true
	typ := n.kind.String()
	if n.isError && !p.normalize {
		typ = "error"
	}
	p.out = jsontree.AppendString(append(p.out, `{"type":`...), typ)
	namespace, name := splitName(n.name)
	p.string("name", name)
	if namespace != outer {
		p.string("namespace", namespace)
	}
	if !n.doc.Absent() && !p.essential && (n.doc.Text() != "" || !p.normalize) {
		p.value("doc", n.doc)
	}
	switch n.kind {
	case kindRecord:
		p.write(`,"fields":[`)
		taken := map[string]bool{}
		for i, f := range n.fields {
			if p.essential { // the library refuses aliases that are in use, and Java does not
				f.aliases = slices.DeleteFunc(slices.Clone(f.aliases), func(alias string) bool {
					_, isField := n.index[alias]
					repeated := taken[alias]
					taken[alias] = true
					return isField || repeated
				})
			}
			p.out = jsontree.Comma(p.out, i)
			p.field(&f, namespace)
		}
		p.write("]")
	case kindEnum:
		p.strings("symbols", n.symbols)
		p.value("default", n.defaultSymbol)
	case kindFixed:
		p.write(`,"size":` + strconv.Itoa(n.size))
	}
	p.props(n.props, n.logical)
	p.aliases(n.aliases, namespace)
	p.write("}")
}

func (p *printer) field(f *field, namespace string) {
	p.out = jsontree.AppendString(append(p.out, `{"name":`...), f.name)
	p.key("type")
	p.node(f.node, namespace)
	if !p.essential {
		p.value("doc", f.doc)
	}
	first := f.node
	if len(first.branches) > 0 {
		first = first.branches[0]
	}
	switch {
	case p.essential && !f.usable:
	case p.normalize && f.usable && f.written.Is(jsonscan.Number) &&
		(first.kind == kindFloat || first.kind == kindDouble):
		p.key("default")
		p.out = jsontree.AppendDouble(p.out, f.written.Text())
	default:
		p.value("default", f.written)
	}
	if f.order != "" {
		p.string("order", f.order)
	}
	p.aliases(f.aliases, "")
	p.props(f.props, logical{})
	p.write("}")
}

func (p *printer) aliases(aliases []string, namespace string) {
	if len(aliases) == 0 {
		return
	}
	aliases = slices.Clone(aliases)
	if p.normalize {
		slices.Sort(aliases)
	}
	for i, full := range aliases {
		if aliases[i] = relative(full, namespace); shortName(full) == full && namespace != "" {
			aliases[i] = "." + full
		}
	}
	p.strings("aliases", aliases)
}

func (p *printer) props(props []value, l logical) {
	if p.essential {
		return
	}
	if p.normalize {
		// A valid logical type comes first.
		rank := func(v value) int {
			switch {
			case l.name != "" && v.Name() == "logicalType":
				return 0
			case l.name == "decimal" && v.Name() == "precision":
				return 1
			case l.name == "decimal" && v.Name() == "scale" && l.scale != 0:
				return 2
			}
			return 3
		}
		props = slices.SortedFunc(slices.Values(props), func(a, b value) int {
			return cmp.Or(rank(a)-rank(b), cmp.Compare(a.Name(), b.Name()))
		})
	}
	for _, v := range props {
		p.value(v.Name(), v)
	}
}
