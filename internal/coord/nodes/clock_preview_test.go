package nodes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
)

// The preview of a lower retention says why records that look old enough are not deleted yet.
func TestPreviewNamesTheClock(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := &skewed{Cluster: nodetest.StoppedCluster(t, 1)}
		c.Prepare = func(n *nodetest.Node) { n.Deps.Clock, n.Deps.Uptime = &c.clocks[0], c.clocks[0].uptime }
		c.Configs[0] = nodetest.Load(t, "/data", "http.admin.tokens="+nodetest.TokenFile(t))
		c.StartAll()
		c.connect()
		want := func(topic, note string) {
			t.Helper()
			const lower = `{"config": {"retention.ms": "3600000"}}`
			loss := c.Nodes[0].Change(t, "PATCH /v1/topics/"+topic+"?dry_run=true", lower).Loss
			noted := (note == "") == (loss.Notes == nil) && strings.Contains(fmt.Sprint(loss.Notes), note)
			if loss.Records != 0 || !noted {
				t.Errorf("the preview of %s is %+v, want the note %q", topic, loss, note)
			}
		}
		c.create("orders", 0)
		c.write("orders")
		want("orders", "")
		c.create("ahead", 0)
		nodetest.MustProduce(t, c.client, &kgo.Record{Topic: "ahead", Timestamp: time.Now().Add(50 * time.Minute)})
		want("ahead", "timestamp in the future")
		c.step(month, 0)
		want("orders", "the clock has jumped")
	})
}
