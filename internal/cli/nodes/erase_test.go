package nodes

import (
	"io"
	"net/http"
	"strings"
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
			{Args: "erase --key c42 --topic customers --topic= --yes", Code: 2, Want: "--topic is empty"},
			{Args: "erase --key c42 --record= --yes", Code: 2, Want: "--record is empty"},
			{Args: "erase --record signups/0@0,customers/0@1 --dry-run", Want: "would erase 2 records"},
			{Args: "erase --field id --yes", Code: 2, Want: "want NAME=VALUE"},
			{Args: "erase --key c42", Code: 2, Want: "without a terminal, erase needs --yes"},
			{Args: "erase --key c42 --dry-run", Want: "customers: 1 record (1 new tombstone)\n"},
			{Args: "erase --key c42 --dry-run", Want: `customers/0@0  c42  ada\x1b[2J` + "\nwould erase 1 record\n"},
			{Args: "erase --field id=c42 --dry-run", Want: "no field could be compared in 3 records of customers, signups"},
			{Args: "erase --key c42 --field id=c42 --record signups/0@0 --dry-run", Want: "in 1 record of customers, for"},
			{Args: "erase --key c42 --key c4 --dry-run", Want: "key number 2 matches no record"},
			{Args: "erase --key c4 --dry-run", Want: "nothing to erase in 2 topics; a receipt shows"},
			{Args: "erasures 1", Code: 1, Want: "there is no erasure 1"},
			{Args: "erase --key c42 --record signups/0@0 --yes", Want: "erasure 1 of 2 records has started"},
			{Args: "erasures 1", Want: "topic     customers: 1 record\ntopic     signups: 1 record\n"},
			{Args: "erasures 1", Want: "chronik cannot reach"},
			{Args: "erasures --json", Want: `"records": 2`},
			{Args: "erasures 1 --wait", Want: "erasure 1: complete 2"},
			{Args: "erase --key c42 --record signups/0@0 --yes", Want: "erasure 2 of 0 records has started"},
			{Args: "erasures 2 --wait", Want: "records   none found"},
			{Args: "erase --record signups/0@0 --yes", Want: "=nothing to erase\n"},
			{Args: "erase --record signups/0@1 --yes", Code: 1, Want: "there is no record at signups/0@1"},
		})
	})
}

func TestEraseOnAnEarlierRelease(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr := clitest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"error": "there is no `+r.Method+" "+r.URL.Path+`"}`)
		})).Listener.Addr().String()
		for _, args := range []string{"erase --key c42 --yes", "erasures", "erasures 1 --wait --wait-timeout 1m"} {
			code, _, errs := harness.Run(t, append(strings.Fields(args), "--http", addr)...)
			if code != 1 || !strings.Contains(errs, "chronik cluster upgrade") || strings.Contains(errs, "waiting") {
				t.Errorf("%s: exit code %d: %s", args, code, errs)
			}
		}
	})
}
