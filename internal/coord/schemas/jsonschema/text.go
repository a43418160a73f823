package jsonschema

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// Canonical implements schema.Schema. The text is the one that Jackson, the JSON library of
// Confluent's registry, writes: without spaces, and with the members in their order.
func (s *Schema) Canonical() string { return s.canonical }

// Normalized implements schema.Schema. It sorts the members of all objects.
func (s *Schema) Normalized() string { return rewrite(s.canonical, compareUTF16) }

// Identity implements schema.Schema.
func (s *Schema) Identity() schema.Identity {
	return schema.Identity{Plain: s.canonical, Normalized: s.Normalized()}
}

// Format implements schema.Schema. JSON Schema has only the default format.
func (s *Schema) Format(string) (string, bool) { return "", false }

// decode reads exactly one JSON value, with its numbers as json.Number.
func decode(text []byte, depthMax int) (v any, err error) {
	if err := jsontree.CheckText(text, depthMax); err != nil {
		return nil, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&v); err != nil {
		return nil, fmt.Errorf("the text is not JSON: %v", err)
	}
	if len(bytes.TrimLeft(text[d.InputOffset():], " \t\r\n")) > 0 {
		return nil, fmt.Errorf("more text follows the JSON value, which ends at byte %d", d.InputOffset())
	}
	return v, nil
}

// rewrite returns the canonical form of a valid JSON text. order sorts the keys, and may be nil.
func rewrite(text string, order func(a, b string) int) string {
	number := func(dst []byte, text string) []byte { return appendNumber(dst, json.Number(text)) }
	return string(jsontree.Style{Order: order, Number: number, Distinct: true}.Append(nil, jsontree.Scan(text)))
}

// compareUTF16 orders strings as Java does.
func compareUTF16(a, b string) int {
	return slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b)))
}

// treeOf returns a result of decode as a tree.
func treeOf(v any) jsonscan.Value {
	text, err := json.Marshal(v)
	if err != nil {
		stop(err)
	}
	return jsontree.Scan(string(text))
}

// identity returns a JSON text that is the same for equal values, such as 1 and 1.0.
func identity(v any) string { return string(identical.Append(nil, treeOf(v))) }

var identical = jsontree.Style{Order: strings.Compare, Number: appendIdentity, Distinct: true}

func appendIdentity(dst []byte, number string) []byte {
	d := toDecimal(json.Number(number))
	if d.sign < 0 {
		dst = append(dst, '-')
	}
	if d.sign != 0 && d.exponent >= 0 && d.exponent < 20 {
		return append(dst, d.digits+strings.Repeat("0", int(d.exponent))...)
	}
	return appendNumber(dst, json.Number(d.digits+"e"+strconv.FormatInt(d.exponent, 10)))
}

func sortedKeys[V any](m map[string]V) []string {
	if len(m) == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(m))
}

// escape returns a name as a segment of a JSON pointer.
func escape(name string) string {
	return strings.ReplaceAll(strings.ReplaceAll(name, "~", "~0"), "/", "~1")
}

// decimal is the exact number sign × digits × 10^exponent. digits has no zero at either end.
type decimal struct {
	sign     int
	digits   string
	exponent int64
}

// splitNumber returns a number's digits without leading zeros, and the exponent of the last digit.
func splitNumber(n json.Number) (negative bool, digits string, exponent int64) {
	digits, negative = strings.CutPrefix(string(n), "-")
	if i := strings.IndexAny(digits, "eE"); i >= 0 {
		exponent, _ = strconv.ParseInt(digits[i+1:], 10, 48) // on overflow, the result is the largest value, which is refused below
		digits = digits[:i]
	}
	whole, fraction, _ := strings.Cut(digits, ".")
	digits, exponent = strings.TrimLeft(whole+fraction, "0"), exponent-int64(len(fraction))
	// The magnitude is the same in every notation, so a canonical text passes if its source does.
	if magnitude := exponent + int64(len(digits)); magnitude != int64(int32(magnitude)) {
		stop(schema.Limit("the exponent of the number %.40s does not fit into 32 bits", n))
	}
	return negative, digits, exponent
}

func toDecimal(n json.Number) decimal {
	negative, digits, exponent := splitNumber(n)
	if digits == "" {
		return decimal{}
	}
	d := decimal{sign: 1, digits: strings.TrimRight(digits, "0")}
	d.exponent = exponent + int64(len(digits)-len(d.digits))
	if negative {
		d.sign = -1
	}
	return d
}

// hasFraction reports whether a number is not an integer.
func hasFraction(n json.Number) bool {
	if strings.ContainsFunc(string(n), func(r rune) bool { return r == 'e' || r == 'E' }) {
		return toDecimal(n).exponent < 0
	}
	_, fraction, _ := strings.Cut(string(n), ".")
	return strings.TrimRight(fraction, "0") != ""
}

func fromInt(i int) decimal { return toDecimal(json.Number(strconv.Itoa(i))) }

func (d decimal) compare(e decimal) int {
	if d.sign != e.sign {
		return cmp.Compare(d.sign, e.sign)
	}
	magnitude := cmp.Compare(d.exponent+int64(len(d.digits)), e.exponent+int64(len(e.digits)))
	return d.sign * cmp.Or(magnitude, strings.Compare(d.digits, e.digits))
}

// multipleOf reports whether d is a multiple of the positive number e.
func (d decimal) multipleOf(e decimal, b *budget) bool {
	if d.sign == 0 || d.exponent < e.exponent {
		return d.sign == 0
	}
	size := (len(d.digits) + len(e.digits)) / 32
	b.spend(1 + size*size)
	x, _ := new(big.Int).SetString(d.digits, 10)
	y, _ := new(big.Int).SetString(e.digits, 10)
	x.Mul(x, new(big.Int).Exp(big.NewInt(10), big.NewInt(d.exponent-e.exponent), y))
	return x.Mod(x, y).Sign() == 0
}

// appendNumber appends a number as Confluent's registry does: in the notation of Java's BigDecimal,
// which keeps trailing zeros.
func appendNumber(dst []byte, n json.Number) []byte {
	negative, digits, exponent := splitNumber(n)
	if digits == "" {
		digits = "0"
	} else if negative {
		dst = append(dst, '-')
	}
	point := int64(len(digits)) + exponent
	switch {
	case exponent == 0:
		return append(dst, digits...)
	case exponent < 0 && point > 0:
		return append(dst, digits[:point]+"."+digits[point:]...)
	case exponent < 0 && point > -6:
		return append(dst, "0."+strings.Repeat("0", int(-point))+digits...)
	}
	if dst = append(dst, digits[0]); len(digits) > 1 {
		dst = append(dst, "."+digits[1:]...)
	}
	if dst = append(dst, 'E'); point > 0 {
		dst = append(dst, '+')
	}
	return strconv.AppendInt(dst, point-1, 10)
}
