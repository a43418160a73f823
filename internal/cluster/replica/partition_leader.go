package replica

import (
	"context"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// apply applies the metadata: leader, epoch, replicas and in-sync set. When it returns, the start
// of a new leader's epoch is durable, and a follower accepts no more appends of older epochs. Calls
// for one partition do not overlap.
func (p *Partition) apply(ctx context.Context, m *metadata.Partition) error {
	p.mu.Lock()
	if p.mu.gone != nil || m.PartitionEpoch < p.mu.epoch || m.LeaderEpoch < p.mu.leaderEpoch {
		p.mu.Unlock()
		return nil
	}
	leads, settled := m.Leader == p.node.broker, m.LeaderEpoch == p.mu.leaderEpoch && m.Leader == p.mu.leaderID
	if settled && (leads && p.mu.leader || !leads && p.mu.follower == (m.Leader != kafka.NoLeader)) {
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
	p.mu.Unlock() // reports the end of the old epoch's sessions
	p.streamed.Store(false)
	if m.Leader == p.node.broker || m.Leader == kafka.NoLeader {
		p.node.streams.Stop(p)
	}
	if err := p.ordered.TakeOrEnd(ctx); err != nil { // wait for the changes that an older leader requested
		return err
	}
	defer p.ordered.Free()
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
	p.startFollowing(m)
	p.repairIfDamaged()
	return nil
}

// redescribe applies metadata that does not change the leadership. It is called with mu locked, and
// unlocks it.
func (p *Partition) redescribe(m *metadata.Partition) {
	reassigned := p.mu.meta == nil || !slices.Equal(p.mu.meta.Replicas, m.Replicas)
	p.describeLocked(m)
	led := p.mu.leader
	if led {
		p.advanceLocked()
		p.failUnderMinInsyncLocked()
		p.reviewLocked()
		p.signalLocked() // DeleteRecords may wait for a replica that is no longer in sync
	}
	epoch := p.mu.leaderEpoch
	p.mu.Unlock()
	if led && reassigned {
		p.node.streams.Lead(p, epoch)
	}
	if !led {
		p.repairIfDamaged()
	}
}

// lead starts a leader epoch. The caller holds the ordered slot.
func (p *Partition) lead(ctx context.Context, m *metadata.Partition) error {
	if p.Source() != nil {
		if err := p.discard(ctx, m); err != nil {
			return err
		}
		p.disk.Mirror(m.LeaderEpoch)
	} else if err := p.disk.StartEpoch(ctx, m.LeaderEpoch); err != nil {
		return err
	}
	p.mu.Lock()
	if p.mu.gone != nil || m.LeaderEpoch < p.mu.deposed {
		p.mu.Unlock()
		return nil
	}
	p.mu.leader, p.mu.leadsSince = true, m.LeaderEpoch
	p.settled.Store(unsettled)
	p.checkRefillLocked()
	p.mu.progress.begin(p.node.clock.Now(), p.disk.LogEnd()) // only a leader appends, so the log end is stable here
	p.mu.progress.reset(p.node.broker, p.disk.DurableEnd())
	p.advanceLocked()
	p.signalLocked()
	p.mu.Unlock()
	p.node.streams.Lead(p, m.LeaderEpoch)
	return nil
}

// continuesLocked reports whether m keeps this leader and only raises the leader epoch by one, for
// example after another broker has lost its replica. No other broker can have led in between.
func (p *Partition) continuesLocked(m *metadata.Partition) bool {
	return p.mu.leader && !p.mu.resigning && p.mu.source == nil && p.mu.nextSource == nil &&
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
	over := p.mu.gone == nil && m.LeaderEpoch > p.mu.leaderEpoch
	if over {
		p.mu.deposed = max(p.mu.deposed, m.LeaderEpoch)
	}
	if over && p.mu.leader && !p.continuesLocked(m) {
		p.resignLocked(kafka.ErrNotLeaderOrFollower)
	}
}

// resignLocked ends leadership. The records appended in this epoch may or may not survive, so the
// requests that wait for them get err.
func (p *Partition) resignLocked(err error) {
	if p.mu.leader {
		p.mu.resigned = p.node.clock.Now()
	}
	p.mu.leader, p.mu.follower, p.mu.resigning = false, false, false
	p.mu.sessions, p.mu.changed = nil, true
	p.mu.committed.fail(err)
	p.mu.durable.fail(err)
	p.signalLocked()
}

// leave stops serving this partition: all requests get err.
func (p *Partition) leave(err error) {
	p.mu.Lock()
	first := p.mu.gone == nil
	if first {
		p.mu.gone = err
		p.resignLocked(err)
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
	p.config.Store(p.node.configs.Of(c))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.progress.minInsync = int(c.MinInsyncReplicas)
	if p.mu.leader {
		p.advanceLocked() // a smaller min.insync.replicas may commit records that were waiting
		p.failUnderMinInsyncLocked()
	}
}
