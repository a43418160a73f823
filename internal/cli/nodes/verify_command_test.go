package nodes

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/cli/verify"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
)

func TestVerifyCommand(t *testing.T) {
	clitest.Bubble(t, func(t testing.TB) {
		addr, _, _ := harness.PlainNode(t)
		journal := filepath.Join(t.TempDir(), "acks")
		harness.RunSteps(t, addr, []harness.Step{
			{Args: "verify --duration 1s --rate 300 --journal " + journal, Want: "lost          0"},
			{Args: "verify --duration 1s --journal " + journal, Code: 2, Want: "file exists"},
			{Args: "verify --check " + journal, Want: "duplicated    0"},
			{Args: "verify --check " + addr, Code: 2, Want: "no such file"},
			{Args: "verify --rate 0", Code: 2, Want: "want at least 1"},
			{Args: "verify --every 0s --fault true", Code: 2, Want: "--every 0s"},
			{Args: "topic create compacted -c cleanup.policy=compact", Want: "created"},
			{Args: "verify --topic compacted", Code: 1, Want: "compaction deletes records"},
		})
		var r verify.Report
		code, out, errs := harness.Run(t, "verify", "--duration", "1s", "--json")
		if err := json.Unmarshal([]byte(out), &r); code != exit.OK || err != nil || r.Acknowledged == 0 || r.Acknowledged != r.Sent {
			t.Errorf("exit code %d, %v: %s%s", code, err, out, errs)
		}
	})
}
