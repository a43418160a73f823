package avro

import (
	"math"
	"slices"
	"strconv"

	"chronik/internal/base/cursor"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// AppendJSON implements schema.Schema.
func (s *Schema) AppendJSON(dst, payload []byte) ([]byte, error) {
	return s.appendJSON(dst, payload, true)
}

// AppendFields is like AppendJSON, but never names the branch of a union.
func (s *Schema) AppendFields(dst, payload []byte) ([]byte, error) {
	return s.appendJSON(dst, payload, false)
}

func (s *Schema) appendJSON(dst, payload []byte, wraps bool) ([]byte, error) {
	if err := s.Check(payload); err != nil {
		return dst, err
	}
	// A string is written whole, and each of its bytes may become an escape.
	const escapeBytes, usualGrowth, slack = len(`\u0000`), 8, 4 << 10
	var out []byte
	err := s.memory.WriteJSON(escapeBytes*len(payload), usualGrowth*len(payload)+slack, func(most int) bool {
		d := decoder{Cursor: cursor.LittleEndian(payload), end: len(dst) + most, wraps: wraps}
		d.trial.steps = schema.StepsMax + valuesMax(len(payload))
		if s.root.kind == kindBytes {
			out = s.root.logical.appendBytes(dst, payload)
		} else {
			out = d.value(dst, s.root)
		}
		return len(out) <= d.end
	})
	if err != nil {
		return dst, err
	}
	return out, nil
}

// decoder reads a payload that has been checked.
type decoder struct {
	cursor.Cursor
	end   int // the output length at which decoding gives up
	wraps bool
	trial encoder // encodes the JSON again, to find out whether a union's value needs a wrapper
}

func (d *decoder) value(dst []byte, n *node) []byte {
	switch n.kind {
	case kindBoolean:
		return strconv.AppendBool(dst, d.Uint8() == 1)
	case kindInt, kindLong:
		return n.logical.appendInteger(dst, d.Varint())
	case kindFloat:
		return appendFloat(dst, float64(math.Float32frombits(d.Uint32())), 32)
	case kindDouble:
		return appendFloat(dst, math.Float64frombits(d.Uint64()), 64)
	case kindBytes, kindFixed:
		return n.logical.appendBytes(dst, content(&d.Cursor, n))
	case kindString:
		return jsontree.AppendString(dst, sized(&d.Cursor))
	case kindEnum:
		return jsontree.AppendString(dst, n.symbols[d.Varint()])
	case kindUnion:
		return d.union(dst, n)
	case kindRecord:
		dst = append(dst, '{')
		for i := 0; i < len(n.fields) && len(dst) <= d.end; i++ {
			dst = d.value(append(jsontree.AppendString(jsontree.Comma(dst, i), n.fields[i].name), ':'), n.fields[i].node)
		}
		return append(dst, '}')
	case kindArray:
		return append(d.items(append(dst, '['), n), ']')
	case kindMap:
		return append(d.items(append(dst, '{'), n), '}')
	}
	return append(dst, "null"...)
}

func (d *decoder) union(dst []byte, n *node) []byte {
	i := int(d.Varint())
	out := d.value(dst, n.branches[i])
	if !d.wraps || len(out) > d.end {
		return out
	}
	// needsWrapper reads the JSON a second time, so charge that to the output limit d.end.
	// Otherwise nested unions would multiply the work.
	if d.end -= len(n.branches)/16 + (len(out)-len(dst))/256; !d.trial.needsWrapper(n, i, out[len(dst):]) {
		return out
	}
	name := append(jsontree.AppendString(append(make([]byte, 0, 64), '{'), n.branches[i].typeName()), ':')
	return append(slices.Insert(out, len(dst), name...), '}')
}

func (d *decoder) items(dst []byte, n *node) []byte {
	var left uint64 // items left in the current block
	for i := 0; len(dst) <= d.end; i, left = i+1, left-1 {
		if left == 0 {
			if left, _ = block(&d.Cursor); left == 0 {
				break
			}
		}
		if dst = jsontree.Comma(dst, i); n.kind == kindMap {
			dst = append(jsontree.AppendString(dst, sized(&d.Cursor)), ':')
		}
		dst = d.value(dst, n.element)
	}
	return dst
}

func appendFloat(dst []byte, f float64, bits int) []byte {
	switch size := math.Abs(f); {
	case math.IsNaN(f):
		return append(dst, `"NaN"`...)
	case math.IsInf(f, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(f, -1):
		return append(dst, `"-Infinity"`...)
	case size != 0 && (size < 1e-6 || size >= 1e21):
		return strconv.AppendFloat(dst, f, 'e', -1, bits)
	}
	return strconv.AppendFloat(dst, f, 'f', -1, bits)
}
