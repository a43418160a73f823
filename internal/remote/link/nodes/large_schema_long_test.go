//go:build integration

package nodes

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/remote/link/settings"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A schema that does not fit into this cluster's _schemas holds back only those that refer to it.
// The topic's leader is not the controller, which copies, so the schemas travel between nodes.
func TestRunningLinkMeetsAnOversizedSchema(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 2, nodetest.WithRegistry, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1")
		l := linkedPair(t, startLinkNode(t), c.Nodes[0])
		keys := map[string]*string{"cleanup.policy": new("compact"), "max.message.bytes": new("16777216")}
		if _, err := l.admin.CreateTopic(l.ctx, 1, 1, keys, "_schemas"); err != nil {
			t.Fatal(err)
		}
		registry := l.source.Client(t, kgo.ProducerBatchMaxBytes(16<<20))
		register := func(subject string, id int, title, references string) { // as Confluent's registry does
			nodetest.MustProduce(t, registry, &kgo.Record{Topic: "_schemas",
				Key: fmt.Appendf(nil, `{"keytype":"SCHEMA","subject":%q,"version":1,"magic":1}`, subject),
				Value: fmt.Appendf(nil, `{"subject":%q,"version":1,"id":%d,"schemaType":"JSON","references":[%s],"schema":"{\"title\":\"%s\"}"}`,
					subject, id, references, title)})
		}
		failed := func() (names []string) {
			var result api.ResultView
			if _, text := l.target.Request(t, "POST /v1/links/old/account", "{}"); json.Unmarshal([]byte(text), &result) != nil || result.Link == nil {
				t.Fatal(text)
			}
			for _, it := range result.Link.Account {
				if it.Outcome == api.LinkFailed {
					names = append(names, it.Names...)
				}
			}
			return names
		}
		here := nodetest.RegistryOf(t, l.target)
		register("first", 1, "first", "")
		l.create("")
		awaitSchema(here, "/subjects", `["first"]`)
		other := 3 - l.target.Controller.Controller()
		l.target.Change(t, "PUT /v1/moves/_schemas/0", fmt.Sprintf(`{"to": [%d]}`, other))
		testkit.Eventually(t, "another leader", func() bool { return l.target.Image().Topic("_schemas").Partitions.At(0).Leader == other })

		register("huge", 2, strings.Repeat("a", 8<<20), "")
		register("user", 3, "user", `{"name":"huge","subject":"huge","version":1}`)
		register("later", 4, "later", "")
		awaitSchema(here, "/subjects", `["first","later"]`)
		l.awaitSaid("huge version 1 (ID 2)", "user version 1 (ID 3)", settings.SchemasTooLarge)
		if got := failed(); !slices.Equal(got, []string{"huge version 1 (ID 2)", "user version 1 (ID 3)"}) {
			t.Errorf("in the account, %q have failed", got)
		}

		l.target.Change(t, "PATCH /v1/topics/_schemas", `{"config": {"max.message.bytes": "16777216"}}`)
		for _, n := range c.Nodes {
			awaitSchema(nodetest.RegistryOf(t, n), "/subjects", `["first","huge","later","user"]`)
		}
		if got := failed(); got != nil {
			t.Errorf("with a higher limit, %q have failed", got)
		}
	})
}
