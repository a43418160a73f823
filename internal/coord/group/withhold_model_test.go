package group

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/coordinator"
	"chronik/internal/testing/testkit"
)

const (
	operatedPartitions = 4
	// era separates the offsets of resets: the nth one moves a partition to n * era.
	era = 1_000_000
)

// operated is a group of the topic t that an operator pauses and resets at random, while its
// coordinator changes, answers are lost, and commits arrive late.
type operated struct {
	*script
	random    *rand.Rand
	readers   []*reader
	late      []*Commit
	resets    int
	moving    *Reset
	eras      [operatedPartitions]kafka.Offset
	mayFence  bool // an ordinary rebalance or a migration can remove members
	completed int
}

// reader is a consumer. Like kafka-python, an eager one keeps the positions of the partitions that
// it gets straight back.
type reader struct {
	kind      string // eager, cooperative or consumer
	id        string
	epoch     int32
	positions map[int32]kafka.Offset
	reading   bool
	mustJoin  bool
	joined    *kmsg.JoinGroupResponse // set while the reader has to sync
	join      *JoinPromise
	sync      *SyncPromise
}

func TestPausesAndResets(t *testing.T) {
	completed := 0
	for seed := range testkit.Seeds(t, 150, 40) {
		o := &operated{script: newScript(t), random: rand.New(rand.NewPCG(seed, 0))}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			o.t = t
			t.Cleanup(func() {
				if log := o.out.String(); t.Failed() {
					t.Logf("the last records:\n%s", log[max(0, len(log)-6000):])
				}
			})
			o.play()
		})
		completed += o.completed
	}
	if completed == 0 {
		t.Error("no reset was completed")
	}
}

func (o *operated) play() {
	o.topics = &fakeTopics{topics: map[string]fakeTopic{"t": {id: topicID('t'), partitions: operatedPartitions}}}
	kinds := []string{"eager", "cooperative", "consumer"}
	kind := kinds[o.random.IntN(len(kinds))]
	o.add(kind)
	o.add(kind)
	o.calm()
	o.mayFence = o.random.IntN(2) == 0
	o.limits.LastingMoves = o.random.IntN(2) == 0
	for range 400 {
		switch n := o.random.IntN(100); {
		case n < 60:
			o.step(o.readers[o.random.IntN(len(o.readers))], o.random.IntN(10) == 0)
		case n < 70:
			o.commitAll(o.readers[o.random.IntN(len(o.readers))])
		case n < 76 && len(o.late) > 0:
			o.commitLate()
		case n < 89:
			o.advance(200 * time.Millisecond)
		case n < 92:
			o.beginReset()
		case n < 93:
			o.lowerOne()
		case n < 95:
			put(&o.paused, "g", !o.paused["g"])
		case n < 97:
			o.restart()
		case n < 98 && !o.mayFence:
			o.advance(40 * time.Second) // longer than the rebalance timeout
		case n < 99 && o.mayFence && len(o.readers) < 4:
			o.add([]string{kind, "consumer"}[o.random.IntN(2)])
		}
		o.check()
	}
	o.paused = nil
	o.calm()
	o.removeAbandoned()
	o.calm()
	var read []int32
	for _, r := range o.readers {
		read = slices.AppendSeq(read, maps.Keys(r.positions))
	}
	if slices.Sort(read); !slices.Equal(read, []int32{0, 1, 2, 3}) {
		o.t.Errorf("in the end, the members read %v", read)
	}
	if w := o.m.withheld["g"]; w != nil && (!w.settled || w.active() || len(w.moved) > 0) {
		o.t.Errorf("left over: %+v", w)
	}
}

func (o *operated) add(kind string) {
	c := o.limits.Consumer("g")
	c.SessionTimeout = time.Hour
	o.limits.Consumer = func(string) ConsumerLimits { return c }
	o.readers = append(o.readers, &reader{kind: kind, mustJoin: true, positions: map[int32]kafka.Offset{}})
}

// calm lets all members catch up.
func (o *operated) calm() {
	for range 40 {
		for _, r := range o.readers {
			o.step(r, false)
			o.check()
		}
		o.advance(500 * time.Millisecond)
		o.check()
	}
}

// removeAbandoned removes the members whose clients have never learned their IDs.
func (o *operated) removeAbandoned() {
	v, _ := o.m.View("g", o.Now)
	for _, mb := range v.Members {
		if !slices.ContainsFunc(o.readers, func(r *reader) bool { return r.id == mb.ID }) {
			o.do(func(tx *coordinator.Tx) {
				_, err := o.m.Leave(tx, &kmsg.LeaveGroupRequest{Group: "g", MemberID: mb.ID})
				o.result(err)
			})
		}
	}
}

func (o *operated) ask(op Operation) (status Status) {
	op.Group = []byte("g")
	o.do(func(tx *coordinator.Tx) {
		var err error
		if status, err = o.m.Operate(tx, &op); err != nil {
			o.t.Fatal(err)
		}
	})
	return status
}

func (o *operated) beginReset() {
	if o.moving != nil {
		return
	}
	o.resets++
	tp := kafka.TopicPartition{Topic: topicID('t'), Partition: o.random.Int32N(operatedPartitions)}
	to := []Position{{tp, kafka.Offset(o.resets * era)}}
	o.moving = &Reset{ID: fmt.Sprint(o.resets), To: to, Timeout: time.Minute}
	o.ask(Operation{Starts: []Position{{Partition: tp}}, Reset: o.moving})
}

// lowerOne changes an offset as after a loss of records, without waiting for the members.
func (o *operated) lowerOne() {
	o.resets++
	tp := kafka.TopicPartition{Topic: topicID('t'), Partition: o.random.Int32N(operatedPartitions)}
	o.lower("g", []Position{{tp, kafka.Offset(o.resets * era)}})
	o.eras[tp.Partition] = kafka.Offset(o.resets)
}

func (o *operated) isRecalled(partition int32) bool {
	w := o.m.withheld["g"]
	return w != nil && w.recall.has(kafka.TopicPartition{Topic: topicID('t'), Partition: partition})
}

func (o *operated) isMember(r *reader) bool {
	return o.m.isMember("g", r.id)
}

func (o *operated) check() {
	if o.moving != nil {
		state := o.m.resetState("g", o.moving.ID)
		if state.Outcome == ResetDone {
			o.eras[o.moving.To[0].Partition.Partition] = o.moving.To[0].Offset / era
			o.completed++
		}
		if state.Outcome != ResetWaits {
			o.moving = nil
		}
	}
	for p, want := range o.eras {
		if got := o.committed(int32(p)); got/era != want {
			o.t.Fatalf("partition %d has the offset %d after reset %d", p, got, want)
		}
	}
	for _, r := range lists.Filter(o.readers, o.isMember) {
		for p, position := range r.positions {
			// A member may not know yet that an ordinary rebalance has taken a partition away.
			if position/era != o.eras[p] && (r.reading || !o.mayFence) && !o.isRecalled(p) {
				o.t.Fatalf("%s %s has kept the position %d in partition %d", r.kind, r.id, position, p)
			}
		}
		s := o.m.status("g")
		listed := slices.ContainsFunc(s.Holders, func(h Holder) bool { return h.ID == r.id })
		if s.Paused && r.reading && len(r.positions) > 0 && !listed {
			o.t.Fatalf("%s %s reads %v in a pause, but is no holder", r.kind, r.id, r.positions)
		}
	}
}

func (o *operated) committed(p int32) kafka.Offset {
	offset, _ := o.m.committedAt("g", kafka.TopicPartition{Topic: topicID('t'), Partition: p})
	return max(offset, 0)
}

// commitAll processes a record of each partition, and commits. It keeps the request, to repeat it.
func (o *operated) commitAll(r *reader) {
	if !r.reading || len(r.positions) == 0 {
		return
	}
	topic := CommitTopic{Name: "t", ID: topicID('t')}
	for _, p := range slices.Sorted(maps.Keys(r.positions)) {
		r.positions[p]++
		topic.Partitions = append(topic.Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: int64(r.positions[p])})
	}
	c := &Commit{
		Group: "g", Version: 9, Generation: r.epoch, MemberID: r.id, RetentionMillis: -1, Topics: []CommitTopic{topic},
	}
	o.late = append(o.late, c)
	o.do(func(tx *coordinator.Tx) {
		_, err := o.m.Commit(tx, c)
		if o.mayFence || o.m.withheld["g"] == nil {
			return
		}
		for _, p := range topic.Partitions {
			if o.isRecalled(p.Partition) {
				continue
			}
			if err != nil && r.kind != "consumer" || err == nil && o.committed(p.Partition) != kafka.Offset(p.Offset) {
				o.t.Fatalf("%s %s cannot commit partition %d, which it reads: %v", r.kind, r.id, p.Partition, err)
			}
		}
	})
}

func (o *operated) commitLate() {
	c := o.late[max(0, len(o.late)-1-o.random.IntN(8))]
	o.do(func(tx *coordinator.Tx) { o.codes(o.m.Commit(tx, c)) })
}

// take applies an assignment, and reports whether the reader had to revoke a partition.
func (o *operated) take(r *reader, assigned []int32) (revoked bool) {
	before := len(r.positions)
	maps.DeleteFunc(r.positions, func(p int32, _ kafka.Offset) bool { return !slices.Contains(assigned, p) })
	revoked = len(r.positions) < before
	for _, p := range assigned {
		if _, has := r.positions[p]; !has {
			r.positions[p] = o.committed(p)
		}
	}
	r.reading = true
	return revoked
}

// failed handles an error, and reports whether there is one.
func (o *operated) failed(r *reader, err error) bool {
	switch {
	case err == nil:
		return false
	case errors.Is(err, kafka.ErrUnknownMemberID), errors.Is(err, kafka.ErrIllegalGeneration),
		errors.Is(err, kafka.ErrFencedMemberEpoch):
		if !o.mayFence {
			o.t.Fatalf("%s %s was fenced: %v", r.kind, r.id, err)
		}
		clear(r.positions)
		if r.epoch = 0; !o.isMember(r) {
			r.id = ""
		}
	}
	r.mustJoin = true
	return true
}

// step sends the reader's next request, or receives an answer, which may be lost.
func (o *operated) step(r *reader, lost bool) {
	switch {
	case r.kind == "consumer":
		o.consumerStep(r, lost)
	case r.join != nil && r.join.Done():
		resp, err := r.join.Wait(context.Background())
		r.join = nil
		if !o.failed(r, err) && !o.failed(r, kafka.ByCode(resp.ErrorCode)) {
			r.id = resp.MemberID
			r.epoch = resp.Generation
			r.joined = resp
		}
	case r.sync != nil && r.sync.Done():
		resp, err := r.sync.Wait(context.Background())
		r.sync = nil
		if r.mustJoin = lost; !lost && !o.failed(r, err) && !o.failed(r, kafka.ByCode(resp.ErrorCode)) {
			r.mustJoin = o.take(r, assignedPartitions(resp.MemberAssignment)["t"]) && r.kind == "cooperative"
		}
	case r.join != nil, r.sync != nil:
	case r.joined != nil:
		o.syncAs(r)
	case r.mustJoin:
		o.joinAs(r)
	default:
		beat := &kmsg.HeartbeatRequest{Group: "g", MemberID: r.id, Generation: r.epoch}
		o.do(func(tx *coordinator.Tx) { o.failed(r, o.m.Heartbeat(tx, beat)) })
	}
}

func (o *operated) joinAs(r *reader) {
	o.commitAll(r)
	var owned []string
	if r.reading = r.kind == "cooperative"; r.reading {
		owned = lists.Map(slices.Sorted(maps.Keys(r.positions)), func(p int32) string { return fmt.Sprint("t-", p) })
	}
	req := &JoinRequest{ClientID: "c", JoinGroupRequest: &kmsg.JoinGroupRequest{
		Version: 3, Group: "g", MemberID: r.id, ProtocolType: consumerProtocol,
		SessionTimeoutMillis: 1_800_000, RebalanceTimeoutMillis: 10_000,
		Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "p", Metadata: ownedSubscription([]string{"t"}, owned)}},
	}}
	req.Prepare()
	if w := o.m.withheld["g"]; r.id != "" && (w == nil || w.settled) && o.m.classics["g"] != nil {
		o.mayFence = true // after a lost answer, the leader starts an ordinary rebalance
	}
	r.mustJoin = false
	r.join = coordinator.NewPromise[*kmsg.JoinGroupResponse]()
	o.do(func(tx *coordinator.Tx) { o.m.Join(tx, req, r.join) })
}

// syncAs sends SyncGroup. A leader deals out the partitions, except those that another member owns.
func (o *operated) syncAs(r *reader) {
	req := &SyncRequest{
		SyncGroupRequest: &kmsg.SyncGroupRequest{Version: 3, Group: "g", MemberID: r.id, Generation: r.epoch},
		assignments:      map[string][]byte{},
	}
	members, owners := r.joined.Members, map[int32]string{}
	for _, mb := range members {
		sub, _ := parseSubscription(mb.ProtocolMetadata)
		for _, topic := range sub.OwnedPartitions {
			for _, p := range topic.Partitions {
				owners[p] = mb.MemberID
			}
		}
	}
	for i, mb := range members {
		list := "@"
		for p := int32(i); p < operatedPartitions; p += int32(len(members)) {
			if owners[p] == "" || owners[p] == mb.MemberID {
				list += fmt.Sprint("+t-", p)
			}
		}
		req.assignments[mb.MemberID] = assignmentBytes(list)
	}
	r.joined = nil
	r.sync = coordinator.NewPromise[*kmsg.SyncGroupResponse]()
	o.do(func(tx *coordinator.Tx) { o.m.Sync(tx, req, r.sync) })
}

func (o *operated) consumerStep(r *reader, lost bool) {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group = "g"
	req.MemberID = r.id
	req.MemberEpoch = r.epoch
	req.RebalanceTimeoutMillis = 10_000
	req.SubscribedTopicNames = []string{"t"}
	req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	if len(r.positions) > 0 {
		owned := slices.Sorted(maps.Keys(r.positions))
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: topicID('t'), Partitions: owned}}
	}
	var resp *kmsg.ConsumerGroupHeartbeatResponse
	var err error
	o.do(func(tx *coordinator.Tx) {
		resp, err = o.m.ConsumerHeartbeat(tx, &ConsumerHeartbeatRequest{ConsumerGroupHeartbeatRequest: req})
	})
	if o.failed(r, err) || lost && o.mayFence && r.epoch > 0 { // two lost epochs fence a member, as in Kafka
		return
	}
	r.id = *resp.MemberID
	r.epoch = resp.MemberEpoch
	var assigned []int32
	for _, topic := range resp.Assignment.Topics {
		assigned = topic.Partitions
	}
	o.take(r, assigned)
}
