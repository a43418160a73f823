package schemas

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"chronik/internal/coord/schemas/schema"
)

func protoRequest(text string) Request {
	return Request{Type: schema.Protobuf, Text: `syntax = "proto3"; ` + text}
}

func normalized(r Request) Request {
	r.Normalize = true
	return r
}

// skipping returns the request of the serializer for JavaScript.
func skipping(r Request) Request {
	r.SkipsEntries = true
	return r
}

// earlier returns a request that stores its text without a pin, as earlier releases did.
func earlier(r Request) Request {
	r.ID = new(int32(50))
	return r
}

func TestNewVersionCountsAsItsClient(t *testing.T) {
	r := newRig(t)
	s, err := (View{r.s}).parse(r.register("s", skipping(protoRequest(`message E { repeated MEntry m = 1;
		message MEntry { option map_entry = true; string key = 1; string value = 2; }
		message Paid { string id = 1; } message Refunded { string id = 1; } }`))))
	r.must(err)
	if got, err := s.AppendJSON(nil, []byte("\x04\x00\x02\x0a\x01x")); !strings.Contains(string(got), "Refunded") {
		t.Errorf("its Refunded is printed as %s, %v", got, err)
	}
}

func TestOtherSpellings(t *testing.T) {
	deal := func(references ...string) Request {
		r := Request{Text: `{"type":"record","name":"Deal","fields":[{"name":"a","type":"A"},{"name":"b","type":"B"}]}`}
		for _, name := range references {
			r.References = append(r.References, Reference{name, name, 1})
		}
		return r
	}
	const fixed = `{"type":"fixed","name":%q,"size":1,"x":1,"y":2}`
	inlined := strings.NewReplacer(`"A"`, `{"y":2,"x":1,"type":"fixed","name":"A","size":1}`, `"B"`, fmt.Sprintf(fixed, "B"))
	dated := protoRequest(`import "google/type/date.proto"; message M { google.type.Date d = 1; }`)
	referring := dated
	referring.References = []Reference{{"google/type/date.proto", "date", 1}}
	const event, labels = "message E { %s message Paid { string p = 1; } %s }", "map<string, string> labels = 1;"
	const entry = "repeated LabelsEntry labels = 1; message LabelsEntry { option map_entry = true; string key = 1; string value = 2; }"
	const refunded = "message Refunded { string r = 1; }"
	const parts = "Paid paid = 2; repeated Refunded refunds = 3;"
	one := func(first string) Request { return protoRequest(fmt.Sprintf(event, first, "")) }
	two := func(first string) Request { return protoRequest(fmt.Sprintf(event, first, refunded)) }
	last := protoRequest(fmt.Sprintf(event, "", refunded+labels))
	for name, tc := range map[string]struct {
		stored, asked     Request
		normalize         bool // in the configuration, after the first registration
		found, registered bool // as the stored version
	}{
		"references in another order": {deal("B", "A"), deal("A", "B"), false, false, false},
		"the same, normalized":        {normalized(deal("B", "A")), normalized(deal("A", "B")), false, true, true},
		"stored without normalize":    {deal("B", "A"), deal("A", "B", "A"), true, true, true},
		"inlined, other properties":   {deal("A", "B"), Request{Text: inlined.Replace(deal().Text)}, false, true, true},
		"aliases in another order": {Request{Text: `{"type":"enum","name":"E","symbols":["A"],"aliases":["F","G"]}`},
			Request{Text: `{"type":"enum","name":"E","symbols":["A"],"aliases":["G","F"]}`}, false, true, true},
		"another doc": {Request{Text: `{"type":"enum","name":"E","symbols":["A"],"doc":"a"}`},
			Request{Text: `{"type":"enum","name":"E","symbols":["A"],"doc":"b"}`}, true, false, false},
		"a built-in import": {referring, dated, false, true, true},
		"aliases of an enum": {protoRequest("enum E { option allow_alias = true; Z = 0; B = 1; A = 1; }"),
			protoRequest("enum E { option allow_alias = true; Z = 0; A = 1; B = 1; }"), true, true, true},

		"entries before one message":       {one(labels), one(entry), false, true, false},
		"entries before one, normalized":   {one(labels), one(entry), true, true, true},
		"entries before two messages":      {two(labels), two(entry), false, false, false},
		"entries before two, normalized":   {two(labels), two(entry), true, true, false},
		"entries before two parts":         {two(labels + parts), two(entry + parts), false, true, false},
		"a client that has always skipped": {earlier(two(entry)), skipping(two(entry)), false, true, true},
		"a client that has always counted": {earlier(two(entry)), two(entry), false, true, true},
		"pinned for a client that counts":  {two(entry), skipping(two(entry)), false, false, false},
		"pinned for a client that skips":   {skipping(two(entry)), two(entry), false, false, false},
		"pinned, and Go's text":            {skipping(two(entry)), two(labels), false, false, false},
		"a map that was in the middle":     {protoRequest(fmt.Sprintf(event, "", labels+refunded)), two(labels), false, true, false},
		"a file, and a client that skips":  {two(labels), skipping(two(entry)), false, true, true},
		"a client that stops counting":     {two(entry), normalized(two(entry)), false, false, false},
		"a client that never counts":       {two(entry), skipping(two(entry)), true, false, false},
		"a subject that is normalized":     {two(entry), two(entry), true, true, true},
		"a map that was stored first":      {two(labels), last, false, true, true},
		"a map that has moved to the top":  {last, two(labels), false, true, false},
	} {
		r := newRig(t)
		r.register("A", Request{Text: fmt.Sprintf(fixed, "A")})
		r.register("B", Request{Text: fmt.Sprintf(fixed, "B")})
		r.register("date", protoRequest("package google.type; message Date {}"))
		if tc.stored.ID != nil {
			r.must(r.setMode("s", Import))
		}
		want := r.register("s", tc.stored)
		r.must(r.setMode("s", ReadWrite))
		r.must(r.configure("s", fmt.Sprintf(`{"normalize":%v}`, tc.normalize)))
		if got, err := (View{r.s}).Lookup(t.Context(), "s", tc.asked, false); (got.ID == want.ID) != tc.found {
			t.Errorf("%s: the look-up gives the ID %d for %d, %v", name, got.ID, want.ID, err)
		}
		got := r.register("s", tc.asked)
		if (got.ID == want.ID) != tc.registered || r.register("s", tc.asked).ID != got.ID {
			t.Errorf("%s: the registration gives the ID %d for %d", name, got.ID, want.ID)
		}
		if tc.stored.Normalize && !slices.Equal(want.References, deal("A", "B").References) {
			t.Errorf("%s: the stored references are %v", name, want.References)
		}
	}
}

func TestStoredReferenceToTheLatestVersion(t *testing.T) {
	r := newRig(t, logOf(`
{"keytype":"SCHEMA","subject":"f","version":1,"magic":1} {"subject":"f","version":1,"id":1,"schema":"{\"type\":\"fixed\",\"name\":\"F\",\"size\":1}"}
{"keytype":"SCHEMA","subject":"s","version":1,"magic":1} {"subject":"s","version":1,"id":2,"references":[{"name":"F","subject":"f","version":-1}],"schema":"[\"F\"]"}`)...)
	if v := r.register("s", Request{Text: `["F"]`, References: []Reference{{"F", "f", 1}}}); v.ID != 2 {
		t.Errorf("registered again with the ID %d", v.ID)
	}
}

func TestTwoVersionsOfAReference(t *testing.T) {
	for typ, tc := range map[schema.Type]struct{ first, second, user, both string }{
		schema.Avro: {avro("a:int").Text, avro("a:long").Text,
			`{"type":"record","name":%q,"fields":[{"name":"r","type":"R"}]}`, `["A","B"]`},
		schema.Protobuf: {`syntax = "proto3"; message R {}`, `syntax = "proto3"; message R { int32 a = 1; }`,
			`syntax = "proto3"; import "R"; message %s { R r = 1; }`, `syntax = "proto3"; import "A"; import "B";`},
		schema.JSON: {`{"type":"integer"}`, `{"type":"number"}`, `{"title":%q,"items":{"$ref":"R"}}`, `{"anyOf":[{"$ref":"A"},{"$ref":"B"}]}`},
	} {
		r := newRig(t)
		for i, name := range []string{"A", "B"} {
			v := r.register("R", Request{Type: typ, Text: []string{tc.first, tc.second}[i]})
			r.register(name, Request{Type: typ, Text: fmt.Sprintf(tc.user, name), References: []Reference{{"R", "R", v.Version}}})
		}
		both := Request{Type: typ, Text: tc.both, References: []Reference{{"A", "A", 1}, {"B", "B", 1}}}
		r.must(r.configure("s", `{"validateNewSchemas":false}`))
		const conflict = `"R" is version 1 of subject 'R' in version 1 of subject 'A', but version 2 of subject 'R' in version 1 of subject 'B'`
		if _, err := r.try("s", both); CodeOf(err) != InvalidSchema || !strings.Contains(err.Error(), conflict) {
			t.Errorf("%s: %v", typ, err)
		}
		// One that is stored already stays in use.
		imported := both
		imported.ID = new(int32(70))
		r.must(r.setMode("s", Import))
		r.register("s", imported)
		r.must(r.setMode("s", ReadWrite))
		if _, err := (View{r.s}).parse(r.register("s", both)); err != nil {
			t.Errorf("%s, stored: %v", typ, err)
		}
	}
}

func TestValidateNewSchemas(t *testing.T) {
	r, wrong := newRig(t), avro("a:string=null")
	r.must(r.configure("", `{"validateNewSchemas":false}`))
	r.must(r.configure("inherits", `{"compatibilityLevel":"FULL"}`))
	r.must(r.configure("strict", `{"validateNewSchemas":true}`))
	if v := r.register("inherits", wrong); !strings.Contains(v.Text, `"default":null`) {
		t.Errorf("stored as %s", v.Text)
	}
	if _, err := r.try("strict", wrong); CodeOf(err) != InvalidSchema {
		t.Errorf("with validation: %v", err)
	}
	if err := (ConfigPatch{"aliasForDeks": []byte(`"a"`)}).check(); CodeOf(err) != InvalidConfig {
		t.Errorf("a setting without effect: %v", err)
	}
}
