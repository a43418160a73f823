package shell

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Word returns text as one word of a command that users can paste. No word can contain a NUL: a
// shell ends the word there.
func Word(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.:=/@+,-"
	switch {
	case text != "" && strings.Trim(text, plain) == "":
		return text
	case !strings.ContainsFunc(text, unsafe):
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	word := []byte("$'")
	for text != "" {
		r, n := utf8.DecodeRuneInString(text)
		for _, b := range []byte(text[:n]) {
			switch {
			case unsafe(r):
				word = fmt.Appendf(word, `\%03o`, b) // octal, because a digit after a hexadecimal escape would be ambiguous
			case b == '\'' || b == '\\':
				word = append(word, '\\', b)
			default:
				word = append(word, b)
			}
		}
		text = text[n:]
	}
	return string(word) + "'"
}

// unsafe reports whether a character is lost in copying and pasting, or may control a terminal even
// between quotes.
func unsafe(r rune) bool { return r == utf8.RuneError || !unicode.IsGraphic(r) }
