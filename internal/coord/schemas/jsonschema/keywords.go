package jsonschema

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"

	"chronik/internal/coord/schemas/jsontree"
)

const noMaxContains = math.MaxInt32

// pending is a node while it is being parsed.
type pending struct {
	*node
	parser     *parser
	resource   *resource
	at         *place
	object     map[string]any
	references []string // the reference keywords, which link resolves later
	text       []byte   // the keywords as text, which becomes node.signature
	err        error
}

// isAnnotation reports whether a keyword has no effect on validation in any draft. The
// specification says to ignore unknown keywords.
func isAnnotation(keyword string) bool {
	switch keyword {
	case "$ref", "allOf", "anyOf", "oneOf", "not", "dependencies", "type", "enum", "multipleOf", "pattern", "format",
		"properties", "patternProperties", "additionalProperties", "required", "items", "additionalItems", "uniqueItems",
		"divisibleBy", "disallow", "extends": // the last three are of draft 3
		return false
	}
	return firstDraft(keyword) == 4 && boundIndex(keyword) < 0
}

func boundIndex(keyword string) int {
	return slices.IndexFunc(boundKinds[:], func(k boundKind) bool { return k.keyword == keyword })
}

// firstDraft returns the draft that introduced a keyword.
func firstDraft(keyword string) int {
	switch keyword {
	case "const", "contains", "propertyNames":
		return 6
	case "if", "then", "else":
		return 7
	case "dependentRequired", "dependentSchemas", "unevaluatedProperties", "unevaluatedItems",
		"minContains", "maxContains", "$recursiveRef":
		return 2019
	case "prefixItems", "$dynamicRef":
		return 2020
	}
	return 4
}

func (d *pending) keywords() {
	_, d.hasDefault = d.object["default"]
	d.minContains, d.maxContains = 1, noMaxContains
	_, onlyRef := d.object["$ref"]
	onlyRef = onlyRef && d.resource.draft < 2019
	for _, key := range sortedKeys(d.object) {
		v := d.object[key]
		if definitions, ok := v.(map[string]any); ok && (key == "definitions" || key == "$defs") {
			for _, name := range sortedKeys(definitions) {
				d.parser.read(definitions[name], d.resource, &place{d.at, key + "/" + escape(name)})
			}
		}
		if isAnnotation(key) || onlyRef && key != "$ref" {
			continue
		}
		d.text = jsontree.AppendString(d.text, key)
		if d.resource.draft >= firstDraft(key) && (d.applicator(key, v) || d.structure(key, v)) {
			continue
		}
		d.text = append(d.text, identity(v)...)
		if d.resource.draft < firstDraft(key) || !d.assertion(key, v) {
			if d.text = append(d.text, '?'); d.opaque == nil {
				d.opaque = map[string]string{}
			}
			d.opaque[key] = identity(v)
		}
	}
	d.signature, d.text = string(d.text), nil
}

func (d *pending) invalid(key, want string) {
	if d.err == nil {
		d.err = invalidError{&place{d.at, key}, want}
	}
}

// invalidError builds its text only when asked, since most such errors are never reported.
type invalidError struct {
	at   *place
	want string
}

func (e invalidError) Error() string { return fmt.Sprintf("%v must be %s", e.at, e.want) }

func (d *pending) child(step string, v any) *node {
	n := d.parser.read(v, d.resource, &place{d.at, step})
	d.children, d.text = append(d.children, n), jsontree.AppendString(d.text, step)
	return n
}

func (d *pending) list(key string, v any) (nodes []*node) {
	items, ok := v.([]any)
	if !ok {
		d.invalid(key, "an array of schemas")
	}
	for i, item := range items {
		nodes = append(nodes, d.child(fmt.Sprint(key, "/", i), item))
	}
	return nodes
}

func (d *pending) members(key string, v any, each func(name, step string, v any)) {
	object, ok := v.(map[string]any)
	if !ok {
		d.invalid(key, "an object")
	}
	for _, name := range sortedKeys(object) {
		each(name, key+"/"+escape(name), object[name])
	}
}

func (d *pending) strings(key string, v any) (list []string) {
	items, ok := v.([]any)
	for _, item := range items {
		s, isString := item.(string)
		list, ok = append(list, s), ok && isString
	}
	if !ok {
		d.invalid(key, "an array of strings")
	}
	slices.Sort(list)
	return slices.Compact(list)
}

func (d *pending) regexp(key string, v any) *pattern {
	text, ok := v.(string)
	p, err := d.parser.pattern(text)
	if !ok {
		d.invalid(key, "a string")
	} else if err != nil {
		d.invalid(key, fmt.Sprintf("a regular expression: %.200v", err))
	}
	return p
}

// applicator reads a keyword whose schemas apply to the value itself.
func (d *pending) applicator(key string, v any) bool {
	switch key {
	case "$ref", "$dynamicRef", "$recursiveRef":
		if _, ok := v.(string); !ok {
			d.invalid(key, "a string")
		}
		d.references = append(d.references, key)
	case "allOf":
		d.all = append(d.all, d.list(key, v)...)
	case "anyOf", "oneOf":
		branches := d.list(key, v)
		if len(branches) == 0 {
			d.invalid(key, "an array of at least one schema")
		}
		union := &node{branches: branches, exactlyOne: key == "oneOf" && !isConnectUnion(v), signature: key, children: branches}
		d.all, d.parser.pending[union] = append(d.all, union), &pending{at: d.at}
	case "not":
		d.not = d.child(key, v)
	case "if":
		d.when = d.child(key, v)
	case "then":
		d.then = d.child(key, v)
	case "else":
		d.otherwise = d.child(key, v)
	case "dependencies", "dependentRequired", "dependentSchemas":
		if d.dependentRequired == nil {
			d.dependentRequired, d.dependentSchemas = map[string][]string{}, map[string]*node{}
		}
		d.members(key, v, func(name, step string, v any) {
			if _, isList := v.([]any); key == "dependentRequired" || isList && key == "dependencies" {
				d.dependentRequired[name] = append(d.dependentRequired[name], d.strings(step, v)...)
				d.text = append(jsontree.AppendString(d.text, step), identity(v)...)
			} else if n := d.child(step, v); d.dependentSchemas[name] == nil {
				d.dependentSchemas[name] = n
			} else {
				d.invalid(step, "in only one of dependencies and dependentSchemas")
			}
		})
	default:
		return false
	}
	return true
}

// isConnectUnion reports whether Kafka Connect's converter has made the branches of a oneOf from
// the members of a union. A value of such a union can match several branches, such as integer and
// number.
func isConnectUnion(branches any) bool {
	list, _ := branches.([]any)
	return slices.ContainsFunc(list, func(branch any) bool {
		object, _ := branch.(map[string]any)
		return object["connect.index"] != nil
	})
}

// structure reads a keyword whose schemas apply to properties or items.
func (d *pending) structure(key string, v any) bool {
	switch key {
	case "properties":
		d.properties = map[string]*node{}
		d.members(key, v, func(name, step string, v any) { d.properties[name] = d.child(step, v) })
	case "patternProperties":
		d.members(key, v, func(name, step string, v any) {
			d.patternProperties = append(d.patternProperties, patternProperty{d.regexp(step, name), d.child(step, v)})
		})
	case "additionalProperties":
		d.additionalProperties = d.child(key, v)
	case "unevaluatedProperties":
		d.unevaluatedProperties = d.child(key, v)
	case "propertyNames":
		d.propertyNames = d.child(key, v)
	case "prefixItems":
		d.prefixItems = d.list(key, v)
	case "items":
		if _, tuple := v.([]any); !tuple {
			d.items = d.child(key, v)
		} else if d.prefixItems = d.list(key, v); d.resource.draft >= 2020 {
			d.invalid(key, "one schema in draft 2020-12; a tuple uses prefixItems")
		}
	case "additionalItems":
		if _, tuple := d.object["items"].([]any); tuple {
			d.items = d.child(key, v)
		}
	case "unevaluatedItems":
		d.unevaluatedItems = d.child(key, v)
	case "contains":
		d.contains, d.containsEvaluates = d.child(key, v), d.resource.draft >= 2020
		d.text = fmt.Append(d.text, d.containsEvaluates)
	default:
		return false
	}
	return true
}

// assertion reads a keyword without schemas.
func (d *pending) assertion(key string, v any) bool {
	switch key {
	case "type":
		d.typeKeyword(v)
	case "const":
		d.enum = map[string]any{identity(v): v}
	case "enum": // const, if present, was read before
		items, ok := v.([]any)
		if !ok {
			d.invalid(key, "an array")
		}
		values := map[string]any{}
		for _, item := range items {
			id := identity(item)
			if _, both := d.enum[id]; both || d.enum == nil {
				values[id] = item
			}
		}
		d.enum = values
	case "multipleOf":
		if d.multipleOf, _ = v.(json.Number); toDecimal(d.multipleOf).sign <= 0 {
			d.invalid(key, "a number above 0")
		}
	case "pattern":
		d.pattern = d.regexp(key, v)
	case "required":
		d.required = d.strings(key, v)
	case "uniqueItems":
		if d.uniqueItems = v == true; typeOf(v) != typeBoolean {
			d.invalid(key, "true or false")
		}
	case "minContains":
		d.minContains = d.count(key, v)
	case "maxContains":
		d.maxContains = d.count(key, v)
	default:
		return d.bound(key, v)
	}
	return true
}

func (d *pending) typeKeyword(v any) {
	names, ok := v.([]any)
	if !ok {
		names = []any{v}
	}
	d.excluded = typeAny
	for _, name := range names {
		var named types
		for _, t := range typeNames {
			if name == t.name && t.types != typeFraction {
				named = t.types
			}
		}
		if d.excluded &^= named; named == 0 {
			d.invalid("type", "object, array, string, number, integer, boolean or null, or an array of these")
		}
	}
	// Before 2025, Kafka Connect's converter declared a number even where it wrote base64. Newer
	// versions declare a string there, and Confluent's registry allows that change.
	if d.object["connect.type"] == "bytes" && d.object["title"] == "org.apache.kafka.connect.data.Decimal" {
		d.excluded &^= typeNumber | typeString
	}
}

func (d *pending) count(key string, v any) int {
	n, _ := v.(json.Number)
	if typeOf(v) != typeInteger || toDecimal(n).sign < 0 {
		d.invalid(key, "an integer of at least 0")
	}
	f, _ := n.Float64() // rounding is harmless: no payload reaches such a count
	return int(min(f, noMaxContains))
}

func (d *pending) bound(key string, v any) bool {
	i := boundIndex(key)
	if i < 0 {
		return false
	}
	kind := boundKinds[i]
	n, isNumber := v.(json.Number)
	switch {
	case kind.of != typeNumber:
		d.count(key, v)
	case d.resource.draft == 4 && kind.exclusive:
		if typeOf(v) != typeBoolean {
			d.invalid(key, "true or false in draft 4")
		}
		return true
	case !isNumber:
		d.invalid(key, "a number")
	case d.resource.draft == 4:
		kind.exclusive = d.object["exclusiveM"+key[1:]] == true
	}
	d.bounds = append(d.bounds, bound{kind, n, toDecimal(n)})
	return true
}
