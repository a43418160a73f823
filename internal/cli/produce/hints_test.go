package produce_test

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestHintsForPlainInput(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const hint = `--format json reads records with their parts: {"key": "a", "value": {"id": 1}}. ` +
			"To produce each line as a value, omit --format"
		const produce = "produce j --format json"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: produce, Stdin: `{"topic":"news","offset":3}`, Want: "line 1 has no key and no value"},
			{Args: produce, Stdin: `{"value":5,"timestamp":"2026-12-24T08:00Z"}`, Code: 1, Want: hint},
			{Args: produce, Stdin: "hello", Code: 1, Want: hint},
			{Args: produce, Stdin: `{"value":"a"} {"id":2}`, Code: 1, Want: "produced 1 record before this error"},
			{Args: "search j a OR b", Code: 2, Want: "put the query in single quotes"},
		})
	})
}
