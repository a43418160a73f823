package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// follows reports whether the node that made the delivery had to know of all that was durable when
// a node answered r.
func (d *delivery) follows(r *roundTrip) bool {
	other := r.epoch(d.partition)
	return other >= 0 && d.epoch() > other || !d.fetch.sent.Before(r.got.Time)
}

// holds reports whether the member of d had its lock when the same leader's delivery e arrived.
func (d *delivery) holds(e *delivery) bool {
	if d.epoch() != e.epoch() || !e.fetch.got.Before(d.heldUntil) {
		return false
	}
	// Otherwise e may be older than d, with a late response.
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

// checkLetter checks that a dead letter has a reason.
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

// checkRetention checks that no record was deleted, and that records are deleted once all groups
// have finished them.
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
