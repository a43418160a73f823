package nodes

import (
	"context"
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/node/admin"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// startOnFaults starts a cluster whose disks take rules.
func startOnFaults(t *testing.T, size int) (*nodetest.Cluster, []*vfstest.Fault) {
	c := nodetest.StoppedCluster(t, size)
	disks := make([]*vfstest.Fault, size)
	c.Prepare = func(n *nodetest.Node) {
		if disks[n.ID-1] == nil {
			disks[n.ID-1] = vfstest.NewFault(n.Deps.FS, clock.System{})
		}
		n.Deps.FS = disks[n.ID-1]
	}
	c.StartAll()
	return c, disks
}

// keepProducing writes to the topic orders until stop is called.
func keepProducing(t *testing.T, client *kgo.Client) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for clock.Sleep(ctx, clock.System{}, 100*time.Millisecond) {
			client.Produce(ctx, &kgo.Record{Topic: "orders", Value: make([]byte, 100_000)}, nil)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// With one or two nodes, nobody takes over, and the metadata show nothing.
func TestFailingWritesAreNamed(t *testing.T) {
	for name, c := range map[string]struct {
		rule       vfstest.Rule
		kind, text string
	}{
		"read-only":      {vfstest.Rule{Path: "/data/node", Op: vfstest.OpOpen, Err: syscall.EROFS}, "disk_failed", "read-only"},
		"no descriptors": {vfstest.Rule{Path: "/data/node", Op: vfstest.OpOpen, Err: syscall.EMFILE}, "open_files", "file descriptors"},
		"hung":           {vfstest.Rule{Path: "/data/wal", Op: vfstest.OpSync, Hang: true}, "disk_slow", "has not finished"},
		"bad sector":     {vfstest.Rule{Path: "*.log", Op: vfstest.OpWrite, Err: syscall.EIO}, "writes_failing", "writes to 1 partition fail"},
	} {
		for size := 1; size <= 2; size++ {
			nodetest.Sub(t, fmt.Sprint(name, ", ", size, " nodes"), func(t *testing.T) {
				cluster, disks := startOnFaults(t, size)
				client := cluster.Client(kgo.ProducerBatchCompression(kgo.NoCompression()))
				if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, int16(size), map[string]*string{"min.insync.replicas": new("2")}, "orders"); err != nil {
					t.Fatal(err)
				}
				defer keepProducing(t, client)()
				time.Sleep(time.Second)
				heal := disks[size-1].Add(c.rule)
				defer heal()
				time.Sleep(7 * time.Second)
				first := cluster.Nodes[0]
				shows(t, first, "/v1/health", 200, `"status": ?"critical"`, c.kind)
				shows(t, first, "/v1/cluster", 200, fmt.Sprintf("node %d cannot write: [^\"]*%s", size, c.text))
				shows(t, cluster.Nodes[size-1], "/metrics", 200, "\nchronik_writes_failing 1")
				heal()
				time.Sleep(20 * time.Second)
				shows(t, first, "/v1/health", 200, `"status": ?"ok"`)
				shows(t, cluster.Nodes[size-1], "/metrics", 200, "\nchronik_writes_failing 0")
			})
		}
	}
}

// The leader's own disk is healthy, and its ISR is complete.
func TestStalledCommitsAreNamed(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, disks := startOnFaults(t, 2)
		client := c.Client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck()))
		created, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 2, map[string]*string{"min.insync.replicas": new("2")}, "orders")
		if err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("orders")
		id := c.Nodes[0].Controller.Image().Partition(kafka.TopicPartition{Topic: kafka.TopicID(created.ID)}).Leader
		leader := c.Nodes[id-1]
		defer keepProducing(t, client)()
		time.Sleep(8 * time.Second)
		shows(t, leader, "/v1/health", 200, `"status": ?"ok"`)

		heal := disks[2-id].Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpWrite, Hang: true})
		defer heal()
		time.Sleep(7 * time.Second)
		waiting := fmt.Sprint("waiting for broker ", 3-id)
		shows(t, leader, "/v1/health", 200, `"status": ?"critical"`, "commits_stalled", "orders/0", waiting)
		shows(t, leader, "/v1/cluster", 200, "commits stall in 1 partition, "+waiting)
		shows(t, leader, "/metrics", 200, "\nchronik_writes_stalled_partitions 1", "\nchronik_writes_failing 0")
		heal()
		time.Sleep(20 * time.Second)
		shows(t, leader, "/v1/health", 200, `"status": ?"ok"`)
	})
}

// The node itself believes that commits wait for it, because it cannot apply its demotion.
func TestReplacedDiskIsNotCritical(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, disks := startOnFaults(t, 3)
		client := c.Client()
		nodetest.CreateReplicated(t, kadm.NewClient(client), "orders")
		c.AwaitFullISR("orders")
		defer keepProducing(t, client)()
		defer disks[2].Add(vfstest.Rule{Op: vfstest.OpSync, Hang: true})()
		time.Sleep(15 * time.Second)
		shows(t, c.Nodes[0], "/v1/health", 200, `"status": ?"warning"`, "Node 3 is demoted because of its disk")
		shows(t, c.Nodes[2], "/metrics", 200, "\nchronik_writes_stalled_partitions 0")
	})
}

func TestDemotedNodeBlocksNoRestart(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c, disks := startOnFaults(t, 3)
		client := c.Client()
		nodetest.CreateReplicated(t, kadm.NewClient(client), "orders")
		c.AwaitFullISR("orders")
		for i, delay := range []time.Duration{time.Millisecond, time.Millisecond, 60 * time.Millisecond} {
			defer disks[i].Add(vfstest.Rule{Op: vfstest.OpSync, Delay: delay})()
		}
		defer keepProducing(t, client)()
		c.Stop(2)
		c.Start(2)
		time.Sleep(20 * time.Second)
		shows(t, c.Nodes[1], "/metrics", 200, `chronik_broker_demoted\{broker="3",fault="disk_slow"\} 1`)
		shows(t, c.Nodes[2], "/readyz?replicas=in-sync", 200)
		shows(t, c.Nodes[1], "/v1/may-stop/1", 200, `"may_stop": ?true`)

		heal := disks[2].Add(vfstest.Rule{Path: "*.log", Op: vfstest.OpWrite, Err: syscall.EIO})
		time.Sleep(2 * time.Second)
		shows(t, c.Nodes[1], "/v1/may-stop/1", 200, "too few in-sync replicas")
		heal()
		time.Sleep(5 * time.Second)

		began := time.Now()
		c.Stop(0)
		if took := time.Since(began); took >= 5*time.Second {
			t.Errorf("the stop has waited %v for a replica without lag", took)
		}
		nodetest.MustProduce(t, client, &kgo.Record{Topic: "orders"})
		c.Start(0)

		off := []kadm.AlterConfig{{Name: config.DemotionKey, Value: new("false")}}
		if _, err := kadm.NewClient(client).AlterBrokerConfigs(t.Context(), off); err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("orders")
		time.Sleep(20 * time.Second)
		shows(t, c.Nodes[1], "/metrics", 200, `chronik_broker_demoted\{broker="3",fault="none"\} 0`)
		shows(t, c.Nodes[1], "/v1/health", 200, "Node 3 is sick, but is not demoted", config.DemotionKey)
	})
}

func TestDemotionIsSetForANodeThatIsDown(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		c.Stop(2)
		off := map[string]*string{config.DemotionKey: new("false")}
		if err := admin.Over(c.Nodes[0].Client(t)).SetNodeConfig(t.Context(), 3, off); err != nil {
			t.Fatal(err)
		}
		testkit.Eventually(t, "node 3 is exempt", func() bool { return !c.Nodes[0].Controller.Image().MayDemote(3, true) })
		if !c.Nodes[0].Controller.Image().MayDemote(2, true) {
			t.Error("node 2 is exempt, too")
		}
	})
}
