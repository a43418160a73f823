package tidy

import (
	"io/fs"
	"os"
	"strings"
	"testing"
)

// A guide can be read in a few minutes. Its code and output count as words.
func TestGuidesAreShort(t *testing.T) {
	const maxWords, maxInAll = 800, 25000
	files, total := os.DirFS(root), 0
	for _, part := range []string{"start", "deploy", "operate", "features"} {
		guides, err := fs.Glob(files, "docs/"+part+"/*.md")
		if err != nil || len(guides) == 0 {
			t.Fatalf("no guides in docs/%s: %v", part, err)
		}
		for _, name := range guides {
			text, err := fs.ReadFile(files, name)
			if err != nil {
				t.Fatal(err)
			}
			words := len(strings.Fields(string(text)))
			if total += words; words > maxWords {
				t.Errorf("%s has %d words, more than %d: move rules and edge cases to docs/reference", name, words, maxWords)
			}
		}
	}
	if total > maxInAll {
		t.Errorf("the guides have %d words, more than %d", total, maxInAll)
	}
}
