package tidy

import (
	"io/fs"
	"os"
	"strings"
	"testing"
)

// A guide can be read in a few minutes. Its code and output count as words.
func TestGuidesAreShort(t *testing.T) {
	const maxWords = 800
	files := os.DirFS(root)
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
			if words := len(strings.Fields(string(text))); words > maxWords {
				t.Errorf("%s has %d words, more than %d: move rules and edge cases to docs/reference", name, words, maxWords)
			}
		}
	}
}
