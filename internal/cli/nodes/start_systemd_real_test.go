//go:build integration

package nodes

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/exit"
	"chronik/internal/testing/clitest/harness"
	"chronik/internal/testing/testkit"
)

// unitValues returns the words of a key of the systemd unit.
func unitValues(t *testing.T, key string) (words []string) {
	t.Helper()
	unit, err := os.ReadFile("../../../deploy/chronik.service")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(strings.ReplaceAll(string(unit), "\\\n", "")) {
		if value, ok := strings.CutPrefix(line, key+"="); ok {
			words = append(words, strings.Fields(value)...)
		}
	}
	return words
}

func TestCrashIsNotAnInvalidSetting(t *testing.T) {
	final := unitValues(t, "RestartPreventExitStatus")
	if want := []string{strconv.Itoa(exit.Invalid), strconv.Itoa(exit.Fatal)}; !slices.Equal(final, want) {
		t.Errorf("the unit does not restart after %v, want %v", final, want)
	}
	if code := harness.StartProcess(t, "--data", t.TempDir(), "--set", "num.partitions=x").Wait(t); code != exit.Invalid {
		t.Errorf("an invalid setting: exit code %d", code)
	}

	t.Setenv("GOTRACEBACK", "")
	t.Chdir(t.TempDir())
	data := t.TempDir()
	p, _, _ := harness.StartServing(t, "--data", data)
	limits, err := os.ReadFile(fmt.Sprintf("/proc/%d/limits", p.Cmd.Process.Pid))
	if err == nil && !regexp.MustCompile(`Max core file size +(1 |0 +0 )`).Match(limits) {
		t.Errorf("the node may dump core:\n%s", limits)
	}
	if err := p.Cmd.Process.Signal(syscall.SIGABRT); err != nil { // the runtime ends as after a panic
		t.Fatal(err)
	}
	p.Wait(t)
	if status := p.Cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signal() != syscall.SIGABRT || status.CoreDump() {
		t.Errorf("a crash: %v", p.Cmd.ProcessState)
	}

	p = harness.StartProcess(t, "--data", data, "--set", "node.id=7")
	if code := p.Wait(t); code != exit.Invalid || !strings.Contains(p.Stderr.String(), "restore node.id") {
		t.Errorf("a wrong node.id: exit code %d, %s", code, &p.Stderr)
	}
}

// Restart= does not apply to a start that fails because of a dependency, such as a late disk.
func TestUnitRequiresNoMount(t *testing.T) {
	for _, key := range []string{"StateDirectory", "WorkingDirectory", "RequiresMountsFor", "Requires", "BindsTo"} {
		if values := unitValues(t, key); values != nil {
			t.Errorf("%s=%v makes the unit depend on a mount", key, values)
		}
	}
	if !slices.Contains(unitValues(t, "ExecStartPre"), "--property=StateDirectory=chronik") {
		t.Error("nothing waits for the disk and creates the data directory")
	}
}

func TestJournalGetsPriorities(t *testing.T) {
	for _, c := range []struct {
		args      string
		connected bool
		want      string
	}{
		{"--set log.level=info", true, `(?m)^<4>time=\S+ level=WARN msg="settings have no effect(?s:.*)^<3>chronik: `},
		{"--set log.format=json", true, `(?m)^<4>\{.*"level":"WARN"(?s:.*)^<3>chronik: `},
		{"", false, `(?m)^time=\S+ level=WARN (?s:.*)^chronik: `},
	} {
		journal, err := os.CreateTemp(t.TempDir(), "journal")
		if err != nil {
			t.Fatal(err)
		}
		var stream syscall.Stat_t
		if err := syscall.Stat(journal.Name(), &stream); err != nil {
			t.Fatal(err)
		}
		if !c.connected {
			stream.Ino++
		}
		t.Setenv("JOURNAL_STREAM", fmt.Sprintf("%d:%d", stream.Dev, stream.Ino))
		// The node warns of the setting, and then fails because its data directory is a file.
		args := append(strings.Fields("start --set num.io.threads=8 "+c.args), "--data", journal.Name())
		harness.Execute(harness.OnRealSockets(t).Context(), args, strings.NewReader(""), new(testkit.Buffer), journal)
		log, err := os.ReadFile(journal.Name())
		if err := errors.Join(err, journal.Close()); err != nil || !regexp.MustCompile(c.want).Match(log) {
			t.Errorf("%+v: %v\n%s", c, err, log)
		}
	}
}
