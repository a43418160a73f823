package console

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"chronik/internal/node/http/api"
)

// refusing is a GET /v1/permissions that refuses the requests that contain one of some texts.
func refusing(texts ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var view api.PermissionsView
		for _, request := range r.URL.Query()["request"] {
			p := api.Permission{Request: request, Status: http.StatusOK}
			if slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(request, text) }) {
				p.Status = http.StatusForbidden
			}
			view.Requests = append(view.Requests, p)
		}
		_ = json.NewEncoder(w).Encode(view)
	}
}

func TestRefusedLinks(t *testing.T) {
	s := newSite(t, map[string]any{"GET /v1/permissions": refusing("DELETE", "/records", "/hidden")})
	r := &request{Request: newPost(""), console: s.console.(*console), visitor: s, verdicts: new(verdicts)}
	for given, want := range map[string]string{
		`<a class="button small" href="topic-delete?topic=a">Delete</a>`:    "",
		`<a href="topic-delete?topic=a" class="offer"><b>Delete</b></a>`:    "",
		`<a href="records?topic=a">a</a>`:                                   `<a href="topic?topic=a">a</a>`,
		`<a href="records?topic=hidden">a</a>`:                              `<a>a</a>`,
		`<a href="records?from=5&amp;topic=a" title="Unread">5</a>`:         `<a>5</a>`,
		`<a class="button" href="topic?topic=a">&lt;a href=&#34;x&#34;</a>`: `<a class="button" href="topic?topic=a">&lt;a href=&#34;x&#34;</a>`,
	} {
		if got := string(r.offerLinks([]byte("<p>" + given + given))); got != "<p>"+want+want {
			t.Errorf("%s has become %s, want twice %s", given, got, want)
		}
	}
}

// A heading of the menu stays as long as one of its entries does.
func TestRefusedMenuEntries(t *testing.T) {
	s := newSite(t, map[string]any{"GET /v1/permissions": refusing("/users", "/acls", "/quotas", "/cluster")})
	page := s.get("nothing").Body.String()
	for text, want := range map[string]bool{">Access<": false, `"nodes"`: false, ">Cluster<": true, `"moves"`: true} {
		if strings.Contains(page, text) != want {
			t.Errorf("the menu has %s: %v, want %v", text, !want, want)
		}
	}
}

func TestEveryRouteHasNeeds(t *testing.T) {
	for _, r := range allRoutes() {
		if r.path != "" && len(r.needs) == 0 {
			t.Errorf("the route %s has no needs, so its links are shown to visitors whom it refuses", r.path)
		}
	}
}
