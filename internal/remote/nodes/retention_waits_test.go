package nodes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// leastFree is disk.free.min.bytes in these tests.
const leastFree = 1 << 20

var (
	backedUp = map[string]string{metadata.BackupKey: "true", metadata.KeepKey: "3600000"}
	tabled   = []string{"chronik.table=iceberg", "chronik.table.interval.ms=1000"}
)

// expiring is a cluster whose topic "orders" has one partition, and a retention of ten seconds.
type expiring struct {
	*nodetest.Cluster
	bucket   *buckettest.Mem
	refusing *refusing
	written  int
}

func stoppedExpiring(t *testing.T, nodes int, set ...string) *expiring {
	set = slices.Concat(copyingKeys, []string{fmt.Sprint("disk.free.min.bytes=", leastFree), fewShards}, set)
	c := &expiring{Cluster: nodetest.StoppedCluster(t, nodes, set...)}
	c.bucket = c.Bucket.(*buckettest.Mem)
	c.refusing = &refusing{Bucket: c.bucket}
	c.Bucket = c.refusing
	return c
}

func (c *expiring) begin(cluster map[string]string, topic ...string) *expiring {
	c.T.Helper()
	c.StartAll()
	client := c.Client()
	defer client.Close()
	adm := kadm.NewClient(client)
	for _, key := range []string{metadata.KeepKey, metadata.BackupKey} {
		if value, ok := cluster[key]; ok {
			c.must(alterCluster(c.T.Context(), adm, key, value))
		}
	}
	values := map[string]*string{"retention.ms": new("10000"), "segment.ms": new("2000")}
	for _, setting := range topic {
		key, value, _ := strings.Cut(setting, "=")
		values[key] = &value
	}
	_, err := adm.CreateTopic(c.T.Context(), 1, int16(len(c.Nodes)), values, "orders")
	c.must(err)
	c.AwaitFullISR("orders")
	time.Sleep(5 * time.Second)
	return c
}

func (c *expiring) must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// write produces a record each second.
func (c *expiring) write(records, bytes int) {
	c.T.Helper()
	client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer client.Close()
	for range records {
		value := fmt.Appendf(nil, "order %d.%s", c.written, strings.Repeat("x", bytes))
		nodetest.MustProduce(c.T, client, &kgo.Record{Topic: "orders", Value: value})
		c.written++
		time.Sleep(time.Second)
	}
}

func (c *expiring) leader() int { return slices.Index(c.Nodes, ordersLeader(c.T, c.Cluster)) }

// cutPower restarts a node after a loss of power. Another one takes over, and hands back.
func (c *expiring) cutPower(i int) {
	c.Disks[i] = c.Disks[i].PowerLoss(rand.New(rand.NewPCG(1, 2)))
	ended, cancel := context.WithCancel(c.T.Context())
	cancel()
	_ = c.Nodes[i].Close(ended) // fails without a disk
	time.Sleep(5 * time.Second)
	c.Start(i)
	c.AwaitReady()
	testkit.Eventually(c.T, "the node leads again", func() bool {
		return c.Nodes[i].Partition(c.T, "orders").Status().Leads
	})
	c.AwaitFullISR("orders")
}

// wantStart checks the first offset that each replica serves.
func (c *expiring) wantStart(when string, want int) {
	c.T.Helper()
	for _, n := range c.Nodes {
		if got := n.Partition(c.T, "orders").LogStart(); got != kafka.Offset(want) {
			c.T.Fatalf("%s, the log of node %d starts at offset %d, want %d", when, n.ID, got, want)
		}
	}
}

// wantWait checks for what retention waits according to health; "" stands for nothing.
func (c *expiring) wantWait(what string) {
	c.T.Helper()
	summary := ""
	for _, p := range nodetest.ViewOf[api.HealthView](c.T, c.Nodes[0], "/v1/health").Problems {
		if p.Kind == "retention_waits" {
			summary = p.Summary
		}
	}
	if (what == "") != (summary == "") || !strings.Contains(summary, what) {
		c.T.Fatalf("health says %q, want a wait for %q", summary, what)
	}
}

func (c *expiring) wantRows(want int) {
	c.T.Helper()
	if got := nodetest.TableRows(c.T.Context(), c.Nodes[0], "orders"); got != int64(want) {
		c.T.Errorf("the table has %d rows, want %d", got, want)
	}
}

// forBackupAndTable runs a test for each copy that retention waits for.
func forBackupAndTable(t *testing.T, set []string, test func(c *expiring, what string)) {
	nodetest.Sub(t, "backup", func(t *testing.T) { test(stoppedExpiring(t, 3, set...).begin(backedUp), "backup") })
	nodetest.Sub(t, "table", func(t *testing.T) { test(stoppedExpiring(t, 3, set...).begin(nil, tabled...), "table") })
}

func TestRetentionOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	forBackupAndTable(t, nil, func(c *expiring, what string) {
		c.write(5, 0)
		time.Sleep(20 * time.Second)
		c.wantStart("with a bucket", 5)
		c.wantWait("")

		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.write(5, 0)
		time.Sleep(80 * time.Second)
		c.wantStart("in the outage", 5)
		c.wantWait(what)
		c.cutPower(c.leader())
		time.Sleep(80 * time.Second)
		c.wantStart("with a new leader", 5)
		c.wantWait(what)

		c.bucket.SetFaults(buckettest.Faults{})
		time.Sleep(75 * time.Second)
		c.wantStart("after the outage", 10)
		c.wantWait("")
		if what == "table" {
			c.wantRows(10)
			return
		}
		for i := range c.written {
			if len(c.bucket.Holding(fmt.Sprintf("order %d.", i))) == 0 {
				c.T.Errorf("the bucket lacks record %d", i)
			}
		}
	})
}

// Only the followers' disks fill, and their leader is too new to have had a regular check.
func TestWaitEndsBeforeADiskIsShort(t *testing.T) {
	t.Parallel()
	set := []string{"log.retention.check.interval.ms=3600000", "wal.max.bytes=4194304"}
	forBackupAndTable(t, set, func(c *expiring, what string) {
		const recordBytes = 10 << 10
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.write(12, 50*recordBytes)
		time.Sleep(10 * time.Second)
		c.Nodes[c.leader()].Store.ApplyRetention()
		c.wantStart("with room", 0)
		c.cutPower(c.leader())
		for i, disk := range c.Disks {
			if i != c.leader() {
				disk.SetCapacity(disk.Used() + 8*leastFree + leastFree/4)
			}
		}
		for c.Nodes[0].Partition(c.T, "orders").LogStart() < 12 {
			c.write(5, recordBytes)
			for _, n := range c.Nodes {
				if n.Store.Space().Short() {
					c.T.Fatalf("the disk of node %d is short of space, and retention still waits", n.ID)
				}
			}
		}
	})
}

// In an outage that never ends, records go when the backup would have erased them, also after a
// restart.
func TestWaitForTheBackupEndsWithTheUndo(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := stoppedExpiring(t, 1).begin(map[string]string{metadata.BackupKey: "true", metadata.KeepKey: "300000"})
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.write(5, 0)
		time.Sleep(2 * time.Minute)
		c.write(5, 0)
		c.cutPower(0)
		time.Sleep(160 * time.Second)
		c.wantStart("before the deadline", 0)
		time.Sleep(30 * time.Second)
		c.wantStart("after the first deadline", 5)
		time.Sleep(2 * time.Minute)
		c.wantStart("after the second deadline", 10)
		c.wantWait("")
		if !strings.Contains(c.Nodes[0].Log.String(), "cannot be restored") {
			t.Error("the node has not warned")
		}
	})
}

func TestStalledTableHoldsOnlyRetention(t *testing.T) {
	t.Parallel()
	for name, topic := range map[string][]string{
		"time":   nil,
		"size":   {"retention.ms=-1", "retention.bytes=0"},
		"tiered": {"remote.storage.enable=true", "local.retention.ms=1000"},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := stoppedExpiring(t, 1).begin(nil, slices.Concat(tabled, topic)...)
			c.refusing.part.Store("/tables/")
			c.write(5, 0)
			time.Sleep(2 * time.Minute)
			c.wantStart("with a stalled table", 0)

			adm := kadm.NewClient(c.Client())
			_, err := adm.DeleteRecords(t.Context(), kadm.Offsets{"orders": {0: {Topic: "orders", At: 2}}})
			c.must(err)
			c.wantStart("after DeleteRecords", 2)

			off := []kadm.AlterConfig{{Name: "chronik.table", Value: new("none")}}
			_, err = adm.AlterTopicConfigs(t.Context(), off, "orders")
			c.must(err)
			testkit.Eventually(t, "the records expire without the table", func() bool {
				return c.Nodes[0].Partition(t, "orders").LogStart() == 5
			})
			c.wantWait("")
		})
	}
}

// Followers of an older release do not say that their disks are low on space.
func TestRetentionDoesNotWaitBelowTheLevel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := stoppedExpiring(t, 1)
		c.Prepare = func(n *nodetest.Node) { n.Deps.Highest = compat.LowDisks.Level - 1 }
		c.begin(backedUp, tabled...)
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		c.write(5, 0)
		time.Sleep(80 * time.Second)
		c.wantStart("in the outage", 5)
	})
}

// Retention is also how users erase records.
func TestWaitForAStalledTableEnds(t *testing.T) {
	t.Parallel()
	for name, topic := range map[string][]string{
		"local":  nil,
		"tiered": {"remote.storage.enable=true", "local.retention.ms=1000"},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			c := stoppedExpiring(t, 1).begin(nil, slices.Concat(tabled, topic)...)
			c.refusing.part.Store("/tables/")
			c.write(5, 0)
			time.Sleep(10 * time.Minute)
			c.write(5, 0)
			time.Sleep(48 * time.Minute)
			c.wantStart("before the deadline", 0)
			time.Sleep(8 * time.Minute)
			c.wantStart("after the first deadline", 5)
		})
	}
}

func TestOldRecordsReachAHealthyTable(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := stoppedExpiring(t, 1).begin(nil, "chronik.table=iceberg", "chronik.table.interval.ms=60000")
		old := &kgo.Record{Topic: "orders", Value: []byte("{}"), Timestamp: time.Now().Add(-24 * time.Hour)}
		nodetest.MustProduce(t, c.Client(), old)
		time.Sleep(3 * time.Minute)
		c.wantStart("after the table's update", 1)
		c.wantRows(1)
	})
}
