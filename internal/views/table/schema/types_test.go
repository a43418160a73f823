package schema

import (
	"strings"
	"testing"
)

func TestParseTypes(t *testing.T) {
	for _, tc := range []struct{ text, want, err string }{
		{"a long", "a long", ""},
		{" a : INT ,\n`b c` decimal ( 5 , 2 ), \"d,\" varchar", "a long, b c decimal(5, 2), d, string", ""},
		{"s struct<x: date, y list<map<string, uuid>>>", "s struct<x: date, y: list<map<string, uuid>>>", ""},
		{"", "", "missing"},
		{"a", "", "missing"},
		{"a long,", "", "missing"},
		{"a long b", "", `"b" is unexpected`},
		{"a money", "", `"money" is not a type`},
		{"a binary", "", "not a type"},
		{"a long, a date", "", "occurs twice"},
		{"a decimal(39,2)", "", "at most 38"},
		{"a decimal(5,6)", "", "want decimal"},
		{"a decimal", "", "want decimal"},
		{"a list<long", "", "no end"},
		{"a list", "", "needs <"},
		{"a map<long, long>", "", "map<string"},
		{"`a long", "", "no end"},
		{"a " + strings.Repeat("list<", 50) + "long" + strings.Repeat(">", 50), "", "levels"},
	} {
		fields, err := ParseTypes(tc.text)
		if err != nil || tc.err != "" {
			if err == nil || tc.err == "" || !strings.Contains(err.Error(), tc.err) {
				t.Errorf("%q: error %v, want %q", tc.text, err, tc.err)
			}
			continue
		}
		if got := describe(&Schema{Fields: append([]*Field{nil}, fields...)}); got != tc.want {
			t.Errorf("%q: %s, want %s", tc.text, got, tc.want)
		}
	}
}
