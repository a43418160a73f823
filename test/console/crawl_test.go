//go:build integration

package console

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"chronik/internal/cli/dev/demo"
	"chronik/internal/cli/secure"
)

// shapeOf returns what a page has in common with those that differ only in the thing that they
// show: its path, the names of its parameters, and the values that choose a view.
func shapeOf(page string) string {
	path, rawQuery, _ := strings.Cut(page, "?")
	query, _ := url.ParseQuery(rawQuery)
	for _, name := range slices.Sorted(maps.Keys(query)) {
		path += " " + name
		if value := query.Get(name); name == "tab" || name == "view" {
			path += "=" + value
		} else if strings.Contains(value, markup) || value == markupTopic {
			path += "=markup"
		}
	}
	if path == "" {
		return "overview"
	}
	return path
}

func pathOf(page string) string {
	path, _, _ := strings.Cut(page, "?")
	return path
}

// crawl follows links from the first page, to one page of each kind, and returns the texts of the
// pages by their URLs.
func (b *browser) crawl(kindOf func(page string) string) map[string]string {
	b.t.Helper()
	b.allow(http.StatusConflict) // a dry run that the state of the cluster refuses
	texts, seen := map[string]string{}, map[string]bool{kindOf(""): true}
	for queue := []string{""}; len(queue) > 0; queue = queue[1:] {
		if !b.visit(b.base + queue[0]) {
			continue
		}
		var page struct {
			Text, Title string
			Links       []string
		}
		b.eval(&page, `({text: document.querySelector("main").textContent, title: document.querySelector("h1").textContent,
			links: Array.from(document.querySelectorAll("a[href]"), (a) => new URL(a.getAttribute("href"), location).href)})`)
		if texts[queue[0]] = page.Text; page.Title == "" || page.Title == "Log in" {
			b.t.Errorf("%s has the title %q", queue[0], page.Title)
		}
		for _, link := range page.Links {
			link, _, _ = strings.Cut(link, "#")
			next, inside := strings.CutPrefix(link, b.base)
			if !inside {
				b.t.Errorf("%s has a link that leaves the console: %s", queue[0], link)
			} else if kind := kindOf(next); !seen[kind] && pathOf(next) != "login" {
				seen[kind], queue = true, append(queue, next)
			}
		}
	}
	b.t.Logf("%d pages", len(texts))
	return texts
}

func TestCrawlAsAdmin(t *testing.T) {
	b := asAdmin(t)
	b.auditor = &auditor{}
	texts := b.crawl(shapeOf)
	t.Logf("axe-core has run on %d pages", b.auditor.pages)
	// A name that is escaped twice, or cut at one of its characters, is not shown exactly.
	shown := map[string]bool{}
	for page, text := range texts {
		if strings.Contains(text, markup) {
			shown[pathOf(page)] = true
		} else if strings.Contains(text, "&lt;img") {
			t.Errorf("%s shows markup escaped twice", page)
		}
		if query, _ := url.ParseQuery(strings.TrimPrefix(page, pathOf(page)+"?")); query.Get("group") == markup && !strings.Contains(text, markup) {
			t.Errorf("%s does not show the name of its group", page)
		}
	}
	for _, path := range pagesWithMarkup {
		if !shown[path] {
			t.Errorf("no page %q shows the markup as text", path)
		}
	}
}

var pagesWithMarkup = []string{"records", "record", "groups", "group", "transactions", "clients", "schemas", "users", "acls", "quotas"}

func TestCrawlAsAdminBehindProxy(t *testing.T) {
	b := newBrowser(t, proxied)
	b.logIn(secure.FirstUser, b.site.password)
	b.crawl(pathOf)
}

// A user sees their topic and group, no name of anything else, and no link that refuses them.
func TestCrawlAsUser(t *testing.T) {
	for name, way := range map[string]func(*cluster) string{"direct": direct, "proxied": proxied} {
		t.Run(name, func(t *testing.T) {
			b := newBrowser(t, way)
			b.logIn(user, userPassword)
			texts := b.crawl(pathOf)
			for page, text := range texts {
				for _, hidden := range []string{demo.Orders, demo.Payments, "billing", "payment-service", "storefront"} {
					if strings.Contains(text, hidden) {
						t.Errorf("%s shows %s", page, hidden)
					}
				}
			}
			if !strings.Contains(texts["topics"], userTopic) || !strings.Contains(texts["groups"], userGroup) {
				t.Errorf("the user does not see their topic or group:\n%s\n%s", texts["topics"], texts["groups"])
			}
		})
	}
}

func TestCrawlWithNodeKilled(t *testing.T) {
	b := asAdmin(t)
	b.site.kill(t, 3)
	b.open("")
	b.reloadUntil("ode 3")
	b.crawl(pathOf)
}
