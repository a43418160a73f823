package nodes

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/acl"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
)

// What the source hides from the link's login has failed, until a rule leaves it out.
func TestAccountOfWhatTheSourceHides(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		l := linkedTo(t, openSource...)
		nodetest.CreateTopic(t, l.admin, "orders", 1)
		l.write(l.there, "orders", 0, 1)
		l.commitOffset(l.admin, "billing", "orders", 1)
		l.commitOffset(l.admin, "hidden", "orders", 1)
		l.changeRules(l.source, []acl.Rule{
			linkRule(acl.Allow, "other", acl.Describe, acl.Cluster, acl.ClusterName),
			linkRule(acl.Allow, "other", acl.Read, acl.Group, "hidden"),
			linkRule(acl.Allow, "other", acl.Read, acl.Topic, "_schemas"),
		}, nil)
		l.create("")
		l.awaitEnd("orders", 0, 1)
		wantFailed := func(scope string, want ...string) {
			t.Helper()
			l.target.Change(t, "PATCH /v1/links/old", `{"scope":`+scope+`}`)
			_, text := l.target.Request(t, "POST /v1/links/old/account", "{}")
			var result api.ResultView
			if err := json.Unmarshal([]byte(text), &result); err != nil || result.Link == nil {
				t.Fatal(err, text)
			}
			var failed []string
			for _, it := range result.Link.Account {
				if it.Outcome == api.LinkFailed {
					failed = append(failed, fmt.Sprint(it.Part, it.Names))
				}
			}
			if !slices.Equal(failed, want) {
				t.Errorf("with %s, %q have failed, want %q: %s", scope, failed, want, text)
			}
		}
		wantFailed(`{}`, "groups[]", "schemas[]")
		wantFailed(`{"groups":["billing","hidden"],"skip":["schemas"]}`, "groups[hidden]")
		wantFailed(`{"groups":["bill*"],"skip":["schemas"]}`)
		l.done("cutover", `{"topics":["orders"],"fence":"none"}`)
		if _, err := kadm.NewClient(l.there).DeleteGroup(l.ctx, "billing"); err != nil {
			t.Fatal(err)
		}
		wantFailed(`{"groups":["bill*"],"skip":["schemas"]}`)
	})
}
