package sim

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
)

// queue is a share group: its options, and what its members have seen.
type queue struct {
	*queues
	name                      string
	ordered, timed, committed bool
	letters, copies           bool
	limit                     int16
	window                    int
	backoff                   time.Duration

	book       sync.Mutex               // guards the maps while members run
	deliveries map[position][]*delivery // in the order of arrival
	unanswered map[int32]int            // fetches that may have acquired records, by partition
	events     map[queueEvent]int
}

// position is an offset of the main topic.
type position struct {
	partition int32
	offset    int64
}

func (p position) String() string { return fmt.Sprintf("%s-%d@%d", topic, p.partition, p.offset) }

func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.partition, o.partition), cmp.Compare(p.offset, o.offset))
}

// ackType is the type of an acknowledgement, with its number in the protocol.
type ackType int8

const (
	ackGap ackType = iota
	ackAccept
	ackRelease
	ackReject
	ackRenew
)

func (t ackType) String() string {
	return [...]string{"gap", "accept", "release", "reject", "renew"}[t]
}

// moment is the state of a node when a member sends a request to it, or gets the response.
type moment struct {
	time.Time
	latest time.Time           // of all nodes' clocks
	own    time.Time           // on the node's clock
	epochs []kafka.LeaderEpoch // by partition; -1 where the node does not lead
}

func (q *queues) moment(n *node) moment {
	m := moment{Time: time.Now(), own: n.clock.Now()}
	for _, other := range q.nodes {
		if now := other.clock.Now(); now.After(m.latest) {
			m.latest = now
		}
	}
	for p := range int32(q.plan.partitions) {
		m.epochs = append(m.epochs, n.leaderEpoch(kafka.TopicPartition{Topic: q.topicID, Partition: p}))
	}
	return m
}

// leaderEpoch returns the epoch in which the node takes itself for the leader, or -1. Successful
// responses do not name it.
func (n *node) leaderEpoch(id kafka.TopicPartition) kafka.LeaderEpoch {
	if inc := n.running(); inc != nil && n.image() != nil && n.running() == inc {
		return inc.broker.LeaderEpoch(id)
	}
	return kafka.NoLeaderEpoch
}

// roundTrip bounds the time at which a node has acted on a request.
type roundTrip struct{ sent, got moment }

// epoch returns the leader epoch in which the node has acted, or -1 if that is unknown.
func (r *roundTrip) epoch(partition int32) kafka.LeaderEpoch {
	if e := r.sent.epochs[partition]; e == r.got.epochs[partition] {
		return e
	}
	return -1
}

// delivery is a record that a member has acquired. Only its session changes it.
type delivery struct {
	position
	record *kgo.Record // nil for a marker
	member string
	node   int
	count  int16
	fetch  *roundTrip
	// deadline is the earliest end of the lock, on the node's clock; zero after the session.
	deadline time.Time
	// heldUntil is the last time at which the member is known to have had the lock.
	heldUntil time.Time

	ack      *roundTrip // of the acknowledgement other than a renewal; nil without one, or if it was refused
	ackType  ackType
	answered bool // with success, which a record that is finished already gets too
	decisive bool // answered while the member had the lock
	lostLock bool // refused although the member had all locks of the acknowledgement
}

func (d *delivery) epoch() kafka.LeaderEpoch { return d.fetch.epoch(d.partition) }

// deposed reports whether the leader epoch of a delivery has ended, which its node may not know.
func (q *queues) deposed(d *delivery) bool {
	image := q.newest()
	return image == nil || image.Topic(topic).Partitions.At(d.partition).LeaderEpoch != d.epoch()
}

// finishes reports whether the member may have finished the record.
func (d *delivery) finishes() bool { return d.ack != nil && d.ackType != ackRelease }

func (g *queue) describe(d *delivery) string {
	at := func(t moment) float64 { return t.Sub(g.trace.began).Seconds() }
	text := fmt.Sprintf("delivery %d of %v to %s by n%d in leader epoch %d at %.6f", d.count, d.position, d.member, d.node, d.epoch(), at(d.fetch.got))
	if d.ack != nil {
		text += fmt.Sprintf(" (%v from %.6f to %.6f, answered: %v)", d.ackType, at(d.ack.sent), at(d.ack.got), d.answered)
	}
	return text
}

// queueEvent is something that every run must contain, so that the checks have a subject.
type queueEvent string

const (
	eventAccepted    queueEvent = "accepted record"
	eventReleased    queueEvent = "released record"
	eventRejected    queueEvent = "rejected record"
	eventRenewed     queueEvent = "record that was held beyond its first lock"
	eventRefused     queueEvent = "refused acknowledgement"
	eventVanished    queueEvent = "member that vanished with records"
	eventExhausted   queueEvent = "release at the delivery limit"
	eventRedelivered queueEvent = "second delivery"
	eventBatches     queueEvent = "delivery in the mode for batches"
	eventRecordLimit queueEvent = "delivery in the mode with a record limit"
	eventTimed       queueEvent = "record that was produced before its time"
	eventCommitted   queueEvent = "committed transaction"
	eventAborted     queueEvent = "aborted transaction"
)

func (g *queue) note(e queueEvent) {
	g.book.Lock()
	defer g.book.Unlock()
	g.events[e]++
}

func (g *queue) count(e queueEvent) int {
	g.book.Lock()
	defer g.book.Unlock()
	return g.events[e]
}

// exercised names an event that a group has not had yet.
func (q *queues) exercised() error {
	for _, g := range q.groups {
		for _, e := range []queueEvent{
			eventAccepted, eventReleased, eventRejected, eventRenewed, eventRefused, eventVanished, eventExhausted,
			eventRedelivered, eventBatches, eventRecordLimit, eventTimed, eventCommitted, eventAborted,
		} {
			if g.count(e) == 0 && (e != eventExhausted || g.letters) {
				return fmt.Errorf("%s has had no %s", g.name, e)
			}
		}
	}
	return nil
}

func (g *queue) delivered(d *delivery) {
	g.book.Lock()
	defer g.book.Unlock()
	g.deliveries[d.position] = append(g.deliveries[d.position], d)
	if d.count > 1 {
		g.events[eventRedelivered]++
	}
	if d.record != nil && notBefore(d.record).After(d.record.Timestamp.Add(time.Second)) {
		g.events[eventTimed]++
	}
}

func (g *queue) lostFetch(partitions ...int32) {
	g.book.Lock()
	defer g.book.Unlock()
	for _, p := range partitions {
		g.unanswered[p]++
	}
}
