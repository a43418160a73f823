package decide

import (
	"slices"

	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// This file asserts what all decisions have in common. setLeader asserts who may be elected.

// flaw says which rule the lists of a partition violate; "" if they fit together.
func flaw(p *metadata.Partition) string {
	if len(p.Replicas) == 0 {
		return "it has no replicas"
	}
	for i, id := range p.Replicas {
		if slices.Contains(p.Replicas[:i], id) {
			return "a broker has two replicas"
		}
	}
	for i, id := range p.ISR {
		if !slices.Contains(p.Replicas, id) || slices.Contains(p.ISR[:i], id) {
			return "a member of the ISR is no replica, or counts twice"
		}
	}
	for _, id := range p.ELR {
		if !slices.Contains(p.Replicas, id) || slices.Contains(p.ISR, id) {
			return "a member of the ELR is no replica, or is in the ISR"
		}
	}
	if p.Leader != kafka.NoLeader && !slices.Contains(p.ISR, p.Leader) {
		return "the leader is not in the ISR"
	}
	return ""
}

// assertRecord is called with the record of a change, which is decided on img. A partition may have
// a flaw from an older release, so only a new one counts.
func (c *partitionChange) assertRecord(img *metadata.Image, m *pb.PartitionChanged) {
	old, next := c.old, &c.next
	if why := flaw(next); why != "" && flaw(old) == "" {
		invariant.Report("%s-%d gets the leader %d, the replicas %v, the ISR %v and the ELR %v: %s",
			c.topic.Name, old.Index, next.Leader, next.Replicas, next.ISR, next.ELR, why)
	}
	elects := next.Leader != old.Leader && next.Leader != kafka.NoLeader
	if elects && (!m.NextLeaderEpoch || !(State{Image: img}).live(next.Leader)) { // invariant 4
		invariant.Report("%s-%d gets the leader %d, which is fenced, or has no leader epoch of its own",
			c.topic.Name, old.Index, next.Leader)
	}
	for _, id := range next.ISR { // invariant 7
		if !slices.Contains(old.ISR, id) && id != next.Leader && !c.confirmed {
			invariant.Report("broker %d enters the ISR of %s-%d, but no leader has proposed that",
				id, c.topic.Name, old.Index)
		}
	}
	for _, id := range next.ELR { // invariant 8
		if old.Standing(id) == metadata.Outside {
			invariant.Report("broker %d enters the ELR of %s-%d, but may lack committed records",
				id, c.topic.Name, old.Index)
		}
	}
}

// assertDecision refuses records that would let the bucket lose objects that a topic needs
// (invariant 28), and reports those that lower the cluster's level.
func (s State) assertDecision(d Decision) error {
	for _, r := range d.Records {
		if m := r.GetTierForgotten(); m != nil {
			id := kafka.TopicID(m.GetTopicId())
			if s.Image.TopicByID(id) != nil || len(s.Image.ForksOf(id)) > 0 {
				return invariant.Broken("the objects of topic %s would be forgotten while it or a fork exists", id)
			}
		}
		if t := r.GetTierChanged().GetTier(); t.GetStart() > t.GetEnd() {
			return invariant.Broken("a tier would start at offset %d, and end at %d", t.GetStart(), t.GetEnd())
		}
		if m := r.GetLevelRaised(); m != nil && m.GetLevel() < int32(s.Image.Level()) {
			invariant.Report("the cluster's level falls from %d to %d", s.Image.Level(), m.GetLevel())
		}
	}
	return nil
}
