package replica

import (
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
)

// This file decides how a follower continues: from its log end, or after a truncation or a reset.
// partition_sessions.go has the session in which it then gets records.

// FollowPosition is the end of a follower's log, as sent with a Follow.
type FollowPosition struct {
	LogEnd    kafka.Offset
	LastEpoch kafka.LeaderEpoch // the epoch of the last record; NoLeaderEpoch if the log is empty
}

// FollowRequest is a follower's request to replicate a partition: the frame Follow.
type FollowRequest struct {
	Follower    kafka.BrokerID
	BrokerEpoch kafka.BrokerEpoch // the epoch of the follower's registration (KIP-903)
	LeaderEpoch kafka.LeaderEpoch // the leader epoch in which the follower wants to follow
	LogEnd      kafka.Offset
	LastEpoch   kafka.LeaderEpoch // the epoch of the follower's last record; NoLeaderEpoch if its log is empty
}

// FollowAction is a leader's answer to a Follow.
type FollowAction uint8

const (
	// FollowRefuse rejects the request because of FollowDecision.Err; the follower retries later.
	FollowRefuse FollowAction = iota
	// FollowPark defers the request, because the follower knows a newer epoch than this node. Retry
	// after Streams.Lead.
	FollowPark
	// FollowStream means that the follower's log is a prefix of the leader's. Send records from
	// FollowDecision.From on, using Session.
	FollowStream
	// FollowTruncate means that the logs diverge. The follower truncates to FollowDecision.Truncate
	// and follows again (KIP-101, KIP-279).
	FollowTruncate
	// FollowReset means that the leader's log does not continue the follower's. The follower resets
	// to FollowDecision.Reset and follows again.
	FollowReset
)

// FollowDecision is the answer to a Follow.
type FollowDecision struct {
	Action      FollowAction
	LeaderEpoch kafka.LeaderEpoch // the partition's current leader epoch
	From        kafka.Offset      // with FollowStream: the first offset to send
	Session     Session           // with FollowStream: the session to read from
	Truncate    kafka.EpochOffset // with FollowTruncate: where the follower must truncate
	Reset       log.ResetState    // with FollowReset: the state that the follower must reset its log to
	Err         error             // with FollowRefuse: the reason, a *kafka.Error
}

// Follow decides how a follower continues from its log end. Earlier acknowledgements and the
// earlier session of the follower no longer count. It may open files.
func (p *Partition) Follow(r FollowRequest) FollowDecision {
	p.mu.Lock()
	d, ok := p.admitFollowerLocked(r)
	if !ok {
		p.mu.Unlock()
		return d
	}
	p.endSessionLocked(r.Follower)
	p.mu.progress.reset(r.Follower, kafka.NoOffset)
	member := slices.Contains(p.mu.progress.committed, r.Follower)
	outside, m := !p.mu.progress.inMaximalISR(r.Follower), p.mu.meta
	p.mu.Unlock()

	if p.endsWith(r) {
		d.Action, d.From = FollowStream, r.LogEnd
		return p.openSession(r, d, r.LogEnd)
	}
	l, err := p.disk.Log()
	if err != nil {
		return d.refuse(err)
	}
	found := l.EndOffsetForEpoch(r.LastEpoch)
	same := member || l.EpochForOffset(r.LogEnd-1) == r.LastEpoch
	d.Action = compareLogs(r, p.disk.LogStart(), p.disk.LogEnd(), found, same)
	deletes := p.deletesBelow(l, r.LeaderEpoch)
	switch missed := d.Action == FollowStream && p.missedDeletes(r, deletes); {
	case p.startsAboveDiscard(r, m):
		d.Action = FollowTruncate
		found = kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: p.disk.LogStart()}
	case missed && !member, outside && p.skipsRecords(r, m):
		d.Action = FollowReset
	case missed && p.loadedDeletes(r.LeaderEpoch) > 0:
		// The leader was emptied and is being refilled from a compacted log (Feed.Load).
		d.Action, found = FollowTruncate, kafka.EpochOffset{Epoch: r.LastEpoch, Offset: p.disk.LogStart()}
	}
	if p.wouldDestroy(r, d.Action) {
		return d.refuse(kafka.ErrKafkaStorageError.With(
			"the replica of %s-%d on its leader %d is damaged, so broker %d keeps its records until that is repaired",
			p.topic, p.id.Partition, p.node.broker, r.Follower))
	}
	switch d.Action {
	case FollowStream:
		d.From = r.LogEnd
		return p.openSession(r, d, deletes)
	case FollowTruncate:
		d.Truncate = found
	case FollowReset:
		if member {
			return d.refuse(kafka.ErrInvalidRequest.With(
				"broker %d must leave the in-sync set of %s-%d before its log is reset: "+
					"the log ends at %d, the leader's starts at %d",
				r.Follower, p.topic, p.id.Partition, r.LogEnd, p.disk.LogStart()))
		}
		if d.Reset, err = l.ResetState(); err != nil {
			return d.refuse(err)
		}
	case FollowRefuse:
		d.Err = kafka.ErrUnknownLeaderEpoch.With(
			"broker %d has records of leader epoch %d in %s-%d, which the leader in epoch %d does not have",
			r.Follower, r.LastEpoch, p.topic, p.id.Partition, r.LeaderEpoch)
	}
	return d
}

// skipsRecords reports whether an empty follower outside the ISR must copy the records below its
// start. It would otherwise pass for a prefix of this log, and delete them once it leads.
//
// Suppose that the follower was emptied at offset 100, and this leader was then elected uncleanly
// and has written the offsets 0 to 139. An empty log has no leader epoch to show that it has
// deleted other records than these. A follower that has records is truncated by their epochs first.
func (p *Partition) skipsRecords(r FollowRequest, m *metadata.Partition) bool {
	if r.LastEpoch != kafka.NoLeaderEpoch || r.LogEnd <= p.LocalStart() {
		return false
	}
	if _, suspect := m.Suspect(r.Follower); suspect { // the state of its producers is outdated, too
		return true
	}
	_, uploaded := p.tier.Load().Range()
	damage := p.disk.Damaged()
	switch {
	case r.LogEnd <= uploaded: // the bucket has the difference
		return false
	case m.Standing(r.Follower) == metadata.Eligible: // it could be elected before it is back at its end
		return false
	case len(damage) > 0 && damage[0].First < r.LogEnd: // it would never get past the damage
		return false
	}
	return true
}

// startsAboveDiscard is like skipsRecords, for a leader that has lowered its own start with
// Feed.Discard. The follower may still be in the ISR, where it truncates but never resets.
func (p *Partition) startsAboveDiscard(r FollowRequest, m *metadata.Partition) bool {
	_, uploaded := p.tier.Load().Range()
	above := r.LastEpoch == kafka.NoLeaderEpoch && r.LogEnd > max(p.disk.LogStart(), uploaded)
	return above && m.Past().Discard == r.LeaderEpoch && p.Source() != nil
}

// wouldDestroy reports whether this damaged leader is about to make a follower drop records. They
// may be the only intact copies, and the damage may be the reason why the logs differ.
func (p *Partition) wouldDestroy(r FollowRequest, action FollowAction) bool {
	drops := action == FollowTruncate || action == FollowReset
	return drops && r.LastEpoch != kafka.NoLeaderEpoch && len(p.disk.Damaged()) > 0
}

// endsWith reports whether the follower's log has the same end offset and last leader epoch as this
// log, so that it can continue without further checks. That is nearly always so when a node starts.
// The check avoids opening the log, because a node may lead thousands of idle partitions.
func (p *Partition) endsWith(r FollowRequest) bool {
	switch {
	case r.LogEnd != p.disk.LogEnd():
		return false
	case r.LastEpoch == kafka.NoLeaderEpoch: // neither log has records
		return r.LogEnd == p.disk.LogStart()
	}
	return r.LastEpoch == p.disk.LastRecordEpoch() && r.LogEnd == p.disk.LogEnd()
}

func (d FollowDecision) refuse(err error) FollowDecision {
	d.Action, d.Err = FollowRefuse, err
	return d
}

// admitFollowerLocked makes the checks that do not depend on the logs. ok means that the logs have
// to be compared.
func (p *Partition) admitFollowerLocked(r FollowRequest) (d FollowDecision, ok bool) {
	d.LeaderEpoch = p.mu.leaderEpoch
	switch {
	case p.mu.role == roleGone:
		return d.refuse(p.mu.goneErr), false
	case r.LeaderEpoch > p.mu.leaderEpoch,
		r.LeaderEpoch == p.mu.leaderEpoch && p.mu.leaderID == p.node.broker && !p.mu.role.leads():
		d.Action = FollowPark
		return d, false
	case r.LeaderEpoch < p.mu.leaderEpoch:
		return d.refuse(kafka.ErrFencedLeaderEpoch.With(
			"broker %d follows %s-%d in leader epoch %d; the current one is %d",
			r.Follower, p.topic, p.id.Partition, r.LeaderEpoch, p.mu.leaderEpoch)), false
	case !p.mu.role.leads():
		return d.refuse(kafka.ErrNotLeaderOrFollower.With(
			"broker %d does not lead %s-%d", p.node.broker, p.topic, p.id.Partition)), false
	case p.mu.progress.replica(r.Follower) == nil || r.Follower == p.node.broker:
		d.Action = FollowPark // this node has not yet learned of the follower's assignment
		return d, false
	}
	if b := p.node.registered(r.Follower); b != nil && r.BrokerEpoch < b.Epoch {
		return d.refuse(kafka.ErrStaleBrokerEpoch.With("broker %d follows with broker epoch %d; the current one is %d",
			r.Follower, r.BrokerEpoch, b.Epoch)), false
	}
	return d, true
}

// compareLogs decides whether a follower's log is a prefix of the leader's. Two logs that have a
// record of the same epoch at the same offset are equal up to that record, so it suffices to check
// the follower's last record.
//
// found is the largest epoch in the leader's log that is not above the follower's last epoch, with
// its end. Suppose that the follower ends at 120 in epoch 4. If found is (4, 150), it can continue.
// If found is (4, 100) or (3, 90), it must truncate.
//
// same says that the leader's record at that offset has the same epoch. It is also true for a
// follower in the in-sync set: if the leader's log starts right after the record, the leader may no
// longer know its epoch.
func compareLogs(r FollowRequest, logStart, logEnd kafka.Offset, found kafka.EpochOffset, same bool) FollowAction {
	switch {
	case r.LogEnd < logStart:
		return FollowReset
	case r.LastEpoch == kafka.NoLeaderEpoch && r.LogEnd > logEnd:
		return FollowReset
	case r.LastEpoch == kafka.NoLeaderEpoch: // no records, so no divergence
		return FollowStream
	case found.Epoch == kafka.NoLeaderEpoch:
		return FollowRefuse
	case found.Epoch != r.LastEpoch || found.Offset < r.LogEnd:
		return FollowTruncate
	case !same:
		return FollowReset
	}
	return FollowStream
}
