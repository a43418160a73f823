package jsonschema

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"runtime"
	"strings"
	"time"

	"github.com/dlclark/regexp2"
	"golang.org/x/sys/unix"

	"chronik/internal/coord/schemas/schema"
)

// pattern is a regular expression. It runs in linear time if Go's regexp has all its features, and
// otherwise with backtracking and a time limit.
type pattern struct {
	text         string
	prefix       string // every matching string begins with it
	size         int
	linear       *regexp.Regexp
	backtracking *regexp2.Regexp
}

func (p *parser) pattern(text string) (*pattern, error) {
	if known := p.patterns[text]; known != nil {
		return known, nil
	}
	re := &pattern{text: text, size: len(text)}
	text = withoutJavaClasses(text)
	// A character class such as \p{L} takes as much memory as a hundred instructions.
	p.patternSize += 100 * (strings.Count(text, `\p`) + strings.Count(text, `\P`))
	p.checkPatterns()
	tree, err := syntax.Parse(text, syntax.Perl)
	if err == nil {
		re.size = instructions(tree)
		if s := tree.Sub; tree.Op == syntax.OpConcat && len(s) > 1 && s[0].Op == syntax.OpBeginText &&
			s[1].Op == syntax.OpLiteral && s[1].Flags&syntax.FoldCase == 0 {
			re.prefix = string(s[1].Rune)
		}
	}
	p.patternSize += re.size
	p.checkPatterns()
	if err == nil {
		re.linear, err = regexp.Compile(text)
	} else if re.backtracking, err = regexp2.Compile(text, regexp2.RE2); err != nil {
		re.backtracking, err = regexp2.Compile(text, regexp2.ECMAScript)
	}
	if err != nil {
		return nil, err
	}
	if re.backtracking != nil {
		re.backtracking.MatchTimeout = backtrackingMax
	}
	p.patterns[re.text] = re
	return re, nil
}

func (p *parser) checkPatterns() {
	if p.patternSize > patternSizeMax {
		stop(schema.Limit("the patterns have more than %d instructions; use maxLength for long repetitions", patternSizeMax))
	}
}

// withoutJavaClasses rewrites classes such as \p{Alnum} and \p{IsLatin}, which come from the
// annotations of Java's classes, in Go's syntax.
func withoutJavaClasses(text string) string {
	var out strings.Builder
	for inClass := false; text != ""; {
		token := text[:1]
		if token == `\` {
			token = text[:min(2, len(text))]
		}
		text = text[len(token):]
		inClass = token == "[" || inClass && token != "]"
		if end := strings.IndexByte(text[:min(32, len(text))], '}'); (token == `\p` || token == `\P`) && end > 0 && text[0] == '{' {
			token, text = javaClass(token, text[1:end], inClass), text[end+1:]
		}
		out.WriteString(token)
	}
	return out.String()
}

func javaClass(escape, name string, inClass bool) string {
	switch name {
	case "Lower", "Upper", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit", "Space":
		if name = strings.ToLower(name); escape == `\P` {
			name = "^" + name
		}
		if inClass {
			return "[:" + name + ":]"
		}
		return "[[:" + name + ":]]"
	case "IsAlphabetic":
		name = "L"
	}
	return escape + "{" + strings.TrimPrefix(name, "Is") + "}"
}

// instructions estimates the size of a compiled expression.
func instructions(re *syntax.Regexp) int {
	size := 1
	if re.Op == syntax.OpLiteral {
		size = len(re.Rune)
	}
	for _, sub := range re.Sub {
		size += instructions(sub)
	}
	return size * max(1, re.Min, re.Max)
}

func (p *pattern) matches(s string, b *budget) bool {
	if p.linear != nil {
		b.spend(1 + len(s)*p.size/128)
		return p.linear.MatchString(s)
	}
	b.spend(1)
	// Charge the match by CPU time, so that a busy machine refuses no record that an idle one
	// accepts. The library's only error is its timeout, which also counts waits for the processor.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for {
		start := threadTime()
		ok, err := p.backtracking.MatchString(s)
		if b.backtracking += threadTime() - start; b.backtracking > backtrackingMax {
			stop(schema.Limit("the pattern %.80q takes longer than %v; write it without look-around and backreferences",
				p.text, backtrackingMax))
		}
		if err == nil {
			return ok
		}
	}
}

// threadTime returns the CPU time of the calling thread.
func threadTime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t); err != nil {
		stop(fmt.Errorf("read the thread's CPU time: %w", err))
	}
	return time.Duration(t.Nano())
}

// excludes reports whether no string can match both patterns.
func (p *pattern) excludes(q *pattern) bool {
	return !strings.HasPrefix(p.prefix, q.prefix) && !strings.HasPrefix(q.prefix, p.prefix)
}
