package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// missedDeletion is a run of TestMissedDeletion. A partition has its replicas on the nodes away,
// which is the preferred leader, and other. The third node only votes.
type missedDeletion struct {
	*operator
	away, other *node
}

// missedDeletions are the ways in which a replica that has missed a deletion becomes the leader.
// Each begins with the offsets 0 to 9 on both replicas.
var missedDeletions = []struct {
	minInsync string
	run       func(*missedDeletion)
}{
	{"2", (*missedDeletion).fromELR},
	{"1", (*missedDeletion).byComparison},
	{"1", (*missedDeletion).uncleanly},
	{"1", (*missedDeletion).afterMoveBack},
	{"1", (*missedDeletion).emptiedRejoins},
	{"1", (*missedDeletion).emptiedIsCompared},
}

// RunMissedDeletion runs a seed in which a node is down during a DeleteRecords, and leads before it
// has followed again. It must be called in a bubble of testing/synctest.
func RunMissedDeletion(seed uint64) Report {
	rng, way := rand.New(rand.NewPCG(seed, 0x6d6973)), missedDeletions[seed%uint64(len(missedDeletions))]
	c := newCluster(&plan{seed: seed, nodes: 3, syncTime: slices.Repeat([]time.Duration{between(rng, 0, 2*time.Millisecond)}, 3),
		delayMin: 50 * time.Microsecond, delayMax: 200 * time.Microsecond, highest: oneOf(rng, compat.Newest-1, 0)})
	order := rng.Perm(3)
	m := &missedDeletion{&operator{workload: newWorkload(c), rng: rng, admin: c.client()}, c.nodes[order[0]], c.nodes[order[1]]}
	c.startNodes()
	if c.converge("at the start") && m.command("create the topic", func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.CreateTopic(ctx, 1, 2, map[string]*string{metadata.MinInsyncReplicasKey: &way.minInsync}, topic)
		return err
	}) {
		m.assign(m.away, m.other)
		c.converge("after the placement")
		m.write(10)
		way.run(m)
	}
	m.cancel()
	m.admin.Close()
	c.end()
	return Report{}.of(c)
}

func (m *missedDeletion) fromELR() {
	m.away.stop(closeLimit)
	m.deleteBelow(6)
	m.other.crash(m.rng, true)
	m.away.start()
	m.want(m.away, 6, 10)
	m.other.start()
	m.converge("at the end")
}

func (m *missedDeletion) byComparison() {
	m.away.crash(m.rng, true)
	m.deleteBelow(6)
	m.killNodes()
	m.startNodes()
	m.want(m.away, 6, 10)
	m.converge("at the end")
}

// uncleanly also writes new records at deleted offsets. They must outlast the next election.
func (m *missedDeletion) uncleanly() {
	m.away.stop(closeLimit)
	m.write(10)
	m.deleteBelow(15)
	m.reuseOffsets(8)
	m.other.start()
	m.converge("after the unclean election")
	m.away.stop(closeLimit)
	m.want(m.other, 10, 18)
}

// emptiedRejoins writes beyond the offset at which the old leader was emptied.
func (m *missedDeletion) emptiedRejoins() {
	m.emptyOther()
	m.reuseOffsets(14)
	m.other.start()
	m.converge("after the unclean election")
	m.away.stop(closeLimit)
	m.want(m.other, 10, 24)
}

// emptiedIsCompared lets the controller choose between the emptied log and a shorter, later one.
func (m *missedDeletion) emptiedIsCompared() {
	m.emptyOther()
	m.reuseOffsets(6)
	m.away.crash(m.rng, true)
	m.other.start()
	m.away.start()
	m.converge("after the comparison")
	m.away.stop(closeLimit)
	m.want(m.other, 10, 16)
}

// emptyOther leaves the node other with an empty log at offset 20, by a request or by retention.
func (m *missedDeletion) emptyOther() {
	m.away.stop(closeLimit)
	m.write(10)
	if m.rng.IntN(2) == 0 {
		m.deleteBelow(20)
		return
	}
	for _, millis := range []string{"1", "-1"} {
		time.Sleep(time.Second)
		m.command("set retention.ms="+millis, func(ctx context.Context, admin *kadm.Client) error {
			change := []kadm.AlterConfig{{Name: "retention.ms", Value: &millis}}
			results, err := admin.AlterTopicConfigs(ctx, change, topic)
			for _, r := range results {
				err = errors.Join(err, r.Err)
			}
			return err
		})
		time.Sleep(5 * time.Second)
	}
	m.want(m.other, 20, 20)
}

// reuseOffsets elects the node away uncleanly, and writes records from offset 10 on.
func (m *missedDeletion) reuseOffsets(records int) {
	m.other.crash(m.rng, true)
	m.away.start()
	m.noteHarm("an unclean election")
	m.command("elect uncleanly", func(ctx context.Context, admin *kadm.Client) error {
		m.awaitLeader(kafka.NoLeader)
		results, err := admin.ElectLeaders(ctx, kadm.ElectLiveReplica, kadm.TopicsSet{topic: {0: {}}})
		return errors.Join(err, results[topic][0].Err)
	})
	m.want(m.away, 10, 10)
	m.write(records)
}

// afterMoveBack deletes while away has files, but is not a replica. So nothing is recorded.
func (m *missedDeletion) afterMoveBack() {
	m.away.crash(m.rng, true)
	m.assign(m.other)
	m.deleteBelow(6)
	m.assign(m.away, m.other)
	m.killNodes()
	m.startNodes()
	m.converge("after the move back")
	m.assign(m.away)
	m.want(m.away, 6, 10)
	m.converge("at the end")
}

func (m *missedDeletion) assign(nodes ...*node) {
	brokers := lists.Map(nodes, func(n *node) int32 { return int32(n.id) })
	m.command(fmt.Sprint("move to ", brokers), func(ctx context.Context, admin *kadm.Client) error {
		results, err := admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{topic: {0: brokers}})
		return errors.Join(err, results.Error())
	})
}

func (m *missedDeletion) write(records int) {
	client := m.producerClient()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for range records {
		if _, err := produceOne(ctx, client, partition{topic, 0}, "value"); err != nil {
			m.fail("invariant 23: %v", err)
			return
		}
	}
}

func (m *missedDeletion) deleteBelow(offset int64) {
	m.command(fmt.Sprint("delete the records below ", offset), func(ctx context.Context, admin *kadm.Client) error {
		results, err := admin.DeleteRecords(ctx, kadm.Offsets{topic: {0: {Topic: topic, At: offset}}})
		return errors.Join(err, results.Error())
	})
}

func (m *missedDeletion) awaitLeader(id kafka.BrokerID) {
	if !within(convergeLimit, 100*time.Millisecond, func() bool {
		image := m.newest()
		return image != nil && image.Topic(topic).Partitions.At(0).Leader == id
	}) {
		m.fail("the leader is not %d", id)
	}
}

// want demands a leader, and the range of offsets that consumers get from it.
func (m *missedDeletion) want(leader *node, start, end int64) {
	m.awaitLeader(kafka.BrokerID(leader.id))
	m.command("list the offsets", func(ctx context.Context, admin *kadm.Client) error {
		starts, err := admin.ListStartOffsets(ctx, topic)
		if err = errors.Join(err, starts.Error()); err == nil && starts[topic][0].Offset != start {
			m.fail("invariant 44: the log of n%d starts at %d, want %d", leader.id, starts[topic][0].Offset, start)
		}
		return err
	})
	if m.passing() && start < end && len(m.newest().Topic(topic).Partitions.At(0).ELR) == 0 { // otherwise nothing counts as committed yet
		from := kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(start)}})
		if logs := m.readFrom(from, topic, 1, kgo.ReadUncommitted()); logs != nil && int64(len(logs[0])) != end-start {
			m.fail("invariant 1: n%d serves %d records from offset %d on, want %d", leader.id, len(logs[0]), start, end-start)
		}
	}
}
