package avro

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/avro"

	"chronik/internal/base/contain"
	"chronik/internal/base/lists"
	"chronik/internal/coord/schemas/schema"
)

// Reads implements schema.Schema with the schema resolution of Avro's specification. As in Java,
// the precision of a decimal may change, which leaves the meaning of its bytes alone.
func (s *Schema) Reads(writer schema.Schema, o schema.Options) (_ []schema.Problem, err error) {
	defer contain.Recover(&err)
	w, ok := writer.(*Schema)
	if !ok {
		return nil, errors.New("an Avro schema can only be compared with another Avro schema")
	}
	c := comparison{forward: o.ReaderIsOld, seen: map[[2]*node]bool{}, path: []string{shortName(s.root.typeName())}}
	c.compare(s.root, w.root)
	if c.steps > schema.StepsMax {
		return nil, schema.Limit("comparing the schemas takes more than %d steps", schema.StepsMax)
	}
	if len(c.problems) > 0 {
		return c.problems, nil
	}
	err = avro.CheckCompatibility(w.library, s.library)
	if e, ok := errors.AsType[*avro.CompatibilityError](err); ok {
		fix := "keep the names, aliases and types that the earlier schema has there"
		return []schema.Problem{{Rule: "TYPE_MISMATCH", Path: e.Path, Detail: e.Detail, Fix: fix}}, nil
	}
	return nil, err
}

type comparison struct {
	forward  bool // the writer is the proposed schema
	seen     map[[2]*node]bool
	path     []string
	steps    int
	problems []schema.Problem
}

func (c *comparison) report(rule, detail, fix string) {
	if len(c.problems) < schema.ProblemsMax {
		c.problems = append(c.problems, schema.Problem{Rule: rule, Path: strings.Join(c.path, ""), Detail: detail, Fix: fix})
	}
}

// versions takes the reader's and the writer's type, and returns them in the order earlier version,
// proposed version.
func (c *comparison) versions(r, w *node) (earlier, proposed *node) {
	if c.forward {
		return r, w
	}
	return w, r
}

// consequence describes which clients a change breaks.
func (c *comparison) consequence() string {
	if c.forward {
		return "consumers with the earlier schema cannot read new records"
	}
	return "consumers with the new schema cannot read earlier records"
}

func (c *comparison) done() bool {
	return c.steps > schema.StepsMax || len(c.problems) >= schema.ProblemsMax
}

func (c *comparison) within(step string, r, w *node) {
	c.path = append(c.path, step)
	c.compare(r, w)
	c.path = c.path[:len(c.path)-1]
}

func (c *comparison) compare(r, w *node) {
	// Depth counts too, so that two long cycles of types cannot exhaust the stack.
	if c.steps += 1 + len(c.path)/schema.NestingMax; c.done() || c.seen[[2]*node{r, w}] {
		return
	}
	if r.name != "" && w.name != "" {
		c.seen[[2]*node{r, w}] = true
	}
	earlier, proposed := c.versions(r, w)
	switch {
	case r.kind == kindUnion || w.kind == kindUnion:
		c.unions(r, w)
	case r.kind != w.kind && !promotes(w.kind, r.kind), misreads(r, w):
		c.report("TYPE_MISMATCH", fmt.Sprintf("the type changed from %v to %v, so %s", earlier, proposed, c.consequence()),
			fmt.Sprintf("keep the type %v", earlier))
	case r.element != nil:
		c.within("[]", r.element, w.element)
	case r.name != "":
		c.named(r, w)
	}
}

// misreads reports whether reader r would decode a value of writer w but misinterpret it. A reader
// applies its own logical type, so it may take a time in milliseconds for one in microseconds.
// Adding or removing a logical type is harmless, except for a change between decimal and string.
func misreads(r, w *node) bool {
	a, b := r.meaning(), w.meaning()
	if a != "" && b != "" {
		return a != b || r.logical.scale != w.logical.scale
	}
	return r.kind != w.kind && strings.HasSuffix(a+b, "decimal")
}

// meaning returns the name of the logical type. It also recognizes big-decimal, which is otherwise
// treated as plain bytes.
func (n *node) meaning() string {
	const big = "big-decimal"
	isBig := func(v value) bool { return v.Name() == "logicalType" && v.Text() == big }
	if n.kind == kindBytes && slices.ContainsFunc(n.props, isBig) {
		return big
	}
	return n.logical.name
}

func promotes(from, to kind) bool {
	return from >= kindInt && from < to && to <= kindDouble ||
		from == kindString && to == kindBytes || from == kindBytes && to == kindString
}

func (c *comparison) unions(r, w *node) {
	readers, writers := r.branches, w.branches
	if r.kind != kindUnion {
		readers = []*node{r}
	}
	if w.kind != kindUnion {
		writers = []*node{w}
	}
	for _, b := range writers {
		if c.done() {
			return
		}
		match := c.branch(readers, b)
		if match != nil {
			c.compare(match, b)
			continue
		}
		rule := "MISSING_UNION_BRANCH"
		if r.kind != kindUnion {
			rule = "TYPE_MISMATCH"
		}
		switch {
		case !c.forward:
			c.report(rule, fmt.Sprintf("the type %v no longer includes %v, so %s", r, b, c.consequence()),
				fmt.Sprintf("use a union that includes %v", b))
		case w.kind == kindUnion && len(writers) > 1:
			c.report(rule, fmt.Sprintf("the earlier type %v does not include %v, so %s", r, b, c.consequence()),
				fmt.Sprintf("remove %v from the union", b))
		default:
			c.report(rule, fmt.Sprintf("the type changed from %v to %v, so %s", r, b, c.consequence()),
				fmt.Sprintf("keep the type %v", r))
		}
	}
}

// branch returns the reader's branch for a writer's type: the same type, a named type that matches,
// or a type to which the writer's is promoted.
func (c *comparison) branch(readers []*node, w *node) *node {
	var similar, promoted *node
	for _, r := range readers {
		c.steps += 1 + len(r.aliases)
		switch {
		case r.kind == w.kind && r.name == w.name:
			return r
		case r.kind == w.kind && similar == nil && namesMatch(r, w):
			similar = r
		case promoted == nil && promotes(w.kind, r.kind):
			promoted = r
		}
	}
	return cmp.Or(similar, promoted)
}

func namesMatch(r, w *node) bool {
	return shortName(r.name) == shortName(w.name) || slices.Contains(r.aliases, w.name)
}

func (c *comparison) named(r, w *node) {
	earlier, proposed := c.versions(r, w)
	c.steps += len(r.aliases) + len(w.symbols)
	if !namesMatch(r, w) {
		fix := fmt.Sprintf("keep the name %s", earlier.name)
		if alias := earlier.name; !c.forward {
			if shortName(alias) == alias && shortName(proposed.name) != proposed.name {
				alias = "." + alias
			}
			fix += fmt.Sprintf(`, or add "aliases": [%q]`, alias)
		}
		c.report("NAME_MISMATCH", fmt.Sprintf("the %v %s is now named %s, so %s", r.kind, earlier.name, proposed.name,
			c.consequence()), fix)
	}
	if r.size != w.size {
		c.report("FIXED_SIZE_MISMATCH", fmt.Sprintf("the size changed from %d to %d, so %s", earlier.size, proposed.size,
			c.consequence()), fmt.Sprintf(`keep "size": %d`, earlier.size))
	}
	c.symbols(r, w)
	for i := 0; i < len(r.fields) && !c.done(); i++ {
		c.field(&r.fields[i], w)
	}
}

func (c *comparison) symbols(r, w *node) {
	var missing []string
	for _, symbol := range w.symbols {
		if _, ok := r.index[symbol]; !ok && r.defaultSymbol.Absent() {
			missing = append(missing, symbol)
		}
	}
	switch list := strings.Join(missing, ", "); {
	case len(missing) == 0:
	case c.forward:
		c.report("MISSING_ENUM_SYMBOLS", fmt.Sprintf("the symbols %s were added to an enum that had no default, so %s",
			list, c.consequence()), "remove the symbols "+list)
	default:
		c.report("MISSING_ENUM_SYMBOLS", fmt.Sprintf("the symbols %s were removed from an enum without a default, so %s",
			list, c.consequence()), fmt.Sprintf(`keep the symbols %s, or give the enum a "default"`, list))
	}
}

func (c *comparison) field(f *field, w *node) {
	c.steps += 1 + len(f.aliases)
	i, ok := w.index[f.name]
	for j := 0; !ok && j < len(f.aliases); j++ {
		i, ok = w.index[f.aliases[j]]
	}
	if ok {
		c.within("."+f.name, f.node, w.fields[i].node)
		return
	}
	if f.usable {
		return
	}
	const rule = "READER_FIELD_MISSING_DEFAULT_VALUE"
	c.path = append(c.path, "."+f.name)
	lacking := "default"
	if !f.written.Absent() {
		lacking = fmt.Sprintf("default of its type (%v is none)", f.written)
	}
	if c.forward {
		c.report(rule, fmt.Sprintf("the field %s was removed and had no %s, so %s", f.name, lacking, c.consequence()),
			fmt.Sprintf("keep the field %s with the type %v", f.name, f.node))
	} else {
		c.report(rule, fmt.Sprintf("the field %s was added without a %s, so %s", f.name, lacking, c.consequence()),
			suggestDefault(f.node))
	}
	c.path = c.path[:len(c.path)-1]
}

func suggestDefault(n *node) string {
	first := n
	if len(n.branches) > 0 {
		first = n.branches[0]
	}
	example := ""
	switch first.kind {
	case kindNull:
		example = "null"
	case kindBoolean:
		example = "false"
	case kindInt, kindLong, kindFloat, kindDouble:
		example = "0"
	case kindBytes, kindString:
		example = `""`
	case kindArray:
		example = "[]"
	case kindMap:
		example = "{}"
	case kindEnum:
		if len(first.symbols) > 0 {
			example = `"` + first.symbols[0] + `"`
		}
	}
	if example == "" {
		return `make the type a union that begins with "null", and add "default": null`
	}
	return `give the field a default, such as "default": ` + example
}

// String describes the type in a message.
func (n *node) String() string {
	switch {
	case n.kind == kindUnion:
		names := lists.Map(n.branches[:min(len(n.branches), 10)], (*node).String)
		if len(names) < len(n.branches) {
			names = append(names, "...")
		}
		return "[" + strings.Join(names, ", ") + "]"
	case n.element != nil:
		return fmt.Sprintf("%v<%v>", n.kind, n.element)
	case n.logical.name == "decimal":
		return fmt.Sprintf("%s (decimal with precision %d and scale %d)", n.typeName(), n.logical.precision, n.logical.scale)
	case n.meaning() != "":
		return fmt.Sprintf("%s (%s)", n.typeName(), n.meaning())
	}
	return n.typeName()
}
