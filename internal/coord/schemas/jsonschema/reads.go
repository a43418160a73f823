package jsonschema

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/contain"
	"chronik/internal/coord/schemas/schema"
)

// Reads implements schema.Schema: s must accept every document that writer accepts. As in
// Confluent's registry, a property with a default may become required.
func (s *Schema) Reads(writer schema.Schema, o schema.Options) (_ []schema.Problem, err error) {
	defer contain.Recover(&err)
	defer catch(&err)
	w, ok := writer.(*Schema)
	if !ok {
		return nil, errors.New("a JSON Schema can only be compared with another JSON Schema")
	}
	c := comparison{
		budget: budget{task: "comparing the schemas", limit: schema.StepsMax}, options: o,
		reader: "the new schema", writer: "the earlier schema",
		results: map[question]*result{}, numbers: map[*node]uint64{}, conjunctions: map[string]*conjunction{},
		split: map[*conjunction][]*conjunction{}, choices: map[*node]choice{}, closures: map[*node]*node{},
		sameness: map[[2]*node]bool{}, disjoints: map[[2]*conjunction]bool{}, twins: map[[2]*node]int{},
	}
	if o.ReaderIsOld {
		c.reader, c.writer = c.writer, c.reader
	}
	return c.under("#", c.compare(c.and(nil, w.root), s.root)), nil
}

type problems = []schema.Problem

type comparison struct {
	budget
	options        schema.Options
	reader, writer string // the names of the two schemas in a Problem
	exact          bool   // neither leniency nor defaults apply, for example inside the keyword "not"

	results map[question]*result
	passed  []question // the pairs of writer and reader schemas found compatible so far, oldest first

	numbers      map[*node]uint64
	conjunctions map[string]*conjunction
	split        map[*conjunction][]*conjunction
	choices      map[*node]choice
	closures     map[*node]*node
	sameness     map[[2]*node]bool
	twins        map[[2]*node]int
	disjoints    map[[2]*conjunction]bool
}

type question struct {
	w     *conjunction
	r     *node
	exact bool
}

type result struct {
	problems problems
	asked    bool // the same pair was compared again, so other results may depend on this one
}

func (c *comparison) lenient() bool { return c.options.Lenient && !c.exact }

// problem describes a constraint that the reader demands and the writer does not guarantee.
func (c *comparison) problem(rule, path, demand, fix string) problems {
	detail := fmt.Sprintf("%s %s, so it refuses records that %s allows", c.reader, demand, c.writer)
	return problems{{Rule: rule, Path: path, Detail: detail, Fix: fix}}
}

// keyword returns the problem for a changed keyword. Its fix is to undo the change.
func (c *comparison) keyword(rule, keyword, demand string) problems {
	return c.problem(rule, "/"+escape(keyword), demand, keep(keyword))
}

func keep(what string) string { return "leave " + what + " as it is in the earlier schema" }

// fix returns the advice reader if the reader is the proposed schema, and otherwise the advice
// writer.
func (c *comparison) fix(reader, writer string) string {
	if c.options.ReaderIsOld {
		return writer
	}
	return reader
}

// under returns a copy of list with a prefix before the paths.
func (c *comparison) under(prefix string, list problems) problems {
	list = slices.Clone(list)
	for i := range list {
		list[i].Path = prefix + list[i].Path
		c.spend(1 + len(list[i].Path)/128)
	}
	return list
}

// add adds the problems that list does not have yet, up to the limit.
func add(list, more problems) problems {
	for _, p := range more {
		if len(list) < schema.ProblemsMax && !slices.Contains(list, p) {
			list = append(list, p)
		}
	}
	return list
}

// compare returns the reasons why r may refuse a value of w, with paths relative to r.
func (c *comparison) compare(w *conjunction, r *node) problems {
	c.enter()
	defer c.leave()
	if r == nil || w.types == 0 {
		return nil
	}
	if r.isAlias() {
		return c.compare(w, r.all[0])
	}
	q := question{w, r, c.exact}
	if known := c.results[q]; known != nil {
		known.asked = true
		return slices.Clip(known.problems)
	}
	// With a recursive schema the same pair of schemas comes up again for a nested value, and is
	// then assumed to pass. If it fails after all, the answers found in the meantime are discarded.
	answer, mark := &result{}, len(c.passed)
	c.results[q] = answer
	if answer.problems = c.decide(w, r); answer.problems == nil {
		c.passed = append(c.passed, q)
	} else if answer.asked {
		for _, void := range c.passed[mark:] {
			delete(c.results, void)
		}
		c.passed = c.passed[:mark]
	}
	return slices.Clip(answer.problems)
}

// within reports whether r accepts every value of w, without any exception.
func (c *comparison) within(w *conjunction, r *node) bool {
	defer func(before bool) { c.exact = before }(c.exact)
	c.exact = true
	return c.compare(w, r) == nil
}

func (c *comparison) decide(w *conjunction, r *node) (list problems) {
	if c.includes(w, r) {
		return nil
	}
	if values, listed := c.values(w); listed {
		return c.compareValues(w, values, r)
	}
	cases := c.cases(w)
	if r.branches == nil {
		if list = c.compareKeywords(w, r); list == nil || cases == nil {
			return list
		}
	} else if cases == nil {
		return c.compareUnion(w, r)
	}
	list = nil
	for _, one := range cases {
		list = add(list, c.compare(one, r))
	}
	return list
}

func (c *comparison) compareValues(w *conjunction, values []any, r *node) (list problems) {
	var present types
	for _, v := range values {
		present |= typeOf(v)
		f := c.checkDecoded(r, v)
		if f == nil {
			continue
		}
		rule := "ENUM_ARRAY_NARROWED"
		others, _ := c.values(c.and(nil, r))
		if r.excluded&typeOf(v) != 0 {
			rule = "TYPE_CHANGED"
		} else if slices.ContainsFunc(others, func(v any) bool { return !c.accepts(w, v) }) {
			rule = "ENUM_ARRAY_CHANGED"
		}
		value := fmt.Sprintf("%.60s", identity(v))
		return c.problem(rule, "", fmt.Sprintf("does not allow %s (%v)", value, f),
			c.fix("allow all earlier values, such as "+value, "list only values that were allowed, not "+value))
	}
	for _, n := range c.and(nil, r).parts {
		list = add(list, c.compareOpaque(c.only(w, present), n))
	}
	return list
}

// includes reports whether one of the schemas that w combines is the same as r.
func (c *comparison) includes(w *conjunction, r *node) bool {
	for r.isAlias() {
		c.spend(1)
		r = r.all[0]
	}
	return slices.ContainsFunc(w.parts, func(n *node) bool { return c.same(n, r) })
}

// compareUnion compares a writer without unions with anyOf or oneOf.
func (c *comparison) compareUnion(w *conjunction, r *node) problems {
	c.spend(len(r.branches) * len(w.parts) / 16)
	match := slices.IndexFunc(r.branches, func(branch *node) bool { return c.includes(w, branch) })
	if match < 0 {
		match = slices.IndexFunc(r.branches, func(branch *node) bool { return c.compare(w, branch) == nil })
	}
	if match >= 0 {
		return c.compareOverlap(w, r, match)
	}
	if w.types&(w.types-1) != 0 { // w allows several types, and each may match a different branch
		var list problems
		for t := typeNull; t <= typeFraction; t <<= 1 {
			list = add(list, c.compare(c.only(w, t), r))
		}
		return list
	}
	var closest problems
	for i, branch := range r.branches {
		if !c.disjoint(w, c.and(nil, branch)) {
			if list := c.compare(w, branch); closest == nil || len(list) < len(closest) {
				closest = c.under(fmt.Sprint("/", r.signature, "/", i), list)
			}
		}
	}
	rule, demand := "COMBINED_TYPE_SUBSCHEMAS_CHANGED", "has no branch for all values of type "
	if closest == nil {
		rule, demand = "SUM_TYPE_NARROWED", "lacks a branch of type "
	}
	t := w.types
	if t&typeNumber != 0 {
		t = typeNumber
	}
	return add(c.problem(rule, "/"+r.signature, demand+t.String(),
		c.fix("keep a branch for everything that the earlier schema allows", keep("the union"))), closest)
}

// compareOverlap checks that the values of w match no second branch of a oneOf.
func (c *comparison) compareOverlap(w *conjunction, r *node, match int) problems {
	if !r.exactlyOne || c.lenient() {
		return nil
	}
	for i, branch := range r.branches {
		if i == match || c.ruledOut(w, branch) {
			continue
		}
		return c.problem("COMBINED_TYPE_SUBSCHEMAS_CHANGED", "/oneOf",
			fmt.Sprintf("has the branches %d and %d of oneOf, which one value may both match", min(i, match), max(i, match)),
			c.fix("use anyOf instead of oneOf", keep("oneOf"))+", or set compatibilityPolicy to LENIENT")
	}
	return nil
}

// ruledOut reports whether no value of w matches a branch of the reader.
func (c *comparison) ruledOut(w *conjunction, branch *node) bool {
	for _, n := range w.parts {
		if chosen, ok := c.choices[n]; ok {
			if twin := c.twin(chosen.union, branch); twin >= 0 && twin != chosen.branch {
				return true
			}
		}
	}
	return c.disjoint(w, c.and(nil, branch)) || c.some(w, func(n *node) bool {
		chosen, ok := c.choices[n]
		for i := 0; ok && i < len(chosen.union.branches); i++ {
			if i != chosen.branch && c.within(c.and(nil, branch), chosen.union.branches[i]) {
				return true
			}
		}
		return false
	})
}

// twin returns the index of the same branch in the writer's union, or -1.
func (c *comparison) twin(union, branch *node) int {
	i, known := c.twins[[2]*node{union, branch}]
	if !known {
		c.spend(len(union.branches) / 16)
		i = slices.IndexFunc(union.branches, func(n *node) bool { return c.same(n, branch) })
		c.twins[[2]*node{union, branch}] = i
	}
	return i
}

func (c *comparison) compareKeywords(w *conjunction, r *node) (list problems) {
	if lost := w.types & r.excluded; lost != 0 {
		rule := "TYPE_CHANGED"
		if lost == typeFraction && r.excluded&typeInteger == 0 {
			rule = "TYPE_NARROWED"
		} else if lost != w.types && w.types != typeAny {
			rule = "SUM_TYPE_NARROWED"
		}
		return c.problem(rule, "", fmt.Sprintf("allows %v, but not %v", typeAny&^r.excluded, lost), keep("the type"))
	}
	if r.enum != nil && !c.enumerates(w, r) {
		list = c.keyword("ENUM_ARRAY_NARROWED", "enum", "allows only listed values")
	}
	list = add(list, c.compareBounds(w, r))
	list = add(list, c.compareOpaque(w, r))
	if w.types&typeObject != 0 {
		list = add(list, c.compareObject(w, r))
	}
	if w.types&typeArray != 0 {
		list = add(list, c.compareArray(w, r))
	}
	for _, m := range r.all {
		list = add(list, c.compare(w, m))
	}
	if r.unevaluatedProperties != nil && w.types&typeObject != 0 || r.unevaluatedItems != nil && w.types&typeArray != 0 {
		list = add(list, c.compareUnevaluated(w, r))
	}
	return add(list, c.compareConditions(w, r))
}

// enumerates reports whether the enum of r lists all values of the types of w.
func (c *comparison) enumerates(w *conjunction, r *node) bool {
	return w.types&^(typeNull|typeBoolean) == 0 && !slices.ContainsFunc([]any{nil, true, false}, func(v any) bool {
		return c.accepts(w, v) && c.checkDecoded(r, v) != nil
	})
}

func (c *comparison) compareUnevaluated(w *conjunction, r *node) problems {
	if closed := c.closure(r); closed != nil {
		return c.compare(w, closed)
	}
	rule, keyword := "UNEVALUATED_ITEMS_NARROWED", "unevaluatedItems"
	if r.unevaluatedProperties != nil {
		if c.lenient() && r.unevaluatedItems == nil {
			return nil
		}
		rule, keyword = "UNEVALUATED_PROPERTIES_NARROWED", "unevaluatedProperties"
	}
	return c.problem(rule, "/"+keyword, "has "+keyword+" beside a union or condition, where no change can be shown to be safe",
		c.fix("remove "+keyword, keep("this schema")))
}

func (c *comparison) compareOpaque(w *conjunction, r *node) (list problems) {
	for _, key := range sortedKeys(r.opaque) {
		if c.lenient() || w.types == 0 || key == "format" && w.types&typeString == 0 ||
			c.some(w, func(n *node) bool { return n.opaque[key] == r.opaque[key] }) {
			continue
		}
		list = add(list, problems{{
			Rule: "KEYWORD_CHANGED", Path: "/" + escape(key),
			Detail: fmt.Sprintf("%s has %.60q: %.60s and %s does not; a consumer that validates it may refuse records",
				c.reader, key, r.opaque[key], c.writer),
			Fix: keep(key) + ", or set compatibilityPolicy to LENIENT",
		}})
	}
	return list
}

func (c *comparison) bounded(w *conjunction, b bound) bool {
	return b.of != typeNumber && b.direction < 0 && b.value.sign == 0 || c.some(w, func(n *node) bool {
		return slices.ContainsFunc(n.bounds, func(own bound) bool { return own.implies(b) })
	})
}

func (c *comparison) compareBounds(w *conjunction, r *node) (list problems) {
	for _, b := range r.bounds {
		if w.types&b.of == 0 || c.bounded(w, b) {
			continue
		}
		change := "_INCREASED"
		if !c.some(w, func(n *node) bool {
			return slices.ContainsFunc(n.bounds, func(own bound) bool { return own.keyword == b.keyword })
		}) {
			change = "_ADDED"
		} else if b.direction > 0 {
			change = "_DECREASED"
		}
		list = add(list, c.keyword(b.rule+change, b.keyword, fmt.Sprintf("has %s %.40s", b.keyword, b.text)))
	}
	if r.multipleOf != "" && w.types&typeNumber != 0 {
		list = add(list, c.compareMultiple(w, r))
	}
	if r.pattern != nil && w.types&typeString != 0 &&
		!c.some(w, func(n *node) bool { return n.pattern != nil && n.pattern.text == r.pattern.text }) {
		rule := "PATTERN_ADDED"
		if c.some(w, func(n *node) bool { return n.pattern != nil }) {
			rule = "PATTERN_CHANGED"
		}
		list = add(list, c.keyword(rule, "pattern", fmt.Sprintf("has the pattern %.100q", r.pattern.text)))
	}
	return list
}

func (c *comparison) compareMultiple(w *conjunction, r *node) problems {
	divisor, rule := toDecimal(r.multipleOf), ""
	if w.types&typeFraction == 0 && fromInt(1).multipleOf(divisor, &c.budget) {
		return nil
	}
	for _, n := range w.parts {
		if n.multipleOf == "" {
			continue
		}
		own := toDecimal(n.multipleOf)
		if own.multipleOf(divisor, &c.budget) {
			return nil
		}
		if rule = "MULTIPLE_OF_CHANGED"; divisor.multipleOf(own, &c.budget) {
			rule = "MULTIPLE_OF_EXPANDED"
		}
	}
	return c.keyword(cmp.Or(rule, "MULTIPLE_OF_ADDED"), "multipleOf", fmt.Sprintf("has multipleOf %.40s", r.multipleOf))
}

func (c *comparison) compareConditions(w *conjunction, r *node) (list problems) {
	if r.not != nil && !c.disjoint(w, c.and(nil, r.not)) &&
		!c.some(w, func(n *node) bool { return n.not != nil && c.within(c.and(nil, r.not), n.not) }) {
		list = c.keyword("NOT_TYPE_EXTENDED", "not", "excludes more values with not")
	}
	if r.when == nil {
		return list
	}
	matching, others := c.and(w, r.when), w
	for _, n := range w.parts {
		if c.same(n.when, r.when) {
			matching, others = c.and(matching, n.then), c.and(others, n.otherwise)
		}
	}
	if !c.disjoint(w, c.and(nil, r.when)) {
		list = add(list, c.under("/then", c.compare(matching, r.then)))
	}
	if r.otherwise != nil && !c.within(w, r.when) {
		list = add(list, c.under("/else", c.compare(others, r.otherwise)))
	}
	return list
}
