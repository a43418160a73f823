package config

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// PrincipalRules derive the name of a principal from the distinguished name of its certificate.
// Without rules, the principal is the whole name.
type PrincipalRules []principalRule

type principalRule struct {
	pattern     *regexp.Regexp // of the whole name; nil for DEFAULT
	replacement string         // a template of regexp.Expand
	change      func(string) string
}

// Name returns the result of the first rule that matches. ok is false if none does.
func (rules PrincipalRules) Name(distinguished string) (name string, ok bool) {
	for _, r := range rules {
		if r.pattern == nil {
			return distinguished, true
		}
		if groups := r.pattern.FindStringSubmatchIndex(distinguished); groups != nil {
			return r.change(string(r.pattern.ExpandString(nil, r.replacement, distinguished, groups))), true
		}
	}
	return distinguished, len(rules) == 0
}

// principalRuleSyntax matches one rule and the separator after it.
var principalRuleSyntax = lazyRegexp(`^\s*(?:(DEFAULT)|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)`)

func principalRules(name, doc string) Key {
	return Key{Name: name, Type: String, Default: "DEFAULT", Doc: doc, set: func(c *Config, value string) error {
		rules, err := parsePrincipalRules(value)
		if err == nil {
			c.PrincipalRules = rules
		}
		return err
	}}
}

func parsePrincipalRules(value string) (PrincipalRules, error) {
	var rules PrincipalRules
	for rest := value; strings.TrimSpace(rest) != ""; {
		m := principalRuleSyntax().FindStringSubmatch(rest)
		if m == nil {
			return nil, fmt.Errorf("%q is not RULE:PATTERN/REPLACEMENT/, with L or U after the last slash to change the case, or DEFAULT", rest)
		}
		rest = rest[len(m[0]):]
		if m[1] != "" {
			rules = append(rules, principalRule{})
			continue
		}
		pattern, err := regexp.Compile("^(?:" + m[2] + ")$")
		if err != nil {
			return nil, fmt.Errorf("pattern %q: %w", m[2], err)
		}
		change := func(s string) string { return s }
		switch m[4] {
		case "L":
			change = strings.ToLower
		case "U":
			change = strings.ToUpper
		}
		rules = append(rules, principalRule{pattern, template(m[3], pattern.NumSubexp()), change})
	}
	return rules, nil
}

// template converts a replacement string from Java's syntax to that of package regexp. As in Java,
// $12 means group 12 if that exists, and otherwise group 1 followed by "2". A reference to a group
// that does not exist stays literal text.
func template(java string, groups int) string {
	var b strings.Builder
	for i := 0; i < len(java); i++ {
		switch {
		case java[i] == '\\' && i+1 < len(java):
			i++
			if java[i] == '$' {
				b.WriteByte('$')
			}
			b.WriteByte(java[i])
		case java[i] == '$':
			end := i + 1
			for end < len(java) && java[end] >= '0' && java[end] <= '9' {
				if n, err := strconv.Atoi(java[i+1 : end+1]); err != nil || n > groups {
					break
				}
				end++
			}
			if end == i+1 {
				b.WriteString("$$")
				continue
			}
			b.WriteString("${" + java[i+1:end] + "}")
			i = end - 1
		default:
			b.WriteByte(java[i])
		}
	}
	return b.String()
}
