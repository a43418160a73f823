package jsonschema

import "slices"

// Outline is the one type, apart from null, that a schema gives to a value. It is nil for a value
// that can have several. Like [Schema.Field], it ignores conditions and patterns of names.
type Outline struct {
	Type       string     // as the keyword type has it
	Items      *Outline   // of an array
	Properties []Property // of an object, sorted by name
	Values     *Outline   // of an object that names no properties
}

// Property is a property that a schema names.
type Property struct {
	Name    string
	Outline *Outline
}

// The bounds of an outline, because references can multiply the ways to a node. Values beyond them
// have no outline.
const (
	outlineDepthMax = 12
	outlineStepsMax = 100_000
)

// Properties returns the properties of the schema's objects, including those that only some
// branches of oneOf or anyOf name.
func (s *Schema) Properties() []Property {
	var w outlineWalk
	w.open = [][]*node{w.expand(nil, s.root)}
	return w.properties(w.open[0])
}

type outlineWalk struct {
	steps int
	open  [][]*node // the schemas of each value that contains the current one
}

// expand appends n and the schemas that it combines.
func (w *outlineWalk) expand(all []*node, n *node) []*node {
	w.steps += 1 + len(all)/100
	if n == nil || w.steps > outlineStepsMax || slices.Contains(all, n) {
		return all
	}
	all = append(all, n)
	for _, m := range slices.Concat(n.all, n.branches) {
		all = w.expand(all, m)
	}
	return all
}

// outline returns the outline of a value that is described in several places. Those that allow any
// type have no say.
func (w *outlineWalk) outline(places []*node) *Outline {
	var allowed types
	var all []*node
	for _, n := range places {
		if w.steps > outlineStepsMax {
			return nil
		}
		var walk fieldWalk
		if t := walk.types(n, nil); t != typeAny {
			allowed |= t
		}
		w.steps += walk.steps
		all = w.expand(all, n)
	}
	switch allowed &^= typeNull; allowed {
	case typeBoolean, typeString, typeInteger, typeNumber:
		return &Outline{Type: allowed.String()}
	case typeFraction:
		return &Outline{Type: typeNumber.String()}
	case typeArray, typeObject:
		return w.nested(allowed, all)
	}
	return nil
}

func (w *outlineWalk) nested(t types, all []*node) *Outline {
	if len(w.open) > outlineDepthMax || slices.ContainsFunc(all, w.recurs) {
		return nil
	}
	w.open = append(w.open, all)
	defer func() { w.open = w.open[:len(w.open)-1] }()
	o := &Outline{Type: t.String()}
	var inner []*node
	if t == typeArray {
		for _, n := range all {
			inner = append(append(inner, n.prefixItems...), n.items)
		}
		o.Items = w.outline(inner)
		return o
	}
	o.Properties = w.properties(all)
	for _, n := range all {
		if len(n.properties)+len(n.patternProperties) > 0 {
			return o
		}
		inner = append(inner, n.additionalProperties)
	}
	o.Values = w.outline(inner)
	return o
}

// recurs reports whether a schema with inner values also describes a value around the current one.
func (w *outlineWalk) recurs(n *node) bool {
	nests := len(n.properties) > 0 || n.items != nil || n.additionalProperties != nil
	return nests && slices.ContainsFunc(w.open, func(outer []*node) bool { return slices.Contains(outer, n) })
}

func (w *outlineWalk) properties(all []*node) (properties []Property) {
	places := map[string][]*node{}
	for _, n := range all {
		w.steps += len(n.properties)
		for name, m := range n.properties {
			places[name] = append(places[name], m)
		}
	}
	for _, name := range sortedKeys(places) {
		properties = append(properties, Property{name, w.outline(places[name])})
	}
	return properties
}
