package replica

import (
	"cmp"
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
// otherwise a topic with one replica would refuse acks=all while it moves.
type progress struct {
	local         kafka.BrokerID
	replicas      []kafka.BrokerID // assigned, in order of preference
	adding        []kafka.BrokerID // the replicas that a reassignment adds
	committed     []kafka.BrokerID // in-sync set of the metadata, sorted
	proposed      []kafka.BrokerID // in-sync set of the outstanding proposal, sorted; nil if there is none
	minInsync     int              // as configured
	follows       bool             // this replica is a follower: only the local end matters
	ends          []replicaEnd     // one for each assigned replica, sorted by broker
	highWatermark kafka.Offset

	// For the in-sync set; see isr.go.
	lagMax     time.Duration
	epochStart kafka.Offset // the log end when this node became leader
	marks      []endMark    // ascending
}

// replicaEnd is the progress of one replica.
type replicaEnd struct {
	broker kafka.BrokerID
	end    kafka.Offset // durable end; NoOffset before the first acknowledgement
	known  kafka.Offset // the highest end in this leader epoch: a member that follows again does not count as lagging

	streamed bool      // the replica follows in this epoch
	since    time.Time // when streamed last changed
	caughtUp time.Time // when the replica last had all records, as of the last checkLag
}

// assign sets the replicas and the committed in-sync set, and removes replicas that are no longer
// assigned. It retains the slices without modifying them. An outstanding proposal remains until it
// is answered.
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
	if p.underMinInsync() {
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

// underMinInsync reports whether the committed in-sync set is too small to commit records.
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
