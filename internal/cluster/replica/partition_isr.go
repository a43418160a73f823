package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// proposal is the one outstanding change of the in-sync set. The leader does not know when the
// controller commits it, so the high watermark waits for the members of both the old and the new
// set (progress.proposed).
//
// Suppose that the leader proposes to grow {1, 2} to {1, 2, 3}, and the response is lost. If the
// leader gave up after a timeout, it would commit records without broker 3, which the controller
// may already consider in sync, and could elect. So a proposal ends only when its first attempt is
// rejected, or the metadata show a newer partition epoch. To force that outcome, the leader next
// proposes the unchanged set {1, 2} against the same partition epoch. At most one of the two
// proposals can succeed, and either one raises the epoch.
type proposal struct {
	command metadata.UpdateISR
	since   time.Time
	running bool      // an attempt is in progress
	unknown bool      // the result of an attempt is unknown: only the image can show it
	retry   time.Time // time of the next attempt
}

const (
	// proposalTimeout limits one attempt.
	proposalTimeout = 10 * time.Second
	// proposalRetry is the time between attempts, and after a rejected one.
	proposalRetry = 500 * time.Millisecond
)

// Values of Partition.settled that are not offsets.
const (
	unsettled  = -1 // the next checkLag must not be skipped
	notLeading = -2 // nothing to do until this node leads, or there are other replicas
)

// isSettled reports whether checkLag can be skipped. A leader's log start and log end never
// decrease, so their sum shows whether either has moved.
func (p *Partition) isSettled() bool {
	at := p.settled.Load()
	return at == notLeading || at != unsettled && at == int64(p.disk.LogStart()+p.disk.LogEnd())
}

// checkLag checks which replicas are in sync. It is called several times per lagMax.
func (p *Partition) checkLag(now time.Time) {
	start, end := p.disk.LogStart(), p.disk.LogEnd()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.mu.leader || len(p.mu.progress.replicas) < 2 {
		p.settled.Store(notLeading)
		return
	}
	p.endReplacedLocked()
	p.mu.progress.checkLag(now, p.disk.LogEnd())
	p.reviewLocked()
	if start > p.mu.sentStart { // retention does not report a new log start
		p.mu.sentStart, p.mu.changed = start, true
	}
	if p.mu.proposal == nil && !p.mu.resigning && p.mu.progress.completeAt(end) {
		p.settled.Store(int64(start + end))
	} else {
		p.settled.Store(unsettled)
	}
}

// endReplacedLocked ends the sessions of brokers that have registered again since they began to
// follow. They must follow again, because a proposal has to name their current broker epoch
// (KIP-903). A restarted broker does so anyway, but one that was removed from the cluster and
// rejoined keeps its connection, and would not notice.
func (p *Partition) endReplacedLocked() {
	for i := 0; i < len(p.mu.sessions); {
		s := p.mu.sessions[i]
		if b := p.node.registered(s.follower); b == nil || s.brokerEpoch >= b.Epoch {
			i++
			continue
		}
		p.endSessionLocked(s.follower)
		p.mu.changed = true
	}
}

// reviewLocked proposes a changed in-sync set, or retries the outstanding proposal.
func (p *Partition) reviewLocked() {
	if !p.mu.leader || p.mu.resigning {
		return
	}
	now := p.node.clock.Now()
	if pr := p.mu.proposal; pr != nil {
		if !pr.running && !now.Before(pr.retry) {
			p.tryLocked(pr)
		}
		return
	}
	if now.Before(p.mu.notBefore) {
		return
	}
	isr, reason := p.mu.progress.wanted(now, p.eligibleLocked)
	if isr == nil || !slices.Contains(isr, p.node.broker) {
		return
	}
	pr := &proposal{since: now, command: metadata.UpdateISR{
		Partition: p.id, LeaderEpoch: p.mu.leaderEpoch, Base: p.mu.epoch, ISR: p.membersLocked(isr), Reason: reason,
	}}
	p.mu.proposal, p.mu.progress.proposed = pr, isr
	p.tryLocked(pr)
}

func (p *Partition) tryLocked(pr *proposal) {
	if pr.unknown {
		// The result of the last attempt is unknown. Propose the unchanged set against the same
		// partition epoch; see proposal.
		pr.command.ISR = p.membersLocked(p.mu.progress.committed)
		pr.command.Reason = "in-sync set confirmed by the leader after a missing response"
	}
	pr.running = true
	p.node.background.add(p, jobPropose)
}

// eligibleLocked reports whether the controller would accept a broker in the in-sync set, judging
// by this node's image.
func (p *Partition) eligibleLocked(b kafka.BrokerID) bool {
	s, broker := p.sessionLocked(b), p.node.registered(b)
	return s != nil && broker != nil && broker.Epoch == s.brokerEpoch &&
		!broker.Fenced && !broker.InControlledShutdown && (!broker.Slow || p.mu.progress.underMinInsync())
}

// membersLocked pairs each member with the broker epoch in which it caught up, which is its
// session's (KIP-903). A member without a session gets its registered epoch. That is safe, because
// the proposal fails if the partition epoch has changed.
func (p *Partition) membersLocked(isr []kafka.BrokerID) []metadata.ISRMember {
	members := make([]metadata.ISRMember, len(isr))
	for i, b := range isr {
		m := metadata.ISRMember{Broker: b, Epoch: -1}
		if broker := p.node.registered(b); broker != nil {
			m.Epoch = broker.Epoch
		}
		switch s := p.sessionLocked(b); {
		case b == p.node.broker && p.node.brokerEpoch != nil:
			m.Epoch = p.node.brokerEpoch()
		case s != nil:
			m.Epoch = s.brokerEpoch
		}
		members[i] = m
	}
	return members
}

func (p *Partition) propose(ctx context.Context) {
	p.mu.Lock()
	pr := p.mu.proposal
	if pr == nil || !pr.running {
		p.mu.Unlock()
		return
	}
	command := pr.command
	p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
	defer cancel()
	_, err := p.node.metadata.UpdateISR(ctx, command)
	p.answered(pr, err)
}

// answered handles the result of an attempt.
func (p *Partition) answered(pr *proposal, err error) {
	p.mu.Lock()
	if p.mu.proposal != pr {
		p.mu.Unlock()
		return
	}
	now := p.node.clock.Now()
	pr.running = false
	switch {
	case err == nil: // the image is about to show the change
		pr.unknown, pr.retry = true, now.Add(proposalTimeout)
	case refused(err) && !pr.unknown:
		p.mu.proposal, p.mu.progress.proposed = nil, nil
		p.mu.notBefore = now.Add(proposalRetry)
		if p.mu.leader {
			p.advanceLocked()
		}
	default:
		pr.unknown, pr.retry = true, now.Add(proposalRetry)
	}
	p.mu.Unlock()
	if err != nil {
		p.node.log.Info("in-sync set not changed", "topic", p.topic, "partition", p.id.Partition,
			"proposed", pr.command.ISR, "reason", pr.command.Reason, "error", err)
	}
}

// refused reports whether the controller definitely rejected a proposal. A stale partition epoch
// does not count, because an earlier attempt of the same proposal may have raised it.
func refused(err error) bool {
	return errors.Is(err, kafka.ErrIneligibleReplica) || errors.Is(err, kafka.ErrInvalidRequest) || errors.Is(err, kafka.ErrFencedLeaderEpoch)
}
