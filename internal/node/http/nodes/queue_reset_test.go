package nodes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/config"
	"chronik/internal/testing/nodetest"
)

// The reset skips more offsets than the queue's window holds. Its unwritten letter must neither
// get lost, nor block the queue.
func TestResetKeepsUnwrittenDeadLetters(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const create = `{"name": "dlq.g", "partitions": 1, "config": {"` + config.DeadLetterEnableKey + `": "true"}}`
		c := newPauseCluster(t, 3, true)
		c.ChangeEverywhere(t, "POST /v1/topics", create)
		nodetest.SetQueueKeys(t, c.producer, "g", config.DeadLetterTopicKey+"=dlq.g", config.DeadLetterCopyKey+"=true",
			"share.partition.max.record.locks=100")
		c.Nodes[0].Change(t, "DELETE /v1/topics/dlq.g", "")
		nodetest.ProduceAll(t, c.producer, "jobs", 0, 1)
		member := c.Client(kgo.ShareGroup("g"), kgo.ConsumeTopics("jobs"))
		member.MarkAcks(kgo.AckReject, nodetest.PollQueue(t, member, 1)...)
		member.Close()
		nodetest.ProduceAll(t, c.producer, "jobs", 1, 120)
		c.Nodes[0].Change(t, "PATCH /v1/offsets/g", `{"to": "end", "topics": ["jobs"]}`)

		c.powerCut()
		nodetest.ProduceAll(t, c.producer, "jobs", 120, 121)
		member = c.Client(kgo.ShareGroup("g"), kgo.ConsumeTopics("jobs"))
		wantReceived(t, member, "120")
		member.Close()
		c.ChangeEverywhere(t, "POST /v1/topics", create)
		time.Sleep(10 * time.Second)
		wantReceived(t, c.Client(kgo.ConsumeTopics("dlq.g")), "0")
	})
}
