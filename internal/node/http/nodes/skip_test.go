package nodes

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/deadletter"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// awaitOutcome waits until the only group of jobs says this about an offset.
func awaitOutcome(t *testing.T, n *nodetest.Node, offset int, want string) {
	t.Helper()
	nodetest.AwaitJSON(t, n, fmt.Sprint("/v1/readers/jobs/0/", offset), func(v api.Readers) bool {
		return len(v.Groups) == 1 && strings.Contains(v.Explain(v.Groups[0]), want)
	})
}

// The member keeps running. Then the leader stops, and the next one must not deliver what was
// skipped.
func TestSkipInAQueue(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := groupsCluster{Cluster: nodetest.NewCluster(t, 3, "http.admin.tokens="+nodetest.TokenFile(t), "rebalance.enable=false",
			"offsets.topic.num.partitions=2", "transaction.state.log.num.partitions=1")}
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "other", "partitions": 1}`)
		c.ChangeEverywhere(t, "POST /v1/topics", `{"name": "dlq.jobs", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`)
		c.AwaitFullISR("jobs")
		c.AwaitFullISR("dlq.jobs")
		c.Nodes[0].Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["jobs"], "share": true}`)
		c.Nodes[0].Change(t, "PATCH /v1/offsets/plain", `{"to": "start", "topics": ["other"]}`)
		nodetest.SetQueueKeys(t, c.Client(), "q", "errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true",
			"share.record.lock.duration.ms=60000")
		produce := func(values string) {
			for _, v := range values {
				nodetest.MustProduce(t, c.Client(), &kgo.Record{Topic: "jobs", Value: []byte(string(v))})
			}
		}
		produce("abc")
		for _, query := range []string{"", "?dry_run=true"} {
			c.refused(t, "PATCH /v1/queues/q"+query, `{"skip": "jobs/0"}`, 400, "want TOPIC/PARTITION@OFFSET")
			c.refused(t, "PATCH /v1/queues/q"+query, `{"skip": "jobs/1@0"}`, 404, "no partition 1")
			c.refused(t, "PATCH /v1/queues/none"+query, `{"skip": "jobs/0@0"}`, 404, "no group none")
			c.refused(t, "PATCH /v1/queues/plain"+query, `{"skip": "other/0@0"}`, 409, "not a share group")
			c.refused(t, "PATCH /v1/queues/q"+query, `{"skip": "other/0@0"}`, 409, "no position in other/0")
			c.refused(t, "PATCH /v1/queues/q"+query, `{"skip": "jobs/0@3"}`, 409, "not written")
			c.refused(t, "PATCH /v1/queues/q"+query, `{"skip": "jobs/0@9"}`, 409, "")
		}

		member := c.Client(kgo.ShareGroup("q"), kgo.ConsumeTopics("jobs"), kgo.ClientID("worker"))
		records := nodetest.PollQueue(t, member, 3)
		for _, n := range c.Nodes {
			if s := n.Change(t, "PATCH /v1/queues/q?dry_run=true", `{"skip": "jobs/0@1"}`).Skipped; s.Lock.Client != "worker" || !s.DeadLetter {
				t.Errorf("%+v", s)
			}
		}
		leader := int(c.Nodes[0].Image().Topic("jobs").Partitions.At(0).Leader) - 1
		n := c.Nodes[(leader+1)%3]
		browser := nodetest.VisitTab(t, n).Login("", nodetest.AliceToken)
		const skip = "group-skip?group=q&topic=jobs&partition=0&offset=1"
		browser.Want(skip, 200, "chronik queue skip q jobs/0@1")
		browser.Want(skip, 200, "has given the record up", confirmation(browser, skip)...)
		member.MarkAcks(kgo.AckAccept, records...)
		if err := member.FlushAcks(testkit.Context(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
		member.Close()
		awaitOutcome(t, n, 1, "delivered 1 time and given up (skipped by an operator); its dead letter 0@0")
		awaitOutcome(t, n, 2, "no dead letter: accepted")
		browser.Want(skip, 409, "nothing to skip")

		produce("def")
		n.Change(t, "PATCH /v1/queues/q", `{"skip": "jobs/0@4"}`)
		c.Stop(leader)
		n.Change(t, "PATCH /v1/queues/q", `{"skip": "jobs/0@3"}`)
		if got := nodetest.PollQueue(t, c.Client(kgo.ShareGroup("q"), kgo.ConsumeTopics("jobs")), 1); len(got) != 1 || got[0].Offset != 5 {
			t.Errorf("delivered %v", got)
		}
		awaitLetters(t, n, "", "bed")
		awaitOutcome(t, n, 4, "given up without a delivery (skipped by an operator)")
	})
}

// A queue delivers aborted records, so its page must offer to skip the aborted one and not the
// next. The skip warns of a dead-letter topic that does not exist.
func TestSkipOfAbortedRecord(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1")
		n, ctx := c.Nodes[0], testkit.Context(t, time.Minute)
		n.Change(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
		n.Change(t, "POST /v1/topics", `{"name": "dlq.jobs", "config": {"errors.deadletterqueue.group.enable": "true"}}`)
		n.Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["jobs"], "share": true}`)
		nodetest.SetQueueKeys(t, c.Client(), "q", "errors.deadletterqueue.topic.name=dlq.jobs")
		writer := c.Client(kgo.TransactionalID("writer"))
		if err := writer.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		nodetest.MustProduce(t, writer, &kgo.Record{Topic: "jobs", Value: []byte("aborted")})
		if err := writer.EndTransaction(ctx, kgo.TryAbort); err != nil {
			t.Fatal(err)
		}
		nodetest.MustProduce(t, c.Client(), &kgo.Record{Topic: "jobs", Value: []byte("good")})
		browser := nodetest.VisitTab(t, n).Login("", nodetest.AliceToken)
		const skip = "group-skip?from=0&group=q&partition=0&topic=jobs&uncommitted=true"
		browser.Want("group?group=q", 200, "topic=jobs&uncommitted=true")
		browser.Want(skip, 200, "chronik queue skip q jobs/0@0")
		browser.Want(skip, 200, "gets a dead letter")
		n.Change(t, "DELETE /v1/topics/dlq.jobs", "")
		browser.Want(skip, 200, "dead-letter topic is missing")
	})
}

func TestSkipOfSmallUser(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n, reader := nodetest.StartSecured(t, "http.changes=on"), nodetest.User("reader", "")
		n.Change(t, "POST /v1/topics", `{"name": "dlq.secret", "config": {"errors.deadletterqueue.group.enable": "true"}}`)
		n.Change(t, "POST /v1/topics", `{"name": "secret"}`)
		n.Change(t, "PATCH /v1/offsets/q", `{"to": "start", "topics": ["payroll", "secret"], "share": true}`)
		nodetest.SetQueueKeys(t, n.Admin, "q", "errors.deadletterqueue.topic.name=dlq.secret")
		skip := func(place string, status int, want string) {
			t.Helper()
			if got, text := n.Send(t, reader, "PATCH", "/v1/queues/q", `{"skip": "`+place+`"}`); got != status || !strings.Contains(text, want) {
				t.Errorf("%s: status %d, %s", place, got, text)
			}
		}
		skip("payroll/0@0", 403, "READ on group q")
		n.Change(t, "POST /v1/acls", `{"user": "reader", "operations": ["read"], "groups": ["q"]}`)
		skip("secret/0@0", 403, "READ on topic secret")
		skip("payroll/0@0", 200, `"dead_letter": true`)
		testkit.Eventually(t, "the skip is audited", func() bool {
			text, err := os.ReadFile(n.AuditFile)
			return err == nil && strings.Contains(string(text), "skip record payroll/0@0 of group q")
		})
		nodetest.AwaitJSON(t, n.Node, "/v1/consumer-groups/q", func(g api.GroupView) bool { return g.Queue.Dead == 1 })
		const readers = "GET /v1/readers/payroll/0/0"
		n.WantShown(t, reader, readers, 200, "need the permissions", "secret")
		n.Change(t, "POST /v1/acls", `{"user": "reader", "operations": ["describe", "describe-configs"], "groups": ["q*"]}`)
		n.WantShown(t, reader, readers, 200, "need the permissions", "secret")
		n.Change(t, "POST /v1/acls", `{"user": "reader", "operations": ["read"], "topics": ["dlq.secret"]}`)
		n.WantShown(t, reader, readers, 200, `"outcome": "dead"`, "")
	})
}

// The dead-letter topic is larger than what a look-up reads.
func TestLookUpOfALetterIsBounded(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 1, "http.admin.tokens="+nodetest.TokenFile(t), "offsets.topic.num.partitions=1")
		n, client := c.Nodes[0], c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		n.Change(t, "POST /v1/topics", `{"name": "dlq.jobs", "partitions": 1, "config": {"errors.deadletterqueue.group.enable": "true"}}`)
		n.Change(t, "POST /v1/topics", `{"name": "jobs", "partitions": 1}`)
		n.Change(t, "POST /v1/topics/jobs/records", `{"value": "a"}{"value": "b"}`)
		n.Change(t, "PATCH /v1/offsets/q", `{"to": "1", "topics": ["jobs"], "share": true}`)
		awaitOutcome(t, n, 0, "possibly never delivered")
		n.Change(t, "PATCH /v1/queues/q", `{"skip": "jobs/0@1"}`)
		awaitOutcome(t, n, 1, "accepted or given up, unless the group began or was reset after it; the group has no dead-letter topic")
		nodetest.SetQueueKeys(t, client, "q", "errors.deadletterqueue.topic.name=dlq.jobs")
		for range 6 { // letters of a topic that had the same name
			r, l := &kgo.Record{Topic: "dlq.jobs", Value: make([]byte, 900<<10)}, deadletter.Letter{Group: "q", Topic: "jobs", TopicID: "earlier"}
			for _, h := range l.AppendHeaders(nil) {
				r.Headers = append(r.Headers, kgo.RecordHeader(h))
			}
			nodetest.MustProduce(t, client, r)
		}
		awaitOutcome(t, n, 0, "no dead letter is in the part of dlq.jobs that was searched")
		time.Sleep(time.Second)
		n.Change(t, "POST /v1/topics/jobs/records", `{"value": "c"}`)
		n.Change(t, "PATCH /v1/queues/q", `{"skip": "jobs/0@2"}`)
		awaitOutcome(t, n, 2, "its dead letter 0@6")
	})
}
