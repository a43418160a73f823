package nodes

import (
	"testing"
	"time"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// After one request for the history of a group's lag, the node takes samples by itself.
func TestLagIsSampledBetweenRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1")
		n.Change(t, "POST /v1/topics", `{"name": "orders", "partitions": 1}`)
		n.Change(t, "PATCH /v1/offsets/g", `{"to": "start", "topics": ["orders"]}`)
		first := nodetest.ViewOf[api.LagHistory](t, n, "/v1/lag/g")
		for _, records := range []string{`{"value": "a"}{"value": "b"}`, `{"value": "c"}`} {
			n.Change(t, "POST /v1/topics/orders/records", records)
			time.Sleep(3 * time.Duration(first.Interval) * time.Second)
		}
		samples := nodetest.ViewOf[api.LagHistory](t, n, "/v1/lag/g").Samples
		if len(samples) < 5 || samples[1].Lag != 2 || samples[len(samples)-1].Lag != 3 {
			t.Errorf("want a lag of 2 and then of 3: %+v", samples)
		}
	})
}

// After a restart, no member makes the leader load the queue. The coordinator must remind it.
func TestPendingLetterIsWrittenWithoutMembers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1")
		n := c.Nodes[0]
		takeLetters := func(value string) {
			n.Change(t, "PATCH /v1/topics/dlq.jobs", `{"config": {"errors.deadletterqueue.group.enable": "`+value+`"}}`)
		}
		n.Change(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
		n.Change(t, "POST /v1/topics", `{"name": "dlq.jobs", "partitions": 1}`)
		takeLetters("true")
		n.Change(t, "POST /v1/topics/jobs/records", `{"value": "a"}`)
		n.Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["jobs"], "share": true}`)
		nodetest.SetQueueKeys(t, c.Client(), "q", "errors.deadletterqueue.topic.name=dlq.jobs")
		takeLetters("false")
		n.Change(t, "PATCH /v1/queues/q", `{"skip": "jobs/0@0"}`)
		awaitOutcome(t, n, 0, "(skipped by an operator); its dead letter is not written yet")

		c.Stop(0)
		c.StartAll()
		n = c.Nodes[0]
		takeLetters("true")
		testkit.Eventually(t, "the letter is written", func() bool { return n.Partition(t, "dlq.jobs").LogEnd() == 1 })
		awaitOutcome(t, n, 0, "(skipped by an operator); its dead letter 0@0")
	})
}
