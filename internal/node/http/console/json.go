package console

import (
	"encoding/json"
	"iter"
	"strings"
	"unicode/utf8"
)

// JSON is read here as text. Parsing it would round large numbers, reorder fields and drop repeated
// names, and would fail on a value that is cut.

// indentMax is the deepest JSON that is indented; the size grows with the square of the depth.
const indentMax = 40

// jsonLine is a line of indented JSON. The template "json" shows a list of them.
type jsonLine struct {
	Depth  int
	Name   string // the field's name, with its quotes; "" for an element of an array
	Text   string // a value as it was written, or a bracket
	Comma  bool
	Opens  bool // Text begins an object or an array that is not empty
	Closes bool
	Cut    bool // the JSON is truncated within Text
	// Filter and Column are the values of the buttons beside a field of a record; "" for none.
	Filter, Column string

	// path has the names that lead to the value; an element has the path of its array. It is valid
	// until the next line.
	path  []string
	whole string // the full text of the object or array that this line closes
}

// Indent returns the spaces before the line.
func (l jsonLine) Indent() string { return strings.Repeat("  ", l.Depth) }

// Class returns the class of json.css that colors Text; "" for brackets.
func (l jsonLine) Class() string {
	if l.Text == "" {
		return ""
	}
	switch l.Text[0] {
	case '{', '[', '}', ']':
		return ""
	case '"':
		return "t-string"
	case 't', 'f', 'n':
		return "t-word"
	}
	return "t-number"
}

// jsonLines splits valid JSON, which may be truncated, into indented lines. Invalid JSON yields
// some lines too, not an error.
func jsonLines(text string) iter.Seq[jsonLine] {
	return func(yield func(jsonLine) bool) {
		type level struct{ start, names int }
		var open []level
		var path []string
		for rest := trimJSON(text); rest != ""; {
			l, start := jsonLine{Depth: len(open)}, len(text)-len(rest)
			if len(open) > 0 {
				path = path[:open[len(open)-1].names]
			}
			if l.Text, rest = jsonToken(rest); l.Text[0] == '"' && strings.HasPrefix(rest, ":") {
				if rest = trimJSON(rest[1:]); rest == "" {
					return
				}
				l.Name, path, start = l.Text, append(path, unquoteJSON(l.Text)), len(text)-len(rest)
				l.Text, rest = jsonToken(rest)
			}
			switch c := l.Text[0]; {
			case c == '{' && strings.HasPrefix(rest, "}"), c == '[' && strings.HasPrefix(rest, "]"):
				l.Text, rest = l.Text+rest[:1], trimJSON(rest[1:])
			case c == '{', c == '[':
				l.Opens, open = true, append(open, level{start, len(path)})
			case (c == '}' || c == ']') && len(open) > 0:
				l.Depth--
				l.Closes, l.whole, open = true, text[open[l.Depth].start:start+1], open[:l.Depth]
			default:
				l.Cut = rest == "" && len(open) > 0
			}
			rest, l.Comma = strings.CutPrefix(rest, ",")
			if rest, l.path = trimJSON(rest), path; !yield(l) {
				return
			}
		}
	}
}

func trimJSON(text string) string { return strings.TrimLeft(text, " \t\r\n") }

// jsonToken splits a text that is not empty after its first string, word, number or bracket.
func jsonToken(text string) (token, rest string) {
	end := 1
	if text[0] == '"' {
		for ; end < len(text) && text[end] != '"'; end++ {
			if text[end] == '\\' {
				end++
			}
		}
		end = min(end+1, len(text))
	} else if end = strings.IndexAny(text, "{}[],:\" \t\r\n"); end < 0 {
		end = len(text)
	}
	end = max(end, 1)
	return text[:end], trimJSON(text[end:])
}

// unquoteJSON returns the text of a JSON string, and any other token as it is.
func unquoteJSON(token string) string {
	if len(token) < 2 || token[0] != '"' {
		return token
	}
	if inner, ok := strings.CutSuffix(token[1:], `"`); ok && !strings.Contains(inner, `\`) {
		return inner
	}
	var text string
	if json.Unmarshal([]byte(token), &text) != nil {
		return token[1:] // a truncated string has no closing quote
	}
	return text
}

// The most bytes of markup that the template "json" adds to a line, and to a button.
const lineMarkup, buttonMarkup = 80, 70

// jsonTree returns the data of the template "json"; nil if the JSON is nested too deeply, or would
// take more than room bytes of a page. If buttons is not nil, it sets the buttons of each line;
// later lines lose their buttons once the room is used up.
func jsonTree(text string, room int, buttons func(*jsonLine)) (lines []jsonLine) {
	depth := 0
	for l := range jsonLines(text) {
		if room -= lineMarkup + 2*l.Depth + escapedSize(l.Name) + escapedSize(l.Text); room < 0 || l.Depth > indentMax {
			return nil
		}
		if buttons != nil {
			buttons(&l)
		}
		if lines, depth = append(lines, l), l.Depth; l.Opens {
			depth++
		}
	}
	for i := range lines {
		if l := &lines[i]; l.Filter != "" || l.Column != "" {
			if room -= 2*(buttonMarkup+escapedSize(l.Column)) + 2*escapedSize(l.Filter); room < 0 {
				l.Filter, l.Column = "", ""
			}
		}
	}
	for ; depth > 0; depth-- { // truncated JSON leaves elements open, which must be closed too
		lines = append(lines, jsonLine{Closes: true})
	}
	return lines
}

// escapedSize returns the bytes that a text takes in a page.
func escapedSize(text string) (size int) {
	for i := range len(text) {
		size += escapedByte(text[i])
	}
	return size
}

func escapedByte(c byte) int {
	if strings.IndexByte("\"'&<>+\x00\r", c) >= 0 {
		return len("&#34;")
	}
	return 1
}

// fit returns the start of a text that takes at most room bytes in a page.
func fit(text string, room int) (start string, cut bool) {
	for i := range len(text) {
		if room -= escapedByte(text[i]); room < 0 {
			for i > 0 && !utf8.RuneStart(text[i]) {
				i--
			}
			return text[:i], true
		}
	}
	return text, false
}
