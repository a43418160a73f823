package query

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/views/search/index"
	"chronik/internal/views/search/text"
)

// Query is a parsed query. It is immutable.
type Query struct {
	root    condition // nil matches all records
	needles []clause
	leads   []byte // first bytes of characters that can match the query without spelling it; see hidingLeads
	// fieldsOnly is set if the words of records are not needed.
	fieldsOnly bool
	hints      []string
	guesses    []string // hints for a search that finds nothing
	// documents has text.Key and text.Value if the query names fields in them.
	documents  []text.FieldName
	readsValue bool
}

func newQuery(root condition) *Query {
	return &Query{root: root, needles: chosen(root.needles()), fieldsOnly: root.fieldsOnly()}
}

// Matches reports whether a record of a partition matches. words are its words.
func (q *Query) Matches(words *text.Splitter, partition int32) bool {
	return q.root == nil || q.root.matches(words, partition)
}

// ReadsValue reports whether the value of a record can decide if the record matches.
func (q *Query) ReadsValue() bool { return q.readsValue }

// Documents returns the parts of a record in which the query names fields.
func (q *Query) Documents() (named index.Documents) {
	if slices.Contains(q.documents, text.Key) {
		named |= index.InKey
	}
	if slices.Contains(q.documents, text.Value) {
		named |= index.InValue
	}
	return named
}

// Expression returns the query in the form that a partition's index evaluates. It is index.None if
// no record of the partition can match.
func (q *Query) Expression(partition int32) index.Expression {
	if q.root == nil {
		return index.Every
	}
	return q.root.expression(partition)
}

// Scanner finds the records of batches that match a query. It reuses its memory and is not safe for
// concurrent use.
type Scanner struct {
	Query     *Query
	Partition int32
	// Undecodable, unless nil, is called for each record in which the query's fields cannot be
	// looked up, because its key or value is not JSON.
	Undecodable func(*record.View)

	words  text.Splitter
	view   record.View
	normal []byte // memory for AppendValues
	next   []int  // the next position of each text (needle) in the query's first clause
	hidden int    // position of the next character, such as a JSON escape, that may disguise a needle
}

// Grow makes room for splitting the next record.
func (s *Scanner) Grow(words, fields, texts int) { s.words.Grow(words, fields, texts) }

// Shrink drops the memory that a large record has left.
func (s *Scanner) Shrink() { s.words.Shrink() }

// Scan calls visit for the matching records of a batch with offsets in [from, to), in order. data
// has the batch's decompressed records. The record is valid during the call. Errors are those of
// Batch.Views.
//
// Most batches and records are excluded by searching their raw bytes for the query's words; see
// needle.
func (s *Scanner) Scan(b record.Batch, data []byte, from, to kafka.Offset, visit func(*record.View)) error {
	needles := s.Query.needles
	first, last := 0, len(data)
	if b.BaseOffset() < from || b.LastOffset() >= to {
		var err error
		if first, last, err = s.bounds(b, data, from, to); err != nil {
			return err
		}
	}
	at := first // no record that ends before this position matches
	if len(needles) > 0 {
		s.next, s.hidden = s.next[:0], -1
		for range needles[0] {
			s.next = append(s.next, -1)
		}
		at = s.seek(data[:last], first)
	}
	c := b.Cursor(data)
	glances := s.Undecodable != nil && len(s.Query.documents) > 0
	for (at < last || glances && c.End < last) && c.Next() {
		possible := c.End > at
		if at = max(at, c.End); possible && len(needles) > 0 {
			possible = s.hidden < c.End || allIn(data[c.Begin:c.End], needles[1:])
			at = s.seek(data[:last], c.End)
		}
		if !possible && (!glances || c.End <= first) {
			continue
		}
		if !c.View(&s.view) {
			break
		}
		if !possible {
			s.noteUndecodable(&s.view, false)
		} else if s.Matches(&s.view) {
			visit(&s.view)
		}
	}
	return c.Err
}

// noteUndecodable calls s.Undecodable if that is due. A record that is not split gets only a
// glance, because splitting it would undo what the needles save.
func (s *Scanner) noteUndecodable(v *record.View, split bool) {
	for _, part := range s.Query.documents {
		data := v.Value
		if part == text.Key {
			data = v.Key
		}
		opaque := split && slices.Contains(s.words.Opaque, part) || !split && len(data) > 0 && !text.LooksLikeDocument(data)
		if opaque && s.Undecodable != nil && !text.IsBare(data) {
			s.Undecodable(v)
			return
		}
	}
}

// Matches reports whether a single record matches.
func (s *Scanner) Matches(v *record.View) bool {
	s.words.FieldsOnly = s.Query.fieldsOnly || s.Query.root == nil
	if s.Query.root == nil {
		return true
	}
	s.words.Split(v)
	s.noteUndecodable(v, true)
	return s.Query.Matches(&s.words, s.Partition)
}

// AlsoMatches is like Matches for the record that it was last called with, and a query that reads
// no more of it than s.Query.
func (s *Scanner) AlsoMatches(q *Query) bool { return q.Matches(&s.words, s.Partition) }

// seek returns the first position at or after from that has a needle of the first clause, or a
// character that may hide one; the length of data if there is none. from must not decrease between
// calls.
func (s *Scanner) seek(data []byte, from int) int {
	if s.hidden < from {
		s.hidden = from + beforeHidden(data[from:], s.Query.leads)
	}
	first := s.hidden
	needles := s.Query.needles[0]
	for i := range needles {
		if s.next[i] < from {
			s.next[i] = len(data)
			if at := needles[i].in(data[from:]); at >= 0 {
				s.next[i] = from + at
			}
		}
		first = min(first, s.next[i])
	}
	return first
}

// bounds returns the positions of the records in [from, to).
func (s *Scanner) bounds(b record.Batch, data []byte, from, to kafka.Offset) (first, last int, err error) {
	c := b.Cursor(data)
	for c.Next() && c.View(&s.view) && s.view.Offset < to {
		if last = c.End; s.view.Offset < from {
			first = c.End
		}
	}
	return first, last, c.Err
}

// hintsMax is the maximum number of hints for one query.
const hintsMax = 5

// HintsAfter returns warnings about parts of the query that are valid, but look like the syntax of
// another query language, and further guesses if nothing was found.
func (q *Query) HintsAfter(found bool) []string {
	if found {
		return q.hints
	}
	return slices.Concat(q.hints, q.guesses)
}

func (p *parser) hint(format string, args ...any) {
	if h := fmt.Sprintf(format, args...); len(p.hints) < hintsMax && !slices.Contains(p.hints, h) {
		p.hints = append(p.hints, h)
	}
}

// doubtWord adds hints for a word without quotes, which begins at start.
func (p *parser) doubtWord(start int, given string) {
	if start > 0 && p.text[start-1] == ':' { // the word is the value of a field
		name := p.text[strings.LastIndexAny(p.text[:start], " \t\r\n()\"")+1 : start-1]
		p.doubtValue(cmp.Or(name, "FIELD"), given)
		return
	}
	if upper := strings.ToUpper(given); upper == "AND" || upper == "OR" || upper == "NOT" {
		p.hint("%q is searched as a word; to combine conditions, write AND, OR and NOT in capital letters", given)
	} else if rest, ok := negated(given); ok {
		p.hint("%q finds records with %s; to exclude them, write NOT %s", given, rest, rest)
	} else if i := strings.IndexAny(given, "<>"); i > 0 && i+1 < len(given) && !p.name.known() {
		p.doubtComparison(given[:i], given[i:])
	}
}

// doubtValue adds hints for a word without quotes that follows the colon of a field.
func (p *parser) doubtValue(name, given string) {
	_, isNumber := text.NumberOf([]byte(given))
	_, isNegated := negated(given)
	switch rest := strings.TrimLeft(given, "!=-"); {
	case strings.HasPrefix(given, "["):
		p.hint("brackets are ignored; a range of numbers is written amount:5..9")
	case isNumber && given[0] == '-':
		p.hint("in text, %q also finds %s; for only this number, write %s:%[1]s..%[1]s", given, rest, name)
	case isNegated || strings.HasPrefix(given, "!"):
		p.hint("%q finds records with %s; to exclude them, write NOT %s:%[2]s", given, rest, name)
	case isNumber && strings.Contains(given, ".") && len(p.guesses) < hintsMax:
		p.guesses = append(p.guesses, fmt.Sprintf("%s does not find strings with more or fewer zeros at the end; "+
			"to compare them by value, write %s:%[1]s..%[1]s", given, name))
	}
}

// doubtField adds hints for the name of a field without quotes. The parser is at its operator.
func (p *parser) doubtField(name string) {
	rest := p.text[p.at:]
	if i := strings.IndexAny(rest, " \t\r\n()"); i >= 0 {
		rest = rest[:i]
	}
	if words := wordsBefore().FindStringSubmatch(p.text[:p.at-len(name)]); words != nil && len(p.guesses) < hintsMax {
		p.doubtSpace(strings.Fields(words[1]), name, rest)
	}
	last := len(name) - 1
	if inner, ok := negated(name); ok {
		p.hint("%q is read as the name of a field; to exclude records, write NOT %s%s", name, inner, rest)
	} else if rest[0] == '=' && strings.IndexByte("!<>", name[last]) >= 0 {
		p.doubtComparison(name[:last], name[last:]+rest)
	} else if strings.HasPrefix(rest, "==") {
		p.hint("%q seeks the text %q; for equality, write %s%s", name+rest, rest[1:], name, rest[1:])
	}
}

// wordsBefore matches the plain words at the end of a text.
var wordsBefore = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?:^|[ (])((?:[\pL\pN_.#-]+ +)+)$`)
})

// doubtSpace adds a hint for words before a field, which may be the first words of its name.
func (p *parser) doubtSpace(words []string, name, rest string) {
	for i, word := range slices.Backward(words) {
		if word == "AND" || word == "OR" || word == "NOT" {
			words = words[i+1:]
			break
		}
	}
	if len(rest) > 1 && rest[1] == '"' { // a phrase may go on behind a space
		rest = rest[:1] + "…"
	}
	if len(words) > 0 {
		p.guesses = append(p.guesses, fmt.Sprintf(
			"the field's name is read as %s; if it has a space, quote it: \"%s %[1]s\"%[3]s",
			name, strings.Join(words, " "), rest))
	}
}

// doubtComparison adds a hint for a name that is followed by an operator of another language.
func (p *parser) doubtComparison(name, rest string) {
	if name = cmp.Or(name, "FIELD"); strings.HasPrefix(rest, "!=") || strings.HasPrefix(rest, "<>") {
		p.hint("there is no operator %s; write NOT %s=%s", rest[:2], name, rest[2:])
	} else if strings.Trim(rest, "<>=+-.0123456789") == "" {
		p.hint("a comparison needs a colon; write %s:%s", name, rest)
	}
}

// negated reports whether a word begins with a minus sign or an exclamation mark before a letter,
// and returns the word without that sign.
func negated(given string) (rest string, ok bool) {
	if given == "" || given[0] != '-' && given[0] != '!' {
		return "", false
	}
	first, _ := utf8.DecodeRuneInString(given[1:])
	return given[1:], unicode.IsLetter(first)
}

// operators maps operators of other languages to the syntax to use instead.
var operators = map[string]string{
	"&&": "AND", "&": "AND", "||": "OR", "|": "OR", "!": "NOT", "-": "NOT",
	">": "amount:>5", "<": "amount:<5", ">=": "amount:>=5", "<=": "amount:<=5",
	"=": "level=error", "==": "level=error", "!=": "NOT level=error", "<>": "NOT level=error",
}
