package httpapi

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/tier"
)

// Explanation is the response to GET /v1/explain/TOPIC/PARTITION: the state of a partition, its
// causes, and what it waits for. All fields except Live come from the metadata, whose snapshots
// keep the history of each partition.
type Explanation struct {
	Topic   string          `json:"topic"`
	TopicID string          `json:"topic_id"`
	Node    kafka.BrokerID  `json:"node"`            // the node that responded
	Offset  metadata.Offset `json:"metadata_offset"` // applied by the responding node
	PartitionView
	MinInsync   int          `json:"min_insync_replicas"`
	LeaderSince *ChangeView  `json:"leader_since"` // the change that elected the leader in its current epoch
	ISRSince    *ChangeView  `json:"isr_since"`    // the change that resulted in the current in-sync set
	OutOfSync   []Absent     `json:"out_of_sync"`
	WaitsFor    []string     `json:"waits_for"` // sentences; empty if the partition is healthy
	Notes       []string     `json:"notes"`     // sentences about anything else that is unusual
	History     []ChangeView `json:"history"`   // oldest first
	Live        *LiveView    `json:"live"`      // null if the responding node has no replica
}

// ChangeView is one change of a partition.
type ChangeView struct {
	Offset      metadata.Offset   `json:"metadata_offset"`
	Time        time.Time         `json:"time"`
	Cause       string            `json:"cause"`
	Leader      kafka.BrokerID    `json:"leader"`
	LeaderEpoch kafka.LeaderEpoch `json:"leader_epoch"`
	ISR         []kafka.BrokerID  `json:"isr"`
	// OrBefore is set if older history was dropped, so that this may not be the first such change.
	OrBefore bool `json:"or_before,omitempty"`
}

// Absent is a replica that is not in the in-sync set.
type Absent struct {
	Broker   kafka.BrokerID `json:"broker"`
	Eligible bool           `json:"eligible"` // an eligible leader replica (KIP-966)
	Why      string         `json:"why"`
}

// LiveView is the state of the local replica on the node that responded.
type LiveView struct {
	Role          string            `json:"role"` // leader or follower
	LeaderEpoch   kafka.LeaderEpoch `json:"leader_epoch"`
	LogStart      kafka.Offset      `json:"log_start"`
	LogEnd        kafka.Offset      `json:"log_end"`
	Durable       kafka.Offset      `json:"durable_end"`
	HighWatermark kafka.Offset      `json:"high_watermark"`
	Damaged       int               `json:"damaged_ranges"` // ranges of offsets that are corrupt and not served
	Lease         bool              `json:"lease"`
	Proposed      []kafka.BrokerID  `json:"proposed_isr,omitempty"`
	Followers     []FollowerView    `json:"followers,omitempty"` // only on the leader
	// Storage compares this node's files with the bucket; absent if the partition has no remote
	// storage.
	Storage *tier.Description `json:"storage,omitempty"`
}

// FollowerView is a follower's progress as known to the leader.
type FollowerView struct {
	Broker    kafka.BrokerID `json:"broker"`
	Connected bool           `json:"connected"`   // the follower replicates in the leader's epoch
	Since     time.Time      `json:"since"`       // the last change of Connected
	Durable   kafka.Offset   `json:"durable_end"` // -1 if the follower has not acknowledged any offset
	Lag       int64          `json:"lag"`         // in records; -1 if the follower has not acknowledged any offset
	// Lagging is why the follower does not belong in the in-sync set; "" if it belongs there.
	Lagging string `json:"lagging"`
}

// explain explains a partition. local is nil if the node has no replica of the partition;
// transaction is a sentence about the partition's oldest open transaction.
func explain(c *Components, img *metadata.Image, t *metadata.Topic, p *metadata.Partition, local *replica.Status, transaction string) Explanation {
	e := Explanation{
		Topic: t.Name, TopicID: t.ID.String(), Node: c.NodeID, Offset: img.Offset(), PartitionView: partitionView(p),
		MinInsync: img.MinInsyncReplicas(t, len(p.Settled(p.Replicas))), OutOfSync: []Absent{}, WaitsFor: []string{}, Notes: []string{}, History: []ChangeView{},
	}
	for _, h := range p.History {
		e.History = append(e.History, ChangeView{Offset: h.Offset, Time: h.Time, Cause: h.Reason, Leader: h.Leader, LeaderEpoch: h.LeaderEpoch, ISR: orEmpty(h.ISR)})
	}
	complete := p.Creation() != nil
	e.LeaderSince = since(e.History, complete, func(a, b ChangeView) bool { return a.Leader == b.Leader && a.LeaderEpoch == b.LeaderEpoch })
	e.ISRSince = since(e.History, complete, func(a, b ChangeView) bool { return slices.Equal(a.ISR, b.ISR) })
	x := explainer{img: img, p: p, minInsync: e.MinInsync}
	if local != nil {
		e.Live = liveView(local)
		e.Notes = append(e.Notes, notes(c.NodeID, img, t, local, transaction)...)
		if local.Leads {
			x.leader = local
		}
	}
	for _, id := range p.Replicas {
		if !slices.Contains(p.ISR, id) {
			e.OutOfSync = append(e.OutOfSync, Absent{id, slices.Contains(p.ELR, id), x.whyAbsent(id)})
		}
	}
	e.WaitsFor = append(e.WaitsFor, x.waits()...)
	if local != nil && len(local.Damaged) > 0 {
		e.WaitsFor = append(e.WaitsFor,
			fmt.Sprintf("%d ranges of offsets are corrupt on node %d and not served: they are restored from another replica, if there is one; the node's log names them",
				len(local.Damaged), c.NodeID))
	}
	if local != nil && local.Continues != "" {
		e.WaitsFor = append(e.WaitsFor, local.Continues)
	}
	if x.leader != nil {
		e.WaitsFor = append(e.WaitsFor, leaderWaits(x.leader)...)
	}
	if p.Placed() {
		e.Notes = append(e.Notes, placedNote(t, p))
	}
	if img.Mirrors(t) {
		e.Notes = append(e.Notes,
			fmt.Sprintf("its records come from cluster %s, which this cluster follows: clients cannot write them here; see chronik region status", img.Follows()))
		if c.Mirror != nil {
			e.WaitsFor = append(e.WaitsFor, c.Mirror.Waits(t.TopicPartition(p.Index))...)
		}
	}
	if c.Metadata.Status().Leader == kafka.NoLeader {
		voters, _ := quorum(img, c.NodeID)
		e.WaitsFor = append(e.WaitsFor,
			fmt.Sprintf("no controller is known to node %d, so leaders and in-sync sets cannot change: %d of the voters %s must be running and connected",
				c.NodeID, len(voters)/2+1, brokers(voters)))
	}
	return e
}

// notes returns sentences about conditions that are unusual for a replica but do not block it.
func notes(node kafka.BrokerID, img *metadata.Image, t *metadata.Topic, local *replica.Status, transaction string) []string {
	var all []string
	if local.KeepsAll {
		unknown := "the brokers' dynamic configuration"
		if _, err := config.Default().ResolveTopic(t.Config); err != nil {
			unknown = "the topic's configuration (" + strings.ReplaceAll(err.Error(), "\n", "; ") + ")"
		}
		all = append(all,
			fmt.Sprintf("retention and compaction are off on node %d, because its release does not support all of %s: install the release of the other nodes, or remove the unknown keys",
				node, unknown))
	}
	for _, note := range []string{local.Expired.String(), transaction} {
		if note != "" {
			all = append(all, note)
		}
	}
	return all
}

// since returns the change that began the current state: the first of the trailing changes for
// which same is true. complete means that the history begins with the partition's creation.
func since(history []ChangeView, complete bool, same func(a, b ChangeView) bool) *ChangeView {
	if len(history) == 0 {
		return nil
	}
	i := len(history) - 1
	for i > 0 && same(history[i-1], history[i]) {
		i--
	}
	c := history[i]
	c.OrBefore = i == 0 && !complete
	return &c
}

func liveView(s *replica.Status) *LiveView {
	v := &LiveView{
		Role: "follower", LeaderEpoch: s.LeaderEpoch, LogStart: s.LogStart, LogEnd: s.LogEnd, Durable: s.Durable, HighWatermark: s.HighWatermark,
		Damaged: len(s.Damaged), Lease: s.LeaseValid,
	}
	if s.Leads {
		v.Role = "leader"
	}
	if s.Proposal != nil {
		v.Proposed = s.Proposal.ISR
	}
	for i := range s.Followers {
		f := &s.Followers[i]
		v.Followers = append(v.Followers, FollowerView{f.Broker, f.Connected, f.Since, f.Durable, followerLag(s, f), f.Lagging})
	}
	return v
}

// explainer writes the sentences about one partition.
type explainer struct {
	img       *metadata.Image
	p         *metadata.Partition
	minInsync int
	leader    *replica.Status // nil unless the local replica leads
}

// broker describes a broker: "broker 2 is fenced since 2026-12-21T12:00:01Z (its lease has
// expired)".
func (x *explainer) broker(id kafka.BrokerID) (sentence string, live bool) {
	b := x.img.Broker(id)
	if b == nil {
		return fmt.Sprintf("broker %d is not registered", id), false
	}
	if !b.Fenced {
		return fmt.Sprintf("broker %d is live", id), true
	}
	why := ""
	if b.Reason != "" {
		why = " (" + b.Reason + ")"
	}
	return fmt.Sprintf("broker %d is fenced since %s%s", id, b.Since.UTC().Format(time.RFC3339), why), false
}

func (x *explainer) brokers(ids []kafka.BrokerID) string {
	var all []string
	for _, id := range ids {
		sentence, _ := x.broker(id)
		all = append(all, sentence)
	}
	return strings.Join(all, ", ")
}

// whyAbsent says why a replica is not in the in-sync set. Only the leader has the progress of its
// followers.
func (x *explainer) whyAbsent(id kafka.BrokerID) string {
	sentence, live := x.broker(id)
	if !live {
		return sentence
	}
	if x.leader == nil {
		return sentence + "; only the leader knows its progress"
	}
	i := slices.IndexFunc(x.leader.Followers, func(f replica.FollowerStatus) bool { return f.Broker == id })
	if i < 0 {
		return sentence + ", but the leader does not know this replica yet"
	}
	f := &x.leader.Followers[i]
	switch lag := followerLag(x.leader, f); {
	case !f.Connected:
		return fmt.Sprintf("%s, but has not been replicating since %s", sentence, f.Since.UTC().Format(time.RFC3339))
	case lag < 0:
		return sentence + " and replicating, but has not acknowledged any offset"
	case f.Lagging != "":
		return f.Lagging
	case lag > 0:
		return fmt.Sprintf("%s and replicating, with a lag of %d records", sentence, lag)
	}
	return sentence + " and has caught up; the leader proposes to add it to the in-sync set"
}

// waits says what a partition lacks according to the metadata.
func (x *explainer) waits() []string {
	var w []string
	add := func(format string, args ...any) { w = append(w, fmt.Sprintf(format, args...)) }
	p := x.p
	if p.Leader == kafka.NoLeader {
		if candidates := slices.Concat(p.ISR, p.ELR); len(candidates) > 0 {
			add("no leader: only %s can be elected without losing acknowledged records; %s", brokers(candidates), x.brokers(candidates))
		} else {
			add("no leader: no replica is known to have all acknowledged records; chronik cluster elect --unclean elects one anyway, and the records that it lacks are lost")
		}
	}
	outOfSync := slices.DeleteFunc(slices.Clone(p.Settled(p.Replicas)), func(id kafka.BrokerID) bool { return slices.Contains(p.ISR, id) })
	if len(p.Settled(p.ISR)) < x.minInsync {
		add("acks=all fails with NOT_ENOUGH_REPLICAS and the high watermark does not advance: %d in sync, min.insync.replicas is %d; %s",
			len(p.Settled(p.ISR)), x.minInsync, x.brokers(outOfSync))
	} else if len(outOfSync) > 0 {
		add("not all replicas are in sync: %s", x.brokers(outOfSync))
	}
	if len(p.Replicas) == 0 || p.Leader == kafka.NoLeader || p.Leader == p.Replicas[0] {
		return w
	}
	preferred := p.Replicas[0]
	switch sentence, live := x.broker(preferred); {
	case !live:
		add("the preferred leader does not lead: %s", sentence)
	case slices.Contains(p.ISR, preferred):
		add("the preferred leader %d is in sync again: it is elected at the next check (auto.leader.rebalance.enable), or by chronik cluster elect", preferred)
	}
	return w
}

// leaderWaits says what the leader waits for.
func leaderWaits(s *replica.Status) []string {
	var w []string
	if s.Proposal != nil {
		w = append(w, fmt.Sprintf("the controller has not yet responded to the proposed in-sync set %s (%s)", brokers(s.Proposal.ISR), s.Proposal.Reason))
	}
	if !s.LeaseValid {
		w = append(w, "reads and acks=1 wait: the controller has not responded to the leader's heartbeats for broker.lease.ms")
	}
	if s.Waiting != "" {
		w = append(w, fmt.Sprintf("offsets %d to %d are not committed: %s", s.HighWatermark, s.LogEnd-1, s.Waiting))
	}
	return w
}

// brokers formats IDs: "1, 2 and 3".
func brokers(ids []kafka.BrokerID) string {
	s := make([]string, len(ids))
	for i, id := range ids {
		s[i] = fmt.Sprint(id)
	}
	if len(s) > 1 {
		return strings.Join(s[:len(s)-1], ", ") + " and " + s[len(s)-1]
	}
	return strings.Join(s, "")
}
