package diff

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// sides returns the texts that a difference describes, and the number of changed lines.
func sides(lines []line) (a, b []string, changed int) {
	for _, l := range lines {
		if l.mark != '+' {
			a = append(a, l.text)
		}
		if l.mark != '-' {
			b = append(b, l.text)
		}
		if l.mark != ' ' {
			changed++
		}
	}
	return a, b, changed
}

func TestDifferencesDescribeBothTexts(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	text := func(lines, kinds int) (all []string) {
		for range lines {
			all = append(all, fmt.Sprintln(r.IntN(kinds)))
		}
		return all
	}
	for i := range 500 {
		a, b := text(r.IntN(20), 1+i%30), text(r.IntN(20), 1+i%30)
		if i == 0 { // difflib alone would take hours
			a, b = text(100_000, 200), text(100_000, 200)
		}
		if x, y, _ := sides(compare(a, b)); !slices.Equal(x, a) || !slices.Equal(y, b) {
			t.Fatalf("%.99q and %.99q became %.99q and %.99q", a, b, x, y)
		}
	}
}

func TestLargeTextsHaveShortDifferences(t *testing.T) {
	var a, b []string
	for i := range 20_000 {
		name := fmt.Sprintln("name", i)
		a, b = append(a, "{\n", name, "int\n", "}\n"), append(b, "{\n", name, []string{"long\n", "int\n"}[min(i%10, 1)], "}\n")
	}
	if _, _, changed := sides(compare(a, b)); changed != 4000 {
		t.Errorf("%d changed lines, want 4000", changed)
	}
}

func TestHunks(t *testing.T) {
	lines := func(text string) []string { return slices.Collect(strings.Lines(strings.ReplaceAll(text, " ", "\n"))) }
	for _, c := range [][3]string{
		{"a b ", "a b ", ""},
		{"a ", "b ", "@@ -1 +1 @@|-a|+b|"},
		{"", "b ", "@@ -0,0 +1 @@|+b|"},
		{"a b c d e f g h i ", "b c d e f g h x i ", "@@ -1,4 +1,3 @@|-a| b| c| d|@@ -6,4 +5,5 @@| f| g| h|+x| i|"},
	} {
		if got := strings.ReplaceAll(hunks(compare(lines(c[0]), lines(c[1]))), "\n", "|"); got != c[2] {
			t.Errorf("%q: got %q", c, got)
		}
	}
}

func TestLayoutIsBounded(t *testing.T) {
	deep := strings.Repeat("[", 250) + strings.Repeat("1,", 20_000) + "1" + strings.Repeat("]", 250)
	if got := LaidOut(deep); got != deep+"\n" {
		t.Errorf("%d bytes have become %d", len(deep), len(got))
	}
	quoted := `"\"` + deep + `"`
	if got := LaidOut("[" + quoted + "]"); got != "[\n  "+quoted+"\n]\n" {
		t.Errorf("brackets in a string count as nesting: %.20q", got)
	}
}
