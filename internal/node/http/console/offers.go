package console

import (
	"bytes"
	"html"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
)

// needs lists the /v1 requests that a visitor must be allowed to make for a route to be of any use.
// They have the form of GET /v1/permissions: a method, a path, and the fields of the body that
// decide on the permission. {name} stands for a parameter of the route's URL.
type needs []string

// verdicts caches which /v1 requests would be refused, for the duration of one browser request.
type verdicts struct {
	mu struct {
		sync.Mutex
		refused map[string]bool
	}
}

var placeholder = lazyRegexp(`\{\w+\}`)

// needsOf returns the needs of the route of a relative URL, with the URL's parameters.
func (c *console) needsOf(target string) (requests []string) {
	target, _, _ = strings.Cut(target, "#")
	path, rawQuery, _ := strings.Cut(target, "?")
	query, _ := url.ParseQuery(rawQuery) // encoded by this package
	for _, need := range c.routes[path].needs {
		requests = append(requests, placeholder().ReplaceAllStringFunc(need, func(name string) string {
			return api.PathSegment(query.Get(name[1 : len(name)-1]))
		}))
	}
	return requests
}

// may reports whether a URL of the console would serve the visitor. Links need no such check; it is
// for forms, and for texts that make no sense without their link.
func (r *request) may(target string) bool { return !r.refusedAmong([]string{target})[target] }

// refusedAmong returns the URLs that would refuse the visitor. If /v1 cannot tell, as while the
// node starts, none counts as refused: each route still checks its requests.
func (r *request) refusedAmong(targets []string) map[string]bool {
	needed, all := map[string][]string{}, []string{}
	for _, target := range targets {
		if _, seen := needed[target]; !seen {
			needed[target] = r.console.needsOf(target)
			all = append(all, needed[target]...)
		}
	}
	slices.Sort(all)
	r.learnVerdicts(slices.Compact(all))
	refused := map[string]bool{}
	for target, requests := range needed {
		refused[target] = slices.ContainsFunc(requests, r.verdicts.refuses)
	}
	return refused
}

// learnVerdicts asks /v1 about those requests that have no cached verdict yet.
func (r *request) learnVerdicts(requests []string) {
	for unknown := range slices.Chunk(r.verdicts.unknown(requests), api.PermissionsMax) {
		query := url.Values{"request": unknown}
		r.verdicts.add(load[api.PermissionsView](r, v1("permissions")+"?"+query.Encode()).Value)
	}
}

// unknown filters a list down to the requests that have no cached verdict yet.
func (v *verdicts) unknown(requests []string) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.DeleteFunc(requests, func(request string) bool {
		_, known := v.mu.refused[request]
		return known
	})
}

func (v *verdicts) add(view api.PermissionsView) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.mu.refused == nil || len(v.mu.refused) > 10*api.PermissionsMax { // start over, or the map would grow for as long as a stream runs
		v.mu.refused = map[string]bool{}
	}
	for _, p := range view.Requests {
		v.mu.refused[p.Request] = p.Status == http.StatusUnauthorized || p.Status == http.StatusForbidden
	}
}

func (v *verdicts) refuses(request string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.mu.refused[request]
}

// offerFrame removes from a page the buttons, tabs and breadcrumbs whose targets would refuse the
// visitor. It returns the menu, filtered in the same way.
func (r *request) offerFrame(p *page) (menu []section) {
	targets := lists.Map(sections, func(s section) string { return s.Path })
	for _, a := range slices.Concat(p.Buttons, p.Tabs, p.Crumbs) {
		targets = append(targets, a.URL)
	}
	refused := r.refusedAmong(targets)
	for _, list := range []*[]anchor{&p.Buttons, &p.Tabs, &p.Crumbs} {
		*list = slices.DeleteFunc(slices.Clone(*list), func(a anchor) bool { return refused[a.URL] && !a.Current })
	}
	heading := ""
	for _, s := range sections {
		if s.Heading != "" {
			heading = s.Heading
		}
		if !refused[s.Path] {
			s.Heading, heading = heading, ""
			menu = append(menu, s)
		}
	}
	return menu
}

var (
	hrefAttribute  = lazyRegexp(` href="([^"]*)"`)
	offerClass     = lazyRegexp(` class="(?:[^"]* )?(?:button|offer)[ "]`)
	linkAttributes = lazyRegexp(` (?:href|title|aria-label|tabindex|rel)="[^"]*"`)
)

// element is an <a> in rendered HTML.
type element struct {
	start, content, end int // byte offsets: of the start tag, after the start tag, and after </a>
	target              string
}

// linksIn returns the links in the output of templates. It needs no parser of HTML, because
// html/template escapes <, > and " in every value, and links do not nest.
func linksIn(text []byte) (links []element) {
	for at := 0; ; {
		start := bytes.Index(text[at:], []byte("<a "))
		if start < 0 {
			return links
		}
		start += at
		tag, length := bytes.IndexByte(text[start:], '>'), bytes.Index(text[start:], []byte("</a>"))
		if length < 0 {
			return links
		}
		at = start + length + len("</a>")
		if href := hrefAttribute().FindSubmatch(text[start : start+tag]); href != nil {
			links = append(links, element{start, start + tag + 1, at, html.UnescapeString(string(href[1]))})
		}
	}
}

// offerLinks returns the output of templates without the links that would refuse the visitor. A
// link with the class button or offer is removed, and any other link is replaced by its text.
func (r *request) offerLinks(text []byte) []byte {
	links := linksIn(text)
	targets := lists.Map(links, func(l element) string { return l.target })
	refused := r.refusedAmong(targets)
	out, at := make([]byte, 0, len(text)), 0
	for _, l := range links {
		if !refused[l.target] {
			continue
		}
		out = append(out, text[at:l.start]...)
		tag, other := text[l.start:l.content], r.console.insteadOf(l.target)
		switch at = l.content; {
		case offerClass().Match(tag):
			at = l.end
		case other != "" && r.may(other):
			out = append(out, hrefAttribute().ReplaceAllLiteral(tag, []byte(` href="`+html.EscapeString(other)+`"`))...)
		default:
			out = append(out, linkAttributes().ReplaceAll(tag, nil)...)
		}
	}
	return append(out, text[at:]...)
}

// insteadOf returns the URL that replaces a refused one; "" for none. See route.instead.
func (c *console) insteadOf(target string) string {
	path, query, _ := strings.Cut(target, "?")
	if other := c.routes[path].instead; other != "" && !strings.Contains(query, "&") {
		return other + "?" + query
	}
	return ""
}
