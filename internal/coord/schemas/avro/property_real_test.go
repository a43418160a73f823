//go:build integration

package avro

import (
	"testing"

	"pgregory.net/rapid"
)

func TestFixedPointsAndRoundTrips(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := generate(t, drawChoices(t))
		normalized := mustParse(t, s.Normalized())
		if mustParse(t, s.canonical).canonical != s.canonical || normalized.canonical != s.Normalized() ||
			normalized.Normalized() != s.Normalized() {
			t.Fatalf("%s is no fixed point", s.canonical)
		}
		payload := appendValue(t, nil, s.root)
		text, err := s.AppendJSON(nil, payload)
		if err != nil {
			t.Fatalf("%s, %q: %v", s.canonical, payload, err)
		}
		if n := testing.AllocsPerRun(5, func() { _ = s.Check(payload) }); n > 0 {
			t.Fatalf("Check allocates %v times", n)
		}
		if payload, err = s.AppendPayload(nil, text, ""); err != nil {
			t.Fatalf("%s, %s: %v", s.canonical, text, err)
		}
		if again, err := s.AppendJSON(nil, payload); err != nil || string(again) != string(text) {
			t.Fatalf("%s: %s became %s: %v", s.canonical, text, again, err)
		}
	})
}
