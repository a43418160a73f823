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

// Value is a JSON value.
type Value struct {
	Kind  Kind
	Key   string  // set if the value is a member of an object
	Text  string  // the content of a string, or another scalar as it was written
	Items []Value // the elements of an array, or the members of an object
}

// Kind is the type of a JSON value.
type Kind = jsonscan.Kind

// The kinds of values.
const (
	Null    = jsonscan.Null
	Boolean = jsonscan.Boolean
	Number  = jsonscan.Number
	String  = jsonscan.String
	Array   = jsonscan.Array
	Object  = jsonscan.Object
)

// Member returns the last member with that key, or nil.
func (v *Value) Member(key string) *Value {
	for i := len(v.Items) - 1; i >= 0 && v.Kind == Object; i-- {
		if v.Items[i].Key == key {
			return &v.Items[i]
		}
	}
	return nil
}

// MemberText returns the member with that key if it is a string.
func (v *Value) MemberText(key string) (string, bool) {
	if m := v.Member(key); m != nil && m.Kind == String {
		return m.Text, true
	}
	return "", false
}

// Distinct returns the members without repetitions. A repeated key keeps the position of its first
// occurrence, and the value of its last.
func (v *Value) Distinct() (members []Value) {
	places := map[string]int{}
	for _, m := range v.Items {
		if i, ok := places[m.Key]; ok {
			members[i] = m
		} else {
			places[m.Key], members = len(members), append(members, m)
		}
	}
	return members
}

// String describes the value in an error.
func (v *Value) String() string {
	text := string(v.Append(nil, Style{}))
	if len(text) > 60 {
		return strings.ToValidUTF8(text[:60], "") + "..."
	}
	return text
}

// Style says how a value is written. The zero style is that of Java's Avro library.
type Style struct {
	Order    func(a, b string) int                // sorts the keys of objects; nil keeps their order
	Number   func(dst []byte, text string) []byte // nil keeps integers, and writes others as doubles
	Distinct bool                                 // see [Value.Distinct]
}

// Append appends the value without white space.
func (v *Value) Append(dst []byte, s Style) []byte {
	switch {
	case v.Kind == String:
		return AppendString(dst, v.Text)
	case v.Kind == Number && s.Number != nil:
		return s.Number(dst, v.Text)
	case v.Kind == Number && strings.ContainsAny(v.Text, ".eE"):
		return AppendDouble(dst, v.Text)
	case v.Kind == Array:
		dst = append(dst, '[')
		for i := range v.Items {
			dst = v.Items[i].Append(Comma(dst, i), s)
		}
		return append(dst, ']')
	case v.Kind == Object:
		members := v.Items
		if s.Distinct {
			members = v.Distinct()
		}
		if s.Order != nil {
			members = slices.SortedStableFunc(slices.Values(members), func(a, b Value) int { return s.Order(a.Key, b.Key) })
		}
		dst = append(dst, '{')
		for i, m := range members {
			dst = m.Append(append(AppendString(Comma(dst, i), m.Key), ':'), s)
		}
		return append(dst, '}')
	}
	return append(dst, v.Text...)
}

// Comma appends the separator before the element with index i.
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
