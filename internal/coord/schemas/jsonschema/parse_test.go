package jsonschema

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/coord/schemas/schema"
)

const draft2020 = `"$schema":"https://json-schema.org/draft/2020-12/schema",`

// source takes the references as pairs of a name and a text.
func source(text string, references ...string) *schema.Source {
	s := &schema.Source{Type: schema.JSON, Text: text}
	for i := 0; i < len(references); i += 2 {
		s.References = append(s.References, schema.Reference{Name: references[i], Source: source(references[i+1])})
	}
	return s
}

func parse(t interface{ Fatalf(string, ...any) }, text string, references ...string) schema.Schema {
	s, err := Parse(source(text, references...))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return s
}

func wantError(t *testing.T, what string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%.200s: got %v, want %q", what, err, want)
	}
}

func TestTexts(t *testing.T) {
	for _, c := range [][3]string{
		{" true\n", `true`, `true`},
		{`{ "type": "object", "required": ["b", "a"], "properties": {"b": {}, "a": {}} }`,
			`{"type":"object","required":["b","a"],"properties":{"b":{},"a":{}}}`,
			`{"properties":{"a":{},"b":{}},"required":["b","a"],"type":"object"}`},
		{`{"title":"a","id":1,"title":"\u00e9<\/\u001f\n"}`, `{"title":"é</\u001F\n","id":1}`, `{"id":1,"title":"é</\u001F\n"}`},
		{`{"enum":[1.50,1e3,12.5e1,0.0000001,0.000001,-0,-0.0,12345678901234567890123,1E-400]}`,
			`{"enum":[1.50,1E+3,125,1E-7,0.000001,0,0.0,12345678901234567890123,1E-400]}`,
			`{"enum":[1.50,1E+3,125,1E-7,0.000001,0,0.0,12345678901234567890123,1E-400]}`},
	} {
		s := parse(t, c[0])
		if s.Canonical() != c[1] || s.Normalized() != c[2] {
			t.Errorf("%s: canonical %s, normalized %s", c[0], s.Canonical(), s.Normalized())
		}
		if parse(t, c[1]).Canonical() != c[1] || parse(t, c[2]).Normalized() != c[2] {
			t.Errorf("%s: the texts are no fixed points", c[0])
		}
	}
}

func TestInvalidSchemas(t *testing.T) {
	for text, want := range map[string]string{
		`{"type":"string"} {}`:                  "more text follows",
		`{`:                                     "not JSON",
		`"string"`:                              "must be an object or a boolean",
		`{"properties":{"a":{"type":"text"}}}`:  "#/properties/a/type must be object,",
		`{"required":true}`:                     "#/required must be an array of strings",
		`{"minLength":-1}`:                      "at least 0",
		`{"multipleOf":0}`:                      "above 0",
		`{"pattern":"("}`:                       "a regular expression",
		`{"oneOf":[]}`:                          "at least one",
		`{"$ref":"#/definitions/a"}`:            "points to nothing",
		`{"anyOf":[{"$ref":"#"}]}`:              "refers to itself",
		`{` + draft2020 + `"items":[{}]}`:       "prefixItems",
		`{"definitions":{"unused":{"type":1}}}`: "",
	} {
		_, err := Parse(source(text))
		wantError(t, text, err, want)
	}
}

func TestCheck(t *testing.T) {
	const order = `{"properties":{"lines":{"items":{"required":["n"],"properties":{"n":{"type":"integer"}}}}}}`
	for _, c := range [][3]string{
		{order, `{"lines":[{"n":1.0}]}`, ""},
		{order, `{"lines":[{"n":1},{"n":"2"}]}`, "the field /lines/1/n must be integer, not string"},
		{order, `{"lines":[{}]}`, "the field /lines/0/n is required"},
		{order, `{} 1`, "more text"},
		{order, "\"\xff\"", "UTF-8"},
		{order, ``, "not JSON"},
		{`{"maximum":9007199254740992}`, `9007199254740993`, "maximum"},
		{`{"multipleOf":0.01}`, `19.99`, ""},
		{`{"multipleOf":3}`, `1e2000000000`, "multiple of 3"},
		{`{"maxLength":1}`, `"😀"`, ""},
		{`{"pattern":"^(?!x)\\p{L}+$"}`, `"é"`, ""},
		{`{"pattern":"^(?!x)\\p{L}+$"}`, `"xa"`, "pattern"},
		{`{"$schema":"http://json-schema.org/draft-04/schema#","minimum":1,"exclusiveMinimum":true}`, `1`, "minimum"},
		{`{"$ref":"#/$defs/a","type":"null","definitions":{"a":{"type":"string"}}}`, `"a"`, ""},
		{`{"items":{"$ref":"#a"},"definitions":{"a":{"$id":"#a","type":"string"}}}`, `[1]`, "/0 must be string"},
		{`{"items":{"$id":"b","$ref":"#/definitions/a"},"definitions":{"a":{"type":"string"}}}`, `[1]`, "/0 must be string"},
		{`{"items":{"$ref":"http://json-schema.org/draft-07/schema#"}}`, `[{},1]`, "/1 must be object"},
		{`{` + draft2020 + `"$dynamicAnchor":"t","type":"array","$ref":"list",
			"$defs":{"l":{"$id":"list","$dynamicAnchor":"t","items":{"$dynamicRef":"#t"}}}}`, `[[1]]`, "/0/0 must be array"},
	} {
		wantError(t, c[0]+" "+c[1], parse(t, c[0]).Check([]byte(c[1])), c[2])
	}
}

func TestConversionsValidateAndCompact(t *testing.T) {
	s := parse(t, `{"type":"object"}`)
	got, err := s.AppendJSON([]byte("> "), []byte("{\n \"b\": 1.10,\n \"a\": \"<\"\n}\n"))
	if string(got) != `> {"b":1.10,"a":"<"}` || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
	_, err = s.AppendPayload(nil, []byte(`[]`), "")
	wantError(t, "an array", err, "must be object")
}

func TestReferences(t *testing.T) {
	const text = `{"$id":"https://example.com/a","definitions":{"n":{"type":"integer"}},"allOf":[{"$ref":"#/definitions/n"}]}`
	for _, root := range []string{
		`{"$ref":"n.json"}`, `{"$ref":"./n.json#/definitions/n"}`, `{"$ref":"https://example.com/a"}`,
		`{"$id":"https://example.com/b/c","allOf":[{"$ref":"n.json"}]}`, `{"$id":"urn:a:b","allOf":[{"$ref":"n.json"}]}`,
	} {
		s := parse(t, root, "n.json", text)
		wantError(t, root, s.Check([]byte(`1`)), "")
		wantError(t, root, s.Check([]byte(`"a"`)), "must be integer")
		changed := parse(t, root, "n.json", strings.Replace(text, "integer", "string", 1))
		if got := rules(t, s, changed, schema.Options{}); got != "TYPE_CHANGED" {
			t.Errorf("%s: a change within the reference gives %q", root, got)
		}
	}
}

func TestNoFileIsRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.json")
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantNotLoaded(t, file)
	wantNotLoaded(t, "file://"+file)
}

// wantNotLoaded checks that a schema cannot refer to the valid schema at an address.
func wantNotLoaded(t *testing.T, address string) {
	_, err := Parse(source(fmt.Sprintf(`{"$ref":%q}`, address)))
	wantError(t, address, err, "not among the references")
	parse(t, fmt.Sprintf(`{"$schema":%q,"$id":%[1]q}`, address))
}

func repeat(n int, element func(i int) string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = element(i)
	}
	return strings.Join(list, ",")
}

func TestLimits(t *testing.T) {
	parsing := func(text string) error {
		_, err := Parse(source(text))
		return err
	}
	doubling := `{"$ref":"#/definitions/0","definitions":{"60":false,` + repeat(60, func(i int) string {
		return fmt.Sprintf(`"%d":{"anyOf":[{"$ref":"#/definitions/%d"},{"$ref":"#/definitions/%[2]d"}]}`, i, i+1)
	}) + `}}`
	unions := `{"allOf":[` + repeat(40, func(i int) string {
		return fmt.Sprintf(`{"anyOf":[{"required":["a%d"]},{"required":["b%[1]d"]}]}`, i)
	}) + `]}`
	_, comparing := parse(t, `{"required":["c"]}`).Reads(parse(t, unions), schema.Options{})
	for what, err := range map[string]error{
		"size":         parsing(strings.Repeat(" ", schema.TextBytesMax) + "{}"),
		"nesting":      parsing(strings.Repeat(`{"not":`, 300) + "{}" + strings.Repeat("}", 300)),
		"pattern size": parsing(`{"pattern":"` + strings.Repeat("a{1000}", 1000) + `"}`),
		"exponent":     parsing(`{"default":10e2147483647}`),
		"depth":        parse(t, `{}`).Check([]byte(strings.Repeat("[", 1001) + strings.Repeat("]", 1001))),
		"validation":   parse(t, doubling).Check([]byte(`1`)),
		"comparison":   comparing,
	} {
		if !errors.Is(err, schema.ErrLimit) {
			t.Errorf("%s: got %v, want a limit", what, err)
		}
	}
}

const connectDecimal = `{"type":%q,"title":"org.apache.kafka.connect.data.Decimal","connect.type":"bytes"}`

func TestWhatJavaWrites(t *testing.T) {
	for _, c := range [][3]string{
		{fmt.Sprintf(connectDecimal, "number"), `"AQ=="`, ""},
		{fmt.Sprintf(connectDecimal, "number"), `true`, "must be string or number"},
		{`{"oneOf":[{"type":"integer","connect.index":0},{"type":"number","connect.index":1}]}`, `1`, ""},
		{`{"pattern":"^\\p{Alpha}[\\p{Punct}\\p{XDigit}]+\\P{Digit}\\p{IsLatin}$"}`, `"z$f-é"`, ""},
		{`{"pattern":"^\\p{Alnum}+$"}`, `"a b"`, "pattern"},
		{`{"pattern":"^\\\\p{Alnum}$"}`, `"\\p{Alnum}"`, ""},
	} {
		wantError(t, c[0]+" "+c[1], parse(t, c[0]).Check([]byte(c[1])), c[2])
	}
}

func TestInvalidRecordIsReadable(t *testing.T) {
	s := parse(t, `{"required":["a"]}`)
	if got, err := s.AppendJSON(nil, []byte(`{"b": 1}`)); string(got) != `{"b":1}` {
		t.Errorf("got %s, %v", got, err)
	}
	for _, payload := range []string{``, `{`, `{} 1`, "\"\xff\""} {
		if got, err := s.AppendJSON([]byte("x"), []byte(payload)); err == nil || string(got) != "x" {
			t.Errorf("%q became %q", payload, got)
		}
	}
}

func TestUnicodeClassesCount(t *testing.T) {
	if _, err := Parse(source(`{"pattern":"` + strings.Repeat(`\\pL`, 11_000) + `"}`)); !errors.Is(err, schema.ErrLimit) {
		t.Errorf("got %v, want a limit", err)
	}
}
