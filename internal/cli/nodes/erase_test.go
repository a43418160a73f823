package nodes

import (
	"testing"

	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestErase(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "topic create customers -c cleanup.policy=compact"},
			{Stdin: "c42:ada\x1b[2J\nc43:bob\n", Args: "produce customers -K :"},
			{Stdin: "c42 ada\n", Args: "produce signups"},
			{Args: "erase", Code: 2, Want: "select records with"},
			{Args: "erase c42", Code: 2, Want: "takes no arguments"},
			{Args: "erase --key c42 --topic= --yes", Code: 2, Want: "--topic is empty"},
			{Args: "erase --field id --yes", Code: 2, Want: "want NAME=VALUE"},
			{Args: "erase --key c42", Code: 2, Want: "without a terminal, erase needs --yes"},
			{Args: "erase --key c42 --dry-run", Want: "customers: 1 record (1 new tombstone)\n"},
			{Args: "erase --key c42 --dry-run", Want: `customers/0@0  c42  ada\x1b[2J` + "\nwould erase 1 record\n"},
			{Args: "erase --field id=c42 --dry-run", Want: "no field could be compared in 3 records of customers, signups"},
			{Args: "erase --key c4 --yes", Want: "nothing to erase in 2 topics"},
			{Args: "erasures 1", Code: 1, Want: "there is no erasure 1"},
			{Args: "erase --key c42 --record signups/0@0 --yes", Want: "erasure 1 of 2 records has started"},
			{Args: "erasures 1", Want: "topic     customers: 1 record\ntopic     signups: 1 record\n"},
			{Args: "erasures 1", Want: "chronik cannot reach"},
			{Args: "erasures --json", Want: `"records": 2`},
			{Args: "erasures 1 --wait", Want: "erasure 1: complete 2"},
			{Args: "erase --key c42 --record signups/0@0 --yes", Want: "nothing to erase in 2 topics"},
			{Args: "erase --record signups/0@0 --yes", Want: "=nothing to erase\n"},
			{Args: "erase --record signups/0@1 --yes", Code: 1, Want: "there is no record at signups/0@1"},
		})
	})
}
