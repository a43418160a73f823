package query

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"chronik/internal/base/lists"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// condition is a part of a query.
type condition interface {
	matches(s *text.Splitter, partition int32) bool
	expression(partition int32) index.Expression
	// needles returns clauses that the raw bytes of every matching record satisfy; see needle.
	needles() []clause
	// fieldsOnly reports whether the condition can be evaluated without splitting texts into words.
	fieldsOnly() bool
}

type (
	and []condition
	or  []condition
	not struct{ condition }
)

func (all and) matches(s *text.Splitter, partition int32) bool {
	for _, c := range all {
		if !c.matches(s, partition) {
			return false
		}
	}
	return true
}

func (all and) expression(partition int32) index.Expression {
	return index.And(expressions(all, partition)...)
}

func (all and) needles() (found []clause) {
	for _, c := range all {
		found = append(found, c.needles()...)
	}
	return found
}

func (all or) matches(s *text.Splitter, partition int32) bool {
	for _, c := range all {
		if c.matches(s, partition) {
			return true
		}
	}
	return false
}

func (all or) expression(partition int32) index.Expression {
	return index.Or(expressions(all, partition)...)
}

// needles returns one clause (see needle): the union of the rarest clause of each alternative.
func (all or) needles() []clause {
	var either clause
	for _, c := range all {
		best := chosen(c.needles())
		if len(best) == 0 {
			return nil
		}
		either = append(either, best[0]...)
	}
	return []clause{either}
}

func (all and) fieldsOnly() bool { return onlyFields(all) }
func (all or) fieldsOnly() bool  { return onlyFields(all) }

func onlyFields(all []condition) bool {
	return !slices.ContainsFunc(all, func(c condition) bool { return !c.fieldsOnly() })
}

func expressions(all []condition, partition int32) []index.Expression {
	return lists.Map(all, func(c condition) index.Expression { return c.expression(partition) })
}

func (n not) matches(s *text.Splitter, partition int32) bool {
	return !n.condition.matches(s, partition)
}

func (n not) expression(partition int32) index.Expression {
	return index.Not(n.condition.expression(partition))
}

func (n not) needles() []clause { return nil }

func (n not) fieldsOnly() bool { return n.condition.fieldsOnly() }

// inPartition matches the records of one partition.
type inPartition int32

func (p inPartition) matches(_ *text.Splitter, partition int32) bool { return partition == int32(p) }

func (p inPartition) expression(partition int32) index.Expression {
	if partition == int32(p) {
		return index.Every
	}
	return index.None
}

func (p inPartition) needles() []clause { return nil }

func (p inPartition) fieldsOnly() bool { return true }

// anywhere is the field of conditions that name no field.
const anywhere text.FieldName = 0

// phrase matches consecutive words.
type phrase struct {
	field  text.FieldName
	words  []string // case-folded; at least one
	hashes []uint64
	prefix bool // the last word is a prefix
}

func newPhrase(field text.FieldName, words []string, prefix bool) *phrase {
	p := &phrase{field: field, words: words, prefix: prefix}
	p.hashes = lists.Map(words, text.Hash)
	return p
}

func (p *phrase) matches(s *text.Splitter, _ int32) bool {
	if p.field == anywhere {
		return p.in(s, s.Words)
	}
	for i := range s.Fields {
		if f := &s.Fields[i]; f.Name == p.field && p.holds(s, f) {
			return true
		}
	}
	return false
}

func (p *phrase) holds(s *text.Splitter, f *text.Field) bool { return p.in(s, s.Words[f.From:f.To]) }

func (p *phrase) in(s *text.Splitter, words []text.Word) bool {
	for i := range len(words) - len(p.words) + 1 {
		if p.at(s, words[i:]) {
			return true
		}
	}
	return false
}

func (p *phrase) at(s *text.Splitter, words []text.Word) bool {
	last := len(p.words) - 1
	for i, hash := range p.hashes {
		if p.prefix && i == last {
			return s.HasPrefix(&words[i], p.words[i])
		}
		if words[i].Hash != hash {
			return false
		}
	}
	return true
}

func (p *phrase) expression(int32) index.Expression {
	words, prefix := p.words, ""
	if last := len(words) - 1; p.prefix {
		words, prefix = words[:last], words[last]
	}
	if p.field != anywhere {
		return index.PhraseIn(p.field, words, prefix, alone(p))
	}
	if len(words) == 1 && !p.prefix {
		return index.Word(words[0])
	}
	all := []index.Expression{index.Prefix(prefix), index.Pairs(words)}
	for _, w := range words {
		all = append(all, index.Word(w))
	}
	return index.Some(index.And(all...)) // only some records with all the words match, because the words must be consecutive
}

// alone wraps a condition as an index.Test, which evaluates it on a record with a single field.
func alone(c condition) index.Test {
	return func(one *text.Splitter) bool { return c.matches(one, 0) }
}

func (p *phrase) fieldsOnly() bool { return false }

// needles leaves out words that are not ASCII, because different bytes can spell them.
func (p *phrase) needles() (found []clause) {
	for i, w := range p.words {
		if !isASCII(w) {
			continue
		}
		n := needle{text: []byte(w)}
		if i+1 < len(p.words) && isASCII(p.words[i+1]) {
			n.next, n.more = before([]byte(p.words[i+1])), len(p.words[i+1])
		}
		found = append(found, clause{n})
	}
	return found
}

func isASCII(word string) bool {
	return strings.IndexFunc(word, func(r rune) bool { return r >= utf8.RuneSelf }) < 0
}

// equal matches a field that is exactly a text.
type equal struct {
	field text.FieldName
	text  []byte
	words *phrase // nil if the text has no words
}

func (e *equal) matches(s *text.Splitter, _ int32) bool {
	for i := range s.Fields {
		if f := &s.Fields[i]; f.Name == e.field && e.holds(s, f) {
			return true
		}
	}
	return false
}

func (e *equal) holds(s *text.Splitter, f *text.Field) bool { return bytes.Equal(s.TextOf(f), e.text) }

func (e *equal) expression(int32) index.Expression {
	if e.words == nil {
		return index.Blank(e.field, alone(e))
	}
	words := e.words.words
	if bytes.IndexByte(e.text, '\\') >= 0 && text.LooksLikeDocument(e.text) {
		words = nil // the index has those of the decoded strings
	}
	return index.In(e.field, words, "", alone(e))
}

func (e *equal) fieldsOnly() bool { return true }

func (e *equal) needles() []clause {
	if e.words == nil {
		return nil
	}
	return e.words.needles()
}

// exists is the condition that a record has a certain field.
type exists text.FieldName

func (e exists) matches(s *text.Splitter, _ int32) bool {
	for i := range s.Fields {
		if s.Fields[i].Name == text.FieldName(e) {
			return true
		}
	}
	return slices.Contains(s.Containers, text.FieldName(e))
}

func (e exists) expression(int32) index.Expression { return index.Exists(text.FieldName(e)) }

func (e exists) fieldsOnly() bool { return true }

func (e exists) needles() []clause { return nil }

// between matches a field that is a number from low to high.
type between struct {
	field     text.FieldName
	name      []byte // the field's name as it appears in a JSON document; see endOfName
	low, high bound
}

// bound is an end of a range of numbers.
type bound struct {
	place     text.Number
	number    []byte
	exclusive bool
	// unrounded is the result of comparing place.Text() with number. It applies to every number
	// that maps to the same float64 (place) without rounding.
	unrounded int
}

// boundOf parses a bound. It returns false if the text is not a number.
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
	if len(rest) == 0 || rest[0] != '"' {
		return len(rest) > 0 && rest[0] == '\\' // the name may be in a document inside a string
	}
	if rest = skipSpace(rest[1:]); len(rest) == 0 || rest[0] != ':' {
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
