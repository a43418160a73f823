//go:build integration

package mutate

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/invariant"
	"chronik/internal/testing/seeded"
)

var run = flag.Bool("mutate", false, "run the mutations, not only check that they apply")

// mutation is a patch file with its header: lines "# key: value" before the first hunk.
type mutation struct {
	name   string
	file   string
	rule   string         // the broken rule, in a sentence
	run    string         // arguments of go test
	env    string         // NAME=VALUE, separated by spaces
	caught *regexp.Regexp // the expected output
}

// anyFailure matches a message of a Go test, the default of caught.
var anyFailure = regexp.MustCompile(`_test\.go:[0-9]+: .*`)

// assertion matches a broken invariant, which ends a test before its own checks see the mutation.
var assertion = regexp.MustCompile(`.*` + regexp.QuoteMeta(invariant.Message))

func load(t *testing.T, file string) mutation {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	m := mutation{name: strings.TrimSuffix(filepath.Base(file), ".patch"), file: file, caught: anyFailure}
	for line := range strings.Lines(string(b)) {
		if !strings.HasPrefix(line, "#") {
			break
		}
		key, value, _ := strings.Cut(strings.TrimSpace(strings.TrimPrefix(line, "#")), ":")
		switch value = strings.TrimSpace(value); key {
		case "rule":
			m.rule = value
		case "run":
			m.run = value
		case "env":
			m.env = value
		case "caught":
			m.caught = regexp.MustCompile(value)
		default:
			t.Fatalf("%s: unknown key %q, want rule, run, env or caught", file, key)
		}
	}
	if m.rule == "" || m.run == "" {
		t.Fatalf("%s: rule and run are required", file)
	}
	return m
}

func TestMutations(t *testing.T) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob("mutations/*.patch")
	if err != nil || len(files) == 0 {
		t.Fatalf("no mutations: %v", err)
	}
	for _, file := range files {
		m := load(t, file)
		t.Run(m.name, func(t *testing.T) {
			if !*run {
				apply(t, m, root, "--check")
				return
			}
			tree := t.TempDir()
			copyTree(t, root, tree)
			apply(t, m, tree)
			said, took := hunt(t, m, tree)
			t.Logf("%s: caught after %s: %s", m.rule, took.Round(100*time.Millisecond), said)
		})
	}
}

// hunt runs the test that must catch the mutation and returns the matching line of its output.
func hunt(t *testing.T, m mutation, tree string) (string, time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
	defer cancel()
	// Without any tag, tests run fewer seeds. The tags of a mutation replace this one.
	cmd := goTest(ctx, t, append([]string{"-count=1", "-tags=synctests"}, strings.Fields(m.run)...))
	cmd.Dir = tree
	cmd.Env = append(cmd.Environ(), strings.Fields(m.env)...)
	started := time.Now()
	out, err := cmd.CombinedOutput()
	if err == nil {
		t.Fatalf("NOT CAUGHT: %s\ngo test %s passes", m.rule, m.run)
	}
	if bytes.Contains(out, []byte("[build failed]")) {
		t.Fatalf("the mutated tree does not build:\n%s", out)
	}
	found := m.caught.Find(out)
	if found == nil {
		found = assertion.Find(out)
	}
	if found == nil {
		t.Fatalf("the test fails, but its output does not match %s:\n%s", m.caught, tail(out, 6000))
	}
	return string(bytes.TrimSpace(found)), time.Since(started)
}

// goTest returns the command `go test`. It starts the simulation on the seeded runtime at once,
// which saves one of two builds.
func goTest(ctx context.Context, t *testing.T, args []string) *exec.Cmd {
	t.Helper()
	if slices.Contains(args, "./internal/testing/sim") {
		cmd, err := seeded.Test(ctx, t.TempDir(), args...)
		if err == nil {
			return cmd
		}
		if !errors.Is(err, seeded.ErrUnfit) {
			t.Fatal(err)
		}
	}
	return exec.CommandContext(ctx, "go", append([]string{"test"}, args...)...)
}

func tail(b []byte, n int) []byte { return b[max(0, len(b)-n):] }

// copyTree copies the files of the work tree that git does not ignore.
func copyTree(t *testing.T, from, to string) {
	t.Helper()
	list := exec.Command("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	list.Dir = from
	out, err := list.Output()
	if err != nil {
		t.Fatalf("list the tree: %v", err)
	}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(out), "\x00"), "\x00") {
		b, err := os.ReadFile(filepath.Join(from, name))
		if os.IsNotExist(err) {
			continue // deleted in the work tree
		}
		if err == nil {
			err = os.MkdirAll(filepath.Join(to, filepath.Dir(name)), 0o755)
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(to, name), b, fs.FileMode(0o644))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func apply(t *testing.T, m mutation, tree string, flags ...string) {
	t.Helper()
	patch, err := filepath.Abs(m.file)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("git", slices.Concat([]string{"apply", "--recount", "-C1"}, flags, []string{patch})...)
	cmd.Dir = tree
	cmd.Env = append(os.Environ(), "GIT_CEILING_DIRECTORIES="+filepath.Dir(tree))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s does not apply; update it for the current code: %v\n%s", m.file, err, out)
	}
}
