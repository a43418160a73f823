package replica

import (
	"chronik/internal/base/invariant"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// This file asserts the invariants in doc.go. role.go has those of the roles.

// assertOffsetsLocked is called whenever the high watermark or the log's start has moved:
// start <= high watermark <= end (invariant 3).
//
// A truncation or reset changes the log without the mutex, and the high watermark afterwards. So
// the offsets may disagree from beginRemoval until endRemovalLocked.
func (p *Partition) assertOffsetsLocked() {
	if p.mu.removing || p.mu.role == roleGone {
		return
	}
	start, highWatermark, end := p.disk.LogStart(), p.mu.progress.highWatermark, p.disk.LogEnd()
	if start > highWatermark || highWatermark > end {
		invariant.Report("%s-%d starts at offset %d and ends at %d, but its high watermark is %d",
			p.topic, p.id.Partition, start, end, highWatermark)
	}
}

// beginRemoval refuses to truncate or reset the log of a leader, whose followers and waiting
// requests rely on all that it has appended. The exception is an empty log that begins again lower.
//
// If the removal fails, the log may or may not have changed, so it counts as running until the
// next.
func (p *Partition) beginRemoval(rm removal, v verdict) error {
	if v.kind == raiseStart {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.role.leads() && p.disk.LogStart() < p.disk.LogEnd() {
		return invariant.Broken("%s-%d would be cut at offset %d, for reason %d, while this node leads it",
			p.topic, p.id.Partition, v.to, rm.reason)
	}
	p.mu.removing = true
	return nil
}

// endRemovalLocked is called once the high watermark fits the log again.
func (p *Partition) endRemovalLocked() {
	p.mu.removing = false
	p.assertOffsetsLocked()
}

func (p *Partition) endRemoval() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.endRemovalLocked()
}

// assertVerdict refuses a verdict that no rule of judge may give, whatever the reason for the
// removal (invariants 6 and 51).
func assertVerdict(rm removal, v verdict, f *facts) error {
	if v.kind == raiseStart {
		if v.to > rm.to || (v.to > f.highWatermark && !v.commits) {
			return invariant.Broken("for reason %d, the start would rise to %d; %d was requested, and %d is committed",
				rm.reason, v.to, rm.to, f.highWatermark)
		}
		return nil
	}
	from := f.start // the first offset that the removal destroys
	if v.kind == truncate {
		from = max(from, v.to)
	}
	destroys := v.kind != noRemoval && from < min(f.highWatermark, f.end)
	elsewhere := v.keeps != keepNothing || f.mirrored || rm.reason == bySourceLoss || rm.reason == byTierEnd
	if destroys && !elsewhere && f.standing == metadata.InSync {
		return invariant.Broken("for reason %d, an in-sync replica would destroy the committed offsets %d to %d",
			rm.reason, from, f.highWatermark-1)
	}
	return nil
}

// assertRisesLocked is called before a removal moves the high watermark. Clients that write a
// partition never see it fall (invariant 3).
func (p *Partition) assertRisesLocked(to kafka.Offset) {
	if from := p.mu.progress.highWatermark; to < from && p.mu.role.leads() && p.mu.source == nil {
		invariant.Report("the leader of %s-%d lowers its high watermark from %d to %d",
			p.topic, p.id.Partition, from, to)
	}
}

// assertCommittedLocked is called when acknowledgements have raised a leader's high watermark. The
// records below it are on this disk and on those of the maximal in-sync set, which is large enough
// (invariants 1, 4 and 8).
func (p *Partition) assertCommittedLocked() {
	progress := &p.mu.progress
	highWatermark := progress.highWatermark
	if !p.mu.role.leads() || progress.unconfirmed || len(progress.committed) < progress.effectiveMinInsync() {
		invariant.Report("%s-%d commits below offset %d while it is %s, with %d replicas in sync",
			p.topic, p.id.Partition, highWatermark, p.mu.role, len(progress.committed))
	}
	if durable := p.disk.DurableEnd(); durable < highWatermark {
		invariant.Report("%s-%d commits below offset %d, but its leader is durable below %d",
			p.topic, p.id.Partition, highWatermark, durable)
	}
	if (p.mu.proposal == nil) != (progress.proposed == nil) {
		invariant.Report("%s-%d commits without regard to its outstanding in-sync set", p.topic, p.id.Partition)
	}
	for _, members := range [...][]kafka.BrokerID{progress.committed, progress.proposed} {
		for _, id := range members {
			if r := progress.replica(id); r != nil && r.end < highWatermark {
				invariant.Report("%s-%d commits below offset %d, but broker %d is durable below %d",
					p.topic, p.id.Partition, highWatermark, id, r.end)
			}
		}
	}
}

// assertBeginsLocked is called before this node leads or follows in a new leader epoch. Nothing of
// an earlier epoch may be left that this one could answer or count.
func (p *Partition) assertBeginsLocked(m *metadata.Partition) {
	waiting := p.mu.committed.len() + p.mu.durable.len()
	if waiting > 0 || len(p.mu.sessions) > 0 || p.mu.proposal != nil || p.mu.leaderEpoch != m.LeaderEpoch {
		invariant.Report("%s-%d begins leader epoch %d in epoch %d, with %d requests and %d sessions, or a proposal",
			p.topic, p.id.Partition, m.LeaderEpoch, p.mu.leaderEpoch, waiting, len(p.mu.sessions))
	}
}

// assertCountsLocked is called before a session's acknowledgement counts.
func (s *session) assertCountsLocked() {
	if p := s.p; s.epoch != p.mu.leaderEpoch || !p.mu.role.leads() {
		invariant.Report("%s-%d is %s in leader epoch %d, but counts an acknowledgement of broker %d from epoch %d",
			p.topic, p.id.Partition, p.mu.role, p.mu.leaderEpoch, s.follower, s.epoch)
	}
}

// assertProposesLocked is called before a leader proposes an in-sync set. It is the only proposal,
// and a broker that it adds has caught up in a session of this epoch (invariant 7).
func (p *Partition) assertProposesLocked(isr []kafka.BrokerID) {
	progress := &p.mu.progress
	if p.mu.proposal != nil || progress.proposed != nil {
		invariant.Report("%s-%d proposes a second in-sync set", p.topic, p.id.Partition)
	}
	needed := max(progress.highWatermark, progress.epochStart)
	for _, id := range isr {
		if !progress.inISR(id) && (p.sessionLocked(id) == nil || progress.endOf(id) < needed) {
			invariant.Report("%s-%d proposes broker %d as in sync, which has no session, or ends at %d instead of %d",
				p.topic, p.id.Partition, id, progress.endOf(id), needed)
		}
	}
}

// assertRead is called for a consumer's read, which neither goes back nor passes the high watermark
// or the last stable offset (invariants 12 and 17).
func (p *Partition) assertRead(from, next, limit kafka.Offset) {
	if next < from || next > limit {
		invariant.Report("a read of %s-%d from offset %d and below %d continues at %d",
			p.topic, p.id.Partition, from, limit, next)
	}
}
