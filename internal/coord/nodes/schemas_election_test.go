package nodes

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/vfstest"
)

// twoCopies is a cluster whose nodes 2 and 3 have the replicas of _schemas. One suffices for a
// commit.
type twoCopies struct {
	shortLog
	ids []int // all that were assigned
}

func newTwoCopies(t *testing.T) *twoCopies {
	c := &twoCopies{shortLog: shortLog{nodetest.NewCluster(t, 3, nodetest.WithRegistry), t}}
	req := nodetest.CreateRequest(metadata.SchemasTopic, -1)
	req.Topics[0].ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{3, 2}}}
	req.Topics[0].Configs = []kmsg.CreateTopicsRequestTopicConfig{
		{Name: metadata.SchemasKey, Value: new("true")},
		{Name: "cleanup.policy", Value: new("compact")},
		{Name: "min.insync.replicas", Value: new("1")},
	}
	client := c.Client()
	defer client.Close()
	if resp := nodetest.Ask[*kmsg.CreateTopicsResponse](t, client, 1, req); resp.Topics[0].ErrorCode != 0 {
		t.Fatal(resp)
	}
	c.AwaitFullISR(metadata.SchemasTopic)
	return c
}

// register registers a new schema, and returns by how much its ID exceeds the previous one.
func (c *twoCopies) register() (step int) {
	c.t.Helper()
	n := len(c.ids)
	id := nodetest.RegistryOf(c.t, c.Nodes[0]).Register(fmt.Sprint("s", n), n)
	if slices.Contains(c.ids, id) {
		c.t.Fatalf("the ID %d is assigned again, after %v", id, c.ids)
	}
	c.ids = append(c.ids, id)
	return id - c.ids[max(n-1, 0)]
}

// replaceLeader stops the node with one index, and elects the stopped one with the other.
func (c *twoCopies) replaceLeader(leader, stale int) {
	c.t.Helper()
	c.Stop(leader)
	c.Start(stale)
	time.Sleep(20 * time.Second)
	c.admin(func(adm *kadm.Client) error {
		partition := kadm.TopicsSet{metadata.SchemasTopic: {0: {}}}
		elected, err := adm.ElectLeaders(c.t.Context(), kadm.ElectLiveReplica, partition)
		return cmp.Or(err, elected[metadata.SchemasTopic][0].Err)
	})
}

func (c *twoCopies) wantNoJumpAfterCrash() {
	c.t.Helper()
	c.cutPower()
	c.AwaitFullISR(metadata.SchemasTopic)
	if step := c.register(); step != 1 {
		c.t.Errorf("a crash has skipped IDs: %v", c.ids)
	}
}

func TestSchemaIDsAreNotReusedAfterAnUncleanElection(t *testing.T) {
	for _, after := range []time.Duration{0, 5 * time.Second} {
		nodetest.Sub(t, fmt.Sprint("power loss after ", after), func(t *testing.T) {
			c := newTwoCopies(t)
			c.register()
			c.wantNoJumpAfterCrash()
			c.Stop(1)
			time.Sleep(5 * time.Second)
			c.register()
			c.replaceLeader(2, 1)
			c.Disks[2] = vfstest.NewMem(0)
			time.Sleep(after)
			c.cutPower()
			if step := c.register(); step < 1_000_000 {
				t.Errorf("too few IDs are skipped: %v", c.ids)
			}
			c.wantNoJumpAfterCrash()
		})
	}
}

// The second leader lacks the record with which the first one has skipped IDs.
func TestSchemaIDsAreNotReusedAfterTwoUncleanElections(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := newTwoCopies(t)
		c.register()
		c.Stop(1)
		time.Sleep(5 * time.Second)
		for _, nodes := range [][2]int{{2, 1}, {1, 2}} {
			c.replaceLeader(nodes[0], nodes[1])
			c.register()
			c.register()
		}
	})
}
