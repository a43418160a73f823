package broker_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A leader that starts without enough followers does not know its high watermark. Offsets of groups
// must not expire as if it had no records.
func TestRecordsBeforeHighWatermarkIsKnown(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		client := c.Client()
		all := map[string]*string{"min.insync.replicas": new("3")}
		if _, err := kadm.NewClient(client).CreateTopic(testkit.Context(t, time.Minute), 1, 3, all, "jobs"); err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("jobs")
		nodetest.ProduceAll(t, client, "jobs", 0, 5)
		client.Close()
		for i := range 3 {
			c.Stop(2 - i)
		}
		var starting sync.WaitGroup
		for i := range 2 {
			starting.Go(func() { c.Start(i) })
		}
		if starting.Wait(); t.Failed() {
			return
		}
		for i, n := range c.Nodes[:2] {
			if id := n.Controller.Image().Topic("jobs").TopicPartition(0); !n.Bounds.HasRecord(id, 2) {
				t.Errorf("node %d: offset 2 has no record", i+1)
			}
		}
	})
}

// The coordinator of a group knows its lag, and which offsets still have a record, also in
// partitions of other nodes.
func TestGroupOfPartitionsOnOtherNodes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		client := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		adm, ctx := kadm.NewClient(client), testkit.Context(t, time.Minute)
		if _, err := adm.CreateTopic(ctx, 3, 1, nil, "jobs"); err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("jobs")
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
			for _, n := range c.Nodes {
				var g api.GroupView
				if code, body := n.Get(t, "/v1/groups/workers"); code != 200 || json.Unmarshal([]byte(body), &g) != nil || g.Lag != 1+2+3 {
					continue
				}
				_, metrics := n.Get(t, "/metrics")
				shown := true
				for p := range 3 {
					shown = shown && strings.Contains(metrics, fmt.Sprintf(`chronik_group_lag{group="workers",partition="%d",topic="jobs"} %d`+"\n", p, 1+p))
				}
				return shown
			}
			return false
		})
		for i, n := range c.Nodes {
			for p := range int32(3) {
				id := n.Controller.Image().Topic("jobs").TopicPartition(p)
				if !n.Bounds.HasRecord(id, 2) {
					t.Errorf("node %d: offset 2 of partition %d has no record, before the leader has responded", i+1, p)
				}
				testkit.Eventually(t, "an offset beyond the end has no record", func() bool { return !n.Bounds.HasRecord(id, 5) })
				if !n.Bounds.HasRecord(id, 2) {
					t.Errorf("node %d: offset 2 of partition %d has no record", i+1, p)
				}
			}
		}
	})
}
