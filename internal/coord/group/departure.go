package group

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// A group without members may be a nightly job that has finished, or an application that is down.
// The difference is in how its last member went, so the coordinator stores that if it was a
// failure.
//
// A consumer that dies lets its session expire. One that hangs is harder to tell: its client leaves
// the group after max.poll.interval.ms, which is the member's rebalance timeout, with the same
// request as on closing. Only the classic Java client gives a reason. Suppose that the timeout is
// five minutes, and the member leaves at 12:05. It has hung if it joined before 12:00, its offsets
// have not moved since, and a record was waiting for it. Without that record, it is a job that has
// waited for more work, and given up.

// Departure says how the last member of a group has failed. The zero value means that it has not.
type Departure struct {
	Cause DepartureCause
	Time  time.Time
	// WaitedSince is set if the cause is inferred. It then holds only if an unread record is older
	// than this. The coordinator cannot tell by itself, because it reads no records: what it takes
	// for one may be a transaction marker, or on a node that it has not asked yet.
	WaitedSince time.Time
}

// DepartureCause is the kind of a Departure. The numbers are stored in the log.
type DepartureCause int8

// The causes of a departure.
const (
	Finished DepartureCause = iota // the member has closed, or an administrator has removed it
	Expired                        // its session has expired
	Hung                           // it has exceeded its rebalance timeout
)

const (
	// departureKind is the kind of a Departure's record; see format-consumer-offsets.md. It needs
	// compat.Departures.
	departureKind = 10_010
	// commitDelay is how long after its last poll a consumer may still commit. librdkafka does so
	// in the background, every 5 s by default.
	commitDelay = 10 * time.Second
	// pollTimeoutReason is part of the reason (KIP-800) of a Java consumer that hangs.
	pollTimeoutReason = "poll timeout has expired"
)

// departing notes how a group loses its last members. Call it before the members are removed and
// before the history gets why, whose member is one of them.
func (m *Machine) departing(tx *coordinator.Tx, group string, members int, why Rebalance) {
	if !m.hasMembers(group, members) {
		return
	}
	d := m.departureOf(tx.Now, group, why)
	if d.Cause == Finished {
		m.forgetDeparture(tx, group)
		return
	}
	put(&m.departures, m.ledger.touch(group).id, d)
	if m.limits().Departures {
		tx.Append(d.record(group))
	}
}

// hasMembers reports whether a group has exactly n members, in constant time.
func (m *Machine) hasMembers(group string, n int) bool {
	if g := m.classics[group]; g != nil {
		return len(g.members) == n
	}
	return len(m.groups[group].base().order) == n
}

func (m *Machine) departureOf(now time.Time, group string, why Rebalance) Departure {
	switch {
	case why.Cause == causeExpired:
		return Departure{Cause: Expired, Time: now}
	case why.Cause == causeRemoved:
		return Departure{}
	case why.Cause != causeLeft, strings.Contains(why.Reason, pollTimeoutReason):
		// Apart from a leave, the coordinator removes a member that does not do what it must.
		return Departure{Cause: Hung, Time: now}
	}
	timeout, partitions := m.workOf(group, why.Member)
	delay := min(commitDelay, timeout/2)
	if timeout <= 0 || !m.stalledSince(now.Add(delay-timeout), group, why.Member, partitions) {
		return Departure{}
	}
	return Departure{Cause: Hung, Time: now, WaitedSince: now.Add(-delay)}
}

// workOf returns a member's rebalance timeout and partitions. A share consumer has no such timeout.
func (m *Machine) workOf(group, member string) (timeout time.Duration, partitions []kafka.TopicPartition) {
	switch g := m.groupOf(group).(type) {
	case *classic:
		return millis(g.byID[member].rebalanceTimeout), m.assignedTo(g.byID[member])
	case *consumerGroup:
		return millis(g.members[member].rebalanceTimeout), g.members[member].mayOwn()
	case *streamsGroup:
		topics := m.topics()
		for name, numbers := range g.view(m, time.Time{}).Members[0].Partitions { // map order does not matter here
			id, _ := topics.ID(name)
			for _, p := range numbers {
				partitions = append(partitions, kafka.TopicPartition{Topic: id, Partition: p})
			}
		}
		return millis(g.members[member].rebalanceTimeout), partitions
	}
	return 0, nil
}

// stalledSince reports whether a member has had records to process, and has not advanced since a
// time. A member that has joined under another coordinator counts as having joined long ago.
func (m *Machine) stalledSince(since time.Time, group, member string, partitions []kafka.TopicPartition) bool {
	joined := func(r Rebalance) bool { return r.Member == member && r.Time.After(since) }
	if slices.ContainsFunc(m.history.groups[group], joined) || m.paused != nil && m.paused(group) {
		return false
	}
	topics, hasRecord := m.topics(), m.limits().HasRecord
	waiting := false
	for _, tp := range partitions {
		name, _ := topics.ByID(tp.Topic)
		c := m.offset(group, name, tp.Partition)
		if c == nil {
			continue
		}
		if c.moved().After(since) {
			return false
		}
		waiting = waiting || c.offset < kafka.NoOffset || hasRecord != nil && hasRecord(tp, c.offset)
	}
	return waiting
}

// departure returns how a group has lost its last member, while it has none.
func (m *Machine) departure(v *View) Departure {
	if len(v.Members) > 0 {
		return Departure{}
	}
	return m.departures[v.Group]
}

func (m *Machine) forgetDeparture(tx *coordinator.Tx, group string) {
	if _, known := m.departures[group]; !known {
		return
	}
	delete(m.departures, group)
	if m.limits().Departures {
		tx.Append(tombstone(departureKind, group))
	}
}

// loadDepartures removes the records that an interrupted deletion of a group has left.
func (m *Machine) loadDepartures(tx *coordinator.Tx) {
	for _, id := range slices.Sorted(maps.Keys(m.departures)) {
		if m.groupOf(id) == nil {
			m.forgetDeparture(tx, id)
		}
	}
}

func (d Departure) record(group string) coordinator.Record {
	waitedSince := int64(-1)
	if !d.WaitedSince.IsZero() {
		waitedSince = d.WaitedSince.UnixMilli()
	}
	v := kbin.AppendInt8(value(), int8(d.Cause))
	v = kbin.AppendInt64(v, d.Time.UnixMilli())
	v = kbin.AppendInt64(v, waitedSince)
	return coordinator.Record{Key: kindKey(departureKind, group), Value: noTags(v)}
}

func (m *Machine) replayDeparture(rec coordinator.Replayed) error {
	key := fieldsOf(rec.Key[2:])
	id := key.String()
	if err := key.done(); err != nil {
		return fmt.Errorf("key of kind %d: %w", departureKind, err)
	}
	if rec.Value == nil {
		delete(m.departures, id)
		return nil
	}
	f := valueOf(rec.Value)
	d := Departure{Cause: DepartureCause(f.Int8()), Time: time.UnixMilli(f.Int64())}
	if waitedSince := f.Int64(); waitedSince >= 0 {
		d.WaitedSince = time.UnixMilli(waitedSince)
	}
	if !f.end(nil) {
		return fmt.Errorf("departure of the last member of group %s: %w", id, f.done())
	}
	put(&m.departures, id, d)
	return nil
}
