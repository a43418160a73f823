package cli

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/verify"
	"chronik/internal/testing/clitest"
)

func TestVerifyCommand(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := node(t)
		journal := filepath.Join(t.TempDir(), "acks")
		runSteps(t, addr, []step{
			{args: "verify --duration 1s --rate 300 --journal " + journal, want: "lost          0"},
			{args: "verify --duration 1s --journal " + journal, code: 2, want: "file exists"},
			{args: "verify --check " + journal, want: "duplicated    0"},
			{args: "verify --check " + addr, code: 2, want: "no such file"},
			{args: "verify --rate 0", code: 2, want: "want at least 1"},
			{args: "verify --every 0s --fault true", code: 2, want: "--every 0s"},
			{args: "topic create compacted -c cleanup.policy=compact", want: "created"},
			{args: "verify --topic compacted", code: 1, want: "compaction deletes records"},
		})
		var r verify.Report
		code, out, errs := run(t, "verify", "--duration", "1s", "--json")
		if err := json.Unmarshal([]byte(out), &r); code != exit.OK || err != nil || r.Acknowledged == 0 || r.Acknowledged != r.Sent {
			t.Errorf("exit code %d, %v: %s%s", code, err, out, errs)
		}
	})
}
