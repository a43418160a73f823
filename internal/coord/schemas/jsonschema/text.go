package jsonschema

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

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
	v := jsontree.Scan(text)
	number := func(dst []byte, text string) []byte { return appendNumber(dst, json.Number(text)) }
	return string(v.Append(nil, jsontree.Style{Order: order, Number: number, Distinct: true}))
}

// compareUTF16 orders strings as Java does.
func compareUTF16(a, b string) int {
	return slices.Compare(utf16.Encode([]rune(a)), utf16.Encode([]rune(b)))
}

// identity returns a JSON text that is the same for equal values, such as 1 and 1.0.
func identity(v any) string { return string(appendIdentity(nil, v)) }

func appendIdentity(dst []byte, v any) []byte {
	switch v := v.(type) {
	case bool:
		return strconv.AppendBool(dst, v)
	case string:
		return jsontree.AppendString(dst, v)
	case json.Number:
		d := toDecimal(v)
		if d.sign < 0 {
			dst = append(dst, '-')
		}
		if d.sign != 0 && d.exponent >= 0 && d.exponent < 20 {
			return append(dst, d.digits+strings.Repeat("0", int(d.exponent))...)
		}
		return appendNumber(dst, json.Number(d.digits+"e"+strconv.FormatInt(d.exponent, 10)))
	case []any:
		dst = append(dst, '[')
		for i, item := range v {
			dst = appendIdentity(jsontree.Comma(dst, i), item)
		}
		return append(dst, ']')
	case map[string]any:
		dst = append(dst, '{')
		for i, key := range sortedKeys(v) {
			dst = appendIdentity(append(jsontree.AppendString(jsontree.Comma(dst, i), key), ':'), v[key])
		}
		return append(dst, '}')
	}
	return append(dst, "null"...)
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
