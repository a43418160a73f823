package replica

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// progress computes the high watermark of a partition that this node leads. It is pure: the caller
// holds the mutex and acts on the results.
//
// The high watermark is the lowest durable end in the maximal in-sync set: the committed members
// and those of the outstanding proposal (KIP-497). If the committed members have synced up to 100
// and 90, and a proposed one up to 85, it does not advance beyond 85. So it is correct whichever
// set the controller chooses.
//
// It advances only while the committed members suffice for min.insync.replicas (KIP-966). A replica
// that drops out of a set of that size thus keeps all committed records, and stays eligible to
// lead. Replicas that a reassignment adds are left out of both the count and the required number:
// otherwise a topic with one replica would refuse acks=all while it moves. For the same
// reason, it waits while the metadata have an ELR although the set is large enough. The leader
// then proposes the set, which clears the ELR.
type progress struct {
	local         kafka.BrokerID
	replicas      []kafka.BrokerID // the assigned replicas, in order of preference
	adding        []kafka.BrokerID // the replicas that a reassignment adds
	committed     []kafka.BrokerID // the in-sync set according to the metadata, sorted
	proposed      []kafka.BrokerID // in-sync set of the outstanding proposal, sorted; nil if there is none
	minInsync     int              // min.insync.replicas as configured; see effectiveMinInsync
	unconfirmed   bool             // the metadata have an ELR; see compat.ConfirmedISR
	follows       bool             // this replica is a follower: only the local end matters
	ends          []replicaEnd     // one for each assigned replica, sorted by broker
	highWatermark kafka.Offset

	// The state for deciding which replicas are in sync; see the comment above endMark.
	lagMax     time.Duration
	epochStart kafka.Offset // the log end when this node became leader
	marks      []endMark    // past log ends, oldest first
}

// replicaEnd is the progress of one replica.
type replicaEnd struct {
	broker kafka.BrokerID
	end    kafka.Offset // durable end; NoOffset before the first acknowledgement
	known  kafka.Offset // the highest end in this leader epoch, so that a member that reconnects does not count as lagging

	streamed bool      // the replica has a replication session in this epoch
	since    time.Time // when streamed last changed
}

// assign sets the replicas and the committed in-sync set, and removes replicas that are no longer
// assigned. It keeps references to the slices, but does not modify them. An outstanding proposal
// remains until it is answered.
func (p *progress) assign(replicas, adding, committed []kafka.BrokerID) {
	p.replicas, p.adding, p.committed = replicas, adding, committed
	if !slices.IsSorted(committed) {
		p.committed = slices.Sorted(slices.Values(committed))
	}
	ends := make([]replicaEnd, 0, len(replicas))
	if p.follows {
		ends = make([]replicaEnd, 0, 1)
	}
	for _, b := range replicas {
		if p.follows && b != p.local {
			continue
		}
		e := replicaEnd{broker: b, end: kafka.NoOffset, known: kafka.NoOffset}
		if known := p.replica(b); known != nil {
			e = *known
		}
		ends = append(ends, e)
	}
	slices.SortFunc(ends, func(a, b replicaEnd) int { return cmp.Compare(a.broker, b.broker) })
	p.ends = ends
}

// elect starts a leader epoch, in which acknowledgements and proposals of earlier epochs do not
// count.
func (p *progress) elect() {
	for i := range p.ends {
		if p.ends[i].broker != p.local {
			p.ends[i].end = kafka.NoOffset
		}
	}
	p.proposed = nil
}

// durable records a replica's durable end. Within an epoch the end only grows, so late messages
// have no effect.
func (p *progress) durable(broker kafka.BrokerID, end kafka.Offset) {
	if r := p.replica(broker); r != nil {
		r.end = max(r.end, end)
		r.known = max(r.known, r.end)
	}
}

// reset replaces a replica's durable end, even with a lower offset, after the replica has truncated
// its log or follows again.
func (p *progress) reset(broker kafka.BrokerID, end kafka.Offset) {
	if r := p.replica(broker); r != nil {
		r.end = end
	}
}

// advance moves the high watermark as far as the members allow, and reports whether it moved. The
// high watermark never moves backwards: a member that joins with a lower end does not undo earlier
// commits.
func (p *progress) advance() bool {
	if p.underMinInsync() || p.unconfirmed {
		return false
	}
	to := kafka.NoOffset
	for i, first := 0, true; i < len(p.ends); i++ {
		if !p.inMaximalISR(p.ends[i].broker) {
			continue
		}
		if first || p.ends[i].end < to {
			to = p.ends[i].end
		}
		first = false
	}
	if to <= p.highWatermark {
		return false
	}
	p.highWatermark = to
	return true
}

// underMinInsync reports whether the ISR, without replicas that a reassignment adds, is too small.
func (p *progress) underMinInsync() bool { return p.settled() < p.effectiveMinInsync() }

// settled returns the number of committed in-sync replicas without those that a reassignment adds.
func (p *progress) settled() int {
	n := len(p.committed)
	for _, b := range p.adding {
		if p.inISR(b) {
			n--
		}
	}
	return n
}

// effectiveMinInsync is min.insync.replicas, but at most the number of replicas: a topic with one
// replica can be written although the cluster's default is two, as in Kafka.
func (p *progress) effectiveMinInsync() int {
	return max(1, min(p.minInsync, len(p.replicas)-len(p.adding)))
}

// inISR reports whether a replica is in the committed in-sync set.
func (p *progress) inISR(b kafka.BrokerID) bool {
	_, in := slices.BinarySearch(p.committed, b)
	return in
}

func (p *progress) inMaximalISR(b kafka.BrokerID) bool {
	if p.inISR(b) {
		return true
	}
	_, in := slices.BinarySearch(p.proposed, b)
	return in
}

func (p *progress) endOf(b kafka.BrokerID) kafka.Offset {
	if r := p.replica(b); r != nil {
		return r.end
	}
	return kafka.NoOffset
}

func (p *progress) replica(b kafka.BrokerID) *replicaEnd {
	for i := range p.ends {
		if p.ends[i].broker == b {
			return &p.ends[i]
		}
	}
	return nil
}

// progress also decides which replicas belong to the in-sync set. The logic is pure: the caller
// holds the mutex, passes the time and proposes the result.
//
// Lag is measured in time, not in records. A replica is in sync if it has everything that the log
// had lagMax ago. Suppose that lagMax is 10 s, and the log ended at 5000 ten seconds ago and ends
// at 9000 now. A replica at 6000 is in sync, and one at 4000 is not. A limit in records would drop
// healthy replicas after every burst. To know past log ends, checkLag runs several times per lagMax
// and records each in an endMark.
//
// Only what the leader has synced counts. If all disks need 11 s for a burst, the followers hold
// nobody up, and removing them would fail the waiting requests after their append.

// endMark is the log end at a point in time.
type endMark struct {
	at     time.Time
	end    kafka.Offset
	synced kafka.Offset // the part that the leader had synced
}

// begin forgets the past log ends for a new leader epoch. Members of the in-sync set have lagMax
// from now to start following.
func (p *progress) begin(now time.Time, end kafka.Offset) {
	p.epochStart = end
	p.marks = append(p.marks[:0], endMark{at: now, end: end, synced: end})
	for i := range p.ends {
		r := &p.ends[i]
		r.streamed, r.since, r.known = false, now, kafka.NoOffset
	}
}

// checkLag records the current log end and the leader's durable end, and drops past ones that are
// no longer needed.
func (p *progress) checkLag(now time.Time, end, durable kafka.Offset) {
	synced := min(max(durable, p.epochStart), end)
	if n := len(p.marks); n == 0 || p.marks[n-1].end != end || p.marks[n-1].synced != synced {
		p.marks = append(p.marks, endMark{at: now, end: end, synced: synced})
	}
	keepLonger := max(0, stallTime-p.lagMax) // a Stall needs an old mark, too
	if i := p.markBefore(now.Add(-keepLonger)); i > 0 {
		p.marks = slices.Delete(p.marks, 0, i)
	}
}

// completeAt reports whether all replicas follow, are in sync, and have everything up to the log
// end, so that time alone changes nothing.
func (p *progress) completeAt(end kafka.Offset) bool {
	if len(p.committed) != len(p.ends) || len(p.marks) != 1 || p.marks[0].end != end {
		return false
	}
	for i := range p.ends {
		r := &p.ends[i]
		if r.end < end || r.broker != p.local && !r.streamed || !p.inISR(r.broker) {
			return false
		}
	}
	return true
}

// markBefore returns the index of the last recorded log end that is at least lagMax old, or -1.
func (p *progress) markBefore(now time.Time) int {
	for i, m := range slices.Backward(p.marks) {
		if now.Sub(m.at) >= p.lagMax {
			return i
		}
	}
	return -1
}

// streams records that a session of a replica started or ended.
func (p *progress) streams(b kafka.BrokerID, streamed bool, now time.Time) {
	if r := p.replica(b); r != nil && r.streamed != streamed {
		r.streamed, r.since = streamed, now
	}
}

// lagging explains why a replica has not caught up; "" if it has.
func (p *progress) lagging(b kafka.BrokerID, now time.Time) string {
	r := p.replica(b)
	switch {
	case b == p.local:
		return ""
	case r == nil:
		return fmt.Sprintf("broker %d is not a replica", b)
	case !r.streamed && now.Sub(r.since) >= p.lagMax:
		return fmt.Sprintf("broker %d has not followed for %v", b, now.Sub(r.since).Round(time.Millisecond))
	}
	if i := p.markBefore(now); i >= 0 && r.known < p.marks[i].synced {
		return fmt.Sprintf("broker %d has synced up to offset %d, but the log ended at %d more than %v ago",
			b, r.known, p.marks[i].synced, p.lagMax)
	}
	return ""
}

// admissible reports whether a replica may join the in-sync set: it follows, does not lag, and has
// reached both the high watermark and the start of this leader epoch.
func (p *progress) admissible(b kafka.BrokerID, now time.Time) bool {
	r := p.replica(b)
	return r != nil && r.streamed && r.end >= p.highWatermark && r.end >= p.epochStart && p.lagging(b, now) == ""
}

// wanted returns the in-sync set to propose, sorted, and the reason; nil if there is no need.
// The function other reports whether the controller would accept a broker.
func (p *progress) wanted(now time.Time, other func(kafka.BrokerID) bool) (isr []kafka.BrokerID, reason string) {
	for _, b := range p.committed {
		if why := p.lagging(b, now); why != "" {
			reason = why
			continue
		}
		isr = append(isr, b)
	}
	for i := range p.ends {
		b := p.ends[i].broker
		if !p.inISR(b) && p.admissible(b, now) && other(b) {
			isr = append(isr, b)
			if reason == "" {
				reason = fmt.Sprintf("broker %d has caught up at offset %d", b, p.ends[i].end)
			}
		}
	}
	slices.Sort(isr)
	switch {
	case !slices.Equal(isr, p.committed):
		return isr, reason
	case p.unconfirmed && !p.underMinInsync():
		return isr, "the leader goes on without the other replicas"
	}
	return nil, ""
}
