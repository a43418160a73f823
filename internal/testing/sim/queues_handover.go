package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// RunQueueHandover replaces a leader that has lost the other nodes but still has its lease and a
// member (invariant 36). It must be called in a bubble of testing/synctest.
func RunQueueHandover(seed uint64) Report {
	c, began := newCluster(&plan{
		seed: seed, nodes: 5, partitions: 1, syncTime: slices.Repeat([]time.Duration{200 * time.Microsecond}, 5),
		delayMin: 50 * time.Microsecond, delayMax: 200 * time.Microsecond,
	}), time.Now()
	q := &queues{workload: newWorkload(c), admin: c.client()}
	g := &queue{
		queues: q, name: "queue", limit: 5,
		deliveries: map[position][]*delivery{}, unanswered: map[int32]int{}, events: map[queueEvent]int{},
	}
	c.startNodes()
	ok := c.converge("at the start")
	if ok {
		q.topicID, ok = c.createTopic(topic, 1, nil)
	}
	if ok {
		g.handOver(rand.New(rand.NewPCG(seed, 0)))
		g.checkDeliveries()
	}
	q.admin.Close()
	c.end()
	return Report{Seed: seed, Failures: c.failures(), Took: time.Since(began), Trace: c.trace.bytes()}
}

func (g *queue) handOver(rng *rand.Rand) {
	process := g.net.Host(memberIP(1)).Boot()
	defer process.Kill()
	m := &shareMember{group: g, id: "member", rng: rng, calls: newCaller(g.cluster, process, "member")}
	session := func(id int32) *shareSession {
		return &shareSession{queue: g, member: m, node: g.nodes[id-1], version: 2, calls: m.calls, rng: rng, held: map[position]*delivery{}}
	}
	until := func(what string, done func() bool) bool {
		ok := within(convergeLimit, 10*time.Millisecond, done)
		if !ok {
			g.fail("no %s after %v", what, convergeLimit)
		}
		return ok
	}
	if !until("assignment", func() bool { m.heartbeat(); return m.assigned != nil }) || !g.converge("with the group") {
		return
	}
	old, next := g.bystander(), int32(m.coordinator)
	if !until("first leader", func() bool { return g.elect(m.calls, old, next) }) || !g.converge("after the move") {
		return
	}
	stale, current := session(old), session(next)
	stale.fetch(m.assigned, nil)
	producer := g.producerClient()
	defer producer.Close()
	if _, err := produceOne(context.Background(), producer, partition{topic, 0}, "job"); err != nil || stale.epoch == 0 {
		g.fail("session epoch %d, error %v", stale.epoch, err)
		return
	}
	time.Sleep(time.Second) // the follower learns the high watermark

	heal := (&nemesis{cluster: g.cluster}).isolate(fault{node: int(old)}, rng)
	defer heal()
	if !until("second leader", func() bool { return g.elect(m.calls, next, old) }) {
		return
	}
	if g.newest().Broker(kafka.BrokerID(old)).Fenced {
		g.fail("the lease of n%d ended before the election", old)
	}
	g.draining.Store(true)
	accepted := func() bool {
		current.fetch(m.assigned, current.decide())
		return slices.ContainsFunc(g.deliveries[position{}], func(d *delivery) bool { return d.answered })
	}
	if until("acceptance", accepted) {
		stale.fetch(m.assigned, nil)
	}
}

// bystander returns a node that neither the controller nor the group's coordinator waits for, or 0.
func (g *queue) bystander() int32 {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)}}
	quorum, err := req.RequestWith(context.Background(), g.admin)
	if err != nil || quorum.ErrorCode != 0 {
		return 0
	}
	offsets := g.newest().Topic(kafka.OffsetsTopic).Partitions
	needed := offsets.At(coordinator.PartitionFor(g.name, offsets.Len())).Replicas
	for _, n := range g.nodes {
		if id := int32(n.id); !slices.Contains(needed, kafka.BrokerID(id)) && id != quorum.Topics[0].Partitions[0].LeaderID {
			return id
		}
	}
	return 0
}

// elect makes one attempt to give partition 0 these replicas, and reports whether the first leads.
func (g *queue) elect(calls *caller, replicas ...int32) bool {
	move, election := kmsg.NewPtrAlterPartitionAssignmentsRequest(), kmsg.NewPtrElectLeadersRequest()
	move.Topics = []kmsg.AlterPartitionAssignmentsRequestTopic{{
		Topic: topic, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: replicas}},
	}}
	election.Topics = []kmsg.ElectLeadersRequestTopic{{Topic: topic, Partitions: []int32{0}}}
	for _, req := range []kmsg.Request{move, election} {
		if _, err := calls.call(int(replicas[0]), req, callLimit); err != nil {
			return false
		}
	}
	p := g.newest().Topic(topic).Partitions.At(0)
	return p.Reassignment == nil && p.Leader == kafka.BrokerID(replicas[0])
}
