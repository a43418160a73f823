package query

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"chronik/internal/base/record/decoder"
	"chronik/internal/views/search/text"
)

// Limits of a query.
const (
	LengthMax = 8 << 10 // bytes
	termsMax  = 256
	depthMax  = 50 // nested parentheses
)

// Error is a mistake in a query.
type Error struct {
	Position int // in characters, counted from 1
	Message  string
}

func (e *Error) Error() string { return fmt.Sprintf("query, character %d: %s", e.Position, e.Message) }

// Parse parses a query, for the decoders that the user has chosen. An empty query matches all
// records. The error is an *Error.
func Parse(query string, decoders decoder.Choice) (*Query, error) {
	p := parser{text: query, decoders: decoders}
	if err := CheckLength(query); err != nil {
		return nil, err
	}
	if i := strings.IndexFunc(query, func(r rune) bool { return r == utf8.RuneError }); i >= 0 {
		return nil, p.fail(i, "the text is not valid UTF-8")
	}
	if p.space(); p.at == len(query) {
		return &Query{}, nil
	}
	root, err := p.or()
	if err != nil {
		return nil, err
	}
	if p.at < len(query) {
		return nil, p.fail(p.at, "there is no opening parenthesis for this one; quote text with parentheses: \"f(x)\"")
	}
	q := newQuery(root)
	q.hints, q.guesses, q.leads = p.hints, p.guesses, hidingLeads(query)
	q.documents = p.documents
	q.readsValue = p.readsValue
	return q, nil
}

// CheckLength returns the error of Parse for a query that is too long.
func CheckLength(query string) error {
	if len(query) <= LengthMax {
		return nil
	}
	p := parser{text: query}
	return p.fail(LengthMax, "the query is longer than %d bytes; split it into several searches", LengthMax)
}

type parser struct {
	text    string
	at      int
	depth   int
	terms   int
	field   string // the field name and colon before the parentheses that enclose the current position
	name    fieldOf
	hints   []string
	guesses []string // see Query

	documents  []text.FieldName // see Query
	readsValue bool
	decoders   decoder.Choice
}

func (p *parser) fail(at int, format string, args ...any) error {
	return &Error{utf8.RuneCountInString(p.text[:min(at, len(p.text))]) + 1, fmt.Sprintf(format, args...)}
}

func (p *parser) space() {
	p.at = len(p.text) - len(strings.TrimLeftFunc(p.text[p.at:], unicode.IsSpace))
}

// operator reads AND, OR or NOT, if it is next.
func (p *parser) operator(name string) bool {
	p.space()
	rest, found := strings.CutPrefix(p.text[p.at:], name)
	if !found || rest != "" && !strings.ContainsAny(rest[:1], " \t\r\n()\"") {
		return false
	}
	p.at += len(name)
	return true
}

func (p *parser) or() (condition, error) {
	var all or
	for {
		c, err := p.and()
		if err != nil {
			return nil, err
		}
		all = append(all, c)
		if !p.operator("OR") {
			break
		}
	}
	if len(all) == 1 {
		return all[0], nil
	}
	return all, nil
}

func (p *parser) and() (condition, error) {
	var all and
	for {
		c, err := p.not()
		if err != nil {
			return nil, err
		}
		all = append(all, c)
		if p.operator("AND") {
			continue
		}
		before := p.at
		if p.at == len(p.text) || p.text[p.at] == ')' || p.operator("OR") {
			p.at = before
			break
		}
	}
	if len(all) == 1 {
		return all[0], nil
	}
	return all, nil
}

func (p *parser) not() (condition, error) {
	for _, name := range []string{"AND", "OR"} {
		if start := p.at; p.operator(name) {
			return nil, p.fail(start, "%s needs a condition on both sides; quote it to search for the word: \"%s\"", name, name)
		}
	}
	if !p.operator("NOT") {
		return p.term()
	}
	if p.depth++; p.depth > depthMax {
		return nil, p.fail(p.at, "more than %d nested operators", depthMax)
	}
	defer func() { p.depth-- }()
	c, err := p.not()
	return not{c}, err
}

// term reads a word, a phrase, a field with its value, or parentheses.
func (p *parser) term() (condition, error) {
	if p.space(); p.at == len(p.text) {
		return nil, p.fail(p.at, "a word or condition is missing at the end")
	}
	if p.terms++; p.terms > termsMax {
		return nil, p.fail(p.at, "more than %d conditions; split the query into several searches", termsMax)
	}
	switch p.text[p.at] {
	case '(':
		return p.group()
	case ')':
		return nil, p.fail(p.at, "a condition is missing before the parenthesis")
	}
	start := p.at
	if word := p.run(); operators[word] != "" {
		return nil, p.fail(start, "there is no operator %s; write %s", word, operators[word])
	}
	p.at = start
	var path []string
	if p.text[p.at] == '"' {
		quoted, err := p.quoted()
		if err != nil {
			return nil, err
		}
		if p.at == len(p.text) || p.text[p.at] != ':' && p.text[p.at] != '=' {
			return p.words(start, quoted, false)
		}
		path = []string{quoted}
	} else if name := fieldBefore(p.text[p.at:]); name != "" {
		p.at += len(name)
		p.doubtField(name)
		path = strings.Split(name, ".")
	} else {
		return p.value()
	}
	if p.field != "" {
		return nil, p.fail(start, "%s is inside the parentheses of %s; write %s(…) AND %s…", p.text[start:p.at+1], p.field, p.field, p.text[start:p.at+1])
	}
	name, err := p.nameOf(start, path)
	if err != nil {
		return nil, err
	}
	return p.fieldValue(name, p.text[start:p.at+1])
}

// fieldBefore returns the name before the first colon or equals sign, "" if the text does not begin
// with a name. Times such as 2026-12-24T08:00 and URLs have colons, too.
func fieldBefore(s string) string {
	i := strings.IndexAny(s, ":= \t\r\n()\"")
	if i < 1 || s[i] != ':' && s[i] != '=' || strings.HasPrefix(s[i:], "://") || s[0] != 'T' && strings.Trim(s[:i], "0123456789-T") == "" {
		return ""
	}
	return s[:i]
}

func (p *parser) group() (condition, error) {
	start := p.at
	p.at++
	if p.depth++; p.depth > depthMax {
		return nil, p.fail(start, "more than %d nested parentheses", depthMax)
	}
	c, err := p.or()
	if err != nil {
		return nil, err
	}
	if p.depth--; p.at == len(p.text) {
		return nil, p.fail(start, "this parenthesis is not closed")
	}
	p.at++
	return c, nil
}

// quoted reads text in quotes, in which a backslash precedes a quote or backslash.
func (p *parser) quoted() (string, error) {
	start := p.at
	var b strings.Builder
	for p.at++; p.at < len(p.text); p.at++ {
		c := p.text[p.at]
		if c == '"' {
			p.at++
			return b.String(), nil
		}
		if c == '\\' && p.at+1 < len(p.text) && (p.text[p.at+1] == '"' || p.text[p.at+1] == '\\') {
			p.at++
			c = p.text[p.at]
		}
		b.WriteByte(c)
	}
	return "", p.fail(start, "the quote is not closed")
}

// run reads up to the next space, parenthesis or quote.
func (p *parser) run() string {
	start := p.at
	if n := strings.IndexAny(p.text[start:], " \t\r\n()\""); n >= 0 {
		p.at += n
	} else {
		p.at = len(p.text)
	}
	return p.text[start:p.at]
}

// words returns the condition for a text of the query.
func (p *parser) words(start int, given string, prefix bool) (condition, error) {
	p.readsValue = p.readsValue || !p.name.known()
	words := text.Words(given)
	if len(words) == 0 {
		return nil, p.fail(start, "%q has no letters or digits; only words can be found", given)
	}
	c := p.name.on(func(field text.FieldName) condition { return phraseOrTime(field, given, words, prefix) })
	return p.orBinary(c, &p.name, given), nil
}

// value parses a word, a phrase, or one of the forms that can follow a field's colon.
func (p *parser) value() (condition, error) {
	start := p.at
	if start < len(p.text) && p.text[start] == '"' {
		quoted, err := p.quoted()
		if err != nil {
			return nil, err
		}
		return p.words(start, quoted, false)
	}
	given := p.run()
	if p.name.known() {
		switch {
		case given == "":
			return nil, p.fail(start, "a value is missing after the colon; for example customer:42")
		case given == "*":
			return p.name.on(func(field text.FieldName) condition { return exists(field) }), nil
		case strings.ContainsAny(given[:1], "<>"), strings.Contains(given, ".."):
			p.doubtPartial(given)
			return p.numbers(start, given)
		}
	}
	p.doubtWord(start, given)
	word, prefix := strings.CutSuffix(given, "*")
	if i := strings.IndexByte(word, '*'); i >= 0 {
		return nil, p.fail(start+i, "an asterisk can only be at the end of a word: time*")
	}
	if last, _ := utf8.DecodeLastRuneInString(word); prefix && len(text.Words(string(last))) == 0 {
		return nil, p.fail(start+len(word), "an asterisk must follow a letter or digit: time*")
	}
	if prefix {
		p.doubtPartial(given)
	}
	asWords := func(field text.FieldName) textCondition { return newPhrase(field, text.Words(given), false) }
	if c := p.name.number(':', given, asWords); c != nil {
		return c, nil
	}
	return p.words(start, word, prefix)
}

// numbers parses >N, >=N, <N, <=N and N..M.
func (p *parser) numbers(start int, given string) (condition, error) {
	low, high, _ := strings.Cut(given, "..")
	inclusive := true
	switch given[0] {
	case '>':
		low, inclusive = strings.CutPrefix(given[1:], "=")
		high = "inf"
	case '<':
		high, inclusive = strings.CutPrefix(given[1:], "=")
		low = "-inf"
	}
	const want = "%q is not a number; want >N, >=N, <N, <=N or N..M"
	b, ok := between{name: p.name.name}, false
	if b.low, ok = boundOf(low, !inclusive && given[0] == '>'); !ok {
		return nil, p.fail(start, want, low)
	}
	if b.high, ok = boundOf(high, !inclusive && given[0] == '<'); !ok {
		return nil, p.fail(start, want, high)
	}
	if b.high.compare(b.low.place, b.low.number) > 0 {
		return nil, p.fail(start, "%s is more than %s; want N..M with the smaller number first", low, high)
	}
	return p.name.on(func(field text.FieldName) condition {
		in := b
		in.field = field
		return &in
	}), nil
}

// In 2026-12-24T08:00:00Z, the day is part of the word 24T08, and the seconds are part of 00Z.
var (
	endsWithDate = regexp.MustCompile(`\d{4}-\d\d-\d\d$`)
	endsWithTime = regexp.MustCompile(`\d\d:\d\d([.,]\d+)?$`)
)

// phraseOrTime returns the condition for the words of a text. If the text ends with a date or a
// time, it also matches the times of RFC 3339 that begin with that date or time.
func phraseOrTime(field text.FieldName, given string, words []string, prefix bool) condition {
	p := newPhrase(field, words, prefix)
	continued := func(letter string, prefix bool) condition {
		longer := slices.Clone(words)
		longer[len(longer)-1] += letter
		return inForms{or{p, newPhrase(field, longer, prefix)}}
	}
	switch {
	case prefix:
	case endsWithDate.MatchString(given):
		return continued("t", true)
	case endsWithTime.MatchString(given):
		return continued("z", false)
	}
	return p
}
