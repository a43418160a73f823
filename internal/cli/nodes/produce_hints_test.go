package nodes

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestHintsForPlainInput(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const hint = `--format json reads records with their parts: {"key": "a", "value": {"id": 1}}. ` +
			"To produce each object as a value, use --format objects"
		const produce = "produce j --format json"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: produce, Stdin: `{"topic":"news","offset":3}`, Want: "line 1 has no key and no value"},
			{Args: produce, Stdin: `{"value":5,"timestamp":true}`, Code: 1, Want: hint},
			{Args: produce, Stdin: "hello", Code: 1, Want: hint},
			{Args: produce, Stdin: `{"value":"a"} {"id":2}`, Code: 1, Want: "produced 1 record before this error"},
			{Args: "search j a OR b", Code: 2, Want: "put the query in single quotes"},
		})
	})
}

func TestHintsNameThePartition(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		source, _, _ := harness.PlainNode(t)
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, source, []harness.Step{{Args: "topic create orders -p 3"}})
		harness.RunSteps(t, addr, []harness.Step{{Args: "link create " + source}})
		harness.Eventually(t, "orders", "topic", "list", "-b", addr)
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: "a\n", Args: "produce orders --partition 2", Code: 1, Want: "`chronik explain orders/2` says why"},
			{Stdin: `{"key":"a","value":"a"}`, Args: "produce orders --format json", Code: 1, Want: "`chronik explain orders/1` says why"},
		})

		c, _ := harness.FakeCluster(t)
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.NotLeaderForPartition, Count: -1})
		harness.RunSteps(t, c.ListenAddrs()[0], []harness.Step{
			{Stdin: "a\n", Args: "produce t --partition 1 --timeout 1s", Code: 1, Want: "`chronik explain t/1` shows"},
		})
	})
}

func TestWarningsOfAnImport(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		const old = `{"value": "a", "timestamp": 500000000000}`
		const warning = "line 1: a record from 1985-11-05T00:53:20Z is at or past the end of the retention of topic new"
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "produce new --format json", Stdin: old, Want: warning}, // creates the topic
			{Args: "produce new --format json", Stdin: old, Want: warning},
			{Args: "produce new", Stdin: "[\n  1\n]\n", Want: "JSON that spans several lines"},
			{Args: "produce new --format json", Stdin: `{"value": "a", "value_json": 1}`, Want: "edits to value_json are ignored without --schema"},
			{Args: "produce new --format json", Stdin: `{"key": "a", "key_json": 1}`, Want: "edits to key_json are ignored without --key-schema"},
		})
	})
}
