package cli

import (
	"testing"

	"chronik/internal/testing/clitest"
)

func TestHintsForPlainInput(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		const hint = `--format json reads records with their parts: {"key": "a", "value": {"id": 1}}. ` +
			"To produce each line as a value, omit --format"
		const produce = "produce j --format json"
		runSteps(t, addr, []step{
			{args: produce, stdin: `{"topic":"news","offset":3}`, want: "line 1 has no key and no value"},
			{args: produce, stdin: `{"value":5,"timestamp":"2026-12-24T08:00Z"}`, code: 1, want: hint},
			{args: produce, stdin: "hello", code: 1, want: hint},
			{args: produce, stdin: `{"value":"a"} {"id":2}`, code: 1, want: "produced 1 record before this error"},
			{args: "search j a OR b", code: 2, want: "put the query in single quotes"},
		})
	})
}
