package api

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"
)

// TypeOf returns the type of a key or value, without regard to schemas.
func TypeOf(data []byte) string {
	switch {
	case data == nil:
		return TypeNull
	case len(data) == 0:
		return TypeEmpty
	case !IsText(data):
		return TypeBinary
	}
	if t := bytes.TrimSpace(data); len(t) > 0 && (t[0] == '{' || t[0] == '[') && json.Valid(data) {
		return TypeJSON
	}
	return TypeText
}

// IsText reports whether bytes are UTF-8 without control characters, except those of logs and
// terminals: tab, line ends and escape.
func IsText(data []byte) bool {
	for _, c := range data {
		if c < ' ' && c != '\t' && c != '\n' && c != '\r' && c != 0x1b {
			return false
		}
	}
	return utf8.Valid(data)
}

// Nesting returns the depth of a JSON text.
func Nesting(text []byte) (deepest int) {
	depth, quoted := 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '[' || c == '{':
			depth++
			deepest = max(deepest, depth)
		case c == ']' || c == '}':
			depth--
		}
	}
	return deepest
}

// Start returns at most n bytes, and does not split a character.
func Start(data []byte, n int) []byte {
	if len(data) <= n {
		return data
	}
	for i := n; i >= 0 && i > n-utf8.UTFMax; i-- {
		if utf8.RuneStart(data[i]) {
			return data[:i]
		}
	}
	return data[:n]
}

// OrEmpty avoids null in JSON.
func OrEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}
