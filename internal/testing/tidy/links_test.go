package tidy

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	fencedCode = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	inlineCode = regexp.MustCompile("`[^`\n]*`")
	heading    = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInName  = regexp.MustCompile(`[^\pL\pN _-]`)
	link       = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	// mention matches the path of a page in a message, a help text or a comment.
	mention = regexp.MustCompile(`\bdocs/[\w/-]+\.md(#[\w-]+)?`)
	// quotedPath matches a path of the source tree in a page.
	quotedPath = regexp.MustCompile("`((?:internal|test|scripts|cmd)/[\\w/.-]*\\w)/?`")
	// blockStart matches the start of a paragraph, of an item of a list, or of a row of a table.
	blockStart = regexp.MustCompile(`\n(\n| *([-|#]|\d+\.))`)
)

// withPages are the directories that hold pages. Formats and tests are described beside their
// code.
var withPages = []string{".", "docs", "internal", "test"}

// pages returns the manual's pages by path, without their blocks of code.
func pages(t *testing.T) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if top, _, _ := strings.Cut(name, "/"); d.IsDir() && !slices.Contains(withPages, top) {
			return fs.SkipDir
		}
		if path.Ext(name) != ".md" {
			return nil
		}
		text, err := os.ReadFile(filepath.Join(root, name))
		all[name] = fencedCode.ReplaceAllString(string(text), "")
		return err
	})
	if err != nil || len(all) < 10 {
		t.Fatalf("%d pages: %v", len(all), err)
	}
	return all
}

// anchors returns the names that GitHub gives to the headings of a page.
func anchors(page string) map[string]bool {
	names, seen := map[string]bool{}, map[string]int{}
	for _, m := range heading.FindAllStringSubmatch(page, -1) {
		name := strings.ReplaceAll(notInName.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		if seen[name]++; seen[name] > 1 {
			name += "-" + strconv.Itoa(seen[name]-1)
		}
		names[name] = true
	}
	return names
}

// Links and paths in the manual, and the pages that the code names, exist.
func TestLinks(t *testing.T) {
	all := pages(t)
	check := func(from, file, anchor string) {
		t.Helper()
		if _, err := os.Stat(filepath.Join(root, file)); err != nil {
			t.Errorf("%s: there is no %s", from, file)
		} else if anchor != "" && !anchors(all[file])[anchor] {
			t.Errorf("%s: %s has no heading #%s", from, file, anchor)
		}
	}
	for name, page := range all {
		for _, m := range link.FindAllStringSubmatch(inlineCode.ReplaceAllString(page, ""), -1) {
			switch file, anchor, _ := strings.Cut(m[1], "#"); {
			case strings.Contains(file, "://"):
			case file == "":
				check(name, name, anchor)
			default:
				check(name, path.Join(path.Dir(name), file), anchor)
			}
		}
		for _, m := range quotedPath.FindAllStringSubmatch(page, -1) {
			check(name, m[1], "")
		}
	}
	for _, s := range sources(t) {
		for _, m := range mention.FindAllString(string(s.text), -1) {
			file, anchor, _ := strings.Cut(m, "#")
			check(s.path, file, anchor)
		}
	}
}

// An operator's question is answered in the manual, not beside the code.
func TestOperatorsPagesDoNotLinkIntoTheCode(t *testing.T) {
	for name, page := range pages(t) {
		inManual := strings.HasPrefix(name, "docs/") && !strings.HasPrefix(name, "docs/internals/")
		if !inManual && name != "README.md" && name != "CHANGELOG.md" {
			continue
		}
		for _, m := range link.FindAllStringSubmatch(inlineCode.ReplaceAllString(page, ""), -1) {
			if strings.HasPrefix(path.Join(path.Dir(name), m[1]), "internal/") {
				t.Errorf("%s links to %s: state the fact in the manual instead", name, m[1])
			}
		}
	}
}

func TestParagraphs(t *testing.T) {
	const maxWords = 150
	for name, page := range pages(t) {
		for _, block := range blockStart.Split(page, -1) {
			if words := strings.Fields(block); len(words) >= maxWords {
				t.Errorf("%s: split the %d words that begin with %q", name, len(words), strings.Join(words[:8], " "))
			}
		}
	}
}
