package replica

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/storage/log"
)

// Status describes a partition for operators.
type Status struct {
	Leads         bool // this node leads, and the start of LeaderEpoch is durable
	Follows       bool // this node follows Leader
	Leader        kafka.BrokerID
	LeaderEpoch   kafka.LeaderEpoch
	LogStart      kafka.Offset // see Partition.LogStart
	LogEnd        kafka.Offset
	Durable       kafka.Offset // the end of the records that are on this node's disk
	HighWatermark kafka.Offset
	LeaseValid    bool // the lease is valid; see Options.Lease
	Vouched       bool // see Partition.Vouched
	Damaged       []log.Damage
	// KeepsAll means that the topic's configuration has keys unknown to this release, so nothing is
	// deleted or compacted.
	KeepsAll bool
	Expired  Expired
	// Continues describes what the partition is waiting for before its log can continue after its
	// records in the bucket, and accept new ones; "" if it is not waiting.
	Continues string
	// ContinueFailure is why the last attempt to continue after the records in the bucket failed.
	// The text may name the bucket.
	ContinueFailure string

	// The remaining fields are set only on the leader.
	ISR       []kafka.BrokerID // the in-sync set as this node has applied it, sorted
	Proposal  *ProposalStatus  // nil if none is outstanding
	Followers []FollowerStatus // all other replicas, sorted
	// Waiting explains why the high watermark is below the log end; "" if it is not.
	Waiting string
}

// ProposalStatus is a change of the in-sync set on which the controller has not decided, as far as
// this node knows.
type ProposalStatus struct {
	ISR    []kafka.BrokerID
	Reason string
}

// FollowerStatus is a leader's view of another replica.
type FollowerStatus struct {
	Broker    kafka.BrokerID
	InSync    bool
	Connected bool         // the replica follows in the leader's epoch
	Since     time.Time    // when Connected last changed
	Durable   kafka.Offset // the end that the follower has acknowledged in this epoch; NoOffset if none
	// Lagging explains why the follower cannot be in the in-sync set; "" if it can.
	Lagging string
}

// Status returns the current status.
func (p *Partition) Status() Status {
	damaged := p.disk.Damaged()
	now, valid := p.node.clock.Now(), p.node.leased()
	var expired Expired
	if e := p.expired.Load(); e != nil {
		expired = *e
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	o, pr := p.offsetsLocked(), &p.mu.progress
	s := Status{
		Leads: p.mu.role.leads(), Follows: p.mu.role == roleFollowing, Leader: p.mu.leaderID,
		LeaderEpoch: o.LeaderEpoch,
		LogStart:    o.LogStart, LogEnd: o.LogEnd, Durable: p.disk.DurableEnd(), HighWatermark: o.HighWatermark,
		LeaseValid: valid, Vouched: p.vouchedLocked(), Damaged: damaged, KeepsAll: p.Config().KeepsAll, Expired: expired,
	}
	if e := p.mu.tierEnd; e != nil {
		s.Continues = fmt.Sprintf("broker %d continues this log at offset %d, "+
			"the end of what is in remote storage, once it has read the state of the producers there",
			p.node.broker, e.tier.End)
		if e.failed != nil {
			s.ContinueFailure = e.failed.Error()
		}
	}
	if !s.Leads {
		return s
	}
	s.ISR = append(s.ISR, pr.committed...)
	if p.mu.proposal != nil {
		s.Proposal = &ProposalStatus{ISR: append([]kafka.BrokerID(nil), pr.proposed...), Reason: p.mu.proposal.command.Reason}
	}
	for _, e := range pr.ends {
		if e.broker == p.node.broker {
			continue
		}
		s.Followers = append(s.Followers, FollowerStatus{Broker: e.broker, InSync: pr.inISR(e.broker), Connected: e.streamed, Since: e.since, Durable: e.end,
			Lagging: pr.lagging(e.broker, now)})
	}
	s.Waiting = pr.waiting(o.LogEnd)
	return s
}

// waiting explains why the high watermark is below logEnd; "" if it is not.
func (p *progress) waiting(logEnd kafka.Offset) string {
	if p.highWatermark >= logEnd {
		return ""
	}
	if p.underMinInsync() {
		return fmt.Sprintf("%d replicas are in sync, min.insync.replicas requires %d", p.settled(), p.effectiveMinInsync())
	}
	if p.unconfirmed {
		return "waiting for the controller to accept that the leader goes on without the other replicas"
	}
	var holding []string
	for i := range p.ends {
		e := &p.ends[i]
		if e.end > p.highWatermark || !p.inMaximalISR(e.broker) {
			continue
		}
		switch {
		case e.broker == p.local:
			holding = append(holding, fmt.Sprintf("the disk of broker %d, which has synced up to offset %d", e.broker, e.end))
		case e.end == kafka.NoOffset && !e.streamed:
			holding = append(holding, fmt.Sprintf("broker %d, which does not follow in this leader epoch", e.broker))
		case e.end == kafka.NoOffset:
			holding = append(holding, fmt.Sprintf("broker %d, which has not acknowledged anything yet", e.broker))
		case !e.streamed:
			holding = append(holding, fmt.Sprintf("broker %d, which stopped following after acknowledging up to offset %d", e.broker, e.end))
		default:
			holding = append(holding, fmt.Sprintf("broker %d, which has acknowledged up to offset %d", e.broker, e.end))
		}
		holding[len(holding)-1] += p.undecided(e.broker)
	}
	return "waiting for " + strings.Join(holding, " and ")
}

// undecided returns a note if the controller has yet to decide whether a replica belongs to the
// in-sync set. Until then the replica counts as a member.
func (p *progress) undecided(b kafka.BrokerID) string {
	switch {
	case !p.inISR(b):
		return " (it counts because the leader has proposed to add it to the in-sync set)"
	case len(p.proposed) > 0 && !slices.Contains(p.proposed, b):
		return " (it counts until the controller has removed it from the in-sync set, as the leader has proposed)"
	}
	return ""
}

// Stats are counters over the partitions of this node.
type Stats struct {
	Waiting int   // number of appends that wait for their acknowledgement
	Expired int64 // records that were older than the retention when they were produced
	// Differences is how many ranges with different committed records were found in replicas.
	Differences int64
}

// Stats visits every partition: call it for a scrape, not for a request.
func (m *Manager) Stats() Stats {
	s := Stats{Expired: m.node.expired.Load(), Differences: m.node.differences.Load()}
	for _, p := range m.all() {
		p.mu.Lock()
		s.Waiting += p.mu.committed.len() + p.mu.durable.len()
		p.mu.Unlock()
	}
	return s
}

// Size returns the bytes in this replica's segments. It may open files.
func (p *Partition) Size() int64 {
	bytes, err := p.disk.Bytes()
	if err != nil {
		p.node.log.Error("cannot read the size of a partition", "partition", p.id, "error", err)
	}
	return bytes
}

// Expired counts records that were older than the topic's retention when clients produced them.
// They are acknowledged, as in Kafka, and soon deleted.
type Expired struct {
	Records   int64 // the count since the node started; the other fields describe the last such record
	Time      time.Time
	Client    string // client ID
	Timestamp int64  // the batch's largest timestamp, in milliseconds since 1970
	Unit      string // the likely unit of Timestamp, if it is not milliseconds
}

// String describes the expired records in a sentence; "" if there are none.
func (e Expired) String() string {
	if e.Records == 0 {
		return ""
	}
	s := fmt.Sprintf("%d records were older than retention.ms when they were produced and will be deleted soon; "+
		"the last at %s by client %q with timestamp %d (%s)",
		e.Records, e.Time.UTC().Format(time.RFC3339), e.Client, e.Timestamp, time.UnixMilli(e.Timestamp).UTC().Format(time.RFC3339))
	if e.Unit != "" {
		s += ", which seems to be in " + e.Unit + " instead of milliseconds"
	}
	return s
}

// maxLoggedID is the maximum number of bytes of a client ID that are kept and logged.
const maxLoggedID = 100

// expiredKey is the key by which the warning is rate-limited.
type expiredKey struct {
	topic  kafka.TopicID
	client string
}

// noteExpired counts a client's records that are older than the retention.
func (p *Partition) noteExpired(client string, v *record.Valid) {
	c := p.config.Load()
	if v.Records == 0 || v.MaxTimestamp < 0 || !c.CleanupPolicy.Delete || c.KeepsAll || c.RetentionMillis < 0 || c.TimestampType != config.CreateTime {
		return
	}
	now := wall.Confirmed(p.node.clock)
	if now.UnixMilli()-v.MaxTimestamp <= c.RetentionMillis {
		return
	}
	client = client[:min(len(client), maxLoggedID)]
	e := Expired{Time: now, Client: client, Timestamp: v.MaxTimestamp, Unit: record.LikelyUnit(v.MaxTimestamp, now.UnixMilli())}
	p.node.expired.Add(int64(v.Records))
	for before := p.expired.Load(); ; before = p.expired.Load() {
		next := e
		if next.Records = int64(v.Records); before != nil {
			next.Records += before.Records
		}
		if p.expired.CompareAndSwap(before, &next) {
			break
		}
	}
	suppressed, ok := p.node.expiredLog.Allow(expiredKey{p.id.Topic, client}, p.node.clock.Now())
	if !ok {
		return
	}
	attributes := []any{"topic", p.topic, "partition", p.id.Partition, "client", client, "timestamp", time.UnixMilli(v.MaxTimestamp).UTC(),
		"retention", clock.Millis(c.RetentionMillis)}
	if e.Unit != "" {
		attributes = append(attributes, "likely_cause", "the producer's timestamps are in "+e.Unit+" instead of milliseconds")
	}
	if suppressed > 0 {
		attributes = append(attributes, "suppressed", suppressed)
	}
	p.node.log.Warn("produced records are older than the topic's retention and will be deleted", attributes...)
}
