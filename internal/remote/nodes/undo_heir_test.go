package nodes

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/nodetest"
)

// A node knows after a restart that a policy was inherited. The first batch of a transaction drops
// it too, and compaction never gets its records.
func TestKeylessTransactionInARecreatedTopic(t *testing.T) {
	nodetest.RunWithBothProducers(t, func(t *testing.T) {
		c := newCopying(t, nil, "backup.enable=true", "backup.keep.ms=3600000")
		c.create("state")
		c.must(c.client.ProduceSync(c.ctx, &kgo.Record{Topic: "state", Key: []byte("k")}).FirstErr())
		c.awaitProtected()
		c.drop("state")
		ask := kmsg.NewPtrMetadataRequest()
		ask.Topics = []kmsg.MetadataRequestTopic{{Topic: new("state")}}
		ask.AllowAutoTopicCreation = true
		_, err := ask.RequestWith(c.ctx, c.client)
		c.must(err)

		c = c.restarted()
		if policy := c.Image().Topic("state").Config["cleanup.policy"]; policy != "compact" {
			t.Fatalf("the topic has inherited the policy %q", policy)
		}
		client := c.transactional("app", "state")
		c.must(client.BeginTransaction())
		c.must(client.ProduceSync(c.ctx, kgo.StringRecord("keyless")).FirstErr())
		c.must(client.EndTransaction(c.ctx, kgo.TryCommit))

		c = c.restarted()
		time.Sleep(time.Minute)
		if config, got := c.Image().Topic("state").Config, c.committed("state"); len(config) > 0 || len(got) != 1 {
			t.Errorf("the topic has the settings %v and the records %v", config, got)
		}
	})
}
