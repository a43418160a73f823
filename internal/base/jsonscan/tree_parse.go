package jsonscan

import (
	"math/bits"
	"strings"
)

// The functions of this file check a text and note its values in a single pass. Each takes the
// position at which a part begins, and returns the position after it.

// failed is the position after an invalid part.
const failed = -1

func skipSpace(s string, i int) int {
	for i < len(s) && s[i] <= ' ' && isSpace(s[i]) {
		i++
	}
	return i
}

// validEnd checks the value at position i, without noting it.
func validEnd(text string, i, levels int) int {
	t := Tree{text: text, bare: true}
	return t.value(i, levels)
}

// value adds a node, and those inside it. levels is the deepest nesting that it may have.
func (t *Tree) value(i, levels int) int {
	s, self := t.text, len(t.nodes)
	if i >= len(s) {
		return failed
	}
	n := node{start: uint32(i)}
	if !t.bare {
		t.nodes = append(t.nodes, n)
	}
	switch s[i] {
	case '"':
		n.kind = String
		i, n.escaped = t.quoted(i)
	case '{':
		n.kind = Object
		i, n.items, n.cut = t.items(i, '}', levels)
	case '[':
		n.kind = Array
		i, n.items, n.cut = t.items(i, ']', levels)
	case 'n':
		i = literal(s, i, "null")
	case 't':
		n.kind, i = Boolean, literal(s, i, "true")
	case 'f':
		n.kind, i = Boolean, literal(s, i, "false")
	default:
		n.kind, i = Number, number(s, i)
	}
	if !t.bare {
		n.end, n.after = uint32(i), uint32(len(t.nodes))
		t.nodes[self] = n
	}
	return i
}

// items adds the content of an object or array, whose own node is the last one.
func (t *Tree) items(i int, closing byte, levels int) (end int, count uint32, cut bool) {
	s, first := t.text, len(t.nodes)
	if i = skipSpace(s, i+1); levels == 0 || i == len(s) {
		return failed, 0, false
	}
	if s[i] == closing {
		return i + 1, 0, false
	}
	for {
		if closing == '}' {
			i = t.member(i, levels-1)
		} else {
			i = t.value(i, levels-1)
		}
		if i == failed {
			return failed, 0, false
		}
		count++
		if cut = cut || len(t.nodes) > t.limit; cut {
			t.nodes, count = t.nodes[:first], 0
		}
		switch i = skipSpace(s, i); {
		case i < len(s) && s[i] == ',':
			i = skipSpace(s, i+1)
		case i < len(s) && s[i] == closing:
			return i + 1, count, cut
		default:
			return failed, 0, false
		}
	}
}

func (t *Tree) member(start, levels int) int {
	s, self := t.text, len(t.nodes)
	if start >= len(s) || s[start] != '"' {
		return failed
	}
	end, escaped := t.quoted(start)
	if end == failed {
		return failed
	}
	i := skipSpace(s, end)
	if i == len(s) || s[i] != ':' {
		return failed
	}
	if i = t.value(skipSpace(s, i+1), levels); i != failed && !t.bare {
		n := &t.nodes[self]
		n.nameStart, n.nameEnd, n.nameEscaped = uint32(start), uint32(end), escaped
	}
	return i
}

func (t *Tree) quoted(i int) (end int, escaped bool) {
	s := t.text
	for i++; ; {
		switch i = skipPlain(s, i); {
		case i == len(s) || s[i] < ' ':
			return failed, false
		case s[i] == '"':
			return i + 1, escaped
		case s[i] == '\\':
			if i = escape(s, i); i == failed {
				return failed, false
			}
			escaped, t.escapes = true, true
		default:
			for t.wide = true; i < len(s) && s[i] >= 0x80; {
				i++
			}
		}
	}
}

// skipPlain skips the ASCII characters that stand for themselves in a string, eight at a time.
func skipPlain(s string, i int) int {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	for ; i+8 <= len(s); i += 8 {
		b := s[i : i+8]
		w := uint64(b[0]) | uint64(b[1])<<8 | uint64(b[2])<<16 | uint64(b[3])<<24 |
			uint64(b[4])<<32 | uint64(b[5])<<40 | uint64(b[6])<<48 | uint64(b[7])<<56
		// A subtraction sets the high bit of a byte that is too small. It borrows only from later
		// bytes, so the first such bit is right.
		controls, quotes, backslashes := w-' '*ones, (w^'"'*ones)-ones, (w^'\\'*ones)-ones
		if special := (w | controls | quotes | backslashes) & highs; special != 0 {
			return i + bits.TrailingZeros64(special)/8
		}
	}
	for i < len(s) && s[i] >= ' ' && s[i] < 0x80 && s[i] != '"' && s[i] != '\\' {
		i++
	}
	return i
}

func escape(s string, i int) int {
	switch {
	case i+1 < len(s) && strings.IndexByte(`"\/bfnrt`, s[i+1]) >= 0:
		return i + 2
	case i+6 <= len(s) && s[i+1] == 'u' && isHex(s[i+2]) && isHex(s[i+3]) && isHex(s[i+4]) && isHex(s[i+5]):
		return i + 6
	}
	return failed
}

func isHex(c byte) bool { return c-'0' < 10 || (c|0x20)-'a' < 6 }

func literal(s string, i int, word string) int {
	if !strings.HasPrefix(s[i:], word) {
		return failed
	}
	return i + len(word)
}

func number(s string, i int) int {
	if s[i] == '-' {
		i++
	}
	if i < len(s) && s[i] == '0' {
		i++
	} else {
		i = digits(s, i)
	}
	if i != failed && i < len(s) && s[i] == '.' {
		i = digits(s, i+1)
	}
	if i == failed || i == len(s) || s[i]|0x20 != 'e' {
		return i
	}
	if i++; i < len(s) && (s[i] == '+' || s[i] == '-') {
		i++
	}
	return digits(s, i)
}

func digits(s string, start int) int {
	i := start
	for i < len(s) && s[i]-'0' < 10 {
		i++
	}
	if i == start {
		return failed
	}
	return i
}
