package cli

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"chronik/internal/testing/clitest/harness"
)

func TestManualPages(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "man1")
	if code := Main([]string{"man", dir}, nil, io.Discard, io.Discard); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	page, err := os.ReadFile(filepath.Join(dir, "chronik-topic-create.1"))
	for _, want := range []string{
		".TH CHRONIK-TOPIC-CREATE 1 ", ".SH NAME\nchronik-topic-create \\- Create topics\n",
		`\-\-partitions`, `\-\-bootstrap`, ".SH EXAMPLES\n.nf\n  chronik topic create orders\n", `chronik\-topic(1)`,
	} {
		if !strings.Contains(string(page), want) {
			t.Errorf("the page lacks %q: %v\n%s", want, err, page)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "chronik-man.1")); err == nil {
		t.Error("a hidden command has a page")
	}
	if got, want := roff(".a\n'b\n.c \\n"), "\\&.a\n\\(aqb\n\\&.c \\en"; got != want {
		t.Errorf("escaped %q, want %q", got, want)
	}
}

func TestManOfCommand(t *testing.T) {
	t.Chdir(t.TempDir())
	code, _, stderr := harness.Run(t, "man", "start")
	if code != 2 || !strings.Contains(stderr, "chronik help start") || !absent("start") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
	for _, dir := range []string{"./start", "start", "man"} {
		if code, _, stderr := harness.Run(t, "man", dir); code != 0 || absent(filepath.Join(dir, "chronik.1")) {
			t.Errorf("%s: exit code %d: %s", dir, code, stderr)
		}
	}
}

func absent(name string) bool {
	_, err := os.Stat(name)
	return errors.Is(err, fs.ErrNotExist)
}
