package avro

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"chronik/internal/coord/schemas/schema"
)

func acceptedExample(t fataler, s *Schema) string {
	text, err := s.Example()
	var payload []byte
	if err == nil {
		payload, err = s.AppendPayload(nil, text, "")
	}
	if err == nil {
		err = s.Check(payload)
	}
	if err != nil {
		t.Fatalf("%s has the example %s: %v", s.Canonical(), text, err)
	}
	return string(text)
}

func TestExamplesAreAccepted(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { acceptedExample(t, generate(t, drawChoices(t))) })
}

func TestExamples(t *testing.T) {
	node := func(next string) string {
		return `{'type':'record','name':'N','fields':[{'name':'a','type':` + next + `}]}`
	}
	for text, want := range map[string]string{
		`'bytes'`: `"text"`, node(`['null','string']`): `{"a":"text"}`, node(`['null','N']`): `{"a":null}`,
		node(`['N','int']`): `{"a":0}`, node(`{'type':'array','items':'N'}`): `{"a":[]}`,
		node(`{'type':'map','values':'boolean'}`):             `{"a":{"key":false}}`,
		`{'type':'long','logicalType':'timestamp-nanos'}`:     `"2026-01-01T00:00:00Z"`,
		`{'type':'int','logicalType':'date'}`:                 `"2026-01-01"`,
		`['null',{'type':'fixed','name':'F','size':9000000}]`: `null`,
	} {
		if got := acceptedExample(t, mustParse(t, text)); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
	if text, err := mustParse(t, node(`'N'`)).Example(); !errors.Is(err, schema.ErrNoExample) {
		t.Errorf("a record that contains itself: %s, %v", text, err)
	}
	wide := `{'type':'record','name':'R0','fields':[]}` // with all optional fields, it has 2^40 values
	for i := range 40 {
		wide = fmt.Sprintf(`{'type':'record','name':'R%d','fields':[{'name':'a','type':['null',%s]},{'name':'b','type':['null','R%d']}]}`, i+1, wide, i)
	}
	if got := acceptedExample(t, mustParse(t, wide)); !strings.HasSuffix(got, `"b":null}`) {
		t.Errorf("the example of a wide schema: %.200s", got)
	}
}
