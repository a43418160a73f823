package jsonschema

import (
	"iter"
	"slices"
	"strings"

	"chronik/internal/base/jsonscan"
)

// members are those of an object, sorted by name, so that equal objects fail at the same member.
type members []member

type member struct {
	name  string
	value jsonscan.Value
}

func byName(a, b member) int { return strings.Compare(a.name, b.name) }

// members keeps the last value of a name that is given twice, as encoding/json does. It uses the
// memory of room if that is large enough.
func (b *budget) members(room members, object jsonscan.Value) members {
	written := slices.Grow(room[:0], object.Len())
	for m := range object.Items {
		name := m.Name()
		b.spend(1 + len(name)/256)
		written = append(written, member{name, m})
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

func (all members) has(name string) bool {
	if len(all) <= 16 { // most names differ in their length, which is quick to see
		return slices.ContainsFunc(all, func(m member) bool { return m.name == name })
	}
	_, found := slices.BinarySearchFunc(all, member{name: name}, byName)
	return found
}

// indexed yields the elements of an array with their indexes.
func indexed(array jsonscan.Value) iter.Seq2[int, jsonscan.Value] {
	return func(yield func(int, jsonscan.Value) bool) {
		i := 0
		for item := range array.Items {
			if !yield(i, item) {
				return
			}
			i++
		}
	}
}
