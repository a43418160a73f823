package avro

import (
	"fmt"

	"chronik/internal/base/cursor"
	"chronik/internal/coord/schemas/schema"
)

// branch is one of the types of a union.
type branch struct {
	union *node
	index int
}

func (b branch) node() *node { return b.union.branches[b.index] }

// namedIn reports whether a JSON value contains the wrapper of the branch.
func (b branch) namedIn(v value) bool {
	for item := range v.Items {
		if b.namedIn(item) {
			return true
		}
	}
	return b.union.wrapped(v, false) == b.index
}

// Edit encodes the edited JSON of a payload. In JSON, only its fields tell which record of a union
// a value is: a Refunded without its optional reason may look just like a Paid. So Edit refuses a
// text in which one record replaces another, unless a wrapper names the new type.
func (s *Schema) Edit(original, text []byte) ([]byte, error) {
	return s.convert(nil, text, func(v value, e encoder) ([]byte, error) { return s.edit(original, v, e) })
}

func (s *Schema) edit(original []byte, v value, e encoder) ([]byte, error) {
	edited, err := s.encode(nil, v, e)
	if err != nil {
		return nil, err
	}
	gained := map[branch]int{}
	var used []branch // in the order of the text, so that the error is always the same
	s.eachRecordBranch(edited, func(b branch) {
		if gained[b] == 0 {
			used = append(used, b)
		}
		gained[b]++
	})
	s.eachRecordBranch(original, func(b branch) { gained[b]-- })
	for _, b := range used {
		if gained[b] <= 0 {
			continue
		}
		for i, was := range b.union.branches {
			if gained[branch{b.union, i}] >= 0 {
				continue
			}
			if b.namedIn(v) {
				break
			}
			return nil, fmt.Errorf("%w: the edit would turn %s into %s; name the type that you mean, as in {%[2]q: ...}",
				schema.ErrAmbiguous, was.typeName(), b.node().typeName())
		}
	}
	return edited, nil
}

// eachRecordBranch calls visit for each record in a union. An invalid payload has none.
func (s *Schema) eachRecordBranch(payload []byte, visit func(branch)) {
	if s.root.primitive() || s.Check(payload) != nil {
		return
	}
	c := checker{Cursor: cursor.LittleEndian(payload), values: valuesMax(len(payload))}
	c.onUnion = func(b branch) {
		if b.node().kind == kindRecord {
			visit(b)
		}
	}
	c.value(s.root, 0)
}
