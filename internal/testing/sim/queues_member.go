package sim

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareMember is one process of a share group. It sends heartbeats, and has a session with each
// leader.
type shareMember struct {
	group    *queue
	id       string
	routes   atomic.Pointer[map[int][]int32] // the assigned partitions by leader
	gone     atomic.Bool
	vanished atomic.Bool // gone without closing anything

	// Only the goroutine of the heartbeats uses these.
	calls       *caller
	rng         *rand.Rand
	coordinator int // 0 if unknown
	epoch       int32
	assigned    []int32
	leaders     map[int32]int
}

// runMembers runs one member after another on a machine.
func (g *queue) runMembers(machine int) {
	rng := rand.New(rand.NewPCG(g.plan.seed, 0x6d656d+uint64(machine)))
	for life := 1; !g.ended.Load(); life++ {
		m := &shareMember{group: g, id: fmt.Sprintf("member-%d.%d", machine, life), rng: rng, leaders: map[int32]int{}}
		m.calls = newCaller(g.cluster, g.net.Host(memberIP(machine)).Boot(), m.id)
		m.routes.Store(new(map[int][]int32))
		m.live()
	}
}

func (m *shareMember) live() {
	g, process := m.group, m.calls.process
	var sessions sync.WaitGroup
	version := int16(min(2, 1+m.rng.IntN(5)))
	for _, n := range g.nodes {
		s := &shareSession{
			queue: g, member: m, node: n, version: version, calls: newCaller(g.cluster, process, m.id),
			rng: rand.New(rand.NewPCG(m.rng.Uint64(), 0)), held: map[position]*delivery{},
		}
		sessions.Go(s.run)
	}
	for end := time.Now().Add(between(m.rng, time.Second, 12*time.Second)); !g.ended.Load() && (time.Now().Before(end) || g.draining.Load()); {
		m.heartbeat()
		m.route()
		time.Sleep(between(m.rng, 200*time.Millisecond, 500*time.Millisecond))
	}
	how := m.rng.IntN(3)
	g.trace.note("%s %s", m.id, [...]string{"leaves", "is killed", "loses power"}[how])
	m.vanished.Store(how > 0)
	m.gone.Store(true)
	switch how {
	case 0:
		sessions.Wait()
		m.epoch = -1
		m.heartbeat()
		process.Kill()
	case 1:
		process.Kill()
	case 2:
		process.PowerOff()
	}
	sessions.Wait()
}

func (m *shareMember) anyNode() int { return 1 + m.rng.IntN(len(m.group.nodes)) }

func (m *shareMember) heartbeat() {
	if m.coordinator == 0 {
		found, err := m.calls.coordinator(m.anyNode(), m.group.name)
		if err != nil {
			return
		}
		m.coordinator = found
	}
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.Version, req.GroupID, req.MemberID, req.MemberEpoch = 1, m.group.name, m.id, m.epoch
	req.SubscribedTopicNames = []string{topic}
	answer, err := m.calls.call(m.coordinator, req, callLimit)
	if err != nil {
		m.coordinator = 0
		return
	}
	switch resp := answer.(*kmsg.ShareGroupHeartbeatResponse); resp.ErrorCode {
	case 0:
		if m.epoch = resp.MemberEpoch; resp.Assignment != nil {
			m.assigned = nil
			for _, t := range resp.Assignment.TopicPartitions {
				m.assigned = append(m.assigned, t.Partitions...)
			}
		}
	case kerr.UnknownMemberID.Code, kerr.FencedMemberEpoch.Code:
		m.epoch, m.assigned = 0, nil
	default:
		m.group.trace.note("%s: heartbeat: error %d", m.id, resp.ErrorCode)
		m.coordinator = 0
	}
}

// route asks any node for the leaders, so that members disagree while the nodes do.
func (m *shareMember) route() {
	routes := map[int][]int32{}
	for _, p := range m.assigned {
		if leader, _, err := m.calls.leaderOf(m.anyNode(), p); err == nil {
			m.leaders[p] = leader
		}
		routes[m.leaders[p]] = append(routes[m.leaders[p]], p)
	}
	m.routes.Store(&routes)
}

// shareSession is a member's work with one node. It never repeats an acknowledgement.
type shareSession struct {
	*queue
	member     *shareMember
	node       *node
	calls      *caller
	rng        *rand.Rand
	version    int16
	epoch      int32
	partitions []int32 // of the session
	held       map[position]*delivery
}

// verdict is an acknowledgement of one record.
type verdict struct {
	*delivery
	as ackType
}

func (v verdict) String() string { return fmt.Sprintf("%v:%v", v.position, v.as) }

func (s *shareSession) run() {
	for !s.member.gone.Load() {
		switch wanted := (*s.member.routes.Load())[s.node.id]; {
		case len(wanted) == 0:
			s.close()
			time.Sleep(100 * time.Millisecond)
		case s.epoch > 0 && len(s.held) > 0 && s.rng.IntN(2) == 0:
			s.acknowledge(s.decide())
		default:
			s.fetch(wanted, s.decide())
			s.work()
		}
	}
	if !s.member.vanished.Load() {
		s.close()
	} else if len(s.held) > 0 {
		s.note(eventVanished)
	}
}

// work simulates processing the records. Now and then it takes longer than their locks last, with
// or without renewing them.
func (s *shareSession) work() {
	switch pick := s.rng.IntN(40); {
	case len(s.held) == 0 || s.draining.Load():
		time.Sleep(10 * time.Millisecond)
	case pick == 0:
		time.Sleep(between(s.rng, lockDuration*9/10, 2*lockDuration))
	case pick == 1 && s.version >= 2:
		for range 2 {
			time.Sleep(lockDuration * 6 / 10)
			s.acknowledge(s.verdicts(func(*delivery) (ackType, bool) { return ackRenew, true }))
		}
	default:
		time.Sleep(between(s.rng, time.Millisecond, 100*time.Millisecond))
	}
}

func (s *shareSession) verdicts(judge func(*delivery) (as ackType, now bool)) (all []verdict) {
	if s.epoch == 0 || s.member.vanished.Load() {
		return nil
	}
	for _, p := range slices.SortedFunc(maps.Keys(s.held), position.compare) {
		if as, now := judge(s.held[p]); now {
			all = append(all, verdict{s.held[p], as})
		}
	}
	return all
}

func (s *shareSession) decide() []verdict {
	return s.verdicts(func(d *delivery) (ackType, bool) {
		switch pick := s.rng.IntN(20); {
		case d.record == nil:
			return ackGap, true
		case s.draining.Load():
			return ackAccept, true
		case pick < 2 || s.letters && d.offset%29 == 0: // these reach the delivery limit
			return ackRelease, true
		case pick == 2:
			return ackReject, true
		default:
			return ackAccept, pick > 3
		}
	})
}

func (s *shareSession) close() {
	if s.epoch > 0 {
		s.epoch = -1
		s.acknowledge(s.decide())
		s.reset()
	}
	clear(s.held)
}

// reset gives up the session. The member keeps its records, and acknowledges them in the next one.
func (s *shareSession) reset() {
	s.epoch, s.partitions = 0, nil
	for _, d := range s.held {
		d.deadline = time.Time{}
	}
}

type ackBatch = kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch

// ackBatches returns the verdicts of a partition as ranges with one type, or one for each offset.
func ackBatches(verdicts []verdict, partition int32) (batches []ackBatch) {
	for _, v := range verdicts {
		if v.partition != partition {
			continue
		}
		if len(batches) == 0 || batches[len(batches)-1].LastOffset != v.offset-1 {
			batches = append(batches, ackBatch{FirstOffset: v.offset})
		}
		b := &batches[len(batches)-1]
		b.LastOffset, b.AcknowledgeTypes = v.offset, append(b.AcknowledgeTypes, int8(v.as))
	}
	for i, b := range batches {
		if slices.Min(b.AcknowledgeTypes) == slices.Max(b.AcknowledgeTypes) {
			batches[i].AcknowledgeTypes = b.AcknowledgeTypes[:1]
		}
	}
	return batches
}

func (s *shareSession) call(req kmsg.Request) (kmsg.Response, *roundTrip, error) {
	req.SetVersion(s.version)
	sent := s.moment(s.node)
	resp, err := s.calls.call(s.node.id, req, 2*callLimit)
	return resp, &roundTrip{sent, s.moment(s.node)}, err
}

func (s *shareSession) acknowledge(verdicts []verdict) {
	if len(verdicts) == 0 && s.epoch >= 0 {
		return
	}
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.GroupID, req.MemberID, req.ShareSessionEpoch = &s.name, &s.member.id, s.epoch
	t := kmsg.ShareAcknowledgeRequestTopic{TopicID: s.topicID}
	for p := range int32(s.plan.partitions) {
		if batches := ackBatches(verdicts, p); batches != nil {
			t.Partitions = append(t.Partitions, kmsg.ShareAcknowledgeRequestTopicPartition{Partition: p, AcknowledgementBatches: batches})
		}
	}
	if len(verdicts) > 0 {
		req.Topics, req.IsRenewAck = append(req.Topics, t), verdicts[0].as == ackRenew
	}
	answer, trip, err := s.call(req)
	codes := map[int32]int16{}
	if err == nil {
		resp := answer.(*kmsg.ShareAcknowledgeResponse)
		err = kerr.ErrorForCode(resp.ErrorCode)
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				codes[p.Partition] = p.ErrorCode
			}
		}
	}
	s.settle(trip, verdicts, codes, err)
}

// fetchRequest names only the partitions that are new in the session or have acknowledgements.
func (s *shareSession) fetchRequest(wanted []int32, verdicts []verdict) *kmsg.ShareFetchRequest {
	req := kmsg.NewPtrShareFetchRequest()
	req.GroupID, req.MemberID, req.ShareSessionEpoch = &s.name, &s.member.id, s.epoch
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 50+s.rng.Int32N(400), 1, []int32{300, 1 << 20, 1 << 20}[s.rng.IntN(3)]
	req.MaxRecords = 1 + s.rng.Int32N(20)
	req.BatchSize, req.ShareAcquireMode = req.MaxRecords, int8(s.rng.IntN(int(s.version)))
	t := kmsg.ShareFetchRequestTopic{TopicID: s.topicID}
	var kept, forgotten []int32
	for p := range int32(s.plan.partitions) {
		row := kmsg.ShareFetchRequestTopicPartition{Partition: p}
		for _, b := range ackBatches(verdicts, p) {
			row.AcknowledgementBatches = append(row.AcknowledgementBatches, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch(b))
		}
		switch want, has := slices.Contains(wanted, p), slices.Contains(s.partitions, p); {
		case row.AcknowledgementBatches != nil || want && !has:
			t.Partitions, kept = append(t.Partitions, row), append(kept, p)
		case want:
			kept = append(kept, p)
		case has:
			forgotten = append(forgotten, p)
		}
	}
	if s.partitions = kept; t.Partitions != nil {
		req.Topics = append(req.Topics, t)
	}
	if forgotten != nil {
		req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: s.topicID, Partitions: forgotten}}
	}
	return req
}

func (s *shareSession) fetch(wanted []int32, verdicts []verdict) {
	req := s.fetchRequest(wanted, verdicts)
	answer, trip, err := s.call(req)
	var rows []kmsg.ShareFetchResponseTopicPartition
	if err == nil {
		resp := answer.(*kmsg.ShareFetchResponse)
		err = kerr.ErrorForCode(resp.ErrorCode)
		for _, t := range resp.Topics {
			rows = append(rows, t.Partitions...)
		}
	} else if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" {
		s.lostFetch(s.partitions...)
	}
	codes := map[int32]int16{}
	for _, row := range rows {
		codes[row.Partition] = row.AcknowledgeErrorCode
	}
	s.settle(trip, verdicts, codes, err)
	acquired := 0
	for _, row := range rows {
		acquired += s.take(trip, row)
		err = cmp.Or(err, kerr.ErrorForCode(row.ErrorCode))
	}
	switch {
	case req.ShareAcquireMode == 1 && acquired > int(req.MaxRecords):
		s.fail("%s acquired %d records with a limit of %d", s.member.id, acquired, req.MaxRecords)
	case acquired > 0:
		s.note([...]queueEvent{eventBatches, eventRecordLimit}[req.ShareAcquireMode])
	case err != nil:
		time.Sleep(100 * time.Millisecond)
	}
}

// survivable are the partition errors of ShareFetch that Java's consumer handles without an
// exception.
var survivable = []int16{0, -1, 3, 6, 9, 56, 74, 75, 78, 100, 103}

// take records the deliveries of a partition, and returns their number.
func (s *shareSession) take(trip *roundTrip, row kmsg.ShareFetchResponseTopicPartition) (n int) {
	fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Topic: topic, Partition: row.Partition},
		&kmsg.FetchResponseTopicPartition{Partition: row.Partition, RecordBatches: row.Records}, decompressor, nil)
	damaged := s.plan.corrupts && row.ErrorCode == kerr.CorruptMessage.Code // as in Fetch, until the repair
	if fetched.Err != nil || !slices.Contains(survivable, row.ErrorCode) && !damaged {
		s.fail("%s cannot fetch partition %d from n%d: error %d, %v", s.member.id, row.Partition, s.node.id, row.ErrorCode, fetched.Err)
	}
	for _, a := range row.AcquiredRecords {
		s.trace.note("%s %s n%d: acquired %v to %d, delivery %d", s.name, s.member.id, s.node.id, position{row.Partition, a.FirstOffset}, a.LastOffset, a.DeliveryCount)
		for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
			d := &delivery{
				position: position{row.Partition, offset}, member: s.member.id, node: s.node.id, count: a.DeliveryCount,
				fetch: trip, deadline: trip.sent.own.Add(lockDuration),
			}
			if i := slices.IndexFunc(fetched.Records, func(r *kgo.Record) bool { return r.Offset == offset }); i >= 0 {
				d.record = fetched.Records[i]
			}
			s.held[d.position] = d
			s.delivered(d)
			n++
		}
	}
	return n
}

var decompressor = kgo.DefaultDecompressor()

// locked reports whether the lock has lasted until m, provided that its session has. Nodes count in
// milliseconds.
func (d *delivery) locked(m moment) bool {
	return m.own.Add(time.Millisecond).Before(d.deadline) && d.epoch() >= 0 && d.epoch() == m.epochs[d.partition]
}

// settle records the result of a request: err of the whole, and the codes of its acknowledgements
// by partition.
func (s *shareSession) settle(trip *roundTrip, verdicts []verdict, codes map[int32]int16, err error) {
	if len(verdicts) > 0 || err != nil {
		s.trace.note("%s %s n%d: epoch %d, %v: %v, %v after %v", s.name, s.member.id, s.node.id, s.epoch, verdicts, codes, err, trip.got.Sub(trip.sent.Time))
	}
	if s.epoch++; err != nil {
		s.reset()
	}
	for _, d := range s.held {
		if d.locked(trip.sent) { // the answer shows that the session was alive
			d.heldUntil = trip.sent.Time
		}
	}
	for _, v := range verdicts {
		code, ok := codes[v.partition]
		if err == nil && !ok {
			s.fail("%s acknowledged %v at n%d, and got no result", s.member.id, v, s.node.id)
		}
		answered := err == nil && code == 0
		switch {
		case code == kerr.InvalidRecordState.Code || code == kerr.InvalidRequest.Code:
			lapsed := func(o verdict) bool { return o.partition == v.partition && !o.locked(trip.got) }
			v.lostLock = !slices.ContainsFunc(verdicts, lapsed) && !s.deposed(v.delivery)
			s.note(eventRefused)
			delete(s.held, v.position)
		case v.as != ackRenew:
			v.ack, v.ackType, v.answered, v.decisive = trip, v.as, answered, answered && v.locked(trip.got)
			s.noteDecision(v.delivery)
			delete(s.held, v.position)
		case answered && v.locked(trip.got):
			v.deadline = trip.sent.own.Add(lockDuration)
		}
	}
}

func (g *queue) noteDecision(d *delivery) {
	if !d.decisive || d.ackType == ackGap {
		return
	}
	g.note([...]queueEvent{ackAccept: eventAccepted, ackRelease: eventReleased, ackReject: eventRejected}[d.ackType])
	if d.ackType == ackRelease && d.count == g.limit {
		g.note(eventExhausted)
	}
	if d.heldUntil.Sub(d.fetch.got.Time) > lockDuration {
		g.note(eventRenewed)
	}
}
