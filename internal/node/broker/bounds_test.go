//go:build integration

package broker

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/api"
	"chronik/internal/testing/testkit"
)

// A leader that starts without enough followers does not know its high watermark. Offsets of groups
// must not expire as if it had no records.
func TestRecordsBeforeHighWatermarkIsKnown(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	client := c.client()
	all := map[string]*string{"min.insync.replicas": new("3")}
	if _, err := kadm.NewClient(client).CreateTopic(testkit.Context(t, time.Minute), 1, 3, all, "jobs"); err != nil {
		t.Fatal(err)
	}
	c.awaitFullISR("jobs")
	produceAll(t, client, "jobs", 0, 5)
	client.Close()
	for i := range 3 {
		c.stop(2 - i)
	}
	var starting sync.WaitGroup
	for i := range 2 {
		starting.Go(func() { c.start(i) })
	}
	if starting.Wait(); t.Failed() {
		return
	}
	for i, n := range c.nodes[:2] {
		if id := n.controller.Image().Topic("jobs").TopicPartition(0); !n.bounds.HasRecord(id, 2) {
			t.Errorf("node %d: offset 2 has no record", i+1)
		}
	}
}

// The coordinator of a group knows its lag, and which offsets still have a record, also in
// partitions of other nodes.
func TestGroupOfPartitionsOnOtherNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	adm, ctx := kadm.NewClient(client), testkit.Context(t, time.Minute)
	if _, err := adm.CreateTopic(ctx, 3, 1, nil, "jobs"); err != nil {
		t.Fatal(err)
	}
	c.awaitFullISR("jobs")
	var at kadm.Offsets
	for p := range int32(3) {
		for range 3 + p {
			if err := client.ProduceSync(ctx, &kgo.Record{Topic: "jobs", Partition: p}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		at.AddOffset("jobs", p, 2, -1)
	}
	if err := adm.CommitAllOffsets(ctx, "workers", at); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "the coordinator shows the lag of all partitions", func() bool {
		for _, n := range c.nodes {
			var g api.GroupView
			if code, body := n.get(t, "/v1/groups/workers"); code != 200 || json.Unmarshal([]byte(body), &g) != nil || g.Lag != 1+2+3 {
				continue
			}
			_, metrics := n.get(t, "/metrics")
			shown := true
			for p := range 3 {
				shown = shown && strings.Contains(metrics, fmt.Sprintf(`chronik_group_lag{group="workers",partition="%d",topic="jobs"} %d`+"\n", p, 1+p))
			}
			return shown
		}
		return false
	})
	for i, n := range c.nodes {
		for p := range int32(3) {
			id := n.controller.Image().Topic("jobs").TopicPartition(p)
			if !n.bounds.HasRecord(id, 2) {
				t.Errorf("node %d: offset 2 of partition %d has no record, before the leader has responded", i+1, p)
			}
			testkit.Eventually(t, "an offset beyond the end has no record", func() bool { return !n.bounds.HasRecord(id, 5) })
			if !n.bounds.HasRecord(id, 2) {
				t.Errorf("node %d: offset 2 of partition %d has no record", i+1, p)
			}
		}
	}
}
