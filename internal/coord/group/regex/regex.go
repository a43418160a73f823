package regex

import (
	"regexp"
	"regexp/syntax"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// PatternMax is the maximum size of a pattern in bytes, because the size of the compiled expression
// grows with it.
const PatternMax = 4096

// cachedMax is the maximum number of patterns in a Cache. Further patterns are compiled on every
// use.
const cachedMax = 10_000

// Names are the topics of one version of the metadata.
type Names interface {
	Names() []string      // sorted
	Offset() kafka.Offset // the metadata offset at which Names was taken
}

// Validate returns INVALID_REGULAR_EXPRESSION if the pattern is invalid.
func Validate(pattern string) error {
	_, err := compile(pattern)
	return err
}

// compile returns an expression that matches whole names. It first compiles the pattern alone, so
// that unbalanced parentheses are an error.
func compile(pattern string) (*regexp.Regexp, error) {
	if len(pattern) > PatternMax {
		return nil, kafka.ErrInvalidRegularExpression.With("the regular expression has %d bytes, the maximum is %d", len(pattern), PatternMax)
	}
	if _, err := regexp.Compile(pattern); err != nil {
		return nil, kafka.ErrInvalidRegularExpression.With("invalid regular expression %q: %v", pattern, err)
	}
	whole, err := regexp.Compile(`\A(?:` + pattern + `)\z`)
	if err != nil { // for example if the added group nests too deeply
		return nil, kafka.ErrInvalidRegularExpression.With("invalid regular expression %q: %v", pattern, err)
	}
	return whole, nil
}

// Cache resolves patterns. It keeps the result for one version of the metadata.
type Cache struct {
	patterns map[string]*resolved
}

type resolved struct {
	compiled *regexp.Regexp // nil if the pattern is invalid
	literals []string       // see the function literals
	offset   kafka.Offset   // metadata offset at which topics was resolved; -1 if never
	topics   []string
}

func newResolved(pattern string) *resolved {
	r := &resolved{offset: -1}
	if r.compiled, _ = compile(pattern); r.compiled != nil {
		r.literals = literals(pattern)
	}
	return r
}

// NewCache returns an empty cache.
func NewCache() *Cache { return &Cache{patterns: make(map[string]*resolved)} }

// Resolve returns the matching topics, sorted. The slice is shared and must not be modified; the
// same slice is returned until the result changes. An invalid pattern has no matches. Resolve takes
// time linear in the number of names, microseconds for a hundred topics, so it is fast enough to
// call in a shard's operation.
func (c *Cache) Resolve(pattern string, names Names) []string {
	r := c.patterns[pattern]
	if r == nil {
		r = newResolved(pattern)
		if len(c.patterns) < cachedMax {
			c.patterns[pattern] = r
		}
	}
	if r.compiled == nil || r.offset == names.Offset() && r.offset >= 0 {
		return r.topics
	}
	topics := lists.Filter(names.Names(), r.matches)
	if !slices.Equal(topics, r.topics) {
		r.topics = topics
	}
	r.offset = names.Offset()
	return r.topics
}

// Matches reports whether a topic name matches.
func (c *Cache) Matches(pattern, name string) bool {
	r := c.patterns[pattern]
	if r == nil {
		r = newResolved(pattern)
	}
	return r.compiled != nil && r.matches(name)
}

func (r *resolved) matches(name string) bool {
	if kafka.IsInternalTopic(name) {
		return slices.Contains(r.literals, name)
	}
	return r.compiled.MatchString(name)
}

// literalsMax limits the number of literal names of a pattern, which can grow exponentially:
// (a|b)(a|b)(a|b)...
const literalsMax = 64

// literals returns the names that a pattern contains literally, alone or as alternatives:
// "^(__consumer_offsets|orders)$" has two, ".*" and "__consumer_.*" have none. A pattern matches an
// internal topic only through such a literal name. A name can have ".*" on both sides, because some
// clients add the wildcards to search within names.
func literals(pattern string) []string {
	re, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil
	}
	return spelled(re)
}

func spelled(re *syntax.Regexp) []string {
	switch re.Op {
	case syntax.OpLiteral:
		if re.Flags&syntax.FoldCase == 0 {
			return []string{string(re.Rune)}
		}
	case syntax.OpEmptyMatch, syntax.OpBeginLine, syntax.OpEndLine, syntax.OpBeginText, syntax.OpEndText:
		return []string{""}
	case syntax.OpStar:
		if any := re.Sub[0].Op; any == syntax.OpAnyChar || any == syntax.OpAnyCharNotNL {
			return []string{""}
		}
	case syntax.OpCapture:
		return spelled(re.Sub[0])
	case syntax.OpAlternate:
		var all []string
		for _, sub := range re.Sub {
			all = append(all, spelled(sub)...)
		}
		return all[:min(len(all), literalsMax)]
	case syntax.OpConcat:
		all := []string{""}
		for _, sub := range re.Sub {
			var next []string
			for _, end := range spelled(sub) {
				for _, begin := range all {
					next = append(next, begin+end)
				}
			}
			all = next[:min(len(next), literalsMax)]
		}
		return all
	}
	return nil
}
