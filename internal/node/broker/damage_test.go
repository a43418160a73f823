//go:build integration

package broker

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/testkit"
)

// TestFetchFindsDamage changes a value on the leader's disk. Without a scrub, a consumer that does
// not check CRCs gets the records as they were written, and the replica is reported and repaired.
func TestFetchFindsDamage(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "log.scrub.bytes.per.second=0")
	if _, err := kadm.NewClient(c.client()).CreateTopic(t.Context(), 1, 3, nil, "payments"); err != nil {
		t.Fatal(err)
	}
	c.awaitFullISR("payments")
	produceAll(t, c.client(kgo.ProducerBatchCompression(kgo.NoCompression())), "payments", 100_000, 100_003)
	payments := c.nodes[0].Image().Topic("payments")
	leader := payments.Partitions.At(0).Leader - 1
	disk, name := c.disks[leader], path.Join("/data/partitions", payments.TopicPartition(0).String(), fmt.Sprintf("%020d.log", 0))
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
	consumer := c.client(kgo.ConsumeTopics("payments"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableFetchCRCValidation())
	if seen := consumeSet(t, consumer, 3); seen["100001"] != 1 {
		t.Errorf("consumed %v", seen)
	}
	testkit.Eventually(t, "the repair", func() bool { return position() > 0 })
	if _, metrics := c.nodes[leader].get(t, "/metrics"); !strings.Contains(metrics, "chronik_store_damaged_ranges_total 1") {
		t.Error("the damage is not counted")
	}
}

// TestDamageInTieredTopic: the only replica cannot be repaired, but the bucket has the records.
func TestDamageInTieredTopic(t *testing.T) {
	t.Parallel()
	d := newDoomed(t, "log.scrub.bytes.per.second=0")
	defer d.kill()
	set := map[string]*string{"remote.storage.enable": new("true")}
	_, err := kadm.NewClient(d.client).CreateTopic(d.ctx, 1, 1, set, "payments")
	d.must(err)
	produceAll(t, closing(t, d.testNode, kgo.ProducerBatchCompression(kgo.NoCompression())), "payments", 100_000, 100_003)
	id := d.Image().Topic("payments").TopicPartition(0)
	d.must(d.uploads.FlushPartition(d.ctx, id))
	name := path.Join(d.cfg.DataDir, "partitions", id.String(), fmt.Sprintf("%020d.log", 0))
	content, err := os.ReadFile(name)
	d.must(err)
	d.must(os.WriteFile(name, bytes.Replace(content, []byte("100001"), []byte("900001"), 1), 0o600))
	later := time.Now().Add(time.Second) // than the append, however quickly the test has got here
	d.must(os.Chtimes(name, later, later))
	testkit.Eventually(t, "the damage", func() bool {
		consumer := closing(t, d.testNode, kgo.ConsumeTopics("payments"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		defer consumer.Close()
		consumer.PollFetches(d.ctx)
		_, audit := d.get(t, "/v1/audit")
		return strings.Contains(audit, `"repairing": true`) && strings.Contains(audit, `"only_replica": true`)
	})
	if _, health := d.get(t, "/v1/health"); !strings.Contains(health, `"damage_without_replica"`) {
		t.Errorf("the health lacks the damage: %s", health)
	}
	consumer := closing(t, d.testNode, kgo.ConsumeTopics("payments"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableFetchCRCValidation())
	if seen := consumeSet(t, consumer, 3); seen["100001"] != 1 {
		t.Errorf("consumed %v", seen)
	}
}
