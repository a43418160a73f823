package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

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

// leaderEpoch returns the epoch in which the node believes that it is the leader, or -1. Successful
// responses do not name it.
func (n *node) leaderEpoch(id kafka.TopicPartition) kafka.LeaderEpoch {
	inc := n.running()
	if inc == nil || n.image() == nil || n.running() != inc {
		return kafka.NoLeaderEpoch
	}
	if p, err := inc.broker.Parts().Replicas.Partition(id); err == nil {
		if _, epoch, led := p.Leader(); led {
			return epoch
		}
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

// queueEvent is a kind of event that must occur in every run. Otherwise the checks would pass
// without testing anything.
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

// exercised returns an error that names a queueEvent which has not occurred in some group.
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

// follows reports whether delivery d certainly happened after the request r was answered, so that
// its leader must have known all state that was durable by then.
func (d *delivery) follows(r *roundTrip) bool {
	other := r.epoch(d.partition)
	return other >= 0 && d.epoch() > other || !d.fetch.sent.Before(r.got.Time)
}

// holds reports whether d's member still held its lock when the same leader made the delivery e.
func (d *delivery) holds(e *delivery) bool {
	if d.epoch() != e.epoch() || !e.fetch.got.Before(d.heldUntil) {
		return false
	}
	// Rule out that e happened before d, and only its response was late.
	return e.fetch.sent.After(d.fetch.got.Time) || e.heldUntil.After(d.fetch.got.Time)
}

// checkDeliveries compares the deliveries of each record with each other.
func (g *queue) checkDeliveries() {
	g.trace.note("%s: %v; unanswered fetches: %v", g.name, g.events, g.unanswered)
	for _, p := range slices.SortedFunc(maps.Keys(g.deliveries), position.compare) {
		for _, d := range g.deliveries[p] {
			if d.count < 1 || d.count > g.limit {
				g.fail("%s has the delivery limit %d, but made %s", g.name, g.limit, g.describe(d))
			}
			if d.lostLock {
				g.fail("invariant 37: %s refused an acknowledgement before the end of the lock of %s", g.name, g.describe(d))
			}
			if g.timed && d.record != nil && d.fetch.got.latest.Before(notBefore(d.record)) {
				g.fail("invariant 39: %s made %s, %v before its time", g.name, g.describe(d), notBefore(d.record).Sub(d.fetch.got.latest))
			}
			for _, e := range g.deliveries[p] {
				if e != d {
					g.checkPair(d, e)
				}
			}
		}
	}
}

func (g *queue) checkPair(d, e *delivery) {
	if d.answered && d.finishes() && e.follows(d.ack) {
		g.fail("invariant 36: %s delivered a finished record: %s after %s", g.name, g.describe(e), g.describe(d))
	}
	if d.holds(e) {
		g.fail("invariant 37: %s delivered a locked record: %s during %s", g.name, g.describe(e), g.describe(d))
	}
	if !d.decisive || d.ackType != ackRelease {
		return
	}
	if e.follows(d.ack) && e.count <= d.count {
		g.fail("invariant 36: %s forgot a release: %s after %s", g.name, g.describe(e), g.describe(d))
	}
	delay := min(g.backoff<<(d.count-1), backoffMax)
	if e.epoch() >= d.epoch() && e.count > d.count && delay > 0 && e.fetch.got.latest.Sub(d.ack.sent.Time) < delay-time.Millisecond {
		g.fail("invariant 39: %s did not back off for %v: %s after %s", g.name, delay, g.describe(e), g.describe(d))
	}
}

// checkRecords compares the deliveries with the topic below ends, and with the dead letters.
func (q *queues) checkRecords(ends kadm.ListedOffsets) {
	all := q.readRecords(topic, q.plan.partitions, kgo.ReadUncommitted())
	committed := q.readRecords(topic, q.plan.partitions, kgo.ReadCommitted())
	written := q.readRecords(letterTopic, letterPartitions, kgo.ReadCommitted())
	if all == nil || committed == nil || written == nil {
		return
	}
	for _, g := range q.groups {
		logs := all
		if g.committed {
			logs = committed
		}
		letters, records := g.ownLetters(slices.Concat(written...)), map[position]*kgo.Record{}
		for _, log := range logs {
			last := map[string]position{} // by key
			for _, r := range log {
				p := position{r.Partition, r.Offset}
				if records[p] = r; r.Offset >= ends[topic][r.Partition].Offset {
					continue
				}
				g.checkFinished(p, letters[p] != nil)
				if before, ok := last[string(r.Key)]; ok && g.ordered && r.Key != nil {
					g.checkOrder(before, p, letters[before] != nil)
				}
				last[string(r.Key)] = p
			}
		}
		g.checkContents(records)
		for _, p := range slices.SortedFunc(maps.Keys(letters), position.compare) {
			g.checkLetter(p, letters[p], records[p])
		}
	}
}

const letterHeader = "__dlq.errors."

// ownLetters returns the group's last dead letter of each record.
func (g *queue) ownLetters(all []*kgo.Record) map[position]*kgo.Record {
	letters := map[position]*kgo.Record{}
	for _, r := range all {
		var p position
		if _, err := fmt.Sscan(headerOf(r, letterHeader+"partition")+" "+headerOf(r, letterHeader+"offset"), &p.partition, &p.offset); err != nil {
			g.fail("invariant 35: a dead letter has the headers %s: %v", r.Headers, err)
		} else if headerOf(r, letterHeader+"group") == g.name {
			letters[p] = r
		}
	}
	return letters
}

// sentAs reports whether an acknowledgement of this type may have taken effect.
func (g *queue) sentAs(p position, as ackType) bool {
	return slices.ContainsFunc(g.deliveries[p], func(d *delivery) bool { return d.ack != nil && d.ackType == as })
}

// mayBeExhausted reports whether a record can have reached the delivery limit, with deliveries in
// responses that were lost.
func (g *queue) mayBeExhausted(p position) bool {
	return len(g.deliveries[p])+g.unanswered[p.partition] >= int(g.limit)
}

func (g *queue) checkFinished(p position, hasLetter bool) {
	if hasLetter || g.sentAs(p, ackAccept) || !g.letters && (g.sentAs(p, ackReject) || g.mayBeExhausted(p)) {
		return
	}
	last := "no delivery"
	if all := g.deliveries[p]; len(all) > 0 {
		last = g.describe(all[len(all)-1])
	}
	g.fail("invariant 35: %s lost %v, which was not accepted and has no dead letter, after %s", g.name, p, last)
}

// checkOrder checks two successive records of a key.
func (g *queue) checkOrder(first, second position, hasLetter bool) {
	for _, e := range g.deliveries[second] {
		finished := hasLetter || !g.letters && g.mayBeExhausted(first)
		for _, d := range g.deliveries[first] {
			finished = finished || d.finishes() && d.ack.sent.Before(e.fetch.got.Time)
			if d.follows(e.fetch) || d.epoch() == e.epoch() && d.heldUntil.After(e.fetch.got.Time) {
				g.fail("invariant 38: in %s, %s overtook %s", g.name, g.describe(e), g.describe(d))
			}
		}
		if !finished {
			g.fail("invariant 38: in %s, %s overtook %v, which no member had finished", g.name, g.describe(e), first)
		}
	}
}

func sameRecord(a, b *kgo.Record) bool {
	return a != nil && b != nil && bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
}

// checkContents compares the deliveries with the records of the group's isolation level.
func (g *queue) checkContents(records map[position]*kgo.Record) {
	for _, p := range slices.SortedFunc(maps.Keys(g.deliveries), position.compare) {
		for _, d := range g.deliveries[p] {
			switch r := records[p]; {
			case r == nil && d.record == nil:
			case r == nil && g.committed:
				g.fail("invariant 12: %s made %s, which belongs to no committed transaction", g.name, g.describe(d))
			case !sameRecord(r, d.record):
				g.fail("invariant 2: %s made %s without the record that the log has", g.name, g.describe(d))
			}
		}
	}
}

// checkLetter checks that a dead letter is justified: its record was rejected or reached the
// delivery limit, and was never accepted.
func (g *queue) checkLetter(p position, letter, record *kgo.Record) {
	switch count := headerOf(letter, letterHeader+"delivery.count"); {
	case record == nil || !g.letters:
		g.fail("invariant 35: %s has a dead letter for %v, which can have none", g.name, p)
	case g.copies && !sameRecord(letter, record):
		g.fail("invariant 35: the dead letter of %s for %v has the value %q, want %q", g.name, p, letter.Value, record.Value)
	case !g.sentAs(p, ackReject) && (count != fmt.Sprint(g.limit) || !g.mayBeExhausted(p)):
		g.fail("invariant 35: %s gave up %v after %s of %d deliveries, of which members saw %d", g.name, p, count, g.limit, len(g.deliveries[p]))
	}
	for _, d := range g.deliveries[p] {
		if d.decisive && d.ackType == ackAccept {
			g.fail("invariant 36: %s has a dead letter after %s", g.name, g.describe(d))
		}
	}
}

// idleQueue is a share group without members. It alone keeps the records of the main topic, which
// expire within seconds.
const idleQueue = "idle"

func (q *queues) holdRetention() bool {
	return q.resetIdle(nil) && q.configure(kmsg.ConfigResourceTypeTopic, topic, map[string]any{"retention.ms": 4000})
}

// resetIdle moves idleQueue to the listed offsets, or to 0.
func (q *queues) resetIdle(to kadm.ListedOffsets) bool {
	offsets := kadm.Offsets{}
	for p := range int32(q.plan.partitions) {
		offsets.Add(kadm.Offset{Topic: topic, Partition: p, At: to[topic][p].Offset})
	}
	return q.await(convergeLimit, "reset "+idleQueue, func() error {
		client := q.cluster.client() // franz-go keeps a former coordinator for this request
		defer client.Close()
		altered, err := kadm.NewClient(client).AlterShareGroupOffsets(context.Background(), idleQueue, offsets)
		return cmp.Or(err, altered.Error())
	})
}

// checkRetention checks that retention deleted no record early, and that records are deleted once
// all groups have finished them.
func (q *queues) checkRetention(ends kadm.ListedOffsets) {
	starts := func(want func(start, end int64) bool) error {
		listed, err := kadm.NewClient(q.admin).ListStartOffsets(context.Background(), topic)
		for p := range int32(q.plan.partitions) {
			if start := listed[topic][p].Offset; err == nil && !want(start, ends[topic][p].Offset) {
				err = fmt.Errorf("the log starts at %v", position{p, start})
			}
		}
		return cmp.Or(err, listed.Error())
	}
	kept := func() error { return starts(func(start, _ int64) bool { return start == 0 }) }
	expired := func() error { return starts(func(start, end int64) bool { return start > 0 || end == 0 }) }
	if q.await(convergeLimit, "invariant 35: retention has deleted unfinished records", kept) && q.resetIdle(ends) {
		q.await(drainLimit, "retention keeps finished records", expired)
	}
}
