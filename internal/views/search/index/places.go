package index

import (
	"bytes"
	"slices"

	"chronik/internal/views/search/text"
)

// Places record where in a block the numbers of a field occur. A block is divided into 127 parts.
//
// Take the query price:>900 AND weight:<2. A block may have one record with that price and another
// with that weight, but none with both. If the prices occur only in parts 3 and 40, and the weights
// only in part 77, the search skips the block. There is one list of parts for the smallest number,
// and one for each range that the gaps cover.

const (
	blockParts = 127
	anywhere   = 127  // stands in for a part number: the value is in many of the block's parts, or the part is unknown
	another    = 0x80 // set in an entry of a list of parts if another entry follows
	listMax    = 8
	placesMax  = 6 << 10 // the size limit in bytes for all fields of a block together
)

// placed is a number with the record that has it.
type placed struct {
	number text.Number
	record int32 // the record's number in the block, from 1; 0 if unknown
}

// placesOf returns the pseudo field under which a block stores the places of a field's numbers.
func placesOf(field text.FieldName) text.FieldName { return text.FieldName(field.With(6)) }

// appendPlaces appends, for a field's sorted numbers, the lists of the block's parts in which they
// occur. gaps is the numbers' encoding (gaps.go), and records is the number of records in the
// block. It appends nothing if most lists would be "anywhere".
func appendPlaces(dst []byte, numbers []placed, gaps []byte, records int) []byte {
	before, lists := len(dst), 0
	c := coversOf(gaps, numbers[0].number)
	for more := true; more; more = c.next() {
		start := len(dst)
		for len(numbers) > 0 && numbers[0].number < c.end {
			place := byte(anywhere)
			if n := int(numbers[0].record); n > 0 {
				place = byte((n - 1) * blockParts / records)
			}
			dst = append(dst, place)
			numbers = numbers[1:]
		}
		dst = dst[:start+closeList(dst[start:])]
		lists++
	}
	if bytes.Count(dst[before:], []byte{anywhere}) > lists/2 {
		return dst[:before]
	}
	return dst
}

// closeList removes unneeded entries from a list of a block's parts, and returns its length.
func closeList(list []byte) int {
	slices.Sort(list)
	list = slices.Compact(list)
	last := len(list) - 1
	if last >= listMax || list[last] == anywhere {
		list[0] = anywhere
		return 1
	}
	for i := range list[:last] {
		list[i] |= another
	}
	return len(list)
}

// places is a bit set of the 127 parts into which a block's records are divided.
type places [2]uint64

var everywhere = places{^uint64(0), ^uint64(0)}

// placesIn returns the parts of a block that may have numbers in the range s.
func placesIn(lists, gaps []byte, smallest text.Number, s span) (found places) {
	c := coversOf(gaps, smallest)
	for more := true; more && c.first <= s.high; more = c.next() {
		for last := false; !last; lists = lists[1:] {
			place := lists[0] &^ another
			last = lists[0] < another
			switch {
			case c.end <= s.low:
			case place == anywhere:
				return everywhere
			default:
				found[place>>6] |= 1 << (place & 63)
			}
		}
	}
	return found
}

// spans returns e as a list of alternative ranges of numbers; nil if e is not a range or an OR of
// ranges.
func (e *Expression) spans() (spans []Expression) {
	if e.kind == fieldSpan {
		return []Expression{*e}
	}
	if e.kind != or {
		return nil
	}
	for _, other := range e.of {
		switch other.kind {
		case fieldSpan:
			spans = append(spans, other)
		case fieldEither: // only combines the other conditions
		default:
			return nil
		}
	}
	return spans
}

// together clears the blocks in which no single record can satisfy all the ranges of an AND.
func (r *Range) together(all []Expression, blocks []byte) error {
	var conditions [][]Expression
	for i := range all {
		if spans := all[i].spans(); spans != nil {
			conditions = append(conditions, spans)
		}
	}
	if len(conditions) < 2 {
		return nil
	}
	left := slices.Repeat([]places{everywhere}, len(r.Blocks))
	for _, spans := range conditions {
		one := make([]places, len(r.Blocks))
		for i := range spans {
			if err := r.addPlaces(one, &spans[i]); err != nil {
				return err
			}
		}
		for i := range left {
			left[i][0] &= one[i][0]
			left[i][1] &= one[i][1]
		}
	}
	for i := range left {
		if left[i] == (places{}) {
			blocks[i/8] &^= 1 << (i % 8)
		}
	}
	return nil
}

// addPlaces adds to each block's set in to those parts of the block that may have numbers in the
// range that e matches.
func (r *Range) addPlaces(to []places, e *Expression) error {
	blocks, err := r.find(*e, false)
	if err != nil {
		return err
	}
	contents := make([][]byte, len(r.Blocks))
	if err := r.column(e.field, func(block int, content []byte) { contents[block] = content }); err != nil {
		return err
	}
	found := slices.Repeat([]places{everywhere}, len(r.Blocks))
	err = r.column(placesOf(e.field), func(block int, lists []byte) {
		if content := contents[block]; !e.once || content[0]&single != 0 {
			found[block] = placesIn(lists, content[17:], text.Number(le.Uint64(content[1:])), e.span.widened(content[0], 1))
		}
	})
	for i := range found {
		if blocks[i/8]>>(i%8)&1 == 1 {
			to[i][0] |= found[i][0]
			to[i][1] |= found[i][1]
		}
	}
	return err
}
