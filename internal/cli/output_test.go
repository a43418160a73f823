package cli

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestPrintTable(t *testing.T) {
	var b strings.Builder
	err := printTable(&b, []string{"GROUP", "CLIENT", "LAG", "MEMBER"}, [][]string{
		{"東京", "a", "1", ""},
		{"e\u0301te\u0301", "", "12", "m"},
		{"x\x1b[2J\ny", "\u009b1m", "3"},
		{"", "", "", ""},
	})
	const want = "GROUP    CLIENT  LAG  MEMBER\n" +
		"東京     a       1\n" +
		"e\u0301te\u0301      -       12   m\n" +
		"x?[2J y  ?1m     3\n" +
		"\n"
	if err != nil || b.String() != want {
		t.Errorf("%v\n%s\nwant\n%s", err, b.String(), want)
	}
}

type failingOutput struct{ err error }

func (o failingOutput) Write([]byte) (int, error) { return 0, o.err }

// A command whose output is lost fails, unless its reader has left.
func TestFailedOutput(t *testing.T) {
	for _, args := range [][]string{{"--help"}, {"help", "configuration"}, {"topic"}} {
		for err, want := range map[error]int{syscall.ENOSPC: exitFailure, syscall.EPIPE: exitOK} {
			var stderr strings.Builder
			if code := Main(args, nil, failingOutput{err}, &stderr); code != want || want != exitOK && !strings.Contains(stderr.String(), err.Error()) {
				t.Errorf("%v with %v: exit code %d, want %d: %s", args, err, code, want, &stderr)
			}
		}
	}
}

// Commands ask no questions of a program whose input is /dev/null.
func TestNoTerminal(t *testing.T) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = null.Close() }()
	if isTerminal(null) {
		t.Error(os.DevNull, "is a terminal")
	}
}
