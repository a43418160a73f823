package jsonscan

import (
	"encoding/json"
	"strings"
	"unicode/utf8"
	"unsafe"

	"github.com/parquet-go/jsonlite"

	"chronik/internal/base/invariant"
)

// DepthMax is the deepest nesting that encoding/json reads.
const DepthMax = 10_000

// Text is the type of a text.
type Text interface{ ~string | ~[]byte }

// view returns a text as a string, without a copy. Both types begin with a pointer and a length.
// The result must not outlive the call that got the text.
func view[T Text](text T) string { return *(*string)(unsafe.Pointer(&text)) }

// Valid reports whether a text is one JSON value. Like [json.Valid], it does not check for UTF-8.
func Valid[T Text](text T) bool {
	s := view(text)
	end := validEnd(s, skipSpace(s, 0), DepthMax)
	return end != failed && skipSpace(s, end) == len(s)
}

// ValuesAtMost returns an upper bound of the number of values in a text, which may be invalid. It
// reads only long texts.
func ValuesAtMost[T Text](text T) int {
	const short = 4 << 10
	s := view(text)
	if len(s) <= short {
		return len(s)/2 + 1
	}
	values := 1
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '"':
			i += StringLength(s[i:]) - 1
		case ',', '[', '{':
			values++
		}
	}
	return values
}

// Deeper reports whether the brackets of a text, which may be invalid, nest more than levels deep.
func Deeper[T Text](text T, levels int) bool {
	s := view(text)
	if len(s) <= levels || strings.Count(s, "[")+strings.Count(s, "{") <= levels {
		return false
	}
	depth := 0
	for i := 0; i < len(s) && depth <= levels; i++ {
		switch s[i] {
		case '"':
			i += StringLength(s[i:]) - 1
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		}
	}
	return depth > levels
}

// StringLength returns the length of the JSON string at the start of text, with its quotes. If the
// string does not end, it returns the length of text.
func StringLength(text string) int {
	for end := 1; ; {
		n := strings.IndexByte(text[end:], '"')
		if n < 0 {
			return len(text)
		}
		end += n + 1
		backslashes := 0
		for text[end-2-backslashes] == '\\' {
			backslashes++
		}
		if backslashes%2 == 0 {
			return end
		}
	}
}

// Length returns the length of the value at the start of a text, which must not be empty. It looks
// only at quotes and brackets, and returns 0 for an object or array that does not end.
func Length[T Text](text T) int {
	s := view(text)
	switch s[0] {
	case '"':
		return StringLength(s)
	case '{', '[':
		return containerLength(s)
	}
	n := 1
	for n < len(s) && s[n] > ' ' && s[n] != ',' && s[n] != '}' && s[n] != ']' {
		n++
	}
	return n
}

func containerLength(text string) int {
	depth := 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i += StringLength(text[i:]) - 1
		case '{', '[':
			depth++
		case '}', ']':
			depth--
			if depth == 0 {
				return i + 1
			}
		}
	}
	return 0
}

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\t' || c == '\r' }

// Compact returns valid JSON without white space. That is text itself if it has none.
func Compact[T Text](text T) T {
	s := view(text)
	if looksCompact(s) {
		return text
	}
	var out []byte
	copied := 0
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '"':
			i += StringLength(s[i:]) - 1
		case c <= ' ':
			if out == nil {
				out = make([]byte, 0, len(s))
			}
			out = append(out, s[copied:i]...)
			copied = i + 1
		}
	}
	if out == nil {
		return text
	}
	return T(append(out, s[copied:]...))
}

// looksCompact is a quick proof that valid JSON has white space only in strings. Any other run of
// spaces touches punctuation or an end of the text. It gives up on prose, which has many spaces.
func looksCompact(text string) bool {
	if strings.IndexByte(text, '\n') >= 0 || strings.IndexByte(text, '\t') >= 0 || strings.IndexByte(text, '\r') >= 0 {
		return false
	}
	for spaces := 0; spaces <= 8+len(text)/32; spaces++ {
		i := strings.IndexByte(text, ' ')
		if i < 0 {
			return true
		}
		if i == 0 || i == len(text)-1 || isPunctuation(text[i-1]) || isPunctuation(text[i+1]) {
			return false
		}
		text = text[i+1:]
	}
	return false
}

func isPunctuation(c byte) bool {
	return c == ',' || c == ':' || c == '[' || c == ']' || c == '{' || c == '}'
}

// Unquote returns the content of a valid JSON string. As in encoding/json, U+FFFD replaces invalid
// UTF-8 and halves of surrogate pairs.
func Unquote[T Text](quoted T) string {
	if s := view(quoted); strings.IndexByte(s, '\\') < 0 && utf8.ValidString(s) {
		return string(quoted[1 : len(quoted)-1])
	}
	return string(AppendUnquoted(make([]byte, 0, len(quoted)), quoted))
}

// AppendUnquoted is like [Unquote], and appends to dst.
func AppendUnquoted[T Text](dst []byte, quoted T) []byte {
	s := view(quoted)
	var err error
	if utf8.ValidString(s) {
		dst, err = jsonlite.AppendUnquote(dst, s)
	} else {
		var replaced string
		err = json.Unmarshal([]byte(s), &replaced)
		dst = append(dst, replaced...)
	}
	if err != nil {
		invariant.Report("a JSON string was read before it was validated")
	}
	return dst
}

// AppendString appends UTF-8 text as a JSON string, with only the escapes that JSON requires.
func AppendString[T Text](dst []byte, text T) []byte { return jsonlite.AppendQuote(dst, view(text)) }
