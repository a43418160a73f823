package broker_test

import (
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// TestFetchFindsDamage changes a value on the leader's disk. Without a scrub, a consumer that does
// not check CRCs gets the records as they were written, and the replica is reported and repaired.
func TestFetchFindsDamage(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "log.scrub.bytes.per.second=0")
		if _, err := kadm.NewClient(c.Client()).CreateTopic(t.Context(), 1, 3, nil, "payments"); err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("payments")
		nodetest.ProduceAll(t, c.Client(kgo.ProducerBatchCompression(kgo.NoCompression())), "payments", 100_000, 100_003)
		payments := c.Nodes[0].Image().Topic("payments")
		leader := payments.Partitions.At(0).Leader - 1
		disk, name := c.Disks[leader], path.Join("/data/partitions", payments.TopicPartition(0).String(), fmt.Sprintf("%020d.log", 0))
		position := func() int {
			f, err := disk.Open(name)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = f.Close() }()
			b := make([]byte, 4096)
			n, _ := f.ReadAt(b, 0) // the file is shorter
			return strings.Index(string(b[:n]), "100001")
		}
		if err := disk.Corrupt(name, int64(position()), '1'^'9'); err != nil {
			t.Fatal(err)
		}
		consumer := c.Client(kgo.ConsumeTopics("payments"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableFetchCRCValidation())
		if seen := nodetest.ConsumeSet(t, consumer, 3); seen["100001"] != 1 {
			t.Errorf("consumed %v", seen)
		}
		testkit.Eventually(t, "the repair", func() bool { return position() > 0 })
		if _, metrics := c.Nodes[leader].Get(t, "/metrics"); !strings.Contains(metrics, "chronik_store_damaged_ranges_total 1") {
			t.Error("the damage is not counted")
		}
	})
}
