package avro

import (
	"cmp"
	"encoding/binary"
	"slices"

	"chronik/internal/coord/schemas/schema"
)

// exampleTime is 2026-01-01T00:00:00Z in Unix seconds.
const exampleTime = 1767225600

// Example implements schema.Schema. It decodes a payload, because the decoder knows which values of
// unions need a wrapper.
func (s *Schema) Example() ([]byte, error) {
	e := exampler{open: map[*node]bool{}}
	payload, ok := e.value(nil, s.root)
	if !ok {
		return nil, schema.ErrNoExample
	}
	if s.root.kind == kindBytes { // Confluent's serializers write no length for such a schema
		_, n := binary.Varint(payload)
		payload = payload[n:]
	}
	text, err := s.AppendJSON(nil, payload)
	return schema.Accepted(s, text, err)
}

// exampler makes a payload in which no record contains a record of its own type. If a type has any
// finite value, it has such a value.
type exampler struct {
	steps int
	open  map[*node]bool // the records that contain the current value
}

func (e *exampler) value(dst []byte, n *node) (_ []byte, ok bool) {
	if e.steps++; e.steps > schema.ExampleStepsMax || e.open[n] || len(dst)+n.size > schema.ExampleBytesMax {
		return nil, false
	}
	brief := e.steps > schema.ExampleOptionalMax
	switch n.kind {
	case kindRecord:
		e.open[n] = true
		defer delete(e.open, n)
		for i := range n.fields {
			if dst, ok = e.value(dst, n.fields[i].node); !ok {
				return nil, false
			}
		}
		return dst, true
	case kindUnion:
		return e.union(dst, n, brief)
	case kindArray, kindMap:
		if brief {
			return append(dst, 0), true
		}
		item := binary.AppendVarint(dst, 1)
		if n.kind == kindMap {
			item = appendSized(item, "key")
		}
		if item, ok = e.value(item, n.element); ok {
			dst = item
		}
		return append(dst, 0), true
	}
	return exampleScalar(dst, n), n.kind != kindEnum || len(n.symbols) > 0
}

// union takes the first branch that has a value. null comes last, or first if brief is set.
func (e *exampler) union(dst []byte, n *node, brief bool) ([]byte, bool) {
	null := slices.IndexFunc(n.branches, func(b *node) bool { return b.kind == kindNull })
	for i, branch := range n.branches {
		if null >= 0 && (brief || i == null) {
			continue
		}
		if out, ok := e.value(binary.AppendVarint(dst, int64(i)), branch); ok {
			return out, true
		}
	}
	return binary.AppendVarint(dst, int64(null)), null >= 0
}

func exampleScalar(dst []byte, n *node) []byte {
	switch l := n.logical; {
	case n.kind == kindNull:
		return dst
	case n.kind == kindFloat:
		return append(dst, make([]byte, 4)...)
	case n.kind == kindDouble:
		return append(dst, make([]byte, 8)...)
	case n.kind == kindFixed:
		return append(dst, make([]byte, n.size)...)
	case l.name == "uuid":
		return appendSized(dst, schema.ExampleUUID)
	case l.name == "decimal":
		return appendSized(dst, "\x00")
	case n.kind == kindString, n.kind == kindBytes:
		return appendSized(dst, "text")
	case l.layout != "" && l.layout != layoutTime:
		return binary.AppendVarint(dst, cmp.Or(exampleTime*l.perSecond, exampleTime/secondsPerDay))
	}
	return append(dst, 0) // false, the number 0, or the first symbol
}
