package index

import (
	"bytes"
	"slices"

	"chronik/internal/views/search/text"
)

// Expression is a query in the form that the index evaluates. It answers two questions about a
// block: may some record match, and do all records surely match?
//
// Negation needs the second answer. A Bloom filter says only that "info" may be in a block, and
// inverting that would skip blocks that also have records without the word. So NOT info skips only
// the blocks in which every record is known to have "info".
type Expression struct {
	kind  kind
	term  Term
	word  uint64 // the hash of the word
	of    []Expression
	field text.FieldName // for hasMarked, the pseudo field that flags blocks; otherwise the field's name
	test  Test
	span  span
	once  bool // applies only to blocks in which no record has the field more than once
}

// Test evaluates a condition on a record that has only one field.
type Test func(*text.Splitter) bool

type kind uint8

const (
	unknown kind = iota // any block may have matching records: the zero value
	every
	none
	has       // blocks whose filter has term, and that may have word
	hasMarked // like has, but only blocks flagged with field are sure to have the term
	incomplete
	and
	or
	not
	some // like its operand, but never claims that all records of a block match
	// The kinds of conditions on a field. If a block lists all texts of the field, the Test is run
	// on each of them. The kinds differ in how they treat other blocks.
	fieldWords
	fieldExists
	fieldBlank
	fieldSpan
	fieldEither // one of several conditions on the field, which also appear on their own
)

// Every matches all records, None matches none.
var (
	Every = Expression{kind: every}
	None  = Expression{kind: none}
)

// Incomplete matches the records whose words the index lacks; see [Builder.Incomplete].
var Incomplete = Expression{kind: incomplete}

// IsNone reports whether no block matches, whatever its records are.
func (e Expression) IsNone() bool { return e.kind == none }

// Word matches records that contain a word anywhere. The word must be case folded.
func Word(word string) Expression {
	hash := text.Hash(word)
	return Expression{kind: has, term: wordTerm(hash), word: hash}
}

// Prefix matches records with a word that begins with prefix, which must be case folded.
func Prefix(prefix string) Expression {
	if len(prefix) < prefixShort {
		return Expression{}
	}
	head := text.Head([]byte(prefix))
	short := Expression{kind: has, term: prefixTerm(head, prefixShort)}
	if len(prefix) < prefixLong {
		return short
	}
	long := Expression{kind: hasMarked, field: longPrefixes, term: prefixTerm(head, prefixLong)}
	if len(prefix) == prefixLong {
		long = Or(long, Word(prefix))
	}
	return And(short, long)
}

// Pairs matches records that contain each pair of neighbouring words of the list. The words must be
// case folded.
func Pairs(words []string) Expression {
	var all []Expression
	for i := 1; i < len(words); i++ {
		if !hasDigit(text.Head([]byte(words[i-1]))) && !hasDigit(text.Head([]byte(words[i]))) {
			all = append(all, Expression{kind: hasMarked, field: allPairs, term: wordTerm(text.Pair(text.Hash(words[i-1]), text.Hash(words[i])))})
		}
	}
	return Some(And(all...))
}

// Some matches an unknown subset of the records that match e. So it never claims that all records
// of a block match.
func Some(e Expression) Expression {
	if e.kind == none || e.kind == unknown {
		return e
	}
	return Expression{kind: some, of: []Expression{e}}
}

// In matches records in which a field has all words of a list, begins with a prefix unless it is
// "", and passes the test.
func In(field text.FieldName, words []string, prefix string, test Test) Expression {
	all := []Expression{{kind: has, term: wordTerm(uint64(field))}, Prefix(prefix)}
	for _, word := range words {
		found := Word(word)
		all = append(all, found)
		if field != text.Value && !rare(text.Head([]byte(word))) {
			all = append(all, Expression{kind: has, term: wordTerm(field.With(found.word))})
		}
	}
	return Expression{kind: fieldWords, field: field, test: test, of: []Expression{And(all...)}}
}

// PhraseIn is like [In] for consecutive words.
func PhraseIn(field text.FieldName, words []string, prefix string, test Test) Expression {
	e := In(field, words, prefix, test)
	e.of[0] = And(e.of[0], Pairs(words))
	return e
}

// NumberIn matches records whose field passes the test, and is either a JSON number with the value
// of the decimal number, or a text that asText matches.
func NumberIn(field text.FieldName, number string, asText Expression, test Test) Expression {
	forms := []Expression{asText}
	if n, ok := text.NumberOf([]byte(number)); ok {
		forms = append(forms, Expression{kind: has, term: wordTerm(field.With(uint64(n)))})
	}
	if words := text.Words(text.Plain(number)); len(words) > 0 {
		forms = append(forms, In(field, words, "", test).of[0])
	}
	return Expression{kind: fieldWords, field: field, test: test, of: []Expression{Or(forms...)}}
}

// Exists matches records with a field, whatever its value.
func Exists(field text.FieldName) Expression {
	scalar := Expression{kind: fieldExists, field: field, test: func(*text.Splitter) bool { return true }, of: inFilter(field)}
	return Or(scalar, Some(Expression{kind: has, term: wordTerm(containerOf(field))}))
}

// Blank matches records with a field whose text has no words, and passes the test.
func Blank(field text.FieldName, test Test) Expression {
	return Expression{kind: fieldBlank, field: field, test: test, of: inFilter(field)}
}

// Between matches records whose field is a number that passes the test. low and high are the
// smallest and the largest text.Number whose Text passes. Even if low is above high, a number with
// more digits than a float64 holds may pass.
func Between(field text.FieldName, low, high text.Number, test Test) Expression {
	return Expression{kind: fieldSpan, field: field, test: test, span: span{low, high}, of: inFilter(field)}
}

func inFilter(field text.FieldName) []Expression {
	return []Expression{{kind: has, term: wordTerm(uint64(field))}}
}

// Not matches records that an expression does not match.
func Not(e Expression) Expression {
	switch e.kind {
	case every:
		return None
	case none:
		return Every
	case unknown:
		return e
	case not:
		return e.of[0]
	}
	return Expression{kind: not, of: []Expression{e}}
}

// And matches records that match all expressions.
func And(all ...Expression) Expression {
	e := Expression{kind: and}
	for _, other := range all {
		switch other.kind {
		case none:
			return None
		case every:
		case and:
			e.of = append(e.of, other.of...)
		default:
			e.of = append(e.of, other)
		}
	}
	e.within()
	return e.simplified(Every)
}

// within adds a condition that intersects the ranges on one field, such as amount:>5 AND amount:<9.
// It applies only to blocks in which no record has the field twice.
func (e *Expression) within() {
	spans := map[text.FieldName][]Expression{}
	for _, other := range e.of {
		if other.kind == fieldSpan && !other.once {
			spans[other.field] = append(spans[other.field], other)
		}
	}
	for field, all := range spans {
		if len(all) < 2 {
			continue
		}
		both := Expression{kind: fieldSpan, field: field, once: true, span: all[0].span, of: inFilter(field), test: func(s *text.Splitter) bool {
			return !slices.ContainsFunc(all, func(other Expression) bool { return !other.test(s) })
		}}
		for _, other := range all {
			both.span = span{max(both.span.low, other.span.low), min(both.span.high, other.span.high)}
		}
		e.of = append(e.of, both)
	}
}

// Or matches records that match one of the expressions.
func Or(all ...Expression) Expression {
	e := Expression{kind: or}
	for _, other := range all {
		switch other.kind {
		case every:
			return Every
		case none:
		default:
			e.of = append(e.of, other)
		}
	}
	e.either()
	return e.simplified(None)
}

// either adds a condition that unites the alternatives on one field, such as level:(info OR warn).
// Each record of a block may pass one of them, although no single alternative holds for all
// records.
func (e *Expression) either() {
	tests := map[text.FieldName][]Test{}
	for _, other := range e.of {
		if other.test != nil {
			tests[other.field] = append(tests[other.field], other.test)
		}
	}
	for field, some := range tests {
		if len(some) > 1 {
			e.of = append(e.of, Expression{kind: fieldEither, field: field, test: func(s *text.Splitter) bool {
				return slices.ContainsFunc(some, func(test Test) bool { return test(s) })
			}})
		}
	}
}

func (e Expression) simplified(empty Expression) Expression {
	switch len(e.of) {
	case 0:
		return empty
	case 1:
		return e.of[0]
	}
	return e
}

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
	case incomplete:
		if !all {
			blocks = r.fill(false)
			return blocks, r.column(lacksWords, func(block int, _ []byte) { blocks[block/8] |= 1 << (block % 8) })
		}
	case some:
		if !all {
			return r.find(e.of[0], false)
		}
	case fieldWords, fieldExists, fieldBlank, fieldSpan, fieldEither:
		if e.once && all {
			return r.fill(true), nil // the single conditions that within has combined decide this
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

// term returns the blocks whose Bloom filter has all bits of t.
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

// Marks are pseudo fields that serve as flags of a block. A block with a mark has all terms of that
// kind in its filter, so a missing term excludes the block. No real field has these names.
const (
	longPrefixes text.FieldName = 5
	allPairs     text.FieldName = 7
)

// lacksWords is the pseudo field that flags the blocks which match Incomplete.
const lacksWords text.FieldName = 6

// marked returns the blocks whose filter has a term, plus the blocks that lack the flag mark and so
// may have left the term out.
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

// field is like find, for a condition on a field.
func (r *Range) field(e *Expression, all bool) (blocks []byte, err error) {
	blocks = r.fill(false)
	if e.kind != fieldEither && !all {
		if blocks, err = r.find(e.of[0], false); err != nil {
			return nil, err
		}
	}
	listed := r.fill(false)
	t := tester{field: e.field, test: e.test, surely: all, known: map[string]bool{}}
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
	field  text.FieldName
	test   Test
	surely bool            // a text must pass both with and without quotes
	known  map[string]bool // cached results
	one    text.Splitter
}

// passes tests a text both as a string and as a number, because a block does not list the quotes.
func (t *tester) passes(value []byte) bool {
	passes, known := t.known[string(value)]
	if !known {
		t.one.One(t.field, value)
		if passes = t.test(&t.one); passes == t.surely {
			t.one.Fields[0].Bare = true
			passes = t.test(&t.one)
		}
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

// widened moves both ends of the span outwards by the given number of float64 values, if the block
// has rounded numbers. A number that was rounded to an end may really be on either side of it.
func (s span) widened(flags byte, places int) span {
	if flags&hasRounded == 0 {
		return s
	}
	return span{s.low - text.Number(places), s.high + text.Number(places)}
}

// meets reports whether a block may have a number in the span s. numbers has the block's smallest
// and largest number; gaps encodes those in between (gaps.go), and may be empty.
func (s span) meets(numbers span, gaps []byte) bool {
	switch {
	case s.high < numbers.low || numbers.high < s.low || s.low > s.high:
		return false
	case s.low <= numbers.low || numbers.high <= s.high, len(gaps) == 0:
		return true
	}
	return mayHave(gaps, numbers.low, s.low, s.high)
}
