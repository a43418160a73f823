package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// apply applies the metadata: leader, epoch, replicas and in-sync set. When it returns, the start
// of a new leader's epoch is durable, and a follower accepts no more appends of older epochs. Calls
// for one partition do not overlap.
func (p *Partition) apply(ctx context.Context, m *metadata.Partition) error {
	p.mu.Lock()
	if p.mu.role == roleGone || m.PartitionEpoch < p.mu.epoch || m.LeaderEpoch < p.mu.leaderEpoch {
		p.mu.Unlock()
		return nil
	}
	sameLeader := m.LeaderEpoch == p.mu.leaderEpoch && m.Leader == p.mu.leaderID
	if sameLeader && p.hasRoleLocked(m) {
		p.redescribe(m)
		return nil
	}
	if p.continuesLocked(m) {
		p.mu.starting = make(chan struct{})
		p.mu.Unlock()
		if continued, err := p.continueLeading(ctx, m); continued || err != nil {
			return err
		}
		return p.apply(ctx, m)
	}
	p.resignLocked(kafka.ErrNotLeaderOrFollower)
	p.mu.leaderEpoch, p.mu.source = m.LeaderEpoch, p.mu.nextSource
	p.describeLocked(m)
	p.mu.progress.elect()
	p.mu.proposal = nil
	p.mu.followed = followed{highWatermark: p.mu.progress.highWatermark}
	p.hiddenBelow.Store(0)
	p.mu.Unlock() // Unlock tells the streams that the old epoch's sessions have ended
	p.streamed.Store(false)
	if m.Leader == p.node.broker || m.Leader == kafka.NoLeader {
		p.node.streams.Stop(p)
	}
	if err := p.ordered.TakeOrEnd(ctx); err != nil { // wait for changes that an older leader requested to finish
		return err
	}
	defer p.ordered.Free()
	if err := p.dropFutureEpochs(ctx, m); err != nil {
		return err
	}
	if err := p.continueTier(ctx, m); err != nil {
		return err
	}
	switch m.Leader {
	case p.node.broker:
		return p.lead(ctx, m)
	case kafka.NoLeader:
		p.disk.Follow(m.LeaderEpoch)
		return nil
	}
	if err := p.followRefill(ctx, m); err != nil {
		return err
	}
	p.startFollowing(m)
	p.repairIfDamaged()
	return nil
}

// hasRoleLocked reports whether this node has taken up the role that the metadata give it.
func (p *Partition) hasRoleLocked(m *metadata.Partition) bool {
	switch m.Leader {
	case p.node.broker:
		return p.mu.role.leads()
	case kafka.NoLeader:
		return p.mu.role == roleIdle
	}
	return p.mu.role == roleFollowing
}

// redescribe applies metadata that does not change the leadership. It is called with mu locked, and
// unlocks it.
func (p *Partition) redescribe(m *metadata.Partition) {
	reassigned := p.mu.meta == nil || !slices.Equal(p.mu.meta.Replicas, m.Replicas)
	p.describeLocked(m)
	led := p.mu.role.leads()
	if led {
		p.advanceLocked()
		p.failUnderMinInsyncLocked()
		p.reviewLocked()
	}
	p.signalLocked() // DeleteRecords or a consumer may wait for a replica that is no longer in sync
	epoch := p.mu.leaderEpoch
	p.mu.Unlock()
	if led && reassigned {
		p.node.streams.Lead(p, epoch)
	}
	if !led {
		p.repairIfDamaged()
	}
}

// lead starts a leader epoch. The caller holds p.ordered.
func (p *Partition) lead(ctx context.Context, m *metadata.Partition) error {
	if err := p.keepPromise(ctx); err != nil {
		return err
	}
	if p.Source() != nil {
		if err := p.disk.EndUnknown(); err != nil { // StartEpoch checks that, too
			return err
		}
		if err := p.discard(ctx); err != nil {
			return err
		}
		p.disk.Mirror(m.LeaderEpoch)
	} else if err := p.disk.StartEpoch(ctx, m.LeaderEpoch); err != nil {
		return err
	}
	if err := p.repeatDeletion(ctx, m.Deleted); err != nil {
		return err
	}
	p.mu.Lock()
	if p.mu.role == roleGone || m.LeaderEpoch < p.mu.deposed {
		p.mu.Unlock()
		return nil
	}
	p.assertBeginsLocked(m)
	p.setRoleLocked(roleLeading)
	p.mu.leadsSince = m.LeaderEpoch
	p.mu.elected = p.node.clock.Now()
	p.settled.Store(unsettled)
	p.checkRefillLocked()
	p.mu.progress.begin(p.node.clock.Now(), p.disk.LogEnd()) // only a leader appends, so the log end is stable here
	p.mu.progress.reset(p.node.broker, p.disk.DurableEnd())
	p.advanceLocked()
	p.reviewLocked()
	p.signalLocked()
	p.mu.Unlock()
	p.node.streams.Lead(p, m.LeaderEpoch)
	return nil
}

// continuesLocked reports whether m keeps this leader and only raises the leader epoch by one, for
// example after another broker has lost its replica. No other broker can have led in between.
func (p *Partition) continuesLocked(m *metadata.Partition) bool {
	return p.mu.role == roleLeading && p.mu.source == nil && p.mu.nextSource == nil &&
		m.Leader == p.node.broker && m.LeaderEpoch == p.mu.leaderEpoch+1
}

// continueLeading starts the next leader epoch without failing any request. New appends wait until
// the epoch has started. Appends that wait for their acknowledgement keep waiting, because their
// records stay in the log. Followers have to follow again. It returns false if an append has failed
// meanwhile; the caller must then resign and start the epoch normally.
func (p *Partition) continueLeading(ctx context.Context, m *metadata.Partition) (bool, error) {
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		close(p.mu.starting)
		p.mu.starting = nil
	}()
	if err := p.ordered.TakeOrEnd(ctx); err != nil {
		return false, err
	}
	defer p.ordered.Free()
	if err := p.disk.StartEpoch(ctx, m.LeaderEpoch); err != nil { // from now on, the log rejects appends of the old epoch
		return false, err
	}
	p.mu.Lock()
	if over := m.LeaderEpoch < p.mu.deposed; over || !p.continuesLocked(m) {
		p.mu.Unlock()
		return over, nil
	}
	p.mu.sessions, p.mu.changed = nil, true
	p.mu.leaderEpoch = m.LeaderEpoch
	p.describeLocked(m)
	p.mu.progress.elect()
	p.mu.proposal = nil
	p.mu.progress.begin(p.node.clock.Now(), p.disk.LogEnd())
	p.mu.progress.reset(p.node.broker, p.disk.DurableEnd())
	p.advanceLocked()
	p.failUnderMinInsyncLocked()
	p.reviewLocked()
	p.signalLocked()
	p.mu.Unlock()
	p.node.streams.Lead(p, m.LeaderEpoch)
	return true, nil
}

// depose ends leadership as soon as a newer leader epoch is known. apply may come much later,
// because the manager waits for the disk.
func (p *Partition) depose(m *metadata.Partition) {
	p.mu.Lock()
	defer p.mu.Unlock()
	over := p.mu.role != roleGone && m.LeaderEpoch > p.mu.leaderEpoch
	if over {
		p.mu.deposed = max(p.mu.deposed, m.LeaderEpoch)
	}
	if over && p.mu.role.leads() && !p.continuesLocked(m) {
		p.resignLocked(kafka.ErrNotLeaderOrFollower)
	}
}

// resignLocked ends leadership. The records appended in this epoch may or may not survive, so the
// requests that wait for them get err.
func (p *Partition) resignLocked(err error) {
	if p.mu.role.leads() {
		p.mu.resigned = p.node.clock.Now()
	}
	p.setRoleLocked(roleIdle)
	p.mu.sessions, p.mu.changed = nil, true
	p.mu.committed.fail(err)
	p.mu.durable.fail(err)
	p.signalLocked()
}

// leave stops serving this partition: all requests get err.
func (p *Partition) leave(err error) {
	p.mu.Lock()
	first := p.mu.role != roleGone
	if first {
		p.resignLocked(err)
		p.setRoleLocked(roleGone)
		p.mu.goneErr = err
		p.mu.committed.close(err)
		p.mu.durable.close(err)
	}
	p.mu.Unlock()
	if first {
		p.node.streams.Stop(p)
	}
}

// reconfigure applies a changed topic configuration.
func (p *Partition) reconfigure(c config.Topic) {
	if was := p.config.Swap(p.node.configs.Of(c)); was.Deduplicates() != c.Deduplicates() {
		p.distrustWindow()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.progress.minInsync = int(c.MinInsyncReplicas)
	if p.mu.role.leads() {
		p.mu.progress.unconfirmed = p.mu.meta.HasELR()
		p.advanceLocked() // a smaller min.insync.replicas may commit records that were waiting
		p.failUnderMinInsyncLocked()
	}
}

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
	notLeading = -2 // no check is needed until this node leads a partition with other replicas
)

// isSettled reports whether checkLag can be skipped. A leader's log start and log end never
// decrease, so their sum shows whether either has moved.
func (p *Partition) isSettled() bool {
	at := p.settled.Load()
	return at == notLeading || at != unsettled && at == int64(p.disk.LogStart()+p.disk.LogEnd())
}

// bucketLagMin is the least lagMax of a topic that replicates through the bucket. One request that
// hangs delays its records by up to 3 s, which is not the follower's fault.
const bucketLagMin = 5 * time.Second

// checkLag checks which replicas are in sync. It is called several times per lagMax.
func (p *Partition) checkLag(now time.Time) {
	start, end := p.disk.LogStart(), p.disk.LogEnd()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.mu.role.leads() || len(p.mu.progress.replicas) < 2 {
		p.settled.Store(notLeading)
		return
	}
	p.endReplacedLocked()
	if p.mu.progress.lagMax = p.node.lagMax; p.Config().ViaBucket {
		p.mu.progress.lagMax = max(p.node.lagMax, bucketLagMin)
	}
	p.mu.progress.checkLag(now, p.disk.LogEnd(), p.disk.DurableEnd())
	p.reviewLocked()
	if start > p.mu.sentStart { // retention raises the log start without telling the streams
		p.mu.sentStart, p.mu.changed = start, true
	}
	pending := p.mu.proposal != nil || p.mu.role == roleResigning
	if !pending && p.mu.progress.completeAt(end) {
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
	if p.mu.role != roleLeading || p.node.stale() { // a stale node would retry for ever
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
	pr := &proposal{command: metadata.UpdateISR{
		Partition: p.id, LeaderEpoch: p.mu.leaderEpoch, Base: p.mu.epoch, ISR: p.membersLocked(isr), Reason: reason,
	}}
	p.assertProposesLocked(isr)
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
// by this node's image. A replica that a move adds must also have adopted the log start. Its files
// may be from before a deletion that was not recorded, because it was not a replica at that time.
func (p *Partition) eligibleLocked(b kafka.BrokerID) bool {
	s, broker := p.sessionLocked(b), p.node.registered(b)
	if s != nil && slices.Contains(p.mu.progress.adding, b) && logStart(p.tier.Load(), s.logStart) < min(s.firstStart, p.LogStart()) {
		return false
	}
	return s != nil && broker != nil && broker.Epoch == s.brokerEpoch &&
		!broker.Fenced && !broker.InControlledShutdown && (!broker.Demoted || p.mu.progress.underMinInsync())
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
		if p.mu.role.leads() {
			p.advanceLocked()
		}
	default:
		pr.unknown, pr.retry = true, now.Add(proposalRetry)
	}
	p.mu.Unlock()
	if err == nil {
		return
	}
	// A damaged follower is refused until it is repaired, in each of maybe thousands of partitions.
	if suppressed, ok := p.node.proposalLog.Allow(kafka.CodeOf(err), now); ok {
		p.node.log.Info("cannot change the in-sync set", "topic", p.topic, "partition", p.id.Partition,
			"proposed", pr.command.ISR, "reason", pr.command.Reason, "error", err, "suppressed", suppressed)
	}
}

// refused reports whether the controller definitely rejected a proposal. A stale partition epoch
// does not count, because an earlier attempt of the same proposal may have raised it.
func refused(err error) bool {
	return errors.Is(err, kafka.ErrIneligibleReplica) || errors.Is(err, kafka.ErrInvalidRequest) || errors.Is(err, kafka.ErrFencedLeaderEpoch)
}
