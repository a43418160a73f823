package jsonschema

import (
	"encoding/json"
	"slices"
	"strings"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/lists"
)

// node is a schema in a form that is the same for all drafts. A nil node accepts every value.
type node struct {
	excluded   types
	enum       map[string]any // the allowed values, keyed by their identity; also holds the value of const
	bounds     []bound
	multipleOf json.Number
	pattern    *pattern

	required              []string
	properties            map[string]*node
	patternProperties     []patternProperty
	additionalProperties  *node
	unevaluatedProperties *node
	propertyNames         *node
	dependentRequired     map[string][]string
	dependentSchemas      map[string]*node

	prefixItems              []*node
	items                    *node // the schema of the items after prefixItems
	unevaluatedItems         *node
	uniqueItems              bool
	contains                 *node
	minContains, maxContains int
	containsEvaluates        bool // contains marks items as evaluated, as it does since draft 2020-12

	// all holds the schemas that must all match: those of allOf, the targets of references, and one
	// extra node each for anyOf and oneOf. Only these extra nodes have branches, and they have no
	// other keywords.
	all                        []*node
	branches                   []*node
	exactlyOne                 bool
	not, when, then, otherwise *node

	hasDefault bool
	opaque     map[string]string // keywords that this package does not evaluate, but a reader's own validator may

	// Two nodes are the same if their signatures are equal and their children are the same.
	signature   string
	children    []*node
	fingerprint uint32 // a hash that quickly tells most unequal nodes apart
}

// isAlias reports whether n has no effect beside that of its $ref.
func (n *node) isAlias() bool { return n.signature == `"$ref"` && !n.hasDefault }

type patternProperty struct {
	pattern *pattern
	node    *node
}

// inPlace returns the schemas that apply to the same value as n.
func (n *node) inPlace() []*node {
	list := slices.Concat(n.all, n.branches, lists.Filter([]*node{n.not, n.when, n.then, n.otherwise}, func(m *node) bool { return m != nil }))
	for _, name := range sortedKeys(n.dependentSchemas) {
		list = append(list, n.dependentSchemas[name])
	}
	return list
}

// property returns the schemas that n itself has for a property.
func (n *node) property(name string, b *budget) []*node { return n.propertyIn(nil, name, b) }

// propertyIn is like property, and uses the memory of room if that is large enough.
func (n *node) propertyIn(room []*node, name string, b *budget) []*node {
	list := room[:0]
	b.spend(1 + len(name)/256)
	if m := n.properties[name]; m != nil {
		list = append(list, m)
	}
	for _, p := range n.patternProperties {
		if p.pattern.matches(name, b) {
			list = append(list, p.node)
		}
	}
	if len(list) == 0 && n.additionalProperties != nil {
		return append(list, n.additionalProperties)
	}
	return list
}

func (n *node) item(i int) *node {
	if i < len(n.prefixItems) {
		return n.prefixItems[i]
	}
	return n.items
}

// types is a set of the types of values.
type types uint8

const (
	typeNull types = 1 << iota
	typeBoolean
	typeObject
	typeArray
	typeString
	typeInteger
	typeFraction

	typeNumber = typeInteger | typeFraction
	typeAny    = typeFraction<<1 - 1
)

var typeNames = [...]struct {
	name  string
	types types
}{
	{"object", typeObject}, {"array", typeArray}, {"string", typeString}, {"number", typeNumber},
	{"integer", typeInteger}, {"number with a fraction", typeFraction}, {"boolean", typeBoolean}, {"null", typeNull},
}

func (t types) String() string {
	var names []string
	for _, n := range typeNames {
		if t&n.types == n.types {
			names, t = append(names, n.name), t&^n.types
		}
	}
	if names == nil {
		return "no value"
	}
	return strings.Join(names, " or ")
}

func typeOf(v any) types {
	switch v := v.(type) {
	case bool:
		return typeBoolean
	case map[string]any:
		return typeObject
	case []any:
		return typeArray
	case string:
		return typeString
	case json.Number:
		if hasFraction(v) {
			return typeFraction
		}
		return typeInteger
	}
	return typeNull
}

var typeOfKind = [...]types{
	jsonscan.Null: typeNull, jsonscan.Boolean: typeBoolean, jsonscan.Number: typeInteger, jsonscan.String: typeString,
	jsonscan.Array: typeArray, jsonscan.Object: typeObject,
}

// typeOfValue is like typeOf for a value in a tree.
func typeOfValue(v jsonscan.Value) types {
	if v.Is(jsonscan.Number) && hasFraction(json.Number(v.Raw())) {
		return typeFraction
	}
	return typeOfKind[v.Kind()]
}

// boundKind is a keyword that limits a number, or the size of another value.
type boundKind struct {
	keyword, rule string
	of            types
	direction     int // 1 for an upper bound, -1 for a lower one
	exclusive     bool
}

var boundKinds = [...]boundKind{
	{"minimum", "MINIMUM", typeNumber, -1, false},
	{"maximum", "MAXIMUM", typeNumber, 1, false},
	{"exclusiveMinimum", "EXCLUSIVE_MINIMUM", typeNumber, -1, true},
	{"exclusiveMaximum", "EXCLUSIVE_MAXIMUM", typeNumber, 1, true},
	{"minLength", "MIN_LENGTH", typeString, -1, false},
	{"maxLength", "MAX_LENGTH", typeString, 1, false},
	{"minItems", "MIN_ITEMS", typeArray, -1, false},
	{"maxItems", "MAX_ITEMS", typeArray, 1, false},
	{"minProperties", "MIN_PROPERTIES", typeObject, -1, false},
	{"maxProperties", "MAX_PROPERTIES", typeObject, 1, false},
}

type bound struct {
	boundKind
	text  json.Number
	value decimal
}

func (b bound) admits(d decimal) bool {
	beyond := d.compare(b.value) * b.direction
	return beyond < 0 || beyond == 0 && !b.exclusive
}

// implies reports whether every value that satisfies bound b also satisfies bound c.
func (b bound) implies(c bound) bool {
	return b.of == c.of && b.direction == c.direction && (c.admits(b.value) || b.exclusive && b.value == c.value)
}
