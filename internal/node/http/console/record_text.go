package console

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"chronik/internal/node/http/api"
)

// BetweenReturns splits the text at each CR, which the template writes as a character reference.
// A browser would otherwise turn it into LF.
func (s shown) BetweenReturns() []string { return strings.Split(s.Text, "\r") }

// revealed returns a key or header in which different texts look different.
func (s shown) revealed() shown {
	if s.Type == api.TypeText {
		s.Text = reveal(string(api.Start([]byte(s.Text), hexBytes+utf8.UTFMax)))
	}
	return s
}

// reveal spells out the characters that a reader would miss, or take for others.
func reveal(text string) string {
	var out strings.Builder
	for i, r := range text {
		_, size := utf8.DecodeRuneInString(text[i:])
		before, _ := utf8.DecodeLastRuneInString(text[:i])
		after, _ := utf8.DecodeRuneInString(text[i+size:])
		switch {
		case r == ' ' && (i == 0 || i+size == len(text) || before == ' ' || after == ' '):
			out.WriteRune('␣')
		case r < ' ':
			out.WriteRune('␀' + r)
		case deceives(r, before, after):
			fmt.Fprintf(&out, "⟨%U⟩", r)
		default:
			out.WriteRune(r)
		}
	}
	return out.String()
}

// deceives reports whether a character is invisible or, beside ASCII, may pass for another one.
// Joiners and accents within other scripts and emoji are part of their spelling.
func deceives(r, before, after rune) bool {
	latin := func(r rune) bool { return r < utf8.RuneSelf && unicode.IsLetter(r) }
	switch {
	case r < utf8.RuneSelf:
		return r == unicode.MaxASCII
	case unicode.In(r, unicode.Join_Control, unicode.Mn):
		return before < utf8.RuneSelf || before == utf8.RuneError
	case unicode.In(r, unicode.Cyrillic, unicode.Greek, unicode.Dash):
		return latin(before) || latin(after)
	}
	return !unicode.IsPrint(r) || unicode.Is(unicode.Other_Default_Ignorable_Code_Point, r)
}

const escapeBytes = len(`\u0000`)

var jsonSpecials = lazyRegexp(`\\u[dD][89abAB][[:xdigit:]]{2}\\u[[:xdigit:]]{4}|\\u[[:xdigit:]]{4}|\\.|[\p{Cf}\p{Z}]`)

// readableJSON returns equivalent JSON in which visible characters beyond ASCII are not escaped,
// as Python does by default, and invisible ones are.
func readableJSON(text string) string {
	return jsonSpecials().ReplaceAllStringFunc(text, func(match string) string {
		decoded := unquoteJSON(`"` + match + `"`)
		r, _ := utf8.DecodeRuneInString(decoded)
		switch {
		case r < utf8.RuneSelf || r == utf8.RuneError || unicode.Is(unicode.Join_Control, r):
			return match
		case unicode.IsPrint(r):
			return decoded
		}
		var escaped []byte
		for _, unit := range utf16.AppendRune(nil, r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, unit)
		}
		return string(escaped)
	})
}

// textRun is a part of a text in a list.
type textRun struct {
	Text     string
	Isolated bool
}

// Runs splits JSON at its strings with right-to-left text. Unless they are isolated, a browser
// shows a Hebrew name and its Hebrew value as one phrase, with the value on the left.
func (s shown) Runs() (runs []textRun) {
	rightToLeft := func(r rune) bool {
		return r >= utf8.RuneSelf && unicode.In(r, unicode.Hebrew, unicode.Arabic, unicode.Syriac, unicode.Thaana, unicode.Nko, unicode.Adlam)
	}
	done := 0
	for rest := s.Text; s.isJSON() && rest != ""; {
		at := len(s.Text) - len(rest)
		var token string
		token, rest = jsonToken(rest)
		if strings.ContainsFunc(token, rightToLeft) {
			runs = append(runs, textRun{Text: s.Text[done:at]}, textRun{token, true})
			done = at + len(token)
		}
	}
	return append(runs, textRun{Text: s.Text[done:]})
}
