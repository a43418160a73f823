package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// controllerLoss is a run in which nodes 1 to 3 are the voters, and nodes 4 to 6 have all replicas.
type controllerLoss struct {
	*nemesis
	w               *workload
	rng             *rand.Rand
	caller          *caller
	voters, holders []*node
}

// RunNoController takes the controller away from partitions whose replicas are healthy. They must
// go on, without a stale read when it returns (invariant 47). It must be called in a bubble of
// testing/synctest.
func RunNoController(seed uint64) Report {
	p := &plan{
		seed: seed, nodes: 6, joiners: 3, partitions: 3, direct: true, set: []string{"rebalance.enable=false"},
		syncTime: slices.Repeat([]time.Duration{time.Millisecond}, 6), delayMin: 100 * time.Microsecond, delayMax: 5 * time.Millisecond,
	}
	c := newCluster(p)
	r := &controllerLoss{nemesis: &nemesis{cluster: c}, w: newWorkload(c), rng: rand.New(rand.NewPCG(seed, 47))}
	r.voters = c.nodes[:3]
	r.holders = c.nodes[3:]
	for _, n := range r.holders {
		n.absent.Store(false)
	}
	c.startNodes()
	if c.converge("at the start") && c.createMainTopic() && r.place() {
		process, name := c.clientMachine()
		r.caller = newCaller(c, process, name)
		r.run()
		r.caller.close()
	}
	c.end()
	return Report{Acked: int(r.w.acked.Load())}.of(c)
}

// place moves the main topic and the groups' offsets to the holders, each of which then leads.
func (r *controllerLoss) place() bool {
	client := r.client()
	defer client.Close()
	admin := kadm.NewClient(client)
	err := admin.FindGroupCoordinators(context.Background(), "g").Error()
	var moves kadm.AlterPartitionAssignmentsReq
	for p := range int32(3) {
		for _, name := range []string{topic, kafka.OffsetsTopic} {
			moves.Assign(name, p, []int32{4 + p, 4 + (p+1)%3, 4 + (p+2)%3})
		}
	}
	moved, failed := admin.AlterPartitionAssignments(context.Background(), moves)
	if err = errors.Join(err, failed, moved.Error()); err != nil {
		r.fail("move the partitions: %v", err)
		return false
	}
	time.Sleep(time.Second)
	return r.converge("after the moves")
}

func (r *controllerLoss) run() {
	r.w.light = true
	r.w.spawn(1, r.w.produce)
	r.w.spawn(1, r.w.consume)
	r.w.spawn(2, r.w.consume)
	r.w.spawn(1, r.w.askEnds)
	time.Sleep(time.Second)

	r.trace.note("nemesis: two voters fail")
	lost := slices.Delete(slices.Clone(r.voters), int(r.plan.seed%3), int(r.plan.seed%3)+1)
	left := r.voters[r.plan.seed%3]
	end := r.powerOff(lost, r.rng)
	r.wantServed("without two voters", append([]*node{left}, r.holders...))
	acked := r.w.acked.Load()
	if !within(3*time.Second, 100*time.Millisecond, func() bool { return r.w.acked.Load() > acked }) {
		r.fail("invariant 47: a running producer gets no acknowledgement")
	}
	r.loseFollower()
	end()
	r.converge("with all voters")

	r.trace.note("nemesis: the voters are cut off")
	r.split(r.voters, r.holders) // clients that ask a voter now find the partitions offline
	r.wantServed("apart from the voters", r.holders)
	r.replaceLeader()

	r.healAll()
	r.converge("at the end")
	r.w.stop(time.Minute)
	r.w.checkLog()
}

// wantServed checks that nodes direct clients to the leaders, which serve everything but acks=1.
func (r *controllerLoss) wantServed(when string, nodes []*node) {
	time.Sleep(5 * time.Second)
	for _, n := range nodes {
		for p := range int32(r.plan.partitions) {
			if err := r.usePartition(n.id, p); err != nil {
				r.fail("invariant 47: %s, partition %d by node %d: %v", when, p, n.id, err)
			}
		}
		if err := r.useGroup(n.id); err != nil {
			r.fail("invariant 47: %s, the group by node %d: %v", when, n.id, err)
		}
	}
}

func (r *controllerLoss) usePartition(node int, p int32) error {
	r.caller.close()
	if _, _, err := r.caller.leaderOf(node, p); err != nil {
		return err
	}
	leader, offset, err := r.w.writeVia(r.caller, node, p) // fails if the node has closed the connection
	if err != nil {
		return err
	}
	if end, err := r.caller.endOffset(leader, p); err != nil || end <= offset {
		return fmt.Errorf("the end is %d after a record at %d: %w", end, offset, err)
	}
	resp, err := r.caller.call(leader, produceRequest(partition{topic, p}, 1, noProducer.batch(-1, "refused")), callLimit)
	if err == nil && produceCode(resp.(*kmsg.ProduceResponse)) != kerr.NotLeaderForPartition.Code {
		return errors.New("acks=1 is not refused")
	}
	return err
}

// useGroup commits an offset, and reads it back.
func (r *controllerLoss) useGroup(node int) error {
	coordinator, err := r.caller.coordinator(node, "g")
	if err != nil {
		return err
	}
	offset := r.rng.Int64N(1000)
	commit := &kmsg.OffsetCommitRequest{Version: 5, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}},
	}}
	if _, err := r.caller.call(coordinator, commit, callLimit); err != nil {
		return err
	}
	fetch := &kmsg.OffsetFetchRequest{Version: 5, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}}}
	resp, err := r.caller.call(coordinator, fetch, callLimit)
	if err != nil {
		return err
	}
	if got := resp.(*kmsg.OffsetFetchResponse); got.ErrorCode != 0 || got.Topics[0].Partitions[0].Offset != offset {
		return fmt.Errorf("offset %d was committed, but the response is %+v", offset, got)
	}
	return nil
}

// loseFollower checks that leaders send clients away while a member of their ISR is cut off.
func (r *controllerLoss) loseFollower() {
	end := r.isolate(fault{node: r.holders[r.rng.IntN(3)].id}, r.rng)
	time.Sleep(2 * time.Second)
	for _, n := range r.holders {
		for p := range int32(r.plan.partitions) {
			r.caller.close()
			if _, err := r.caller.endOffset(n.id, p); !errors.Is(err, kerr.NotLeaderForPartition) {
				r.fail("invariant 47: node %d answers a read of partition %d without its ISR: %v", n.id, p, err)
			}
			if _, _, err := r.caller.leaderOf(n.id, p); !errors.Is(err, kerr.LeaderNotAvailable) {
				r.fail("invariant 47: node %d names a leader of partition %d without its ISR: %v", n.id, p, err)
			}
		}
	}
	end()
	r.wantServed("after a follower has returned", r.holders)
}

// replaceLeader lets the followers of partition 0 reach the controller, which elects one of them.
// The old leader does not learn of it, and is read while the others are written.
func (r *controllerLoss) replaceLeader() {
	first := partition{topic, 0}
	leader, _, err := r.w.writeVia(r.caller, r.holders[0].id, first.number)
	if err != nil {
		r.fail("invariant 47: before the election: %v", err)
		return
	}
	others := slices.DeleteFunc(slices.Clone(r.holders), func(n *node) bool { return n.id == leader })
	until := time.Now().Add(8 * time.Second)
	var reading sync.WaitGroup
	reading.Go(func() {
		process, name := r.clientMachine()
		reader := newCaller(r.cluster, process, name)
		defer reader.close()
		for ; time.Now().Before(until); time.Sleep(10 * time.Millisecond) {
			known := r.w.history.ends.before(first, time.Now())
			if end, err := reader.endOffset(leader, first.number); err == nil && end < known.end {
				r.fail("invariant 47: node %d returns the end %d after %s knew %d", leader, end, known.by, known.end)
			}
		}
	})
	r.connect(r.voters, others)
	replaced := false
	for i := 0; time.Now().Before(until); i++ {
		time.Sleep(10 * time.Millisecond)
		if _, err := r.w.writeAt(r.caller, others[i%2].id, first.number); err == nil {
			replaced = true
		}
	}
	reading.Wait()
	if !replaced {
		r.fail("invariant 23: node %d was not replaced", leader)
	}
}

// writeVia asks a node for a partition's leader, and writes a record there.
func (w *workload) writeVia(c *caller, node int, p int32) (leader int, offset int64, err error) {
	if leader, _, err = c.leaderOf(node, p); err != nil {
		return leader, 0, err
	}
	offset, err = w.writeAt(c, leader, p)
	return leader, offset, err
}

// singleWriter is the producer of the records of writeAt in the history.
const singleWriter = 99

// writeAt sends a record with acks=all to a node, once.
func (w *workload) writeAt(c *caller, node int, number int32) (int64, error) {
	p := partition{topic, number}
	s := &sent{producer: singleWriter, number: len(w.history.allSent(p))}
	s.value = fmt.Sprintf("p%d-%d|", s.producer, s.number)
	w.history.sending(p, s)
	b := record.NewBuilder()
	b.Add(time.Now().UnixMilli(), nil, []byte(s.value))
	offset, err := c.produce(node, w.newest().Topic(topic).ID, number, b.Build(), callLimit)
	if err == nil {
		w.history.acked(p, s, offset)
	}
	return offset, err
}

// endOffset requests the high watermark of a partition of the main topic from a node.
func (c *caller) endOffset(node int, p int32) (int64, error) {
	req := &kmsg.ListOffsetsRequest{Version: 1, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Partition: p, Timestamp: -1}}},
	}}
	resp, err := c.call(node, req, callLimit)
	if err != nil {
		return 0, err
	}
	got := resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
	return got.Offset, kerr.ErrorForCode(got.ErrorCode)
}
