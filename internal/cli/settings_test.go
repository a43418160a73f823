package cli

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestEmptyingAndKeysOfNodes(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _ := oldAndNew(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "cluster config -c log.retention.ms=1d --dry-run", Want: "this deletes about 6 of 8 records now (420 B)"},
			{Args: "cluster config --json", Want: "=[]\n"},
			{Args: "cluster config 1 -c log.retention.ms=30d", Want: "=altered node 1\n"},
			{Args: "cluster config 1 --json", Want: `"value": "2592000000"`},
			{Args: "cluster config 1", Want: "at the start"},
			{Args: "cluster config --delete-config http", Code: 2, Want: "cannot be changed while"},
			{Args: "topic empty t --dry-run", Want: "8 of 8 records now (560 B)"},
			{Args: "topic empty t", Want: "8 of 8 records now (560 B)"},
			{Args: "topic empty t --dry-run", Want: "deletes no records"},
		})
	})
}

func TestLevelAndExampleOfASchema(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		_, addr := harness.StartWithBucket(t, t.TempDir(), "--schemas", "127.0.0.1:0")
		harness.RunSteps(t, addr, []harness.Step{
			{Stdin: `syntax = "proto3"; message M { string s = 1; }`, Args: "schema register t-value - --type protobuf", Want: "registered"},
			{Args: "schema example t-value", Want: `={"s":"text"}` + "\n"},
			{Args: "schema level t-value none --dry-run", Want: "nothing was changed"},
			{Args: "schema level t-value", Want: "=BACKWARD\n"},
			{Args: "schema level t-value full", Want: "=FULL\n"},
			{Args: "schema level t-value inherit", Want: "=BACKWARD\n"},
			{Args: "schema level t-valeu full", Code: 1, Want: "t-valeu"},
		})
	})
}
