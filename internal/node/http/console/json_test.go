package console

import (
	"bytes"
	"encoding/json"
	"html"
	"regexp"
	"strings"
	"testing"
)

var tags = regexp.MustCompile(`<[^>]*>`)

// textOf returns what a browser takes for the text of some HTML.
func textOf(markup string) string { return html.UnescapeString(tags.ReplaceAllString(markup, "")) }

func TestJSONTree(t *testing.T) {
	all := parseTemplates()
	render := func(lines []jsonLine) string {
		var out strings.Builder
		if err := all.ExecuteTemplate(&out, "json", lines); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	text := `{"z":73314510714175488, "a" : [1.10,{ },[],{"a":null,"a":"\"}\\"}],"":-1e400,` + string(plainJSON(markup)) + `:true}`
	var indented bytes.Buffer
	if err := json.Indent(&indented, []byte(text), "", "  "); err != nil {
		t.Fatal(err)
	}
	got := render(jsonTree(text, 1<<20, nil))
	if textOf(got) != indented.String()+"\n" || !strings.Contains(got, `<span class="t-number">73314510714175488</span>`) {
		t.Errorf("got %s", got)
	}
	for n := range len(text) {
		if got := render(jsonTree(text[:n], 1<<20, nil)); strings.Count(got, "<details") != strings.Count(got, "</details>") {
			t.Errorf("%s gives %s", text[:n], got)
		}
	}
	for room := 0; room < 4000; room += 100 {
		lines := jsonTree(text, room, func(l *jsonLine) { l.Filter, l.Column = markup, markup })
		if size := len(render(lines)); lines != nil && size > room {
			t.Errorf("%d bytes in a room of %d", size, room)
		}
	}
	if jsonTree(strings.Repeat("[", 50)+strings.Repeat("]", 50), 1<<20, nil) != nil {
		t.Error("deep JSON is indented")
	}
}
