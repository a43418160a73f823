//go:build integration && linux

package cli

import (
	"bufio"
	"io"
	"net/http"
	"strings"
	"testing"

	"chronik/internal/cli/input"
	"chronik/internal/testing/clitest"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// runOnTerminal runs a command for a person who types answer, and returns what the terminal shows.
func runOnTerminal(t *testing.T, args, answer string) (code int, shown string) {
	t.Helper()
	program, person := clitest.Terminal(t)
	if _, err := person.WriteString(answer + "\n"); err != nil {
		t.Fatal(err)
	}
	const end = '\a'
	read := make(chan string)
	go func() {
		text, _ := bufio.NewReader(person).ReadString(end)
		read <- text
	}()
	code = harness.Execute(t.Context(), strings.Fields(args), program, program, program)
	if _, err := program.Write([]byte{end}); err != nil {
		t.Fatal(err)
	}
	return code, <-read
}

func TestAlterAsksOnATerminal(t *testing.T) {
	addr, _ := oldAndNew(harness.OnRealSockets(t))
	for _, tc := range []struct {
		args, answer string // no answer for no question
		code         int
		stored       string
	}{
		{"-c retention.ms=6d", "", 0, "518400000"},
		{"-c retention.ms=7 --dry-run", "", 0, "518400000"},
		{"-c retention.ms=7", "y", 1, "518400000"},
		{"-c retention.ms=2d", "yes", 0, "172800000"},
		{"-c retention.ms=7 --yes", "", 0, "7"},
	} {
		code, out := runOnTerminal(t, "topic alter t -b "+addr+" "+tc.args, tc.answer)
		_, described, _ := harness.Run(t, "topic", "describe", "t", "-b", addr)
		if code != tc.code || strings.Contains(out, "Type yes") != (tc.answer != "") ||
			!strings.Contains(described, "retention.ms="+tc.stored+"\n") {
			t.Errorf("%s: exit code %d\n%s%s", tc.args, code, out, described)
		}
	}
}

func TestDeletionsAskOnATerminal(t *testing.T) {
	source, _ := oldAndNew(harness.OnRealSockets(t))
	addr, _ := oldAndNew(harness.OnRealSockets(t))
	harness.RunSteps(t, source, []harness.Step{{Stdin: "a\n", Args: "produce linked"}})
	harness.RunSteps(t, addr, []harness.Step{
		{Args: "topic create empty purged"},
		{Stdin: "a\n", Args: "produce scripted"},
		{Stdin: "a\n", Args: "produce captured"},
		{Args: "group reset-offsets jobs --share --topic t --to 2"},
		{Args: "group reset-offsets done --share --topic t --to end"},
		{Args: "link create --topics linked " + source},
	})
	testkit.Eventually(t, "the link has created its topic", func() bool {
		code, _, _ := harness.Run(t, "topic", "describe", "linked")
		return code == 0
	})
	region := clitest.Serve(harness.OnRealSockets(t), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"follows": "a", "partitions": [{"topic": "t", "differs": true}]}`)
	})).Listener.Addr().String()
	for _, tc := range []struct {
		args, answer string // no answer for no question
		code         int
		want         string
	}{
		{"group config jobs -c chronik.share.hold.retention=false", "no", 1, "jobs has 6 unfinished records"},
		{"group config jobs -c chronik.share.hold.retention=false", "yes", 0, "altered jobs"},
		{"group delete done jobs", "no", 1, "jobs has 6 unfinished records"},
		{"group delete done", "", 0, "deleted done"},
		{"group delete jobs", "yes", 0, "deleted jobs"},
		{"topic delete empty t", "no", 1, "t: this deletes about 8 of 8 records now"},
		{"topic delete empty", "", 0, "deleted empty"},
		{"topic delete missing", "", 1, "UNKNOWN_TOPIC"},
		{"topic delete t", "yes", 0, "deleted t"},
		{"topic delete purged --purge", "no", 1, "delete purged for good"},
		{"topic delete scripted --yes", "", 0, "deleted scripted"},
		{"region discard --http " + region, "no", 1, "remove these records"},
		{"link resume linked --recopy", "no", 1, "delete records of linked"},
		{"link delete kafka --delete-topics --dry-run", "", 0, "would delete topic linked"},
		{"link delete kafka --delete-topics", "no", 1, "delete linked in this cluster"},
		{"link delete kafka --delete-topics", "yes", 0, "deleted topic linked"},
	} {
		code, out := runOnTerminal(t, tc.args, tc.answer)
		if code != tc.code || strings.Contains(out, "Type yes") != (tc.answer != "") || !strings.Contains(out, tc.want) {
			t.Errorf("%s: exit code %d\n%s", tc.args, code, out)
		}
	}

	// A program passes its terminal on, but captures the output.
	program, person := clitest.Terminal(t)
	if _, err := person.WriteString("no\n"); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if code := harness.Execute(t.Context(), []string{"topic", "delete", "captured"}, program, &out, &out); code != 0 {
		t.Errorf("with captured output: exit code %d\n%s", code, &out)
	}
}

func TestNewUserAsksOnATerminal(t *testing.T) {
	_, addr := harness.StartWithBucket(harness.OnRealSockets(t), t.TempDir(), openAccess...)
	harness.RunSteps(t, addr, []harness.Step{{Args: "role add hr sam kim"}})
	t.Setenv(input.EnvNewPassword, "secret")
	for _, tc := range []struct {
		args, answer string // no answer for no question
		code         int
	}{{"sam", "no", 1}, {"sam", "yes", 0}, {"sam", "", 1}, {"kim --yes", "", 0}, {"other", "", 0}} {
		code, out := runOnTerminal(t, "user add "+tc.args, tc.answer)
		if code != tc.code || strings.Contains(out, "Type yes") != (tc.answer != "") {
			t.Errorf("%s: exit code %d\n%s", tc.args, code, out)
		}
	}
}
