//go:build integration

package console

import (
	"fmt"
	"strings"
	"testing"

	"chronik/internal/testing/testkit"
)

// A page that refreshes itself, and one with a stream, tell a removed user what has happened.
func TestRemovedUserIsToldSo(t *testing.T) {
	for name, page := range map[string]string{"refresh": "", "stream": "records?live=true&topic=" + userTopic} {
		t.Run(name, func(t *testing.T) {
			b, leaver := newBrowser(t, direct), "leaver-"+name
			b.site.v1(t, "POST /v1/users", fmt.Sprintf(`{"name": %q, "password": %q}`, leaver, userPassword))
			b.site.v1(t, "POST /v1/acls", fmt.Sprintf(`{"user": %q, "operations": ["read"], "topics": [%q]}`, leaver, userTopic))
			defer b.site.v1(t, "DELETE /v1/acls", fmt.Sprintf(`{"user": %q}`, leaver))
			b.logIn(leaver, userPassword)
			b.visit(b.base + page)
			b.site.v1(t, "DELETE /v1/users/"+leaver, "")
			testkit.Eventually(t, "the page says that the user was removed", func() bool {
				var shown string
				if b.tab.evaluate(`document.querySelector("main")?.innerText ?? ""`, &shown) != nil {
					return false // the next page is loading
				}
				if strings.Contains(shown, "does not respond") {
					t.Fatalf("the page blames the node: %.200s", shown)
				}
				return strings.Contains(shown, "your user was removed")
			})
		})
	}
}
