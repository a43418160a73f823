package avro

import (
	"fmt"
	"math"
	"strings"
	"testing"

	lib "github.com/twmb/avro"

	"chronik/internal/views/table/typed"
)

// TestDecode decodes unusual values. want has the columns that are not null, and "incomplete" if
// they do not hold all of the value.
func TestDecode(t *testing.T) {
	const node = `{"type": "record", "name": "Node", "fields": [{"name": "name", "type": "string"}, {"name": "tags", "type": ["null", {"type": "map", "values": ["null", "string"]}]},
		{"name": "next", "type": ["null", "Node"]}]}`
	next := func(name string, tags any) map[string]any {
		return map[string]any{"name": "", "tags": nil, "next": map[string]any{"name": name, "tags": tags, "next": nil}}
	}
	const same = `{"type": "record", "name": "R", "fields": [{"name": "u", "type": [{"type": "record", "name": "X", "namespace": "a", "fields": [{"name": "f", "type": "int"}]},
		{"type": "record", "name": "X", "namespace": "b", "fields": [{"name": "f", "type": "int"}]}, {"type": "record", "name": "X", "namespace": "c", "fields": [{"name": "f", "type": "int"}]},
		{"type": "record", "name": "d.X", "namespace": "a", "fields": []}]}]}`
	x := map[string]any{"f": int32(1)}
	for _, tc := range []struct {
		schema string
		value  any
		want   string
	}{
		{`{"type": "array", "items": "null"}`, []any{nil, nil}, "value list<boolean>"},
		{`{"type": "map", "values": ["null"]}`, map[string]any{"a": nil}, "value map<string, boolean>"},
		{`{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "array", "items": {"type": "array", "items": "null"}}}]}`, map[string]any{"a": []any{[]any{nil}}}, "a list<list<boolean>>"},
		{`{"type": "long", "logicalType": "timestamp-nanos"}`, int64(math.MinInt64), "value timestamptz = -9223372036854776, value_nanos long = 192"},
		{`{"type": "bytes", "logicalType": "decimal", "precision": 40, "scale": 1}`, []byte{0xff, 0x85}, "value string = -12.3"},
		{`{"type": "bytes", "logicalType": "decimal", "precision": 40, "scale": 1}`, make([]byte, decimalTextMax+1), "incomplete"},
		{node, next("é", nil), `name string = , next string = {"name":"é","tags":null,"next":null}`},
		{node, next("\xff", nil), `name string = , incomplete`},
		{node, next("", map[string]any{"map": nil}), `name string = , next string = {"name":"","tags":{"map":null},"next":null}`},
		{same, map[string]any{"u": map[string]any{"a.X": x}}, "u struct<f: long>"},
		{same, map[string]any{"u": map[string]any{"b.X": x}}, "u.X struct<f: long>"},
		{same, map[string]any{"u": map[string]any{"c.X": x}}, "u.c.X struct<f: long>"},
		{same, map[string]any{"u": map[string]any{"d.X": map[string]any{}}}, "u.d.X boolean = true"},
	} {
		encoded, err := lib.MustParse(tc.schema).Encode(tc.value)
		if err != nil {
			t.Fatalf("%s: %v", tc.schema, err)
		}
		d, err := New(tc.schema)
		if err != nil {
			t.Errorf("%s: %v", tc.schema, err)
			continue
		}
		values, complete, err := d.Decode(new(typed.Arena), encoded)
		var got []string
		for i, v := range values {
			if c := d.Columns()[i]; !v.Null() {
				text := c.Source + " " + c.TypeName()
				if strings.HasSuffix(c.Source, ".nanos") {
					text = c.Name + " " + c.TypeName()
				}
				if v.Items == nil {
					text += fmt.Sprintf(" = %v", v.Scalar)
				}
				got = append(got, text)
			}
		}
		if !complete {
			got = append(got, "incomplete")
		}
		if text := strings.Join(got, ", "); err != nil || text != tc.want {
			t.Errorf("%s, %v: %s, %v; want %s", tc.schema, tc.value, text, err, tc.want)
		}
	}
}

// TestErrors: a schema whose types are not there is refused.
func TestErrors(t *testing.T) {
	for _, text := range []string{`{"type": "array", "items": "x.Missing"}`, `{"type": "record", "name": "R", "fields": [{"name": "a", "type": {"type": "map", "values": "Missing"}}]}`} {
		if d, err := New(text); err == nil {
			t.Errorf("%s: %v", text, d.Columns())
		}
	}
}
