package broker_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/store"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

var smallFiles = []string{"wal.file.bytes=1048576", "metadata.wal.file.bytes=1048576", "disk.free.min.bytes=0"}

func smallNode(t *testing.T, set ...string) *config.Config {
	return nodetest.Load(t, "/data", append(set, smallFiles...)...)
}

// runAlone starts a node without a cluster's settings, and returns the ID of its cluster.
func runAlone(t *testing.T, disk vfs.FS, use func(*nodetest.Node), set ...string) string {
	n := nodetest.StartNode(t, smallNode(t, set...), disk)
	defer n.Stop(t)
	if use != nil {
		use(n)
	}
	time.Sleep(time.Minute) // for all that a node does by itself
	return n.Image().ClusterID()
}

func TestNodesThatStartedEarlyFormTheCluster(t *testing.T) {
	for _, early := range []string{"rack=a", "node.id=NODE", "min.insync.replicas=2",
		"schemas=127.0.0.1:0", "wal.dir=/wal"} {
		nodetest.Sub(t, early, func(t *testing.T) {
			c := nodetest.StoppedCluster(t, 3, early)
			for i, disk := range c.Disks {
				runAlone(t, disk, nil, strings.ReplaceAll(early, "NODE", fmt.Sprint(i+1)))
			}
			c.StartAll()
			nodetest.ProduceAll(t, c.Client(kgo.AllowAutoTopicCreation()), "orders", 0, 3)
			c.AwaitFullISR("orders")
			if voters := c.Nodes[2].Image().Formation(); len(voters) != 3 {
				t.Errorf("the cluster was formed by %v", voters)
			}
		})
	}
}

func TestNodeThatStartedEarlyJoins(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		c.Add("cluster.listen="+nodetest.FreeAddresses(t, 1)[0], "cluster.join="+c.Configs[0].ClusterAddr())
		runAlone(t, c.Disks[3], nil)
		c.Start(3)
		c.AwaitReady()
	})
}

// All machines had the list of voters, but the default node.id.
func TestNodeThatOnlyWaitedTakesAnotherID(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.StoppedCluster(t, 3)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := nodetest.NewNode(t, c.Configs[0], c.Disks[1]).Start(ctx); err == nil {
			t.Fatal("a voter has started alone")
		}
		c.StartAll()
	})
}

func TestUsedClusterIsNotGivenUp(t *testing.T) {
	set := func(key, value string) []kadm.AlterConfig { return []kadm.AlterConfig{{Name: key, Value: &value}} }
	for what, use := range map[string]func(context.Context, *kadm.Client) (any, error){
		"an empty topic": func(ctx context.Context, a *kadm.Client) (any, error) {
			return a.CreateTopic(ctx, 1, 1, nil, "orders")
		},
		"a user": func(ctx context.Context, a *kadm.Client) (any, error) {
			user := kadm.UpsertSCRAM{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096,
				Password: "a password"}
			return a.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{user})
		},
		"a setting": func(ctx context.Context, a *kadm.Client) (any, error) {
			return a.AlterBrokerConfigs(ctx, set("message.max.bytes", "2000000"))
		},
		"a quota": func(ctx context.Context, a *kadm.Client) (any, error) {
			return a.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
				Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("app")}},
				Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1000}},
			}})
		},
	} {
		nodetest.Sub(t, what, func(t *testing.T) {
			c := nodetest.StoppedCluster(t, 3)
			id := runAlone(t, c.Disks[0], func(n *nodetest.Node) {
				if _, err := use(t.Context(), kadm.NewClient(n.Client(t))); err != nil {
					t.Fatal(err)
				}
			})
			wantOtherNode(t, c.Configs[1], c.Disks[0])
			c.StartAll() // the others join it
			if got := c.Nodes[2].Image().ClusterID(); got != id {
				t.Errorf("cluster %s, want %s", got, id)
			}
		})
	}
}

func wantOtherNode(t *testing.T, cfg *config.Config, disk vfs.FS) {
	t.Helper()
	node := nodetest.NewNode(t, cfg, disk)
	if err := node.Start(testkit.Context(t, time.Minute)); !errors.Is(err, store.ErrOtherNode) {
		t.Fatalf("the start with node.id %d: %v", cfg.NodeID, err)
	}
}

// Metadata without topics prove nothing if they are older than the rest, or missing.
func TestLostMetadataAreNoProofOfAnUnusedCluster(t *testing.T) {
	for _, older := range [][]string{{"metadata"}, {"metadata", "metadata.mark"},
		{"metadata", "checkpoint", "partitions"}, nil} {
		nodetest.Sub(t, fmt.Sprint(older), func(t *testing.T) {
			o := orders{nodetest.StoppedCluster(t, 3), t}
			runAlone(t, o.Disks[1], nil)
			empty := o.Disks[1].Clone()
			runAlone(t, o.Disks[1], func(n *nodetest.Node) {
				nodetest.ProduceAll(t, n.Client(t, kgo.AllowAutoTopicCreation()), "orders", 0, 3)
			})
			if older == nil {
				o.putBack(1, empty, "checkpoint", "partitions")
				o.must(o.Disks[1].RemoveAll("/data/metadata"))
			}
			o.putBack(1, empty, older...)
			wantOtherNode(t, o.Configs[1], o.Disks[1])
		})
	}
}

func TestEmptyClustersKeepTheirID(t *testing.T) {
	nodetest.Sub(t, "a node that names only itself", func(t *testing.T) {
		own, disk := nodetest.FreeAddresses(t, 1)[0], vfstest.NewMem(0)
		id := runAlone(t, disk, nil)
		alias := strings.Replace(own, "127.0.0.1", "localhost", 1)
		for _, set := range []string{"rack=a", "cluster.voters=1@" + own, "cluster.join=" + own,
			"cluster.join=" + alias} {
			if got := runAlone(t, disk, nil, "cluster.listen="+own, set); got != id {
				t.Errorf("with %s: cluster %s, want %s", set, got, id)
			}
		}
	})
	nodetest.Sub(t, "three nodes", func(t *testing.T) {
		o := orders{nodetest.NewCluster(t, 3), t}
		id := o.Nodes[0].Image().ClusterID()
		o.stopAll()
		if o.StartAll(); o.Nodes[0].Image().ClusterID() != id {
			t.Error("the cluster has another ID")
		}
	})
}

// killedStarts starts a node on copies of a disk, and kills it at each file operation in turn.
// check gets what the kill has left, and what a power loss would have.
func killedStarts(t *testing.T, cfg *config.Config, disk *vfstest.Mem, check func(left *vfstest.Mem)) {
	for step := int64(1); ; step++ {
		dying, rng := disk.Clone(), rand.New(rand.NewPCG(1, uint64(step)))
		dying.KillAfter(step, rng)
		n := nodetest.NewNode(t, cfg, dying)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		if n.Start(ctx) == nil {
			_ = n.Close(context.Background()) // fails after the kill
		}
		cancel()
		select {
		case <-dying.Died():
		default:
			t.Logf("%d operations", step-1)
			return
		}
		nodetest.Step(t, fmt.Sprint("operation ", step), func(*testing.T) {
			lost := dying.Clone().PowerLoss(rng)
			check(dying.Kill())
			check(lost)
		})
	}
}

func TestKillWhileGivingUpACluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		disk, addrs := vfstest.NewMem(0), nodetest.FreeAddresses(t, 2)
		old := runAlone(t, disk, nil)
		voters := fmt.Sprintf("cluster.voters=1@%s,2@%s", addrs[0], addrs[1])
		second := smallNode(t, "node.id=2", voters)
		killedStarts(t, second, disk, func(left *vfstest.Mem) {
			o := orders{&nodetest.Cluster{T: t, Nodes: make([]*nodetest.Node, 2)}, t}
			o.Configs, o.Disks = []*config.Config{smallNode(t, voters), second}, []*vfstest.Mem{vfstest.NewMem(0), left}
			if o.StartAll(); o.Nodes[1].Image().ClusterID() == old {
				t.Error("the node has kept its cluster")
			}
			o.stopAll()
		})
	})
}

func TestKillOrPowerLossInAFirstStart(t *testing.T) {
	for _, set := range []string{"rack=a", "wal.dir=/wal"} {
		nodetest.Sub(t, set, func(t *testing.T) {
			cfg := smallNode(t, set)
			killedStarts(t, cfg, vfstest.NewMem(0), func(left *vfstest.Mem) {
				n := nodetest.StartNode(t, cfg, left)
				defer n.Stop(t)
				for _, mark := range []string{config.ChangesKey, config.VariablesKey} {
					if _, err := left.Stat("/data/" + mark); err != nil {
						t.Errorf("the directory passes for that of an older release: %v", err)
					}
				}
			})
		})
	}
}
