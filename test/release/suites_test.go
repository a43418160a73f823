//go:build integration

package release

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
)

// isolated returns a command that inherits no variables from the make that runs this test.
func isolated(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	return cmd
}

// mockSuites take the place of the real ones. "left" and "right" meet at a pipe, so they end only
// if they run together.
const mockSuites = `
lint: build ## quick: in the background
	@test $$(nice) -gt 0
units: build ## seeds: alone
	@mkfifo pipe
broken: build ## clusters: fails
	@echo the cause; false | cat
left: build ## clusters: writes
	@test -p pipe && echo met >pipe
right: build ## ecosystem: reads
	@cat pipe
nightly: ## scheduled: not by default
	@echo "long=$(LONG) seed=$$RAPID_SEED."
killed: ## soak: ends without a result
	@kill -KILL $$PPID
`

// mockCheckout has the real runner with mockSuites, and a go that only prints its arguments.
func mockCheckout(t *testing.T) string {
	dir := t.TempDir()
	output(t, exec.Command("cp", "--parents", ".ci/run", "Makefile", "scripts/suites.sh", "test/suites.mk", dir))
	rules, _, found := strings.Cut(read(t, root+"/test/suites.mk"), "\ntest: ")
	if !found {
		t.Fatal("test/suites.mk has no suite named test")
	}
	must(t, os.WriteFile(dir+"/test/suites.mk", []byte(rules+"\nGO = echo compiler\n"+mockSuites), 0o644))
	return dir
}

func TestRunner(t *testing.T) {
	for _, tc := range []struct {
		command string
		passes  bool
		want    []string
	}{
		{".ci/run", false, []string{"the cause", "\nFAIL  broken", "met\n== ok    right", "4 of 5 suites", "repeat it with: make broken\n  | the cause"}},
		{".ci/run quick seeds units", true, []string{"\nok    lint", " wall ", " CPU\n", "2 of 2 suites"}},
		{".ci/run broken", false, []string{"the cause", "0 of 1 suites"}},
		{".ci/run scheduled", true, []string{"long= seed=1."}},
		{".ci/run list", true, []string{"clusters:\n  broken"}},
		{".ci/run units typo", false, []string{"no suite typo here. Name one of these"}},
		{"make integration SUITE=left,right,units", true, []string{"3 of 3 suites"}},
		{"make integration GO=false", false, []string{"build] Error"}},
		{"make soak", false, []string{"Name one of these"}},
		{"make soak SUITE=nightly,killed", false, []string{"long=1 seed=.", "1 of 2 suites", "make killed LONG=1"}},
	} {
		t.Run(tc.command, func(t *testing.T) {
			cmd := isolated("sh", "-c", tc.command)
			cmd.Dir = mockCheckout(t)
			out, err := cmd.CombinedOutput()
			lacks := func(text string) bool { return !strings.Contains(string(out), text) }
			if (err == nil) != tc.passes || slices.ContainsFunc(tc.want, lacks) {
				t.Errorf("%v; want success %t and %q in:\n%s", err, tc.passes, tc.want, out)
			}
			if n := strings.Count(string(out), "\ncompiler build"); n > 1 {
				t.Errorf("chronik was built %d times", n)
			}
		})
	}
}

// hangingSuite runs until it is ended. It has a temporary file, and a process without a parent that
// takes a while to stop. Each tail announces itself: a process that forks later could miss Ctrl-C.
const hangingSuite = `hangs: ## quick: runs until it is ended
	@mktemp
	@(sh -c 'trap "sleep 1; touch stopped" TERM; tail -n 1 -f Makefile >&4 & wait' &)
	@sh -c 'tail -n 1 -f Makefile >&4; true'; true
later: ## quick: never begins
`

// The suite's processes inherit a pipe, which ends when the last of them has.
func TestSignalsEndTheSuites(t *testing.T) {
	for name, send := range map[string]func(pid int) error{
		"SIGTERM": func(pid int) error { return syscall.Kill(pid, syscall.SIGTERM) },
		"SIGHUP":  func(pid int) error { return syscall.Kill(pid, syscall.SIGHUP) },
		"Ctrl-C":  func(pid int) error { return syscall.Kill(-pid, syscall.SIGINT) },
	} {
		t.Run(name, func(t *testing.T) {
			r, w, err := os.Pipe()
			must(t, err)
			defer func() { _ = r.Close() }()
			temporary := t.TempDir()
			cmd := isolated("env", "--default-signal=INT,HUP", "TMPDIR="+temporary, "JOBS=1", ".ci/run", "hangs", "later")
			cmd.Dir = mockCheckout(t)
			mk := cmd.Dir + "/test/suites.mk"
			must(t, os.WriteFile(mk, []byte(read(t, mk)+hangingSuite), 0o644))
			// With a pipe, Wait would also wait for the suite.
			cmd.Stdout, err = os.Create(cmd.Dir + "/output")
			must(t, err)
			cmd.ExtraFiles = []*os.File{nil, w}
			cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			must(t, cmd.Start())
			defer func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }() // after a failure
			must(t, w.Close())
			must(t, r.SetReadDeadline(time.Now().Add(testkit.Slowest*time.Minute)))
			pipe := bufio.NewReader(r)
			for range 2 {
				_, err = pipe.ReadString('\n')
				must(t, err)
			}

			must(t, send(cmd.Process.Pid))
			if cmd.Wait() == nil {
				t.Error("an interrupted run has passed")
			}
			if _, err := os.Stat(cmd.Dir + "/stopped"); err != nil {
				t.Fatalf("the run has ended before its processes: %v", err)
			}
			if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
				t.Errorf("temporary files: %v, %v", left, err)
			}
			out := read(t, cmd.Dir+"/output")
			if name != "Ctrl-C" && (!strings.Contains(out, "FAILED: hangs") || strings.Contains(out, "FAILED: later")) {
				t.Errorf("the summary does not end with the suite that hung:\n%s", out)
			}
			if _, err := io.ReadAll(pipe); err != nil {
				t.Errorf("the suite has not ended: %v", err)
			}
		})
	}
}

func TestCauseOfFailureIsRepeated(t *testing.T) {
	cmd := isolated(root + "/scripts/quiet-test.sh")
	cmd.Stdin = strings.NewReader(`=== RUN   TestA
=== RUN   TestB
    b_test.go:1: fine
=== NAME  TestA
    a_test.go:2: the cause
        a long log
--- FAIL: TestA (1s)
--- PASS: TestB (1s)
`)
	out, err := cmd.Output()
	if err == nil || !strings.HasSuffix(string(out), "FAILED:\n  TestA\n    a_test.go:2: the cause\n") {
		t.Errorf("%v:\n%s", err, out)
	}
}

// With build tags, -run and -skip, a test can drop out of all suites unnoticed.
func TestEveryTestIsInASuite(t *testing.T) {
	args := []string{"--dry-run"}
	listing := output(t, isolated("make", "soak", "SUITE=list"))
	for _, m := range regexp.MustCompile(`(?m)^  (\S+)`).FindAllSubmatch(listing, -1) {
		args = append(args, string(m[1]))
	}
	short := output(t, isolated("make", args...))
	long := output(t, isolated("make", append(args, "LONG=1")...))
	commands := strings.Split(strings.ReplaceAll(string(short)+string(long), "\\\n", ""), "\n")
	tests := regexp.MustCompile(`(?m)^func (Test\w*)\(\w+ \*testing\.T\)`)
	for _, file := range tracked(t, "test/*_test.go") {
		text := read(t, filepath.Join(root, file))
		tagged := strings.HasPrefix(text, "//go:build integration")
		for _, m := range tests.FindAllStringSubmatch(text, -1) {
			runs := func(command string) bool {
				return selects(command, path.Dir(file), m[1]) && (!tagged || strings.Contains(command, "-tags integration"))
			}
			if !slices.ContainsFunc(commands, runs) {
				t.Errorf("%s: no suite of test/suites.mk runs %s", file, m[1])
			}
		}
	}
}

// go test passes if -run matches nothing, so a renamed test would leave `make test` unnoticed.
func TestFeaturesNameTests(t *testing.T) {
	commands := output(t, isolated("make", "--dry-run", "test"))
	features := regexp.MustCompile(`-run '\^Test\((\S+)\)\$'`).FindSubmatch(commands)
	if features == nil {
		t.Fatalf("make test names no tests:\n%s", commands)
	}
	var untagged strings.Builder
	for _, file := range tracked(t, "internal/*/nodes/*_test.go") {
		if strings.HasPrefix(file, "internal/cli/") { // make test leaves out the commands
			continue
		}
		if text := read(t, filepath.Join(root, file)); !strings.HasPrefix(text, "//go:build integration") {
			untagged.WriteString(text)
		}
	}
	for name := range strings.SplitSeq(string(features[1]), "|") {
		if !strings.Contains(untagged.String(), "\nfunc Test"+name+"(") {
			t.Errorf("FEATURES in test/suites.mk has %s, but no package nodes has Test%[1]s without the tag integration", name)
		}
	}
}

// selects reports whether a command line of go test names a directory, and lets a test through.
func selects(command, dir, test string) bool {
	words := strings.Fields(command)
	if !slices.Contains(words, "./"+dir) && !slices.Contains(words, "./"+path.Dir(dir)+"/...") {
		return false
	}
	for i, flag := range words[:len(words)-1] {
		if flag != "-run" && flag != "-skip" {
			continue
		}
		matches, _ := regexp.MatchString(strings.Trim(words[i+1], "'"), test)
		if matches != (flag == "-run") {
			return false
		}
	}
	return true
}
