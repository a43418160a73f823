package schemas

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/schemas/schema"
)

func TestVerbatimNeedsTheModeImport(t *testing.T) {
	for name, asked := range map[string]Request{
		"type":      {Type: "XSD", Text: "<a/>"},
		"reference": {Text: `"int"`, References: []Reference{{"Gone", "gone", 1}}},
		"rule":      {Text: `"int"`, RuleSet: &RuleSet{DomainRules: []Rule{{Name: "r"}}}},
	} {
		r := newRig(t)
		asked.Verbatim = true
		if _, err := r.try("s", asked); err == nil {
			t.Errorf("%s: registered outside an import", name)
		}
		r.must(r.setMode("s", Import))
		asked.ID, asked.Verbatim = new(int32(7)), false
		if _, err := r.try("s", asked); err == nil {
			t.Errorf("%s: imported without Verbatim", name)
		}
		asked.Verbatim = true
		r.register("s", asked)
		if v := newRig(t, r.Log...).register("s", asked); v.ID != 7 || v.Version != 1 {
			t.Errorf("%s, after a restart: version %d with the ID %d", name, v.Version, v.ID)
		}
		r.must(r.setMode("s", ReadWrite))
		asked.ID, asked.Verbatim = nil, false
		if v, err := (View{r.s}).Lookup(t.Context(), "s", asked, false); v.ID != 7 || r.register("s", asked).ID != 7 {
			t.Errorf("%s: its producer gets the ID %d, %v", name, v.ID, err)
		}
	}
}

func TestVerbatimDeletionIsSoftAndNeedsTheModeImport(t *testing.T) {
	r := newRig(t)
	r.register("used", avro("a:int"))
	r.register("user", Request{Text: `["R"]`, References: []Reference{{"R", "used", 1}}})
	remove := func(permanent bool) error {
		return r.do(func(tx *coordinator.Tx) error {
			_, err := r.m.delete(tx, "used", Deletion{Version: 1, Permanent: permanent, Verbatim: true})
			return err
		})
	}
	if err := remove(false); CodeOf(err) != Referenced {
		t.Errorf("outside an import: %v", err)
	}
	r.must(r.setMode("used", Import))
	r.must(remove(false))
	if err := remove(true); CodeOf(err) != Referenced {
		t.Errorf("permanently: %v", err)
	}
}

// The cycle is a, b, c. It refers to base, and user refers to it.
func TestDeletionOfACycle(t *testing.T) {
	r := newRig(t)
	for i, names := range [][]string{{"base"}, {"a", "b", "base"}, {"b", "c"}, {"c", "a"}, {"user", "b"}, {"self", "self"}} {
		asked := Request{Type: schema.JSON, Text: `{"title":"` + names[0] + `"}`, ID: new(int32(i + 1)), Verbatim: true}
		for _, name := range names[1:] {
			asked.References = append(asked.References, Reference{name, name, 1})
		}
		r.must(r.setMode(names[0], Import))
		r.register(names[0], asked)
		r.must(r.setMode(names[0], ReadWrite))
	}
	const soft, permanent = false, true
	for i, step := range []struct {
		subject   string
		version   int32
		permanent bool
		blocker   string // the ID in the refusal
	}{
		{"self", 1, soft, ""}, {"self", 1, permanent, ""},
		{"a", 0, soft, "5"}, {"b", 1, soft, "5"}, {"c", 0, soft, "5"}, {"base", 0, soft, "2"},
		{"user", 0, soft, ""}, {"a", 0, soft, ""},
		{"a", 0, permanent, "4"}, // c is not deleted
		{"c", 1, soft, ""}, {"b", 0, soft, ""}, {"base", 0, soft, ""},
		{"a", 0, permanent, "5"}, {"user", 0, permanent, ""}, {"base", 0, permanent, "2"},
		{"a", 1, permanent, ""},
		{"c", 0, permanent, "3"}, // the rest is no cycle
		{"b", 0, permanent, ""}, {"c", 0, permanent, ""}, {"base", 0, permanent, ""},
	} {
		r = newRig(t, r.Log...) // a restart
		err := r.delete(step.subject, step.version, step.permanent)
		if step.blocker == "" && err != nil ||
			step.blocker != "" && (CodeOf(err) != Referenced || !strings.Contains(err.Error(), "the ID "+step.blocker+" refers")) {
			t.Fatalf("step %d, %+v: %v", i, step, err)
		}
	}
	if m := replayed(t, r.Log); len(m.subjects)+len(m.referrers) > 0 {
		t.Errorf("left are the subjects %v and the references %v", m.subjects, m.referrers)
	}
}

func TestImportKeepsWhatCannotBeParsed(t *testing.T) {
	const proto3 = "syntax = \"proto3\";\n"
	for _, tc := range []struct {
		typ           schema.Type
		text, respelt string
	}{
		{schema.Protobuf, proto3 + "package shop-db;\nmessage A { string id = 1; }", proto3 + "package shop-db; // A\nmessage A {\n\tstring id=1;\n}\n"},
		{schema.Protobuf, proto3 + "enum A { UNKNOWN = 0; } enum B { UNKNOWN = 0; }", proto3 + "/* two */ enum A{UNKNOWN=0;}\nenum B{UNKNOWN=0;}"},
		{schema.JSON, `{"title":"A","oneOf":[],"type":7}`, `{ "title": "A", "oneOf": [ ], "type": 7 }`},
		{schema.Avro, `{"type":"A // b"}`, `{"type": "A // b"}`},
	} {
		r := newRig(t)
		asked := Request{Type: tc.typ, Text: tc.text}
		if _, err := r.try("s", asked); CodeOf(err) != InvalidSchema {
			t.Errorf("%s outside an import: %v", tc.text, err)
		}
		r.must(r.setMode("s", Import))
		if _, err := r.try("s", Request{Type: "XML", Text: tc.text, ID: new(int32(7))}); CodeOf(err) != InvalidSchema {
			t.Errorf("an unknown type: %v", err)
		}
		if v := r.register("s", Request{Type: tc.typ, Text: tc.text, ID: new(int32(7))}); v.Text != tc.text {
			t.Errorf("%s is stored as %s", tc.text, v.Text)
		}
		r.must(r.setMode("s", ReadWrite))
		r = newRig(t, r.Log...)
		view := View{r.s}
		for _, asked.Text = range []string{tc.text, tc.respelt} {
			if v, err := view.Lookup(t.Context(), "s", asked, false); err != nil || v.ID != 7 || r.register("s", asked).ID != 7 {
				t.Errorf("look-up of %s: ID %d, %v", asked.Text, v.ID, err)
			}
		}
		asked.Text = strings.Replace(tc.text, "A", "C", 1)
		_, looking := view.Lookup(t.Context(), "s", asked, false)
		_, registering := r.try("s", asked)
		_, checking := view.Check(t.Context(), "s", Latest, asked)
		for _, err := range []error{looking, registering, checking} {
			if CodeOf(err) != InvalidSchema {
				t.Errorf("%s: %v", asked.Text, err)
			}
		}
	}
}

// The source of an import may have used higher IDs than it lists, and may still assign new ones.
func TestImportLeavesIDsToItsSource(t *testing.T) {
	r := newRig(t)
	imports := func(subject string, id int32, verbatim bool) {
		t.Helper()
		asked := avro(fmt.Sprintf("f%d:int", id))
		asked.ID, asked.Verbatim = &id, verbatim
		r.must(r.setMode(subject, Import))
		if got := r.register(subject, asked).ID; got != id {
			t.Errorf("%s has the ID %d, want %d", subject, got, id)
		}
	}
	wantNext := func(subject string, want int32) {
		t.Helper()
		r = newRig(t, compacted(r.Log)...)
		if got := r.register(subject, avro(fmt.Sprintf("new%d:int", want))).ID; got != want {
			t.Errorf("%s has the ID %d, want %d", subject, got, want)
		}
	}
	imports("by-hand", 3, false) // as in Confluent's registry
	wantNext("a", 4)
	imports("first", 7, true)
	wantNext("b", 100_008)
	imports("later", 8, true) // a second import neither collides nor skips more
	wantNext("c", 100_009)
	wantNext(":.other:d", 1)
	imports(":.full:last", math.MaxInt32-1, true)
	wantNext(":.full:e", math.MaxInt32)
}
