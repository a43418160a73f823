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

func TestEditChangesTypeOnlyOnRequest(t *testing.T) {
	messages := &schema.Source{Type: schema.Protobuf, Text: `syntax = "proto3";
		message Paid { string id = 1; } message Refunded { string id = 1; string reason = 2; }`}
	union := &schema.Source{Type: schema.Avro, Text: `["null",
		{"type": "record", "name": "Paid", "fields": [{"name": "id", "type": "string"}]},
		{"type": "record", "name": "Refunded", "fields": [{"name": "id", "type": "string"},
			{"name": "reason", "type": "string", "default": ""}]}]`}
	const sameID, otherID = "\x00\x00\x00\x00\x07", "\x00\x00\x00\x00\x06"
	const refundedMessage = otherID + "\x02\x02\x0a\x01a\x12\x01r"
	const refundedRecord = sameID + "\x04\x02a\x02r"
	for _, c := range []struct {
		source         *schema.Source
		original, text string
		want           string // the payload; empty if the edit is ambiguous
	}{
		{messages, refundedMessage, `{"id":"x"}`, ""},
		{messages, refundedMessage, `{"id":"a","reason":"r"}`, refundedMessage[len(otherID):]},
		{messages, refundedMessage, `{"@type":"Refunded","id":"x"}`, "\x02\x02\x0a\x01x"},
		{messages, refundedMessage, `{"@type":"Paid","id":"x"}`, "\x00\x0a\x01x"},
		{messages, otherID + "\x00\x0a\x01a", `{"id":"x"}`, "\x00\x0a\x01x"},
		{union, refundedRecord, `{"id":"x"}`, ""},
		{union, refundedRecord, `{"id":"x","reason":"r"}`, "\x04\x02x\x02r"},
		{union, refundedRecord, `{"Refunded":{"id":"x"}}`, "\x04\x02x\x00"},
		{union, refundedRecord, `{"Paid":{"id":"x"}}`, "\x02\x02x"},
		{union, sameID + "\x02\x02a", `{"id":"x"}`, "\x02\x02x"},
		{union, sameID + "\x00", `{"id":"x"}`, "\x02\x02x"},
	} {
		s, err := Parse(c.source)
		if err != nil {
			t.Fatal(err)
		}
		var r record.Record
		done, err := Edit(&r, Value, ID{Number: 7}, s, []byte(c.text), "", []byte(c.original))
		if !done && err == nil {
			err = Encode(&r, Value, ID{Number: 7}, s, []byte(c.text), "")
		}
		if errors.Is(err, schema.ErrAmbiguous) != (c.want == "") || strings.TrimPrefix(string(r.Value), sameID) != c.want {
			t.Errorf("%q edited to %s: %q, %v; want %q", c.original, c.text, r.Value, err, c.want)
		}
	}
}
