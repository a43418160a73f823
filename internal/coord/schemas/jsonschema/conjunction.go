package jsonschema

import (
	"encoding/binary"
	"slices"

	"chronik/internal/base/lists"
)

// conjunction stands for the values that all its parts accept, each part by its own keywords. The
// schemas in a part's field all (node.all) are parts too. Ignoring a part or a keyword only adds
// values, so a comparison may skip any part or keyword of a writer that it does not understand.
type conjunction struct {
	parts []*node
	types types
}

// and returns the conjunction of w, which may be nil, and nodes. Equal lists give the same pointer.
func (c *comparison) and(w *conjunction, nodes ...*node) *conjunction {
	result := &conjunction{types: typeAny}
	if w != nil {
		result.parts, result.types = slices.Clone(w.parts), w.types
	}
	for queue := slices.Clone(nodes); len(queue) > 0; queue = queue[1:] {
		c.spend(1 + len(result.parts)/32)
		if n := queue[0]; n != nil && n.isAlias() {
			queue = append(queue, n.all...)
		} else if n != nil && !slices.Contains(result.parts, n) {
			result.parts, result.types = append(result.parts, n), result.types&^n.excluded
			if queue = append(queue, n.all...); n.unevaluatedProperties != nil || n.unevaluatedItems != nil {
				queue = append(queue, c.closure(n))
			}
		}
	}
	return c.intern(result)
}

func (c *comparison) intern(w *conjunction) *conjunction {
	c.spend(len(w.parts) / 4)
	key := []byte{byte(w.types)}
	for _, n := range w.parts {
		if c.numbers[n] == 0 {
			c.numbers[n] = uint64(len(c.numbers) + 1)
		}
		key = binary.AppendUvarint(key, c.numbers[n])
	}
	if known := c.conjunctions[string(key)]; known != nil {
		return known
	}
	c.conjunctions[string(key)] = w
	return w
}

// only returns the values of w that have one of the types t.
func (c *comparison) only(w *conjunction, t types) *conjunction {
	return c.intern(&conjunction{parts: w.parts, types: w.types & t})
}

// each returns the conjunction of one schema from each part of w.
func (c *comparison) each(w *conjunction, pick func(*node) *node) *conjunction {
	nodes := lists.Map(w.parts, pick)
	return c.and(nil, nodes...)
}

func (c *comparison) property(w *conjunction, name string) *conjunction {
	var nodes []*node
	for _, n := range w.parts {
		nodes = append(nodes, n.property(name, &c.budget)...)
	}
	return c.and(nil, nodes...)
}

// some reports whether the function has returns true for any part of w.
func (c *comparison) some(w *conjunction, has func(*node) bool) bool {
	c.spend(1 + len(w.parts)/8)
	return slices.ContainsFunc(w.parts, has)
}

func (c *comparison) requires(w *conjunction, name string) bool {
	return c.some(w, func(n *node) bool {
		_, found := slices.BinarySearch(n.required, name)
		return found
	})
}

// choice says that a value matches one branch of a oneOf, and therefore no other.
type choice struct {
	union  *node
	branch int
}

// cases splits w at its first union. It returns nil if w has none.
func (c *comparison) cases(w *conjunction) []*conjunction {
	i := slices.IndexFunc(w.parts, func(n *node) bool { return n.branches != nil })
	if i < 0 || c.split[w] != nil {
		return c.split[w]
	}
	union := w.parts[i]
	rest := &conjunction{parts: slices.Delete(slices.Clone(w.parts), i, i+1), types: w.types}
	for j, branch := range union.branches {
		var marker *node
		if union.exactlyOne {
			marker = &node{}
			c.choices[marker] = choice{union, j}
		}
		c.split[w] = append(c.split[w], c.and(rest, branch, marker))
	}
	return c.split[w]
}

// values returns the values of w, if enum or const lists them.
func (c *comparison) values(w *conjunction) (values []any, listed bool) {
	i := slices.IndexFunc(w.parts, func(n *node) bool { return n.enum != nil })
	if i < 0 {
		return nil, false
	}
	for _, id := range sortedKeys(w.parts[i].enum) {
		if v := w.parts[i].enum[id]; c.accepts(w, v) {
			values = append(values, v)
		}
	}
	return values, true
}

func (c *comparison) accepts(w *conjunction, v any) bool {
	return w.types&typeOf(v) != 0 && !c.some(w, func(n *node) bool { return c.checkDecoded(n, v) != nil })
}

// closure expresses the unevaluatedProperties and unevaluatedItems of n as additionalProperties and
// items. It returns nil if the set of evaluated properties or items depends on the value.
func (c *comparison) closure(n *node) *node {
	if known, ok := c.closures[n]; ok {
		return known
	}
	c.closures[n] = nil
	closed := &node{
		properties: map[string]*node{}, additionalProperties: n.unevaluatedProperties, items: n.unevaluatedItems,
		signature: "closure", children: []*node{n},
	}
	anything := &node{}
	for queue := []*node{n}; len(queue) > 0; queue = queue[1:] {
		m := queue[0]
		c.spend(1 + len(m.all) + len(m.properties) + len(m.patternProperties) + len(m.prefixItems))
		if m.branches != nil || m.when != nil || len(m.dependentSchemas) > 0 || m.containsEvaluates {
			return nil
		}
		for name := range m.properties {
			closed.properties[name] = anything
		}
		for _, p := range m.patternProperties {
			closed.patternProperties = append(closed.patternProperties, patternProperty{p.pattern, anything})
		}
		for len(closed.prefixItems) < len(m.prefixItems) {
			closed.prefixItems = append(closed.prefixItems, anything)
		}
		if m.additionalProperties != nil || m != n && m.unevaluatedProperties != nil {
			closed.additionalProperties = nil
		}
		if m.items != nil || m != n && m.unevaluatedItems != nil {
			closed.items = nil
		}
		queue = append(queue, m.all...)
	}
	c.closures[n] = closed
	return closed
}

// same reports whether two schemas have the same keywords, apart from annotations, with their
// references resolved.
func (c *comparison) same(a, b *node) bool {
	if a == nil || b == nil || a.fingerprint != b.fingerprint || a.signature != b.signature {
		return a == b
	}
	assumed := map[[2]*node]bool{}
	if !c.sameIf(a, b, assumed) {
		return false
	}
	for pair := range assumed {
		c.sameness[pair] = true
	}
	return true
}

func (c *comparison) sameIf(a, b *node, assumed map[[2]*node]bool) bool {
	pair := [2]*node{a, b}
	if same, known := c.sameness[pair]; known || assumed[pair] {
		return same || !known
	}
	c.enter()
	defer c.leave()
	assumed[pair] = true
	same := a.signature == b.signature &&
		slices.EqualFunc(a.children, b.children, func(a, b *node) bool { return c.sameIf(a, b, assumed) })
	if !same {
		c.sameness[pair] = false
	}
	return same
}

// disjoint reports whether it can show that no value is in both a and b.
func (c *comparison) disjoint(a, b *conjunction) bool {
	common := a.types & b.types
	if common == 0 {
		return true
	}
	pair := [2]*conjunction{a, b}
	result, known := c.disjoints[pair]
	if !known {
		c.enter()
		defer c.leave()
		c.disjoints[pair] = false // a provisional answer, which ends the recursion in a cycle
		result = c.excludes(a, b, common) || c.excludes(b, a, common)
		c.disjoints[pair] = result
	}
	return result
}

func (c *comparison) excludes(a, b *conjunction, common types) bool {
	if values, listed := c.values(a); listed {
		return !slices.ContainsFunc(values, func(v any) bool { return c.accepts(b, v) })
	}
	for _, n := range a.parts {
		for _, name := range n.required {
			if common == typeObject && c.disjoint(c.property(a, name), c.property(b, name)) {
				return true
			}
		}
		for _, upper := range n.bounds {
			above := func(lower bound) bool {
				return lower.of == upper.of && lower.direction < 0 && !(upper.admits(lower.value) && lower.admits(upper.value))
			}
			if upper.direction > 0 && common&^upper.of == 0 &&
				c.some(b, func(m *node) bool { return slices.ContainsFunc(m.bounds, above) }) {
				return true
			}
		}
		if common == typeString && n.pattern != nil &&
			c.some(b, func(m *node) bool { return m.pattern != nil && m.pattern.excludes(n.pattern) }) {
			return true
		}
	}
	cases := c.cases(a)
	c.spend(len(cases))
	return cases != nil && !slices.ContainsFunc(cases, func(a *conjunction) bool { return !c.disjoint(a, b) })
}
