package nodes

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// TestPublish: a node publishes new records of tiered topics. Once another cluster owns its
// directory, it refuses records for them, also after a restart, until publishing is turned off.
func TestPublish(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		set := []string{"bucket=file://" + nodetest.Dir(t)}
		cfg := nodetest.Load(t, nodetest.Dir(t), append(set, "region.publish.interval.ms=1000")...)
		n := nodetest.StartNode(t, cfg, nodetest.Disk(t))
		ctx := testkit.Context(t, 2*time.Minute)
		adm := kadm.NewClient(n.Client(t))
		for topic, config := range map[string]map[string]*string{"orders": {"remote.storage.enable": new("true")}, "local": nil} {
			if _, err := adm.CreateTopic(ctx, 2, 1, config, topic); err != nil {
				t.Fatal(err)
			}
		}
		const records = 100
		for i := range records {
			for _, topic := range []string{"orders", "local"} {
				if err := tryProduce(ctx, t, n, topic, valueOf(i)); err != nil {
					t.Fatal(err)
				}
			}
		}
		testkit.Eventually(t, "published", func() bool { return published(ctx, t, n) == records })
		directory := n.Image().BucketDirectory()

		other := nodetest.Start(t, append(set, "backup.interval.ms=1000")...)
		if err := alterCluster(ctx, kadm.NewClient(other.Client(t)), metadata.BucketDirectoryKey, directory); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "records are refused", func() bool { return errors.Is(tryProduce(ctx, t, n, "orders", nil), kerr.PolicyViolation) })
		if err := tryProduce(ctx, t, n, "local", nil); err != nil {
			t.Errorf("a topic without remote storage: %v", err)
		}
		if _, body := n.Get(t, "/v1/explain/orders/0"); !strings.Contains(body, "clients cannot write") {
			t.Errorf("explained as %s", body)
		}
		if _, body := n.Get(t, "/v1/region"); !strings.Contains(body, "region.publish.interval.ms=0") {
			t.Errorf("the region is %s", body)
		}
		if _, body := n.Get(t, "/metrics"); !strings.Contains(body, "\nchronik_region_refusing 1\n") || !strings.Contains(body, "\nchronik_region_publish_lag_bytes ") {
			t.Error("the metrics do not show it")
		}
		n.Stop(t)
		n = nodetest.StartNode(t, cfg, nodetest.Disk(t))
		if err := tryProduce(ctx, t, n, "orders", nil); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("after a restart: %v", err)
		}
		if err := alterCluster(ctx, kadm.NewClient(n.Client(t)), "region.publish.interval.ms", "0"); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "records are accepted", func() bool { return tryProduce(ctx, t, n, "orders", nil) == nil })
	})
}

func tryProduce(ctx context.Context, t *testing.T, n *nodetest.Node, topic string, value []byte) error {
	c := n.Client(t)
	defer c.Close()
	return c.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: value}).FirstErr()
}

// published returns the number of records in the packs of the only topic that they contain.
func published(ctx context.Context, t *testing.T, n *nodetest.Node) (records int64) {
	packs, err := format.ListPacks(ctx, n.Bucket, n.Image().BucketDirectory(), n.Image().ClusterID())
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range packs {
		p, err := format.OpenPack(bucket.NewReader(ctx, n.Bucket, o.Key), o.Size)
		if errors.Is(err, bucket.ErrNotFound) {
			continue // it had no records
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range p.Entries {
			if e.Partition.Topic != n.Image().Topic("orders").ID {
				t.Fatalf("topic %s was published", e.Partition.Topic)
			}
			records += int64(e.End - e.Start)
		}
	}
	return records
}
