package serde

import (
	"errors"
	"strings"
	"testing"

	"chronik/internal/base/record"
	"chronik/internal/coord/schemas/schema"
)

func TestEditChangesOnlyWhatWasEdited(t *testing.T) {
	s, err := Parse(&schema.Source{Type: schema.Protobuf, Text: `syntax = "proto3"; import "google/protobuf/any.proto";
		message Paid { string id = 1; }
		message Refunded { string id = 1; Paid one = 2; repeated Paid list = 3; map<string, Paid> by = 4; google.protobuf.Any any = 5; }`})
	if err != nil {
		t.Fatal(err)
	}
	field := func(number int, content string) string {
		return string([]byte{byte(number<<3 | 2), byte(len(content))}) + content
	}
	paid := func(id, unknown string) string { return field(1, id) + field(9, unknown) }
	anyOf := func(url, content string) string { return field(5, field(1, url)+field(2, content)) }
	a, b := paid("a", "1"), paid("b", "2")
	edited := paid("x", "1")
	list := field(3, a) + field(3, b)
	const ambiguous = "ambiguous"
	for _, c := range []struct{ original, text, want string }{
		{a, `{"id":"x"}`, edited},
		{field(2, a), `{}`, ""},
		{field(2, a), `{"one":{"id":"x"}}`, field(2, edited)},
		{list, `{"list":[{"id":"x"},{"id":"b"}]}`, field(3, edited) + field(3, b)},
		{list, `{"list":[{"id":"b"}]}`, field(3, b)},
		{list, `{"list":[{"id":"b"},{},{"id":"a"}]}`, field(3, b) + field(3, "") + field(3, a)},
		{list, `{"list":[{"id":"x"}]}`, ambiguous},
		{field(4, field(1, "k")+field(2, a)), `{"by":{"k":{"id":"x"}}}`, field(4, field(1, "k")+field(2, edited))},
		{anyOf("t/Paid", a), `{"any":{"@type":"t/Paid","id":"x"}}`, anyOf("t/Paid", edited)},
		{anyOf("t/Other", "abc"), `{"id":"x","any":{"@type":"t/Other","value":"YWJj"}}`, field(1, "x") + anyOf("t/Other", "abc")},
	} {
		const refunded = "\x00\x00\x00\x00\x07\x02\x02"
		for prefix, headers := range map[string][]record.Header{refunded: nil, "": {{Key: Value.Header(), Value: []byte(refunded)}}} {
			r := record.Record{Headers: headers}
			done, err := Edit(&r, Value, ID{Number: 7}, s, []byte(c.text), "", []byte(prefix+c.original))
			if c.want == ambiguous && errors.Is(err, schema.ErrAmbiguous) {
				continue
			}
			got, framed := strings.CutPrefix(string(r.Value), prefix)
			if !done || !framed || got != c.want || r.Value == nil || len(r.Headers) != len(headers) {
				t.Errorf("%s: %q, %v; want %q", c.text, r.Value, err, prefix+c.want)
			}
		}
	}
}
