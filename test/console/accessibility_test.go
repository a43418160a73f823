package console

import (
	"os"
	"path/filepath"
	"strings"

	"chronik/test/node"
)

// audit runs axe-core with some options in a theme, and returns a line for each violated rule.
const audit = `(async (theme, options) => {
	const root = document.documentElement, chosen = root.dataset.theme;
	root.dataset.theme = theme;
	await new Promise((drawn) => requestAnimationFrame(() => setTimeout(drawn))); // after a resize
	const {violations} = await axe.run(document, {preload: false, resultTypes: ["violations"], ...options});
	if (chosen) root.dataset.theme = chosen; else delete root.dataset.theme;
	const found = violations.map((v) => v.id + ", " + v.nodes.length + " times, as at " + v.nodes[0].html.slice(0, 150) + ": " + v.nodes[0].failureSummary);
	if (root.scrollWidth > root.clientWidth) found.push("the page is wider than the window");
	return found;
})(%s, %s)`

// checkAccessibility runs axe-core on the current page. In the dark theme and in a narrow window it
// runs only the rules that depend on the theme or on the width.
func (b *browser) checkAccessibility(address string) {
	b.t.Helper()
	page := strings.TrimPrefix(address, b.base)
	source, err := os.ReadFile(filepath.Join(node.Root(b.t), ".cache/clients/axe/node_modules/axe-core/axe.min.js"))
	if err != nil {
		b.t.Fatalf("%v; run scripts/clients.sh axe", err)
	}
	check(b.t, b.tab.evaluate(string(source)+"\n;true", nil))
	type options = map[string]any
	for _, view := range []struct {
		theme   string
		width   int64
		options options
	}{
		{"light", narrow, options{"runOnly": []string{"scrollable-region-focusable", "button-name", "link-name"}}},
		{"light", wide, options{}},
		{"dark", wide, options{"runOnly": []string{"color-contrast", "link-in-text-block"}}},
	} {
		var violations []string
		check(b.t, b.tab.resize(view.width))
		b.eval(&violations, audit, view.theme, view.options)
		for _, violation := range violations {
			b.t.Errorf("%s, %s, %d pixels wide: %s", page, view.theme, view.width, strings.Join(strings.Fields(violation), " "))
		}
	}
}
