package query

import (
	"bytes"
	"cmp"
	"math"
	"strconv"

	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// between matches a field that is a number from low to high.
type between struct {
	field     text.FieldName
	name      []byte // of a field in a JSON document; see endOfName
	low, high bound
}

// bound is an end of a range of numbers.
type bound struct {
	place     text.Number
	number    []byte
	exclusive bool
	// unrounded is the result of comparing place.Text() with number. It holds for all numbers at
	// this place that need no rounding.
	unrounded int
}

// boundOf returns false if a text is not a number.
func boundOf(number string, exclusive bool) (bound, bool) {
	n, err := strconv.ParseFloat(number, 64)
	if err != nil || math.IsNaN(n) {
		return bound{}, false
	}
	b := bound{place: text.PlaceOf(n), number: []byte(number), exclusive: exclusive}
	b.unrounded = text.CompareAt(b.place, b.place.Text(), b.number)
	return b, true
}

// compare compares a number with the bound. place is the number as a text.Number.
func (b *bound) compare(place text.Number, number []byte) int {
	switch {
	case place != b.place:
		return cmp.Compare(place, b.place)
	case text.Rounded(number):
		return text.CompareAt(place, number, b.number)
	}
	return b.unrounded
}

// admits reports whether a number is within the bound. side is positive if the number is on the
// inner side.
func (b *bound) admits(side int) bool { return side > 0 || side == 0 && !b.exclusive }

func (b *between) matches(s *text.Splitter, _ int32) bool {
	for i := range s.Fields {
		if f := &s.Fields[i]; f.Name == b.field && b.has(s.TextOf(f)) {
			return true
		}
	}
	return false
}

func (b *between) has(value []byte) bool {
	n, ok := text.NumberOf(value)
	return ok && b.low.admits(b.low.compare(n, value)) && b.high.admits(-b.high.compare(n, value))
}

func (b *between) expression(int32) index.Expression {
	low, high := b.low.place, b.high.place
	if !b.low.admits(b.low.unrounded) {
		low++
	}
	if !b.high.admits(-b.high.unrounded) {
		high--
	}
	return index.Between(b.field, low, high, alone(b))
}

func (b *between) fieldsOnly() bool { return true }

func (b *between) needles() []clause {
	if b.name == nil {
		return nil
	}
	return []clause{{{text: b.name, next: b.begins, name: true}}}
}

// begins reports whether the JSON after a field's name may begin with a number within the bounds.
func (b *between) begins(rest []byte) bool {
	if rest = skipSpace(rest); len(rest) == 0 || rest[0] != ':' {
		return false
	}
	if rest = skipSpace(rest[1:]); len(rest) == 0 {
		return false
	}
	if rest[0] == '[' {
		return true
	}
	end := 0
	if rest[0] == '"' {
		if rest = rest[1:]; len(rest) > text.NumberMax {
			rest = rest[:text.NumberMax+1]
		}
		if end = bytes.IndexByte(rest, '"'); end < 0 {
			return false
		}
	} else {
		for end < len(rest) && end <= text.NumberMax && rest[end] > ' ' && rest[end] != ',' && rest[end] != '}' {
			end++
		}
	}
	return b.has(rest[:end])
}

func skipSpace(b []byte) []byte {
	for len(b) > 0 && (b[0] == ' ' || b[0] == '\n' || b[0] == '\r' || b[0] == '\t') {
		b = b[1:]
	}
	return b
}
