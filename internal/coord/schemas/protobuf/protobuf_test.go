package protobuf

import (
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"

	"chronik/internal/coord/schemas/schema"
)

const proto2, proto3 = `syntax = "proto2"; `, `syntax = "proto3"; `

type fataler interface{ Fatalf(string, ...any) }

// sourceOf returns a source whose references are named 0.proto, 1.proto and so on.
func sourceOf(text string, references ...string) *schema.Source {
	s := &schema.Source{Text: text}
	for i, r := range references {
		s.References = append(s.References, schema.Reference{Name: fmt.Sprint(i, ".proto"), Source: sourceOf(r)})
	}
	return s
}

func mustParse(t fataler, text string, references ...string) *Schema {
	s, err := Parse(sourceOf(text, references...))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return s.(*Schema)
}

// generated returns the descriptor that generated code would register.
func generated(t fataler, s *Schema) string {
	f := protodesc.ToFileDescriptorProto(s.file.descriptor)
	f.Name = new("shop/order.proto")
	b, err := proto.Marshal(f)
	if err != nil {
		t.Fatalf("%v", err)
	}
	return base64.StdEncoding.EncodeToString(b)
}

func checkFixedPoints(t fataler, text string, references ...string) *Schema {
	s := mustParse(t, text, references...)
	serialized, _ := s.Format("serialized")
	for _, form := range []string{s.canonical, serialized, generated(t, s)} {
		if again := mustParse(t, form, references...); again.canonical != s.canonical {
			t.Fatalf("%s\nbecame\n%s", s.canonical, again.canonical)
		}
	}
	if n := mustParse(t, s.Normalized(), references...); n.canonical != s.Normalized() || n.Normalized() != n.canonical {
		t.Fatalf("the normalized %s\nbecame\n%s", s.Normalized(), n.canonical)
	}
	return s
}

func TestCanonical(t *testing.T) {
	s := checkFixedPoints(t, proto3+`package p; /* c */ import "0.proto"; import "confluent/meta.proto"; option go_package = "a\"b";
		enum E { Z = 0; } message M { oneof o { E e = 3; } map<string, Other> m = 2; reserved 9 to max;
		optional int32 a_b = 1 [json_name = "x", (confluent.field_meta).tags = "PII"]; } message Empty {}`, proto3+`message Other {}`)
	const want = `syntax = "proto3";
package p;

import "0.proto";
import "confluent/meta.proto";

option go_package = "a\"b";

message M {
  reserved 9 to max;

  map<string, .Other> m = 2;
  optional int32 a_b = 1 [
    (confluent.field_meta) = {
      tags: "PII"
    },
    json_name = "x"
  ];

  oneof o {
    .p.E e = 3;
  }
}
message Empty {}
enum E {
  Z = 0;
}
`
	if s.canonical != want {
		t.Errorf("got\n%s\nwant\n%s", s.canonical, want)
	}
	if n := s.Normalized(); strings.Index(n, "a_b = 1") > strings.Index(n, "m = 2") {
		t.Errorf("fields are not sorted:\n%s", n)
	}
	if text, _ := s.Format("ignore_extensions"); strings.Contains(text, "field_meta") || !strings.Contains(text, "json_name") {
		t.Errorf("ignore_extensions:\n%s", text)
	}
}

func TestEverythingSurvives(t *testing.T) {
	for text, parts := range map[string][]string{
		proto2 + `package a.b; import "google/protobuf/descriptor.proto"; import "google/type/date.proto";
			message O { repeated int32 n = 1; map<string, float> m = 2; } extend google.protobuf.FieldOptions { repeated O o = 50000; }
			message M { required bytes b = 1 [default = "\xff\n", (o) = {n: [1, 2] m {key: "k" value: -inf}}, (o) = {}];
				optional double a = 2 [default = 1e10]; repeated group G = 3 { optional google.type.Date d = 4; }
				extensions 100 to 200, 300; extend M { optional E e = 100 [default = A]; } reserved "old"; }
			enum E { option allow_alias = true; B = 2; A = 1; C = 1 [deprecated = true]; reserved 5 to max; }
			service S { rpc F (stream M) returns (O) { option deprecated = true; } rpc G (M) returns (stream M); }`: {
			`default = "\377\n"`, "value: -inf", "a.b.o) = {}", "default = 1e+10", "repeated group G = 3 {", "extensions 300;",
			"optional .a.b.E e = 100 [default = A];", `reserved "old";`, "allow_alias", "rpc F (stream .a.b.M) returns (.a.b.O) {"},
		`edition = "2023"; option features.field_presence = IMPLICIT;
			message M { reserved old; M m = 1 [features.message_encoding = DELIMITED]; int32 i = 2; }`: {
			"field_presence: IMPLICIT", "reserved old;", "  int32 i = 2;", "DELIMITED"},
	} {
		s := checkFixedPoints(t, text)
		for _, part := range parts {
			if !strings.Contains(s.canonical, part) {
				t.Errorf("no %s in\n%s", part, s.canonical)
			}
		}
	}
}

// A descriptor counts the entries of maps in message indexes, and a source does not. The stored
// text and its descriptor must count as the registered form did.
func TestIndexesKeepTheirMeaning(t *testing.T) {
	text := mustParse(t, proto3+`message M { map<string, int32> m = 1; message A { int32 a = 1; } message B { int32 b = 1; } }`)
	descriptor := mustParse(t, generated(t, text))
	for registered, want := range map[*Schema]string{text: "M.B", descriptor: "M.A"} {
		stored := mustParse(t, registered.canonical)
		serialized, _ := stored.Format("serialized")
		for _, s := range []*Schema{stored, mustParse(t, serialized)} {
			// The last candidate is the one for which no undeclared entry counts.
			if all := s.file.candidates(nil, s.file.top().Messages(), []int{0, 1}, false); string(all[len(all)-1].FullName()) != want {
				t.Errorf("%s: %s; want %s", s.canonical, all[len(all)-1].FullName(), want)
			}
		}
	}
	if text.Identity().Normalized != descriptor.Identity().Normalized {
		t.Errorf("normalized:\n%s\nand\n%s", text.Normalized(), descriptor.Normalized())
	}
	if got, err := text.AppendPayload(nil, []byte(`{"a":7}`), "M.A"); string(got) != "\x04\x00\x00\x08\x07" {
		t.Errorf("%q, %v", got, err)
	}
	if got, err := descriptor.AppendPayload(nil, []byte(`{"b":7}`), "M.B"); string(got) != "\x04\x00\x04\x08\x07" {
		t.Errorf("%q, %v", got, err)
	}
}

// Each case names the fix, and has the proposed message with that fix applied; "=" is the earlier.
func TestProblems(t *testing.T) {
	const a, b = "optional int32 a = 1; ", "optional int32 b = 2; "
	const both = "oneof o { int32 a = 1; int32 b = 2; }"
	file := func(body string) *Schema {
		return mustParse(t, proto2+"message A {} message B {} enum E { Z = 0; } message M { "+body+" }")
	}
	for _, tc := range []struct {
		forward                             bool
		earlier, proposed, rule, fix, fixed string
	}{
		{earlier: a + b, proposed: "optional E renamed = 1; optional string c = 3;"},
		{earlier: "optional string a = 1;", proposed: "repeated bytes a = 1;"},
		{earlier: both, proposed: a + b},
		{earlier: both, proposed: ""},
		{earlier: a, proposed: both},
		{earlier: "map<int32, A> m = 1;", proposed: "map<int64, A> renamed = 1;"},
		{forward: true, earlier: a, proposed: a + "optional N n = 2; message N { map<int32, O.P> p = 1; } message O { message P {} }"},
		{true, a, a + "message N { optional N n = 1; }", "MESSAGE_REMOVED", "only as the type of a field", a + "optional N n = 2; message N {}"},
		{false, "optional N n = 1; message N {}", "", "MESSAGE_REMOVED", "keep the message N", "message N {}"},
		{false, a, "optional sint32 a = 1;", "FIELD_SCALAR_KIND_CHANGED", "as optional int32", "="},
		{true, a, "optional A a = 1;", "FIELD_KIND_CHANGED", "as optional int32", "="},
		{false, "map<int32, A> m = 1;", "map<int32, B> m = 1;", "FIELD_NAMED_TYPE_CHANGED", "map<int32, .A>", "="},
		{false, a, "repeated int32 a = 1;", "FIELD_NUMERIC_LABEL_CHANGED", "as optional int32", "="},
		{false, a, "required int32 a = 1;", "REQUIRED_FIELD_ADDED", "as optional int32", "="},
		{false, b, "required int32 a = 1;", "REQUIRED_FIELD_ADDED", "optional", a},
		{true, b, "required int32 a = 1;", "REQUIRED_FIELD_REMOVED", "optional", a},
		{false, "required int32 a = 1;", "", "REQUIRED_FIELD_REMOVED", "keep the field a = 1", "="},
		{true, "required int32 a = 1;", "", "REQUIRED_FIELD_ADDED", "keep the field a = 1", "="},
		{false, "message N {}", a, "MESSAGE_REMOVED", "keep the message N", a + "message N {}"},
		{true, "", a + "message N {}", "MESSAGE_REMOVED", "remove the message N", a},
		{false, both, "oneof o { int32 a = 1; }", "ONEOF_FIELD_REMOVED", "keep the field b = 2", "="},
		{true, "oneof o { int32 a = 1; }", both, "ONEOF_FIELD_REMOVED", "outside the oneof", b + "oneof o { int32 a = 1; }"},
		{false, a + b, both, "MULTIPLE_FIELDS_MOVED_TO_ONEOF", "new numbers", a + b + "oneof o { int32 c = 3; int32 d = 4; }"},
		{false, b + "oneof o { int32 a = 1; }", both, "FIELD_MOVED_TO_EXISTING_ONEOF", "new numbers", b + "oneof o { int32 a = 1; int32 c = 3; }"},
		{true, both, a + b, "MULTIPLE_FIELDS_MOVED_TO_ONEOF", "keep the fields a, b in the oneof o", "="},
	} {
		compare := func(proposed string) []schema.Problem {
			reader, writer := file(proposed), file(tc.earlier)
			if tc.forward {
				reader, writer = writer, reader
			}
			problems, err := reader.Reads(writer, schema.Options{ReaderIsOld: tc.forward})
			if err != nil {
				t.Fatal(err)
			}
			return problems
		}
		p := compare(tc.proposed)
		if tc.rule == "" && len(p) > 0 || tc.rule != "" && (len(p) != 1 || p[0].Rule != tc.rule || !strings.Contains(p[0].Fix, tc.fix)) {
			t.Errorf("%s after %s: %+v, want %s with %q", tc.proposed, tc.earlier, p, tc.rule, tc.fix)
		}
		if tc.fixed == "=" {
			tc.fixed = tc.earlier
		}
		if tc.rule != "" && len(compare(tc.fixed)) > 0 {
			t.Errorf("the fix %s after %s: %+v", tc.fixed, tc.earlier, compare(tc.fixed))
		}
	}
}

func TestChangesOutsideMessages(t *testing.T) {
	const text = proto3 + `import "0.proto"; message M { Other o = 1; }`
	earlier := mustParse(t, text, proto3+`message Other { Other next = 1; int32 n = 2; }`)
	p, err := mustParse(t, text, proto3+`message Other { Other next = 1; string n = 2; }`).Reads(earlier, schema.Options{})
	if err != nil || len(p) != 1 || p[0].Path != "Other.n" {
		t.Errorf("a change within a reference: %+v, %v", p, err)
	}
	p, err = mustParse(t, proto3+"package p; message M {}").Reads(earlier, schema.Options{})
	if err != nil || len(p) != 1 || p[0].Rule != "PACKAGE_CHANGED" {
		t.Errorf("another package: %+v, %v", p, err)
	}
}

func TestRefused(t *testing.T) {
	var diamonds []string
	for i := range 60 {
		text := proto3
		if level := i / 2 * 2; level > 0 {
			text += fmt.Sprintf(`import public "%d.proto"; import public "%d.proto";`, level-1, level-2)
		}
		diamonds = append(diamonds, text)
	}
	for name, s := range map[string]*schema.Source{
		"deep messages": sourceOf(proto3 + strings.Repeat("message M {", 50000) + strings.Repeat("}", 50000)),
		"deep options":  sourceOf(proto3 + "option (o) = {" + strings.Repeat("a<", 200000)),
		"diamonds":      sourceOf(proto3+`import "59.proto"; message M { Missing m = 1; }`, diamonds...),
	} {
		if _, err := Parse(s); !errors.Is(err, schema.ErrLimit) {
			t.Errorf("%s: %v", name, err)
		}
	}
	for text, want := range map[string]string{
		proto3 + `import "doc.go";`:                                                          "not found among the references",
		proto3 + `message M { int32 a = 1; int32 b = 1; }`:                                   "line 1",
		base64.StdEncoding.EncodeToString([]byte("\x0a\x01a\x22\x10\x0a\x0eA {} message B")): "invalid",
	} {
		if _, err := Parse(sourceOf(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
