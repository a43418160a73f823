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

// TestLostFilesAreFoundWithoutUse: a node reports a partition that nobody reads. With many
// partitions and no cluster, it checks them after its start.
func TestLostFilesAreFoundWithoutUse(t *testing.T) {
	for _, partitions := range []int32{1, 1001} {
		nodetest.RunAlone(t, func(t *testing.T) {
			cfg := nodetest.Load(t, nodetest.Dir(t), "log.scrub.bytes.per.second=0")
			n := nodetest.StartNode(t, cfg, nodetest.Disk(t))
			client := n.Client(t)
			nodetest.CreateTopic(t, kadm.NewClient(client), "payments", partitions)
			client.Close()
			nodetest.ProduceTo(t, n, "payments", 0, 3)
			id := n.Image().Topic("payments").TopicPartition(0)
			n.Stop(t)
			if err := nodetest.Disk(t).Remove(path.Join(cfg.DataDir, "partitions", id.String(), fmt.Sprintf("%020d.log", 0))); err != nil {
				t.Fatal(err)
			}
			n = nodetest.StartNode(t, cfg, nodetest.Disk(t))
			damaged := func() bool { return n.Partition(t, "payments").Audit().Repairing }
			if partitions == 1 && !damaged() {
				t.Error("the node has started before its check")
			}
			testkit.Eventually(t, "the damage is known", damaged)
		})
	}
}

// TestMemberChecksFilesFirst: a member of a cluster knows its damage before its replicas start,
// however many partitions it has.
func TestMemberChecksFilesFirst(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		const last = 1000
		c := nodetest.NewCluster(t, 1, "log.scrub.bytes.per.second=0")
		client := c.Client()
		nodetest.CreateTopic(t, kadm.NewClient(client), "payments", last+1)
		client.Close()
		nodetest.ProduceTo(t, c.Nodes[0], "payments", last, 3)
		id := c.Nodes[0].Image().Topic("payments").TopicPartition(last)
		c.Stop(0)
		if err := c.Disks[0].Remove(path.Join("/data/partitions", id.String(), fmt.Sprintf("%020d.log", 0))); err != nil {
			t.Fatal(err)
		}
		c.Start(0)
		if damaged := c.Nodes[0].Replicas.Damaged(); len(damaged) != 1 {
			t.Errorf("damaged replicas at the end of the start: %v", damaged)
		}
	})
}
