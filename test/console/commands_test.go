//go:build integration

package console

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"chronik/internal/cli"
)

// parseCommand lets a shell split a command line, and the program's own parser check the words.
// Neither chronik nor curl runs.
func parseCommand(line string) error {
	const stubs = `PATH=/nonexistent; exec 3>&1 >/dev/null; curl() { :; }; chronik() { printf '%s\0' "$@" >&3; printf '\1' >&3; }; `
	var stderr strings.Builder
	shell := exec.Command("bash", "--norc", "-c", stubs+line)
	shell.Stderr = &stderr
	out, err := shell.Output()
	if err != nil || stderr.Len() > 0 {
		return fmt.Errorf("the shell: %v: %s", err, &stderr)
	}
	for call := range strings.SplitSeq(string(out), "\x00\x01") {
		if call == "" {
			continue
		}
		if err := cli.Check(strings.Split(call, "\x00")); err != nil {
			return err
		}
	}
	return nil
}

var parsed = map[string]bool{}

// checkCommands checks the commands that a page offers to copy.
func (b *browser) checkCommands(page string, lines []string) {
	b.t.Helper()
	for _, line := range lines {
		if parsed[line] || strings.HasPrefix(line, "file://") { // the location of a table
			continue
		}
		parsed[line] = true
		if err := parseCommand(line); err != nil {
			b.t.Errorf("%s shows the command %s: %v", page, line, err)
		}
	}
}

func TestParseCommand(t *testing.T) {
	check(t, parseCommand(`echo a | chronik produce 'b c' --format json`))
	for _, wrong := range []string{
		"chronik topic erase a", "chronik topic delete", "chronik topic create a --parts 1", "chronik topic create a --partitions x",
		"chronik explain a b", "chronik topic delete 'a", "chronik topic delete a; b",
	} {
		if parseCommand(wrong) == nil {
			t.Errorf("%s is accepted", wrong)
		}
	}
}
