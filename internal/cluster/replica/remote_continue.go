package replica

import (
	"context"
	"errors"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
)

// tierEnd holds the producer state that a log needs to continue at the end of a tier. Without that
// state, a retried batch would be stored twice.
type tierEnd struct {
	tier      metadata.Tier
	read      ReadProducers
	failed    error // of the last attempt
	known     bool  // producers is set
	producers []byte
}

// errReadingProducers means that a partition waits for the Remote. readProducers applies the
// metadata again.
var errReadingProducers = errors.New("reading the state of the producers at the end of the tier")

// continueTier resets the log to the end of the tier if the log ends before that offset. That is
// the case for a forked or restored topic, whose older records are only in the tier, and for a log
// that has lost its end, for example after an unclean election. A follower outside the in-sync set
// is not reset here: it gets its state from the leader.
func (p *Partition) continueTier(ctx context.Context, m *metadata.Partition) error {
	end := p.disk.LogEnd()
	follows := m.Tier.Served() == nil || m.Leader != p.node.broker && !slices.Contains(m.ISR, p.node.broker)
	if follows || end >= m.Tier.End {
		p.mu.Lock()
		p.mu.tierEnd = nil // the partition may have been waiting for the Remote
		p.mu.Unlock()
	}
	if follows {
		return nil
	}
	if end >= m.Tier.End {
		return p.preferTier(ctx, m)
	}
	producers, err := p.producersOf(m.Tier)
	if err != nil {
		return err
	}
	if end > 0 {
		p.node.log.Warn("the log ends before the records in remote storage do; continuing after those", "topic", p.topic, "partition", p.id.Partition,
			"logEnd", int64(end), "tierEnd", int64(m.Tier.End))
	}
	if err := p.disk.Reset(ctx, log.ResetState{Offset: m.Tier.End, Producers: producers}); err != nil {
		return diskError(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.tierEnd = nil
	p.mu.progress.reset(p.node.broker, m.Tier.End)
	p.commitTierLocked(m.Tier.End)
	return nil
}

// preferTier deletes the local records below the end of the tier if this leader was elected from
// outside the in-sync set: the local records may differ from the committed records, which are in
// the tier.
func (p *Partition) preferTier(ctx context.Context, m *metadata.Partition) error {
	elected := slices.IndexFunc(m.History, func(c metadata.Change) bool { return c.LeaderEpoch == m.LeaderEpoch })
	if m.Leader != p.node.broker || m.Tier.Empty() || p.disk.LogStart() >= m.Tier.End || elected <= 0 || slices.Contains(m.History[elected-1].ISR, m.Leader) {
		return nil
	}
	p.mu.Lock()
	p.commitTierLocked(m.Tier.End)
	p.mu.Unlock()
	return diskError(p.disk.SetLogStart(ctx, m.Tier.End))
}

// commitTierLocked raises the high watermark to the end of the tier, which has only committed
// records.
func (p *Partition) commitTierLocked(end kafka.Offset) {
	if p.mu.progress.highWatermark < end {
		p.mu.progress.highWatermark, p.mu.followed.highWatermark = end, end
		p.disk.SetHighWatermark(end)
	}
	p.signalLocked()
}

// producersOf returns the state of the producers at the end of a tier. The first call only begins
// to read it, because the metadata of other partitions must not wait for the Remote.
func (p *Partition) producersOf(t *metadata.Tier) ([]byte, error) {
	if t.Empty() || p.node.remote == nil {
		return nil, nil
	}
	read := p.node.remote.Producers(p.node.metadata.Image(), RemoteLog{p.id, p.topic, t})
	if read == nil {
		return nil, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	e := p.mu.tierEnd
	if e == nil || e.tier != *t {
		e = &tierEnd{tier: *t, read: read}
		p.mu.tierEnd = e
	}
	if !e.known {
		p.node.background.add(p, jobProducers)
		return nil, errReadingProducers
	}
	return e.producers, nil
}

// readProducers reads the producer state for producersOf, and then lets the log continue.
func (p *Partition) readProducers(ctx context.Context) {
	p.mu.Lock()
	e := p.mu.tierEnd
	p.mu.Unlock()
	if e == nil {
		return
	}
	producers, err := e.read(ctx)
	if ctx.Err() != nil {
		return
	}
	p.mu.Lock()
	e.known, e.producers, e.failed = err == nil, producers, err
	p.mu.Unlock()
	p.node.again(p.id, err == nil)
}
