package protobuf

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"chronik/internal/coord/schemas/schema"
)

// orders returns all orders of the parts.
func orders(parts ...string) (all [][]string) {
	if len(parts) == 0 {
		return [][]string{nil}
	}
	for _, rest := range orders(parts[1:]...) {
		for i := range len(rest) + 1 {
			all = append(all, slices.Insert(slices.Clone(rest), i, parts[0]))
		}
	}
	return all
}

// Whatever the order of maps and messages, a record is never printed as another message. It is
// always printed if the text was stored for its serializer, or has the message before all maps.
func TestIndexesOfEachSerializer(t *testing.T) {
	const first, second = "map<string, int32> m = 1;", "map<string, int32> n = 2;"
	for _, parts := range orders(first, second, "message A { string a = 1; }", "message B { string b = 1; }", "message C { string c = 1; }") {
		if slices.Index(parts, first) > slices.Index(parts, second) {
			continue
		}
		text := mustParse(t, proto3+"message M { "+strings.Join(parts, " ")+" }")
		descriptor := mustParse(t, generated(t, text))
		java := mustParse(t, descriptor.canonical) // sends the entries in a source
		isMap := func(part string) bool { return strings.HasPrefix(part, "map") }
		fromGo := mustParse(t, proto3+"message M { "+first+second+strings.Join(slices.DeleteFunc(slices.Clone(parts), isMap), " ")+" }")
		for name, tc := range map[string]struct {
			stored          string
			counts, certain bool
		}{
			"Python":                        {descriptor.TextFor(false, false, false), true, true},
			"Python, which normalizes":      {descriptor.TextFor(true, true, false), true, true},
			"Java":                          {java.TextFor(false, false, false), true, true},
			"Java, in a normalized subject": {java.TextFor(true, false, false), true, true},
			"Java, which normalizes":        {java.TextFor(true, true, false), false, true},
			"JavaScript, normalized":        {descriptor.TextFor(true, false, true), false, true},
			"JavaScript":                    {descriptor.TextFor(false, false, true), false, true},
			"Go":                            {fromGo.TextFor(false, false, false), true, false},
			"Go, which normalizes":          {fromGo.TextFor(true, true, false), true, false},
			"Go, with the file":             {text.TextFor(false, false, false), true, false},
			"JavaScript, with the file":     {text.TextFor(false, false, false), false, false},
			"Python, before pins":           {descriptor.Canonical(), true, false},
			"JavaScript, before pins":       {descriptor.Canonical(), false, false},
		} {
			s, index := mustParse(t, tc.stored), 0
			for i, part := range parts {
				certain := tc.certain || i < slices.Index(parts, first) && name != "Go" && name != "Go, which normalizes"
				if rest, ok := strings.CutPrefix(part, "message "); ok {
					payload := []byte{4, 0, byte(2 * index), 0x0a, 1, 'x'}
					got, err := s.AppendJSON(nil, payload)
					refused := errors.Is(err, schema.ErrAmbiguous) && !certain
					if want := fmt.Sprintf(`{%q:"x"}`, strings.ToLower(rest[:1])); string(got) != want && !refused || s.Check(payload) != nil {
						t.Fatalf("%s, %v: %s, %v; want %s", name, parts, got, err, want)
					}
					if m, err := s.file.Of(payload[:3], payload[3:]); (err != nil) != refused || !refused && string(m.Name()) != rest[:1] {
						t.Fatalf("%s, %v, for a table: %v, %v; want %s", name, parts, m, err, rest[:1])
					}
					if m := s.file.at([]int{0, index}); certain && (m == nil || string(m.Name()) != rest[:1]) {
						t.Fatalf("%s, %v: Go reads %v; want %s", name, parts, m, rest[:1])
					}
					index++
				} else if tc.counts {
					index++
				}
			}
		}
	}
}

func TestOnlyProofDecides(t *testing.T) {
	file := mustParse(t, proto3+`message M { map<string, int32> m = 1;
		message Paid { string id = 1; int32 sum = 3; } message Refunded { string id = 1; int32 n = 2; string why = 3; } }`)
	descriptor := mustParse(t, generated(t, file))
	const ambiguous = "ambiguous"
	for payload, want := range map[string][2]string{ // without and with a pin
		"\x0a\x01x":         {ambiguous, "sum"},
		"\x0a\x01x\x10\x07": {ambiguous, "sum"}, // perhaps from a newer Paid
		"\x18\x07":          {"sum", "sum"},
		"\x1a\x01x":         {"why", "why"},
	} {
		for text, want := range map[string]string{file.canonical: want[0], descriptor.canonical: want[0], descriptor.canonical + pin: want[1]} {
			got, err := mustParse(t, text).AppendJSON(nil, []byte("\x04\x00\x02"+payload))
			if !strings.Contains(fmt.Sprint(string(got), err), want) {
				t.Errorf("%q: %s, %v; want %s with\n%s", payload, got, err, want, text)
			}
		}
	}
}

// With more candidates than are checked, valid records pass, and none is printed.
func TestManyMapsBeforeManyMessages(t *testing.T) {
	var maps, messages string
	for i := 1; i <= 2*candidatesMax; i++ {
		maps += fmt.Sprintf("map<string, int32> m%d = %[1]d;", i)
		messages += fmt.Sprintf("message M%d { int32 f = %[1]d; }", i)
	}
	s := mustParse(t, proto3+"message M { "+maps+messages+" }")
	for _, message := range []string{"\x08\x07", "\x80\x02\x07"} { // the first and the last
		payload := append([]byte{4, 0, 2 * 2 * candidatesMax}, message...)
		if _, err := s.AppendJSON(nil, payload); !errors.Is(err, schema.ErrAmbiguous) || s.Check(payload) != nil {
			t.Errorf("%q: %v; as a check: %v", message, err, s.Check(payload))
		}
	}
}

// What we write is the same message for a reader that counts the entries of maps, or none.
func TestWrittenIndexesNameNoOtherMessage(t *testing.T) {
	for _, parts := range orders("map<string, int32> m = 1;", "message A {}", "message B {}", "message C {}") {
		s := mustParse(t, proto3+"message M { "+strings.Join(parts, " ")+" }")
		for m := range each(s.first.Messages()) {
			if m.IsMapEntry() {
				continue
			}
			before := slices.IndexFunc(parts, func(p string) bool { return strings.HasPrefix(p, "map") })
			_, err := s.AppendPayload(nil, []byte("{}"), string(m.FullName()))
			if misread := m.Index() > before+1; errors.Is(err, schema.ErrAmbiguous) != misread || !misread && err != nil {
				t.Errorf("%s of %v: %v", m.Name(), parts, err)
			}
		}
	}
}

func TestTypeIsNamedWhereFieldsDoNot(t *testing.T) {
	s := mustParse(t, proto3+`package p; message Created { string id = 1; int32 n = 2; } message Cancelled { int32 n = 1; string id = 2; }
		message Seen { string id = 1; } message Paid { int32 sum = 1; } message Ping {} message Linked { string kind = 1 [json_name = "@type"]; }`)
	for payload, want := range map[string]string{
		"\x00":     `{"@type":"type.googleapis.com/p.Created","id":"","n":0}`,
		"\x02\x02": `{"@type":"type.googleapis.com/p.Cancelled","n":0,"id":""}`,
		"\x02\x04": `{"@type":"type.googleapis.com/p.Seen","id":""}`,
		"\x02\x06": `{"sum":0}`,
		"\x02\x08": `{"@type":"type.googleapis.com/p.Ping"}`,
	} {
		got, err := s.AppendJSON(nil, []byte(payload))
		again, failed := s.AppendPayload(nil, got, "")
		if string(got) != want || (failed == nil) != strings.Contains(want, "@type") || failed == nil && string(again) != payload {
			t.Errorf("%q: %s, %v; read as %q, %v", payload, got, err, again, failed)
		}
	}
	if got, err := s.AppendPayload(nil, []byte(`{"@type":"Cancelled"}`), "Created"); err == nil {
		t.Errorf("another message than the caller's: %q", got)
	}
	if got, err := s.AppendPayload(nil, []byte(`{"@type":"Seen"}`), "Linked"); string(got) != "\x02\x0a\x0a\x04Seen" {
		t.Errorf("a field of that name: %q, %v", got, err)
	}
}

func TestCarriageReturnEndsAComment(t *testing.T) {
	const text = proto3 + "\n// an order\nmessage Order {\n  int64 id = 1; // first\n  int64 n = 2;\n}\n"
	for _, end := range []string{"\r", "\r\n"} {
		if got := mustParse(t, strings.ReplaceAll(text, "\n", end)).canonical; got != mustParse(t, text).canonical {
			t.Errorf("with %q: %s", end, got)
		}
	}
}
