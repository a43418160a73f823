package jsonschema

import (
	"encoding/json"
	"slices"
	"strings"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// members is an object in a payload, sorted by name. The objects in a schema are maps, but building
// and sorting those would take most of a validation.
type members []member

type member struct {
	name  string
	value any
}

func membersOf(object map[string]any) members {
	all := make(members, 0, len(object))
	for _, name := range sortedKeys(object) {
		all = append(all, member{name, object[name]})
	}
	return all
}

func asObject(v any) (members, bool) {
	if object, ok := v.(map[string]any); ok {
		return membersOf(object), true
	}
	object, ok := v.(members)
	return object, ok
}

func (all members) has(name string) bool {
	if len(all) <= 16 { // most names differ in their length, which is quick to see
		return slices.ContainsFunc(all, func(m member) bool { return m.name == name })
	}
	_, found := slices.BinarySearchFunc(all, member{name: name}, byName)
	return found
}

func byName(a, b member) int { return strings.Compare(a.name, b.name) }

// decodePayload is like decode, but its objects are members.
func decodePayload(payload []byte) (value any, _ error) {
	if jsontree.Visit(payload, schema.ValueDepthMax, func(v jsonscan.Value) { value = valueOf(v) }) != nil {
		return decode(payload, schema.ValueDepthMax) // for its error
	}
	return value, nil
}

func valueOf(v jsonscan.Value) any {
	switch v.Kind() {
	case jsonscan.Object:
		return objectOf(v)
	case jsonscan.Array:
		items := make([]any, 0, v.Len())
		for item := range v.Items {
			items = append(items, valueOf(item))
		}
		return items
	case jsonscan.String:
		return v.Text()
	case jsonscan.Number:
		return json.Number(v.Raw())
	case jsonscan.Boolean:
		return v.Raw() == "true"
	}
	return nil
}

// objectOf keeps the last value of a name that is given twice, as encoding/json does.
func objectOf(v jsonscan.Value) members {
	written := make(members, 0, v.Len())
	for m := range v.Items {
		written = append(written, member{m.Name(), valueOf(m)})
	}
	slices.SortStableFunc(written, byName)
	distinct := written[:0]
	for i, m := range written {
		if i+1 == len(written) || written[i+1].name != m.name {
			distinct = append(distinct, m)
		}
	}
	return distinct
}
