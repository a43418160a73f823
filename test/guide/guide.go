//go:build integration

package smoke

import (
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"chronik/test/node"
)

var record = flag.Bool("record", false, "use the pages' own ports, and write output that differs into the pages; needs -parallel 1")

// step is an sh block of a page, with the text block that follows it at once, if there is one:
//
//	```text          the lines that the commands print, in any order
//	```text varies   output with times, IDs or leaders, or a part of it: its other words are printed
//	```text example  output that depends on a race, and is not compared
//
// A block "sh not-run" needs more than this machine, and is no step.
type step struct {
	page, commands string
	fence, output  string
}

var stepBlocks = regexp.MustCompile("(?ms)^```sh\n(.*?)^```\n(?:\n(```text(?: varies| example)?\n)(.*?)^```$)?")

func stepsOf(t *testing.T, page string) []step {
	var steps []step
	for _, m := range stepBlocks.FindAllStringSubmatch(readFile(t, page), -1) {
		steps = append(steps, step{page: page, commands: m[1], fence: m[2], output: m[3]})
	}
	return steps
}

// variable matches words with a digit, IDs, units of size, and the mark of an omission.
var variable = regexp.MustCompile(`\d|[\w-]{22}|^([kKMG]i?)?B\b|^\.\.\.$`)

// shows reports whether the page shows what was printed.
func (s step) shows(printed string) bool {
	if strings.Contains(s.fence, "example") {
		return s.output != ""
	}
	if !strings.Contains(s.fence, "varies") {
		// Partitions have no order among each other, and a port's length changes that of columns.
		lines := func(text string) (all []string) {
			for line := range strings.Lines(text) {
				all = append(all, strings.Join(strings.Fields(line), " "))
			}
			slices.Sort(all)
			return all
		}
		return slices.Equal(lines(printed), lines(s.output))
	}
	// A number also decides whether the next word is a plural, and a list where a comma follows.
	stem := func(word string) string { return strings.TrimRight(word, "s,;") }
	stems := map[string]bool{}
	for word := range strings.FieldsSeq(printed) {
		stems[stem(word)] = true
	}
	return s.output != "" && !slices.ContainsFunc(strings.Fields(s.output), func(word string) bool {
		return !variable.MatchString(word) && !stems[stem(word)]
	})
}

func (s step) check(t *testing.T, printed string) {
	t.Helper()
	if s.fence == "" || s.shows(printed) {
		return
	}
	if !*record {
		t.Errorf("%sprinted:\n%sbut %s shows (-record rewrites it):\n%s", s.commands, printed, s.page, s.output)
		return
	}
	head := "```sh\n" + s.commands + "```\n\n" + s.fence
	text := strings.Replace(readFile(t, s.page), head+s.output+"```", head+strings.TrimRight(printed, "\n")+"\n```", 1)
	if err := os.WriteFile(filepath.Join(node.Root(t), s.page), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
