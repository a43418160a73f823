package nodes

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A promoted cluster continues the link of the cluster that it has replaced.
func TestLinkSurvivesAPromotion(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		r, source := newRegions(t, "http.admin.tokens="+nodetest.TokenFile(t)), nodetest.Start(t)
		there := source.Client(t)
		nodetest.CreateTopic(t, kadm.NewClient(there), "orders", 1)
		write := func(records int) {
			for range records {
				nodetest.MustProduce(t, there, &kgo.Record{Topic: "orders"})
			}
		}
		trim := func(offset int64) {
			offsets := kadm.Offsets{}
			offsets.AddOffset("orders", 0, offset, -1)
			if resp, err := kadm.NewClient(there).DeleteRecords(t.Context(), offsets); err != nil || resp.Error() != nil {
				t.Fatal(err, resp.Error())
			}
		}
		awaitEnd := func(n *nodetest.Node, end kafka.Offset) {
			testkit.Eventually(t, fmt.Sprint("the end ", end), func() bool {
				all := n.Linked.Local("old").Partitions
				return len(all) == 1 && all[0].HighWatermark == end && all[0].SourceEnd == end
			})
		}
		write(2)
		trim(2)
		write(5)
		addrs, _ := source.Serves()
		r.a.Change(t, "POST /v1/links", fmt.Sprintf(`{"name":"old","source":[%q],"topic_config":{"remote.storage.enable":"true"}}`, addrs[0]))
		awaitEnd(r.a, 7)
		if err := r.a.Uploads.FlushPartition(t.Context(), r.a.Image().Topic("orders").TopicPartition(0)); err != nil {
			t.Fatal(err)
		}
		r.follow()
		testkit.Eventually(t, "the tier of the linked topic", func() bool {
			topic := r.b.Image().Topic("orders")
			return topic != nil && r.b.Image().LinkedTopic(topic.ID) != nil && r.b.Image().TierOf(topic.TopicPartition(0)).End == 7
		})
		r.promote()
		write(5)
		awaitEnd(r.b, 12)
		trim(7)
		testkit.Eventually(t, "the deletion in the tier", func() bool {
			return r.b.Image().TierOf(r.b.Image().Topic("orders").TopicPartition(0)).Start == 7
		})
	})
}
