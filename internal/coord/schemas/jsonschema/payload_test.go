package jsonschema

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"chronik/internal/base/jsonscan"
	"chronik/internal/coord/schemas/jsontree"
	"chronik/internal/coord/schemas/schema"
)

// written returns a document as text, with names in any order and with repetitions.
func (g generator) written(depth int) string {
	items := make([]string, g.pick(0, 1, 2, 3, 20).(int)*min(depth, 1))
	brackets := g.pick("[]", "{}", "{}", "").(string)
	if depth == 0 || brackets == "" {
		return g.pick("null", "true", "false", "0", "1.0", "1.50", "-2", "15e-1", "1E1",
			`""`, `"a"`, `"\u0062a"`).(string)
	}
	for i := range items {
		items[i] = g.written(depth - 1)
		if brackets == "{}" {
			items[i] = fmt.Sprintf(`"%v" : %s`, g.pick("a", "b", "ab", `\u0061`, i, i, i, i), items[i])
		}
	}
	return brackets[:1] + strings.Join(items, ", ") + brackets[1:]
}

// A payload gets the same verdict as the value that encoding/json reads.
func TestPayloadsAreReadAsByTheLibrary(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := generator{t}
		source, err := json.Marshal(g.schema(2, false))
		if err != nil {
			t.Fatal(err)
		}
		s, err := Parse(&schema.Source{Type: schema.JSON, Text: string(source)})
		if err != nil {
			t.Fatal(err)
		}
		verdict := func(v jsonscan.Value) string {
			b := budget{limit: schema.StepsMax}
			return fmt.Sprint(b.identity(v), b.check(s.(*Schema).root, v, nil))
		}
		for range 5 {
			text := g.written(2)
			decoded, err := decode([]byte(text), schema.ValueDepthMax)
			if err != nil {
				t.Fatal(err)
			}
			if got, want := verdict(jsontree.Scan(text)), verdict(treeOf(decoded)); got != want {
				t.Fatalf("%s with %s:\ngot  %s\nwant %s", text, source, got, want)
			}
		}
	})
}

func TestFractions(t *testing.T) {
	for _, n := range []json.Number{"0", "-0.0", "10", "1.00", "1.10", "0.01", "15e-1", "1.5E1", "100e-2"} {
		if hasFraction(n) != (toDecimal(n).exponent < 0) {
			t.Errorf("%s: hasFraction is %v", n, hasFraction(n))
		}
	}
}
