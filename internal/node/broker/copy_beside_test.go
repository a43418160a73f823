package broker_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/nodetest"
)

// namesBroker reports whether a node's Metadata response lists a broker. It asks as librdkafka,
// which is even told about fenced brokers for a while.
func namesBroker(t *testing.T, n *nodetest.Node, id int32) bool {
	client := n.Client(t, kgo.SoftwareNameAndVersion("librdkafka", "2.6.0"))
	defer client.Close()
	resp, err := client.SeedBrokers()[0].Request(t.Context(), kmsg.NewPtrMetadataRequest())
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(resp.(*kmsg.MetadataResponse).Brokers, func(b kmsg.MetadataResponseBroker) bool {
		return b.NodeID == id
	})
}

// A test cluster has copies of two of the three voters. Its metadata still have the original's
// third voter, and a node that has joined.
func TestCopyNamesNoNodeOfOriginal(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		original := nodetest.NewCluster(t, 3)
		original.Add("cluster.join="+original.Nodes[0].Image().Broker(1).ClusterAddress,
			"cluster.listen="+nodetest.FreeAddresses(t, 1)[0])
		original.Start(3)
		original.AwaitReady()
		nodetest.CreateTopic(t, kadm.NewClient(original.Client()), "orders", 4)
		original.AwaitFullISR("orders")
		copied := nodetest.StoppedCluster(t, 3)
		var starting sync.WaitGroup
		for i := range 2 {
			copied.Disks[i] = original.Disks[i].Clone().Kill()
			starting.Go(func() { copied.Start(i) })
		}
		if starting.Wait(); t.Failed() {
			return
		}
		for range 10 {
			if n := copied.Nodes[0]; namesBroker(t, n, 3) || namesBroker(t, n, 4) {
				t.Fatal("the copy names a node of the original")
			}
			time.Sleep(500 * time.Millisecond)
		}
		if !namesBroker(t, copied.Nodes[0], 2) {
			t.Error("the copy does not name its own second node")
		}
	})
}

// The others do not know a moved node's address yet, like the original of a copy.
func TestMovedNodeNamesTheOthers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		img := c.Nodes[0].Image()
		c.Stop(0)
		voters := fmt.Sprintf("cluster.voters=1@%s,2@%s,3@%s", nodetest.FreeAddresses(t, 1)[0],
			img.Broker(2).ClusterAddress, img.Broker(3).ClusterAddress)
		moved := &nodetest.Cluster{T: t}
		moved.Add(voters)
		moved.Disks[0] = c.Disks[0]
		if moved.Start(0); t.Failed() {
			return
		}
		if n := moved.Nodes[0]; !namesBroker(t, n, 2) || !namesBroker(t, n, 3) {
			t.Error("the moved node hides another")
		}
	})
}
