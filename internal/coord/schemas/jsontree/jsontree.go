package jsontree

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"chronik/internal/base/jsonscan"
)

// Distinct returns the members of an object without repetitions. A repeated name keeps the position
// of its first occurrence, and the value of its last.
func Distinct(object jsonscan.Value) (members []jsonscan.Value) {
	places := map[string]int{}
	for m := range object.Items {
		if i, ok := places[m.Name()]; ok {
			members[i] = m
		} else {
			places[m.Name()], members = len(members), append(members, m)
		}
	}
	return members
}

// Style says how a value is written. The zero style is that of Java's Avro library.
type Style struct {
	Order    func(a, b string) int                // sorts the keys of objects; nil keeps their order
	Number   func(dst []byte, text string) []byte // nil keeps integers, and writes others as doubles
	Distinct bool                                 // see [Distinct]
}

// Append appends a value without white space.
func (s Style) Append(dst []byte, v jsonscan.Value) []byte {
	switch kind := v.Kind(); {
	case kind == jsonscan.String:
		return AppendString(dst, v.Text())
	case kind == jsonscan.Number && s.Number != nil:
		return s.Number(dst, v.Raw())
	case kind == jsonscan.Number && strings.ContainsAny(v.Raw(), ".eE"):
		return AppendDouble(dst, v.Raw())
	case kind == jsonscan.Array:
		dst = append(dst, '[')
		start := len(dst)
		for item := range v.Items {
			dst = s.Append(Comma(dst, len(dst)-start), item)
		}
		return append(dst, ']')
	case kind == jsonscan.Object:
		dst = append(dst, '{')
		for i, m := range s.members(v) {
			dst = s.Append(append(AppendString(Comma(dst, i), m.Name()), ':'), m)
		}
		return append(dst, '}')
	}
	return append(dst, v.Raw()...)
}

func (s Style) members(object jsonscan.Value) (members []jsonscan.Value) {
	if s.Distinct {
		members = Distinct(object)
	} else {
		members = slices.Collect(object.Items)
	}
	if s.Order != nil {
		slices.SortStableFunc(members, func(a, b jsonscan.Value) int { return s.Order(a.Name(), b.Name()) })
	}
	return members
}

// Comma appends the separator before the element with index i, or after i bytes of elements.
func Comma(dst []byte, i int) []byte {
	if i > 0 {
		return append(dst, ',')
	}
	return dst
}

// AppendDouble appends a number as Java's Double.toString writes it.
func AppendDouble(dst []byte, number string) []byte {
	f, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return append(dst, number...)
	}
	format := byte('E')
	if size := math.Abs(f); size == 0 || size >= 1e-3 && size < 1e7 {
		format = 'f'
	}
	digits, exponent, scientific := strings.Cut(strconv.FormatFloat(f, format, -1, 64), "E")
	if dst = append(dst, digits...); !strings.Contains(digits, ".") {
		dst = append(dst, ".0"...)
	}
	if scientific {
		e, _ := strconv.ParseInt(exponent, 10, 64)
		dst = strconv.AppendInt(append(dst, 'E'), e, 10)
	}
	return dst
}

// AppendString appends a string in quotes, as Jackson writes it into a Java string.
func AppendString[T string | []byte](dst []byte, text T) []byte {
	return appendQuoted(dst, text, false)
}

// AppendWireString is like AppendString, but also escapes the characters above U+FFFF, as Jackson
// does when it writes bytes: in records and in HTTP bodies.
func AppendWireString(dst []byte, text string) []byte { return appendQuoted(dst, text, true) }

func appendQuoted[T string | []byte](dst []byte, text T, pairs bool) []byte {
	dst = append(dst, '"')
	start := 0
	for i := 0; i < len(text); i++ {
		if c := text[i]; c < ' ' || c == '"' || c == '\\' {
			dst, start = AppendEscape(append(dst, text[start:i]...), rune(c)), i+1
		} else if pairs && c >= 0xF0 {
			r, size := utf8.DecodeRuneInString(string(text[i:]))
			high, low := utf16.EncodeRune(r)
			dst = AppendEscape(AppendEscape(append(dst, text[start:i]...), high), low)
			start, i = i+size, i+size-1
		}
	}
	return append(append(dst, text[start:]...), '"')
}

// Escaped are the characters that have a short escape, and Escapes the letters of those escapes.
const Escaped, Escapes = "\"\\\n\r\t\b\f", `"\nrtbf`

// AppendEscape appends the escape of a UTF-16 code unit.
func AppendEscape(dst []byte, unit rune) []byte {
	if i := strings.IndexRune(Escaped, unit); i >= 0 {
		return append(dst, '\\', Escapes[i])
	}
	const digits = "0123456789ABCDEF"
	return append(dst, '\\', 'u', digits[unit>>12], digits[unit>>8&15], digits[unit>>4&15], digits[unit&15])
}
