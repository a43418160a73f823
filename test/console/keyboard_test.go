//go:build integration

package console

import "testing"

// tabTo presses Tab until the element with a text or a name has the focus. Each element on the way
// must be visible, and show that it has the focus.
func (b *browser) tabTo(label string) {
	b.t.Helper()
	for range 100 {
		b.key("\t")
		var focused struct {
			Label string
			Shown bool
		}
		b.eval(&focused, `((e) => ({label: e.name && e.tagName != "BUTTON" ? e.name : e.textContent.trim(),
			shown: e.checkVisibility() && getComputedStyle(e).outlineStyle != "none"}))(document.activeElement)`)
		if !focused.Shown {
			b.t.Fatalf("on the way to %q, the focus cannot be seen on %.50q", label, focused.Label)
		} else if focused.Label == label {
			return
		}
	}
	b.t.Fatalf("the keyboard does not reach %q", label)
}

// enter presses Enter on a link or in a form, and waits for the next page.
func (b *browser) enter() {
	b.t.Helper()
	b.eval(nil, `window.left = true`)
	b.key("\r")
	b.loaded()
}

// A phone's menu is folded, and the keyboard alone leads from there through an action.
func TestKeyboardOnPhoneWithoutScripts(t *testing.T) {
	b := asAdmin(t)
	check(t, b.tab.forbidScripts())
	check(t, b.tab.resize(narrow))
	b.open("")
	var unfolded bool
	if b.eval(&unfolded, `document.querySelector("#menu a").checkVisibility()`); unfolded {
		t.Error("the menu is not folded")
	}
	b.tabTo("Menu")
	b.key("\r")
	b.tabTo("Topics")
	b.enter()
	b.tabTo("Create topic")
	b.enter()
	b.tabTo("name")
	b.key("by-keyboard")
	b.enter()
	b.want("Dry run")
	b.tabTo(b.text("main form button.primary"))
	b.enter()
	b.want("Done.")
	b.site.v1(t, "DELETE /v1/topics/by-keyboard", "")
}
