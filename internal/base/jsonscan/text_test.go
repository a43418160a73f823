package jsonscan

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
)

// generator writes random JSON, and damages some of it.
type generator struct{ *rand.Rand }

func newGenerator() generator { return generator{rand.New(rand.NewPCG(1, 2))} }

func (g generator) pick(texts ...string) string { return texts[g.IntN(len(texts))] }

func (g generator) space() string { return g.pick("", "", "", "", " ", " ", "  ", "\n", "\t\r\n ") }

func (g generator) text() string {
	var text string
	for range g.IntN(4) {
		text += g.pick("a", "YQ==", "é", " ", `\"`, `\\`, `\n`, `\/`, `\u00e9`, `\ud83d\ude00`, `\ud83d`, `\ude00`,
			"\xff", "}", "[", ",", ":", strings.Repeat("long", g.IntN(200)))
	}
	return `"` + text + `"`
}

// list returns up to three items in brackets.
func (g generator) list(brackets string, item func() string) string {
	items := make([]string, g.IntN(4))
	for i := range items {
		items[i] = g.space() + item() + g.space()
	}
	return brackets[:1] + g.space() + strings.Join(items, ",") + brackets[1:]
}

func (g generator) value(depth int) string {
	switch kind := g.IntN(4); {
	case kind == 0 && depth > 0:
		return g.list("[]", func() string { return g.value(depth - 1) })
	case kind == 1 && depth > 0:
		return g.list("{}", func() string { return g.text() + g.space() + ":" + g.space() + g.value(depth-1) })
	case kind == 2:
		return g.text()
	}
	return g.pick("null", "true", "false", "0", "-1.50", "1e+9", "12345678901234567890", `""`)
}

// damaged changes every third text in one place.
func (g generator) damaged(text string) string {
	if g.IntN(3) > 0 || text == "" {
		return text
	}
	at := g.IntN(len(text))
	at += max(0, strings.IndexAny(text[at:], g.pick(",", ":", `{}[]`, `"\`, "0123456789", ""))) // letters matter less
	inserted := g.pick("", "", " ", ",", ":", `"`, `\`, "{", "}", "[", "]", "0", "-", ".", "e", "x", "\n", "\x00", "\f")
	return text[:at] + inserted + g.pick(text[at:], text[at+1:], "")
}

// tree reads a value as encoding/json does with UseNumber.
func tree(text []byte) any {
	switch text[0] {
	case '{':
		object := map[string]any{}
		for name, value := range Members(text) {
			object[name] = tree(value)
		}
		return object
	case '[':
		array := []any{}
		for value := range Elements(text) {
			array = append(array, tree(value))
		}
		return array
	case '"':
		return Unquote(text)
	}
	if literal, ok := map[string]any{"null": nil, "true": true, "false": false}[string(text)]; ok {
		return literal
	}
	return json.Number(text)
}

func TestTextsAreReadAsByTheLibrary(t *testing.T) {
	g := newGenerator()
	valid := 0
	const texts = 10_000
	for range texts {
		text := []byte(g.damaged(g.space() + g.value(3) + g.space()))
		if Valid(text) != json.Valid(text) {
			t.Fatalf("%q: Valid is %v", text, Valid(text))
		}
		var compact bytes.Buffer
		if json.Compact(&compact, text) != nil {
			continue
		}
		valid++
		long := "[" + strings.Repeat(string(text)+",", 1+5000/len(text)) + "0]"
		var parsed Tree
		if !parsed.ParseString(long) || ValuesAtMost(long) < parsed.Len() || ValuesAtMost(long) > 2*parsed.Len() {
			t.Fatalf("%q repeated has %d values, not at most %d", text, parsed.Len(), ValuesAtMost(long))
		}
		if got := Compact(string(text)); got != compact.String() {
			t.Fatalf("%q is compacted to %q", text, got)
		}
		var want any
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber()
		if err := d.Decode(&want); err != nil {
			t.Fatal(err)
		}
		if got := tree(bytes.TrimSpace(text)); !reflect.DeepEqual(got, want) {
			t.Fatalf("%q: got %#v, want %#v", text, got, want)
		}
	}
	if valid < texts/2 || valid > texts*9/10 {
		t.Errorf("%d of %d texts are valid", valid, texts)
	}
}

func nested(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

func TestDepthIsLimitedAsByTheLibrary(t *testing.T) {
	for _, text := range []string{
		nested(DepthMax), nested(DepthMax + 1), `"` + nested(DepthMax+1) + `"`,
		"[" + strings.Repeat("{},", DepthMax) + "[]]", strings.Repeat("[", 16<<20),
	} {
		if Valid(text) != json.Valid([]byte(text)) {
			t.Errorf("%.20s... of %d bytes: Valid is %v", text, len(text), Valid(text))
		}
	}
	for depth, valid := range map[int]bool{DepthMax - 1: true, DepthMax: false} {
		if err := Unmarshal([]byte(`{"raw":`+nested(depth)+"}"), new(sample)); (err == nil) != valid {
			t.Errorf("a member with %d levels: %v", depth, err)
		}
	}
}
