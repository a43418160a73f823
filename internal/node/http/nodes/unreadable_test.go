package nodes

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// TestUnreadableReplicaHandsOver starts the preferred leader without access to some of its files.
func TestUnreadableReplicaHandsOver(t *testing.T) {
	for name, rule := range map[string]vfstest.Rule{
		"directory":      {},
		"all files":      {Path: "/", Op: vfstest.OpOpen},
		"closed segment": {Path: "/" + log.SegmentName(0), Op: vfstest.OpOpen},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := nodetest.NewCluster(t, 3, "leader.imbalance.check.interval.seconds=5")
			client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
			if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 3, map[string]*string{"segment.bytes": new("1048576"), "retention.ms": new("-1")}, "orders"); err != nil {
				t.Fatal(err)
			}
			c.AwaitFullISR("orders")
			nodetest.Fill(t, client, "orders", 0, 600)
			topic := c.Nodes[0].Controller.Image().Topic("orders")
			id, victim := topic.TopicPartition(0), topic.Partitions.At(0).Replicas[0]
			healthy := c.Nodes[victim%3]
			state := func() (leads, inSync bool, members int) {
				p := healthy.Controller.Image().Partition(id)
				return p.Leader == victim, slices.Contains(p.ISR, victim), len(p.ISR)
			}

			c.Stop(int(victim - 1))
			var heal func()
			c.Prepare = func(n *nodetest.Node) {
				disk := vfstest.NewFault(n.Deps.FS, clock.System{})
				rule.Path = id.String() + rule.Path
				rule.Err = syscall.EACCES
				heal = disk.Add(rule)
				n.Deps.FS = disk
			}
			c.Start(int(victim - 1))
			time.Sleep(30 * time.Second)
			if leads, _, _ := state(); leads && name == "directory" {
				t.Error("a replica whose log does not open leads")
			}
			nodetest.Fill(t, client, "orders", 600, 610)
			nodetest.ConsumeSet(t, c.Client(kgo.ConsumeTopics("orders")), 610)
			time.Sleep(time.Minute)
			if leads, inSync, members := state(); leads || inSync || members != 2 {
				t.Errorf("leads %v, in sync %v, %d members", leads, inSync, members)
			}
			n := c.Nodes[victim-1]
			shows(t, healthy, "/v1/health", 200, "files_unreadable", "permission denied")
			shows(t, n, "/v1/audit", 200, `"failure": ?"[^"]*permission denied`)
			if lines := n.Log.String(); strings.Count(lines, "permission denied") > 5 {
				t.Errorf("the node repeats its error:\n%s", lines)
			}

			heal()
			time.Sleep(time.Minute)
			if leads, _, members := state(); !leads || members != 3 {
				t.Errorf("after the fault: leads %v, %d members\n%s", leads, members, n.Log)
			}
			nodetest.ConsumeSet(t, c.Client(kgo.ConsumeTopics("orders")), 610)
			shows(t, healthy, "/v1/health", 200, `"status": ?"ok"`)
			if a := n.Partition(t, "orders").Audit(); a.Repairs > 0 || strings.Contains(n.Log.String(), "truncated") {
				t.Errorf("intact records were replaced: %+v\n%s", a, n.Log)
			}
		})
	}
}

// TestDeletedDirectoryIsRepaired removes the directory of a partition under its running leader.
func TestDeletedDirectoryIsRepaired(t *testing.T) {
	for _, first := range []string{"scrub", "checkpoint", "append"} {
		nodetest.Sub(t, first, func(t *testing.T) {
			c := nodetest.NewCluster(t, 3)
			client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
			if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 3, map[string]*string{"segment.bytes": new("1048576"), "retention.ms": new("-1")}, "orders"); err != nil {
				t.Fatal(err)
			}
			c.AwaitFullISR("orders")
			nodetest.Fill(t, client, "orders", 0, 600)
			topic := c.Nodes[0].Controller.Image().Topic("orders")
			id, at := topic.TopicPartition(0), int(topic.Partitions.At(0).Leader-1)
			n := c.Nodes[at]
			if err := c.Disks[at].RemoveAll("/data/partitions/" + id.String()); err != nil {
				t.Fatal(err)
			}
			end := kafka.Offset(600)
			switch first {
			case "scrub":
				n.Store.ScrubNow("now", nil)
			case "checkpoint":
				if err := n.Store.Checkpoint(); err != nil {
					t.Fatal(err)
				}
			case "append":
				end = 900
				nodetest.Fill(t, client, "orders", 600, 900)
			}
			time.Sleep(time.Minute)
			if a := n.Partition(t, "orders").Audit(); a.Repairing || a.Repairs == 0 {
				t.Fatalf("%+v\n%s", a, n.Log)
			}
			c.Stop(at)
			c.Start(at)
			p := c.Nodes[at].Store.Partition(id)
			if err := p.Scrub(); err != nil || len(p.Damaged()) > 0 || p.LogStart() != 0 || p.LogEnd() < end {
				t.Errorf("after a restart: offsets %d to %d, damage %+v: %v", p.LogStart(), p.LogEnd(), p.Damaged(), err)
			}
		})
	}
}
