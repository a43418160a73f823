//go:build integration

package smoke

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"chronik/internal/cli/devcluster"
	"chronik/internal/testing/testkit"
	"chronik/test/node"
)

// The sh blocks of the README and the tutorial work as they stand. The first block of a page is
// `make run`; the others run in one shell, as in the reader's second terminal. A text block is the
// output of the sh block before it.
func TestManual(t *testing.T) {
	binary := node.Binary(t)
	for _, page := range []string{"README.md", "docs/start/tutorial.md"} {
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			steps := stepsOf(t, page)
			if len(steps) < 2 || !isMakeRun.MatchString(steps[0].commands) {
				t.Fatalf("want `make run` and further commands, have %q", steps)
			}
			clone := t.TempDir()
			if err := os.Mkdir(filepath.Join(clone, "bin"), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.Symlink(binary, filepath.Join(clone, "bin", "chronik")); err != nil {
				t.Fatal(err)
			}
			runSteps(t, clone, makeRun(t, clone), steps[1:])
		})
	}
}

var (
	fencedBlock = regexp.MustCompile("(?ms)^```(sh|text)\n(.*?)^```$")
	isMakeRun   = regexp.MustCompile(`^make run *(#.*)?\n$`)
	runRecipe   = regexp.MustCompile(`(?m)^run: build\b.*\n\t@?(.*)$`)
)

// step is an sh block of a page. output is empty if the page does not show it.
type step struct{ commands, output string }

func stepsOf(t *testing.T, page string) []step {
	var steps []step
	for _, block := range fencedBlock.FindAllStringSubmatch(readFile(t, page), -1) {
		switch language, text := block[1], block[2]; {
		case language == "sh":
			steps = append(steps, step{commands: text})
		case len(steps) > 0:
			steps[len(steps)-1].output = text
		}
	}
	return steps
}

func readFile(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(node.Root(t), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// shell returns a command that runs script in dir, without the developer's CHRONIK_ variables.
// The end of the test and the time limit send SIGTERM to all processes of the script.
func shell(t *testing.T, dir, script string) *exec.Cmd {
	cmd := exec.CommandContext(testkit.Context(t, 3*node.Patience), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CHRONIK_") })
	cmd.SysProcAttr = devcluster.Orphaned(&syscall.SysProcAttr{Setpgid: true}, syscall.SIGTERM)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	return cmd
}

// makeRun runs the recipe of `make run` on free ports until the test ends, and returns the
// addresses for clients.
func makeRun(t *testing.T, clone string) string {
	recipe := runRecipe.FindStringSubmatch(readFile(t, "Makefile"))
	if recipe == nil {
		t.Fatal("the Makefile has no target run")
	}
	cmd := shell(t, clone, "exec "+recipe[1]+" --kafka-port 0 --cluster-port 0 --http-port 0")
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	ready, ended := make(chan string, 1), make(chan struct{})
	go func() {
		defer close(ended)
		for lines := bufio.NewScanner(io.TeeReader(stdout, &log)); lines.Scan(); {
			if _, addrs, ok := strings.Cut(lines.Text(), "Kafka clients connect to "); ok {
				ready <- addrs
			}
		}
	}()
	t.Cleanup(func() {
		_ = cmd.Cancel() // the process may have exited
		<-ended
		_ = cmd.Wait() // a busy machine can exceed the time for a clean stop
		if t.Failed() {
			t.Logf("make run:\n%s", &log)
		}
	})
	select {
	case addrs := <-ready:
		return addrs
	case <-ended:
		t.Fatal("make run ended before the nodes were ready")
		return ""
	}
}

// runSteps runs the steps in one shell, which stops at the first command that fails.
func runSteps(t *testing.T, clone, bootstrap string, steps []step) {
	const separator = "--- end of step ---"
	// A busy machine can exceed the default time limit of the commands.
	script := fmt.Sprintf("chronik() { command chronik \"$@\" --timeout %v; }\n", testkit.Stretch(node.Patience))
	for _, s := range steps {
		script += s.commands + "echo '" + separator + "'\n"
	}
	cmd := shell(t, clone, script)
	cmd.Env = append(cmd.Env, "CHRONIK_BOOTSTRAP="+bootstrap)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	t.Logf("output:\n%s%s", stdout, &stderr)
	outputs := strings.Split(string(stdout), separator+"\n")
	if err != nil || len(outputs) <= len(steps) {
		t.Fatalf("%v in:\n%s", err, steps[min(len(outputs), len(steps))-1].commands)
	}
	// Partitions have no order among each other.
	sorted := func(text string) []string { return slices.Sorted(strings.Lines(text)) }
	for i, s := range steps {
		if s.output != "" && !slices.Equal(sorted(outputs[i]), sorted(s.output)) {
			t.Errorf("%sprinted:\n%sbut the page shows:\n%s", s.commands, outputs[i], s.output)
		}
	}
}
