package broker_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/cluster/controller/formation"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// withoutFirstDisk returns a cluster that has grown from node 1, which is down and has a new disk.
func withoutFirstDisk(t *testing.T) *nodetest.Cluster {
	addrs, c := nodetest.FreeAddresses(t, 3), &nodetest.Cluster{T: t}
	c.Add("cluster.listen=" + addrs[0])
	for _, addr := range addrs[1:] {
		c.Add("cluster.listen="+addr, "cluster.join="+addrs[0])
	}
	c.StartAll()
	testkit.Eventually(t, "there are three voters", func() bool { return len(c.Nodes[1].Image().Voters()) == 3 })
	time.Sleep(time.Second)
	c.Stop(0)
	c.Disks[0] = vfstest.NewMem(0)
	time.Sleep(time.Minute)
	return c
}

func TestFirstNodeWithANewDisk(t *testing.T) {
	nodetest.Sub(t, "it stops, and its advice works", func(t *testing.T) {
		c := withoutFirstDisk(t)
		err := wantNoStart(t, nodetest.NewNode(t, c.Configs[0], c.Disks[0]), formation.ErrExpected)
		_, advice, _ := strings.Cut(err.Error(), "cluster.join=")
		c.Configs[0].ClusterJoin, _, _ = strings.Cut(advice, " ")
		c.Start(0)
		c.AwaitReady()
		nodetest.ImagesEqual(t, c)
		c.Nodes[0].AwaitProblems(t)
	})
	nodetest.Sub(t, "the others call too late", func(t *testing.T) {
		c := withoutFirstDisk(t)
		c.Stop(1)
		c.Stop(2)
		c.Start(0)
		ctx, cancel := context.WithCancel(t.Context())
		late, ended := nodetest.NewNode(t, c.Configs[1], c.Disks[1]), make(chan error, 1)
		go func() { ended <- late.Start(ctx) }()
		c.Nodes[0].AwaitProblems(t, "expected_elsewhere")
		c.Stop(0)
		c.Start(0)
		c.Nodes[0].AwaitProblems(t, "expected_elsewhere")
		cancel()
		<-ended
		c.Nodes[0].AwaitProblems(t)
	})
	nodetest.Sub(t, "it awaits a restore", func(t *testing.T) {
		c := withoutFirstDisk(t)
		c.Configs[0].AwaitRestore = true
		c.Start(0)
	})
}

func TestSingleNodesStartAtOnce(t *testing.T) {
	for name, set := range map[string][]string{
		"no cluster port": nil,
		"Kafka's quorum":  {"node.id=1", "controller.quorum.voters=1@127.0.0.1:9093"},
	} {
		nodetest.Sub(t, name, func(t *testing.T) {
			began := time.Now()
			nodetest.StartNode(t, nodetest.Load(t, "/data", set...), vfstest.NewMem(0))
			if took := time.Since(began); took > time.Second {
				t.Errorf("the start took %v", took)
			}
		})
	}
}

// Node 2 cannot dial node 3, so the two could not replace a controller on node 1.
func TestMayStopNeedsVotersThatReachEachOther(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		var blocked atomic.Bool
		blocked.Store(true)
		c.Stop(1)
		c.Prepare = func(n *nodetest.Node) {
			dial := n.Deps.Dial
			n.Deps.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if blocked.Load() && address == c.Configs[2].ClusterAddr() {
					return nil, errors.New("blocked")
				}
				return dial(ctx, network, address)
			}
		}
		c.Start(1)
		mayStop := func() api.MayStopView { return nodetest.ViewOf[api.MayStopView](t, c.Nodes[0], "/v1/may-stop/1") }
		if v := mayStop(); v.MayStop || !strings.Contains(fmt.Sprint(v.Reasons), "nodes 2 and 3 do not reach each other") {
			t.Errorf("%+v", v)
		}
		blocked.Store(false)
		testkit.Eventually(t, "node 1 may stop", func() bool { return mayStop().MayStop })
	})
}
