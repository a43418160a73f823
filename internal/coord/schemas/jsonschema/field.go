package jsonschema

import (
	"slices"

	"chronik/internal/coord/schemas/schema"
)

// Memory implements schema.Typed.
func (s *Schema) Memory() *schema.Memory { return s.memory }

// Until implements schema.Schema.
func (s *Schema) Until(done <-chan struct{}) schema.Schema {
	same := *s
	same.memory = s.memory.Until(done)
	return &same
}

// Field implements schema.Typed. It ignores conditions and patterns of names, which only Check
// applies.
func (s *Schema) Field(path []string, _ string) schema.Field {
	var w fieldWalk
	allowed := w.types(s.root, path)
	if allowed == typeAny || allowed == 0 {
		return schema.Field{}
	}
	return schema.Field{
		Text: allowed&typeString != 0, Number: allowed&typeNumber != 0, Boolean: allowed&typeBoolean != 0,
		Null: allowed&typeNull != 0, Nested: allowed&(typeObject|typeArray) != 0, Optional: !w.required,
		Fraction: allowed&typeFraction != 0,
	}
}

// fieldStepsMax bounds a walk, because references can multiply the ways to a node.
const fieldStepsMax = 10_000

type fieldWalk struct {
	steps    int
	required bool
}

// types returns the types that n allows for the field at path.
func (w *fieldWalk) types(n *node, path []string) types {
	w.steps++
	if n == nil || w.steps > fieldStepsMax {
		return typeAny
	}
	allowed := w.ownTypes(n, path)
	for _, m := range n.all {
		allowed &= w.types(m, path)
	}
	if len(n.branches) == 0 {
		return allowed
	}
	var some types
	for _, m := range n.branches {
		some |= w.types(m, path)
	}
	return allowed & some
}

func (w *fieldWalk) ownTypes(n *node, path []string) types {
	if len(path) == 0 {
		return n.enumKinds() &^ n.excluded
	}
	if n.excluded&typeObject != 0 {
		return 0
	}
	w.required = w.required || len(path) == 1 && slices.Contains(n.required, path[0])
	if property, ok := n.properties[path[0]]; ok {
		return w.types(property, path[1:])
	}
	return w.types(n.additionalProperties, path[1:])
}

// enumKinds returns the types of the values of enum, or all types if n has none.
func (n *node) enumKinds() (all types) {
	if n.enum == nil {
		return typeAny
	}
	for _, v := range n.enum {
		all |= typeOf(v)
	}
	return all
}
