package nodes

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
)

// A group that has run only once is probably one of those that the expiry is meant for.
func TestExpiryOfAGroupThatHasReturnedIsAProblem(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.retention.minutes=1",
			"offsets.retention.check.interval.ms=10000", "offsets.topic.num.partitions=1")
		n := c.Nodes[0]
		n.Change(t, "POST /v1/topics",
			`{"name": "state", "partitions": 1, "config": {"cleanup.policy": "compact", "retention.ms": "60000"}}`)
		n.Groups.Budget().Add(0, n.Groups.Budget().Percent(50)) // no group is spared
		runAndExpire := func(group string, times int) {
			t.Helper()
			n.Change(t, "PATCH /v1/offsets/"+group, `{"to": "start", "topics": ["state"]}`)
			for range times {
				member := c.Client(kgo.ConsumerGroup(group), kgo.ConsumeTopics("state"))
				time.Sleep(10 * time.Second)
				member.Close()
			}
			time.Sleep(3 * time.Minute)
			if status, text := n.Request(t, "GET /v1/consumer-groups/"+group, ""); status != 404 {
				t.Fatalf("the group has not expired: %d %s", status, text)
			}
		}
		runAndExpire("once", 1)
		n.AwaitProblems(t)
		runAndExpire("monthly", 2)
		if why := n.AwaitProblems(t, "offsets_expired").Problems[0].Why; !strings.Contains(why, `"monthly"`) {
			t.Errorf("the cause is %q", why)
		}
		time.Sleep(time.Hour)
		n.AwaitProblems(t)
	})
}
