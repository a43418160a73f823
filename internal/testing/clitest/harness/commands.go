package harness

import (
	"bytes"
	"context"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/testing/kgotest"
	"chronik/internal/testing/testkit"
)

// Program runs a command line and returns its exit code.
type Program func(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int

// program is set by Main. This package cannot import package cli, whose own tests import it.
var program Program

// Main is the TestMain of a package that tests commands; p is cli.Execute. If a test has started
// this binary as chronik, Main runs the command line in place of the tests.
func Main(m *testing.M, p Program) {
	program = p
	if os.Getenv("CHRONIK_TEST_MAIN") == "1" {
		os.Exit(p(context.Background(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
	}
	testkit.ForFakeTime()
	kgotest.ShareMutex()
	os.Exit(m.Run())
}

// Execute runs a command line with the caller's context and streams, and returns its exit code.
func Execute(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return program(ctx, args, stdin, stdout, stderr)
}

// Run runs a command line, in the test's sandbox if it has one.
func Run(t testing.TB, args ...string) (code int, stdout, stderr string) {
	return RunWith(t, "", args...)
}

// RunWith is like Run, with a text on standard input.
func RunWith(t testing.TB, stdin string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = Execute(t.Context(), args, strings.NewReader(stdin), &out, &errs)
	return code, out.String(), errs.String()
}

// Step is a command line with its input and expected output.
type Step struct {
	Stdin string
	Args  string // separated by spaces
	Code  int
	Want  string // part of both outputs; "=TEXT" is the whole standard output
	// Advice says that Want is printed only for a person. The command runs as if one were watching.
	Advice bool
}

// RunSteps runs commands against the node at addr, and checks their exit codes and outputs.
func RunSteps(t testing.TB, addr string, steps []Step) {
	t.Helper()
	t.Setenv(connect.EnvBootstrap, addr)
	for _, s := range steps {
		var out, errs bytes.Buffer
		var stderr io.Writer = &errs
		if s.Advice {
			stderr = output.Attended{Writer: stderr}
		}
		code := Execute(t.Context(), testkit.Words(s.Args), strings.NewReader(s.Stdin), &out, stderr)
		exact, all := strings.CutPrefix(s.Want, "=")
		if code != s.Code || all && out.String() != exact || !all && !strings.Contains(out.String()+errs.String(), s.Want) {
			t.Errorf("chronik %s: exit code %d, want %d with %q:\n%s%s", s.Args, code, s.Code, s.Want, &out, &errs)
		}
	}
}

// Eventually runs a command until its output contains want.
func Eventually(t testing.TB, want string, args ...string) string {
	t.Helper()
	for limit := testkit.NewLimit(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		var out, errs bytes.Buffer
		if code := Execute(t.Context(), args, strings.NewReader(""), &out, &errs); code == exit.OK && strings.Contains(out.String(), want) {
			return out.String()
		}
		if limit.Over() {
			t.Fatalf("output of chronik %s never contained %q:\n%s%s", strings.Join(args, " "), want, &out, &errs)
		}
	}
}

// AwaitOutput repeats a command until its output contains a text.
func AwaitOutput(t testing.TB, args, want string) {
	t.Helper()
	testkit.Eventually(t, args+" prints "+want, func() bool {
		var out bytes.Buffer
		Execute(t.Context(), testkit.Words(args), nil, &out, &out)
		return strings.Contains(out.String(), want)
	})
}
