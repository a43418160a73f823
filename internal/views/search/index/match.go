package index

import (
	"bytes"

	"chronik/internal/views/search/text"
)

// Matching returns the blocks that may have records that match an expression, as a bitmap.
func (r *Range) Matching(e Expression) (blocks []byte, err error) { return r.find(e, false) }

// find returns the blocks that may have matching records. If all is set, it returns the blocks in
// which every record surely matches.
func (r *Range) find(e Expression, all bool) (blocks []byte, err error) {
	switch e.kind {
	case every:
		return r.fill(true), nil
	case none:
		return r.fill(false), nil
	case not:
		if blocks, err = r.find(e.of[0], !all); err != nil {
			return nil, err
		}
		for i := range blocks {
			blocks[i] = ^blocks[i]
		}
		return blocks, nil
	case and, or:
		return r.findOf(e, all)
	case has:
		if all {
			return r.common(e.word)
		}
		return r.term(e.term)
	case hasMarked:
		if !all {
			return r.marked(e.term, e.field)
		}
	case some:
		if !all {
			return r.find(e.of[0], false)
		}
	case fieldWords, fieldExists, fieldBlank, fieldSpan, fieldEither:
		if e.once && all {
			return r.fill(true), nil // the conditions that it combines decide
		}
		return r.field(&e, all)
	}
	return r.fill(!all), nil
}

func (r *Range) fill(set bool) []byte {
	if set {
		return bytes.Repeat([]byte{0xff}, r.width)
	}
	return make([]byte, r.width)
}

func (r *Range) findOf(e Expression, all bool) (blocks []byte, err error) {
	blocks = r.fill(e.kind == and)
	for _, other := range e.of {
		found, err := r.find(other, all)
		if err != nil {
			return nil, err
		}
		for i := range blocks {
			if e.kind == and {
				blocks[i] &= found[i]
			} else {
				blocks[i] |= found[i]
			}
		}
	}
	if e.kind == and && !all {
		return blocks, r.together(e.of, blocks)
	}
	return blocks, nil
}

// term returns the blocks whose filter has a term.
func (r *Range) term(t Term) ([]byte, error) {
	blocks, row := r.fill(true), make([]byte, r.width)
	for _, bit := range t {
		if err := r.row(int(bit), row); err != nil {
			return nil, err
		}
		for i := range blocks {
			blocks[i] &= row[i]
		}
	}
	return blocks, nil
}

// Marks are pseudo fields. A block with a mark has all terms of that kind in its filter, so a
// missing term excludes the block. No real field has these names.
const (
	longPrefixes text.FieldName = 5
	allPairs     text.FieldName = 7
)

// marked returns the blocks whose filter has a term, plus the blocks that lack the mark and so may
// have left the term out.
func (r *Range) marked(t Term, mark text.FieldName) ([]byte, error) {
	blocks, err := r.term(t)
	if err != nil {
		return nil, err
	}
	without := r.fill(true)
	err = r.column(mark, func(block int, _ []byte) { without[block/8] &^= 1 << (block % 8) })
	for i := range blocks {
		blocks[i] |= without[i]
	}
	return blocks, err
}

// common returns the blocks in which every record has the word.
func (r *Range) common(word uint64) ([]byte, error) {
	blocks := r.fill(false)
	return blocks, r.column(commonWords, func(block int, content []byte) {
		for ; len(content) > 0; content = content[8:] {
			if le.Uint64(content) == word {
				blocks[block/8] |= 1 << (block % 8)
			}
		}
	})
}

// field returns the blocks for a condition on a field.
func (r *Range) field(e *Expression, all bool) (blocks []byte, err error) {
	blocks = r.fill(false)
	if e.kind != fieldEither && !all {
		if blocks, err = r.find(e.of[0], false); err != nil {
			return nil, err
		}
	}
	listed := r.fill(false)
	t := tester{field: e.field, test: e.test, known: map[string]bool{}}
	err = r.column(e.field, func(block int, content []byte) {
		bit := byte(1) << (block % 8)
		listed[block/8] |= bit
		switch found := t.matches(e, content, all); {
		case !found:
			blocks[block/8] &^= bit
		case all:
			blocks[block/8] |= bit
		}
	})
	if err != nil {
		return nil, err
	}
	for i, complete := range r.columns.complete {
		blocks[i] &= listed[i] | ^complete
	}
	return blocks, nil
}

// tester tests the texts of a field.
type tester struct {
	field text.FieldName
	test  Test
	known map[string]bool // results
	one   text.Splitter
}

func (t *tester) passes(value []byte) bool {
	passes, known := t.known[string(value)]
	if !known {
		t.one.One(t.field, value)
		passes = t.test(&t.one)
		t.known[string(value)] = passes
	}
	return passes
}

// matches reports whether a block may have matching records. If all is set, it reports whether
// every record surely matches. content is the block's entry for the field.
func (t *tester) matches(e *Expression, content []byte, all bool) bool {
	flags, content := content[0], content[1:]
	if e.once && flags&single == 0 {
		return true
	}
	if flags&allTexts != 0 {
		for ; len(content) > 0; content = content[1+content[0]:] {
			if t.passes(content[1:1+content[0]]) != all {
				return !all
			}
		}
		return all && flags&everyRecord != 0
	}
	switch e.kind {
	case fieldExists:
		return !all || flags&everyRecord != 0
	case fieldBlank:
		return !all && flags&hasBlank != 0
	case fieldSpan:
		if len(content) == 0 { // there are no numbers
			return false
		}
		has := span{text.Number(le.Uint64(content)), text.Number(le.Uint64(content[8:]))}
		if all {
			sure := e.span.widened(flags, -1)
			return flags&everyNumeric != 0 && sure.low <= has.low && has.high <= sure.high
		}
		return e.span.widened(flags, 1).meets(has, content[16:])
	case fieldWords:
		return !all
	}
	return false
}

// widened moves both ends of the span outwards by places, if the block has rounded numbers. A
// number that was rounded to an end may really be on either side of it.
func (s span) widened(flags byte, places int) span {
	if flags&hasRounded == 0 {
		return s
	}
	return span{s.low - text.Number(places), s.high + text.Number(places)}
}

// meets reports whether a block may have a number in s. numbers has the block's smallest and
// largest number; gaps may be empty.
func (s span) meets(numbers span, gaps []byte) bool {
	switch {
	case s.high < numbers.low || numbers.high < s.low || s.low > s.high:
		return false
	case s.low <= numbers.low || numbers.high <= s.high, len(gaps) == 0:
		return true
	}
	return mayHave(gaps, numbers.low, s.low, s.high)
}
