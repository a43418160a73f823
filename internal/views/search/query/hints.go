package query

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"chronik/internal/views/search/text"
)

// hintsMax is the maximum number of hints for one query.
const hintsMax = 5

// Hints returns warnings about parts of the query that are valid, but look like the syntax of
// another query language.
func (q *Query) Hints() []string { return q.hints }

func (p *parser) hint(format string, args ...any) {
	if h := fmt.Sprintf(format, args...); len(p.hints) < hintsMax && !slices.Contains(p.hints, h) {
		p.hints = append(p.hints, h)
	}
}

// doubtWord adds hints for a word without quotes, which begins at start.
func (p *parser) doubtWord(start int, given string) {
	if start > 0 && p.text[start-1] == ':' { // the value of a field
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
		p.hint("%q also finds %s; for this number, write %s:%[1]s..%[1]s", given, rest, name)
	case isNegated || strings.HasPrefix(given, "!"):
		p.hint("%q finds records with %s; to exclude them, write NOT %s:%[2]s", given, rest, name)
	}
}

// doubtField adds hints for the name of a field without quotes. The parser is at its operator.
func (p *parser) doubtField(name string) {
	rest := p.text[p.at:]
	if i := strings.IndexAny(rest, " \t\r\n()"); i >= 0 {
		rest = rest[:i]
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
