//go:build integration

package console

import (
	"encoding/json"
	"flag"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"chronik/internal/cli/secure"
	"chronik/internal/testing/testkit"
)

var screenshots = flag.String("screenshots", "", "save pictures of the pages in this `DIR`")

// browser is a tab with its own cookies. Its methods end the test when they fail.
type browser struct {
	t      *testing.T
	site   *cluster
	base   string // the URL of the console, with the last slash
	status int    // of the current page
	tab    *tab

	auditor *auditor // if set, it checks each page

	mu struct {
		sync.Mutex
		allowed  []int // statuses that are no errors
		problems []string
	}
}

// asAdmin returns a browser in which the super user is logged in at node 1.
func asAdmin(t *testing.T) *browser {
	t.Helper()
	b := newBrowser(t, direct)
	b.logIn(secure.FirstUser, b.site.password)
	return b
}

// asUser returns a browser in which user is logged in, behind the proxy.
func asUser(t *testing.T) *browser {
	t.Helper()
	b := newBrowser(t, proxied)
	b.logIn(user, userPassword)
	return b
}

// The ways to the console of node 1.
func direct(c *cluster) string  { return "http://" + c.nodes[0].HTTP + "/console/" }
func proxied(c *cluster) string { return c.proxy.URL + prefix + "/console/" }

// newBrowser returns a browser without a login.
func newBrowser(t *testing.T, way func(*cluster) string) *browser {
	t.Helper()
	if shared.browser == nil {
		shared.browser = startChromium(t)
	}
	b := &browser{t: t, site: sharedCluster(t)}
	b.base = way(b.site)
	b.tab = shared.browser.newTab(t, b.logged, b.requested)
	t.Cleanup(func() {
		b.report()
		if t.Failed() {
			var page string
			_ = b.tab.evaluate(`location.href + "\n" + document.querySelector("main")?.innerText`, &page)
			t.Logf("the last page: %.2000s", page)
		}
	})
	return b
}

var failedLoad = regexp.MustCompile(`responded with a status of (\d+)`)

// noConnection stands for the status of a request to a node that is down.
const noConnection = 0

func (b *browser) logged(text string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if strings.Contains(text, "net::ERR_") && slices.Contains(b.mu.allowed, noConnection) {
		return
	}
	if match := failedLoad.FindStringSubmatch(text); match != nil &&
		slices.ContainsFunc(b.mu.allowed, func(status int) bool { return fmt.Sprint(status) == match[1] }) {
		return
	}
	b.mu.problems = append(b.mu.problems, text)
}

func (b *browser) requested(address string) {
	if !strings.HasPrefix(address, b.base) && !strings.HasPrefix(address, "data:") {
		b.logged("a request has left the console: " + address)
	}
}

func (b *browser) report() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, problem := range b.mu.problems {
		b.t.Errorf("in the browser: %s", problem)
	}
	b.mu.problems = nil
}

// allow accepts pages with these statuses for the rest of the test, such as 400 for a form with a
// mistake. The field status has that of the current page.
func (b *browser) allow(statuses ...int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.allowed = append(b.mu.allowed, statuses...)
}

func (b *browser) logIn(name, password string) {
	b.t.Helper()
	b.open("login", "next", "topics")
	b.fill("user", name)
	b.fill("secret", password)
	b.submit("Log in")
}

// open opens a page, with parameters as pairs of names and values; "" is the first page.
func (b *browser) open(page string, parameters ...string) {
	b.t.Helper()
	query := url.Values{}
	for pair := range slices.Chunk(parameters, 2) {
		query.Add(pair[0], pair[1])
	}
	if len(query) > 0 {
		page += "?" + query.Encode()
	}
	if !b.visit(b.base + page) {
		b.t.Fatalf("%s is a download; use fetch", page)
	}
}

// visit opens a URL, and returns false if the URL is a download.
func (b *browser) visit(address string) bool {
	b.t.Helper()
	b.eval(nil, `window.left = true`)
	isPage, err := b.tab.navigate(address)
	check(b.t, err)
	if isPage {
		b.loaded()
	}
	return isPage
}

// loaded waits for the page that replaces the current one, and checks it.
func (b *browser) loaded() {
	b.t.Helper()
	var page struct {
		Status   int
		URL      string
		Injected bool
		Commands []string
	}
	// The page "Logging in" leads on by itself.
	const state = `window.left || document.title.startsWith("Logging in") || document.readyState != "complete" ? {} : {url: location.href,
		status: performance.getEntriesByType("navigation")[0].responseStatus,
		commands: Array.from(document.querySelectorAll(".command code"), (e) => e.textContent),
		injected: !!document.querySelector("img[src=x], [onerror]")}`
	for limit := testkit.NewLimit(time.Minute); b.tab.evaluate(state, &page) != nil || page.URL == ""; {
		if time.Sleep(5 * time.Millisecond); limit.Over() {
			b.t.Fatal("the next page has not loaded")
		}
	}
	if b.status = page.Status; page.Injected {
		b.t.Errorf("%s: markup has become an element", page.URL)
	}
	if page.Status >= 400 { // the browser's log may come later
		b.logged(fmt.Sprintf("%s responded with a status of %d: %.300s", page.URL, page.Status, b.text("main")))
	}
	b.checkCommands(page.URL, page.Commands)
	b.report()
	if b.auditor != nil {
		for _, violation := range b.auditor.violations(b) {
			b.t.Errorf("%s: %s", strings.TrimPrefix(page.URL, b.base), violation)
		}
	}
	b.screenshot(page.URL)
}

// eval evaluates JavaScript, in which each %s stands for an argument as JSON. It awaits a promise.
func (b *browser) eval(result any, script string, args ...any) {
	b.t.Helper()
	for i, arg := range args {
		args[i], _ = json.Marshal(arg)
	}
	if err := b.tab.evaluate(fmt.Sprintf(script, args...), result); err != nil {
		b.t.Fatalf("%v\nin %.200s", err, fmt.Sprintf(script, args...))
	}
}

// press clicks the first visible element that matches, and reports whether a page will follow.
const press = `((label, kinds) => {
	const among = (selector) => Array.from(document.querySelectorAll(selector)).filter((e) => e.checkVisibility());
	const all = [...among("main :is(" + kinds + ")"), ...among(kinds)];
	const text = (e) => (e.textContent.trim() || e.ariaLabel || "").replace(/\s+/g, " ");
	const e = label.startsWith("css:") ? among(label.slice(4))[0] :
		all.find((e) => text(e) == label) ?? all.find((e) => text(e).startsWith(label));
	if (!e) throw new Error("nothing to click has the text " + label + "; there are: " + all.map(text).join(" | "));
	const submits = e.type == "submit" && !!e.form;
	const invalid = submits && !e.formNoValidate && e.form.querySelector(":invalid");
	if (invalid) throw new Error("the field " + invalid.name + " is invalid: " + invalid.validationMessage);
	window.left = submits || e.matches("a[href]:not([href^='#'], [download])");
	setTimeout(() => e.click());
	return new Promise((done) => window.left ? done(true) : setTimeout(() => done(false)));
})(%s, %s)`

// click clicks the link, button or summary that has a text, or else begins with it, and waits for
// the page that follows. "css:SELECTOR" names any element.
func (b *browser) click(label string) {
	b.t.Helper()
	b.press(label, "a, button, summary")
}

// submit is like click, for the buttons of forms.
func (b *browser) submit(label string) {
	b.t.Helper()
	b.press(label, "form button")
}

func (b *browser) press(label, kinds string) {
	b.t.Helper()
	var leaves bool
	if b.eval(&leaves, press, label, kinds); leaves {
		b.loaded()
	}
}

// fill sets the visible field with a name. The value of a checkbox is "true" or "false".
func (b *browser) fill(name, value string) {
	b.t.Helper()
	b.eval(nil, `((name, value) => {
		const all = Array.from(document.getElementsByName(name)).filter((e) => e.checkVisibility());
		const e = all.find((e) => e.type != "radio" || e.value == value);
		if (!e) throw new Error("there is no visible field " + name);
		if (e.type == "checkbox" || e.type == "radio") e.checked = value != "false";
		else if (e.value = value, e.value != value) throw new Error("the field " + name + " cannot be " + value);
		for (const type of ["input", "change"]) e.dispatchEvent(new Event(type, {bubbles: true}));
	})(%s, %s)`, name, value)
}

// key presses keys, such as "gt".
func (b *browser) key(keys string) {
	b.t.Helper()
	check(b.t, b.tab.keys(keys))
}

// text returns the visible text of all elements that match a selector. Each run of white space is
// one space.
func (b *browser) text(selector string) (text string) {
	b.t.Helper()
	b.eval(&text, `Array.from(document.querySelectorAll(%s), (e) => e.innerText ?? e.textContent).join(" ")`, selector)
	return strings.Join(strings.Fields(text), " ")
}

// want checks that the page shows each of some texts.
func (b *browser) want(texts ...string) {
	b.t.Helper()
	shown := b.text("main")
	for _, text := range texts {
		if !strings.Contains(shown, text) {
			b.t.Fatalf("the page does not show %q", text)
		}
	}
}

// wantNot checks that the page shows none of some texts.
func (b *browser) wantNot(texts ...string) {
	b.t.Helper()
	shown := b.text("main")
	for _, text := range texts {
		if strings.Contains(shown, text) {
			b.t.Fatalf("the page shows %q", text)
		}
	}
}

// await waits until a live part of the page shows a text.
func (b *browser) await(text string) {
	b.t.Helper()
	testkit.Eventually(b.t, fmt.Sprintf("the page shows %q", text), func() bool {
		return strings.Contains(b.text("main"), text)
	})
}

// reloadUntil loads the page again until it shows a text.
func (b *browser) reloadUntil(text string) {
	b.t.Helper()
	for limit := testkit.NewLimit(time.Minute); !strings.Contains(b.text("main"), text); {
		if time.Sleep(200 * time.Millisecond); limit.Over() {
			b.t.Fatalf("the page has never shown %q", text)
		}
		b.eval(nil, `window.left = true; setTimeout(() => location.reload())`)
		b.loaded()
	}
}

// fetch returns the body of a download. The URL is relative to the console.
func (b *browser) fetch(address string) (body string) {
	b.t.Helper()
	b.eval(&body, `fetch(%s).then((response) => response.text())`, address)
	return body
}

var (
	pictured  = map[string]bool{}
	notInName = regexp.MustCompile(`[^a-zA-Z0-9]+`)
)

// screenshot saves the current page, once for each test, page, set of parameters and step.
func (b *browser) screenshot(address string) {
	b.t.Helper()
	page := strings.TrimPrefix(address, b.base)
	if *screenshots == "" || strings.HasSuffix(page, "next=topics") && pictured["login"] {
		return
	}
	pictured["login"] = true
	step := b.text("main .form [role=status] strong")
	name := notInName.ReplaceAllString(fmt.Sprintf("%s %s %.4s", strings.TrimPrefix(b.t.Name(), "Test"), shapeOf(page), step), "-")
	if name = strings.Trim(name, "-"); pictured[name] {
		return
	}
	pictured[name] = true
	check(b.t, os.MkdirAll(*screenshots, 0o755))
	for _, view := range []struct {
		name, theme string
		width       int64
	}{{"dark", "dark", wide}, {"narrow", "light", narrow}, {"light", "light", wide}} {
		picture, err := b.tab.screenshot(view.width, view.theme)
		check(b.t, err)
		check(b.t, os.WriteFile(filepath.Join(*screenshots, fmt.Sprintf("%.150s.%s.png", name, view.name)), picture, 0o644))
	}
}

// The usual width of the window and that of a phone, in pixels.
const wide, narrow = 1280, 390
