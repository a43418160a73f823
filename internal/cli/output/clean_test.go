package output

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

const hostile = "a\x1b[2J\r\u009b\x7f\nß"

func TestCleanKeepsJSONExact(t *testing.T) {
	var out strings.Builder
	var got string
	err := errors.Join(JSON(Clean{&out}, hostile), json.Unmarshal([]byte(out.String()), &got))
	if text := strings.TrimSpace(out.String()); err != nil || got != hostile || text != Printable(text) {
		t.Errorf("%q is decoded as %q: %v", text, got, err)
	}
}

func TestNamesStayText(t *testing.T) {
	var out strings.Builder
	cmd := new(cobra.Command)
	cmd.SetOut(Clean{&out})
	cmd.SetErr(Clean{&out})
	for want, print := range map[string]func(){
		"a?[2J?\\u009b\\u007f\nß\r\n": func() { _, _ = fmt.Fprint(cmd.OutOrStdout(), hostile, "\r\n") },
		hostile:                       func() { _, _ = fmt.Fprint(Raw(cmd.OutOrStdout()), hostile) },
		"chronik: group a?[2J????ß\n": func() { Note(cmd, "group %s", hostile) },
		"chronik: one\ntwo?\n":        func() { Note(cmd, "%v", errors.New("one\ntwo\x1b")) },
		"removed: a?[2J????ß\n":       func() { _ = Println(cmd, "removed:", hostile) },
		"a?b  \"a\\nb\"\n":            func() { _ = Printf(cmd, "%-5s%[1]q\n", "a\nb") },
		"\ngroup a?[2J????ß\n":        func() { (&Lines{W: &out}).Printf("\ngroup %s", hostile) },
	} {
		out.Reset()
		print()
		if out.String() != want {
			t.Errorf("%q, want %q", out.String(), want)
		}
	}
}

func TestNoNameReversesALine(t *testing.T) {
	const name = "a\u202eb\u2067c"
	var out strings.Builder
	var got string
	err := errors.Join(JSON(Clean{&out}, name), json.Unmarshal([]byte(out.String()), &got))
	if err != nil || got != name || strings.ContainsAny(out.String(), "\u202e\u2067") {
		t.Errorf("%q is decoded as %q: %v", out.String(), got, err)
	}
	if got := Printable(name); got != "a?b?c" {
		t.Errorf("printed as %q", got)
	}
}

func TestNoMessageOfANodeForgesALine(t *testing.T) {
	const message = "no group a\nchronik: done"
	const want = "first\nask: no group a\n  chronik: done"
	for _, cause := range []error{&api.StatusError{Status: 404, Text: message}, admin.Err(69, new(message))} {
		err := errors.Join(errors.New("first"), fmt.Errorf("ask: %w", cause))
		var note strings.Builder
		cmd := new(cobra.Command)
		cmd.SetErr(&note)
		Note(cmd, "%v", err)
		for _, text := range []string{ErrorText(err, nil), note.String()} {
			if got := strings.Replace(text, "GROUP_ID_NOT_FOUND: ", "", 1); !strings.Contains(got, want) {
				t.Errorf("%T is printed as %q", cause, text)
			}
		}
	}
}
