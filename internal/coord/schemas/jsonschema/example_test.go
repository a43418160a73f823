package jsonschema

import (
	"testing"

	"pgregory.net/rapid"
)

// Each example is valid. The search may fail, but hardly for a schema that accepts a random
// document.
func TestExamplesAreAccepted(t *testing.T) {
	found, missed := 0, []string(nil)
	rapid.Check(t, func(t *rapid.T) {
		g := generator{t}
		s := g.parse(g.schema(2, false))
		text, err := s.Example()
		if err == nil {
			if found++; s.Check(text) != nil {
				t.Fatalf("%s refuses its example %s", s.Canonical(), text)
			}
			return
		}
		for range 30 {
			if s.Check([]byte(g.marshal(g.document(2)))) == nil {
				missed = append(missed, s.Canonical())
				return
			}
		}
	})
	if len(missed)*10 > found { // usually 0 or 1 of 100
		t.Errorf("%d examples were found, but none for %s", found, missed)
	}
}

func TestExamples(t *testing.T) {
	for text, want := range map[string]string{ // "" for any valid value
		`{"properties":{"a":{"type":"integer"},"b":{"type":["null","string"],"format":"date"}}}`:                    `{"a":0,"b":"2026-01-01"}`,
		`{"oneOf":[{"type":"null"},{"type":"array","items":{"enum":["<"]}}]}`:                                       `["<"]`,
		`{"type":"object","properties":{"next":{"$ref":"#"}}}`:                                                      `{"next":{}}`,
		`{"type":"string","pattern":"^[A-Z]{3}-\\d+$","minLength":7}`:                                               `"AAA-111"`,
		`{"type":"number","minimum":0.25,"multipleOf":0.1}`:                                                         `0.3`,
		`{"type":"integer","minimum":1700000000000}`:                                                                `1700000000000`,
		`{"type":"number","exclusiveMinimum":0,"exclusiveMaximum":0.01}`:                                            "",
		`{"type":"integer","exclusiveMaximum":-5}`:                                                                  "",
		`{"type":"array","items":{"type":"string"},"minItems":5,"uniqueItems":true}`:                                "",
		`{"type":"object","minProperties":2,"propertyNames":{"pattern":"^k"}}`:                                      "",
		`{"anyOf":[{"type":"object","required":["l","r"],"additionalProperties":{"$ref":"#"}},{"type":"integer"}]}`: "",
	} {
		s := parse(t, text)
		if got, err := s.Example(); err != nil || s.Check(got) != nil || want != "" && string(got) != want {
			t.Errorf("%s: %s, %v; want %s", text, got, err, want)
		}
	}
	for _, text := range []string{
		`false`, `{"type":"object","required":["a"],"properties":{"a":{"$ref":"#"}}}`, `{"type":"string","minLength":1000000000}`,
	} {
		if got, err := parse(t, text).Example(); err == nil {
			t.Errorf("%s has the example %.99s", text, got)
		}
	}
}
