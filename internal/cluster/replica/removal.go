package replica

import (
	"context"
	"errors"
	"fmt"
	"math"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
)

// applyRemoval is the only function that raises the start of a live replica, truncates it or resets
// it: it judges a removal, keeps aside what the verdict names, and changes the log. It returns what
// it has done, which is durable. docs/internals/architecture.md lists what else destroys records.
//
// For a truncation or a reset, the caller holds p.ordered. Raising the start needs no order, and
// must not block appends: records below the high watermark may be deleted whichever broker leads.
func (p *Partition) applyRemoval(ctx context.Context, rm removal) (removalKind, error) {
	v, err := p.weigh(rm)
	if err != nil || v.kind == noRemoval {
		return noRemoval, err
	}
	if err := p.beginRemoval(rm, v); err != nil {
		return noRemoval, err
	}
	if err := p.keepAside(rm, v); err != nil {
		return noRemoval, err
	}
	var deleted *unrecorded
	switch v.kind {
	case raiseStart:
		if v.commits {
			p.commitBelow(v.to)
		}
		if deleted, err = p.describeDeletion(rm, v.to); err == nil {
			err = p.disk.SetLogStart(ctx, v.to)
		}
	case truncate:
		err = p.disk.Truncate(ctx, v.to)
	case reset:
		var state log.ResetState
		if state, err = p.stateAfter(rm, v); err == nil {
			err = p.disk.Reset(ctx, state)
		}
	}
	if _, corrupt := errors.AsType[*log.Corruption](err); corrupt && rm.reason == byDivergence {
		p.node.background.add(p, jobScrub) // it rebuilds an index, or finds the damage for a repair
	}
	if err != nil {
		return noRemoval, diskError(err)
	}
	switch {
	case v.kind == raiseStart:
		p.startRaised(deleted)
	case rm.reason != byBatchBase: // the offsets are restored at once, and clients must not see them fall
		p.truncated()
	}
	return v.kind, nil
}

// weigh returns the verdict on a removal, and destroys nothing. A refusal is its error.
func (p *Partition) weigh(rm removal) (verdict, error) {
	f, m := p.facts()
	if rm.reason == byDivergence || rm.reason == byUnknownEpoch {
		l, err := p.disk.Log()
		if err != nil {
			return verdict{}, err
		}
		_, suspect := m.Suspect(p.node.broker)
		f.suspect = suspect && m.MayHaveLost(l.EpochForOffset(max(rm.to, f.start)))
		f.compacted = p.compactedFrom(l, rm.to, rm.to < f.highWatermark)
	}
	if d := rm.proposal; d != nil {
		f.queued = d.Queued
		f.unsaved = d.Unsaved
		f.cramped = d.Early && m != nil && m.Leader == p.node.broker && p.dependsOn(m, d.For)
	}
	v := judge(rm, &f)
	if v.bounded { // the comparison may download, so it goes only as far as all else allows
		f.compared = p.inBucket(v.to)
		if rm.reason != byFullDisk {
			f.compared = p.stored(f.compared)
		}
		v = judge(rm, &f)
	}
	if v.refusal == nil {
		return v, assertVerdict(rm, v, &f)
	}
	err := fmt.Errorf("%s-%d on broker %d: %w", p.topic, p.id.Partition, p.node.broker, v.refusal)
	if rm.reason == byDivergence {
		p.node.log.Error("rejected truncation of committed records", "topic", p.topic,
			"partition", p.id.Partition, "leaderEpoch", m.LeaderEpoch, "error", err)
	}
	return verdict{}, err
}

// facts returns the facts that need no file, and the metadata that they are from.
func (p *Partition) facts() (facts, *metadata.Partition) {
	f := facts{
		start:      p.disk.LogStart(),
		end:        p.disk.LogEnd(),
		repairable: p.Intact() != nil,
		tiered:     !p.tier.Load().Empty(),
		releasable: p.releasable(),
		compared:   math.MaxInt64,
		queued:     reclaim.NoHold,
		unsaved:    reclaim.NoHold,
	}
	p.mu.Lock()
	f.follows = p.mu.role == roleFollowing
	f.mirrored = p.mu.source != nil
	f.highWatermark = p.mu.progress.highWatermark
	m, since := p.mu.meta, p.mu.watermarkEpoch
	p.mu.Unlock()
	if m == nil {
		return f, nil
	}
	past := m.Past()
	f.standing = m.Standing(p.node.broker)
	f.electedOutside = past.Outside == m.LeaderEpoch && m.Leader == p.node.broker
	f.discards = past.Discard == m.LeaderEpoch
	f.discarded = past.Discard > since
	inSync := m.LastInSync(p.node.broker)
	missed := past.Discard >= inSync || (f.discarded && since != kafka.NoLeaderEpoch)
	f.refilled = missed && past.Discard != kafka.NoLeaderEpoch && inSync != kafka.NoLeaderEpoch
	if f.mirrored {
		img := p.node.metadata.Image()
		f.withdrawn = img.Withdrawn(img.TopicByID(p.id.Topic))
		f.refilled = f.refilled && img.Follows() != "" // a link's discards copy nothing again
		f.emptied = img.Follows() != "" && past.Discard != kafka.NoLeaderEpoch && m.Tier.Empty()
	}
	// With sync=interval, a crash may have removed records from all in-sync replicas.
	crashed := p.Config().Sync == config.SyncInterval && past.Leaderless > since
	f.lossExplained = m.MayHaveLost(since) || max(past.Outside, past.Since) > since || crashed
	return f, m
}

func (p *Partition) keepAside(rm removal, v verdict) error {
	switch v.keeps {
	case keepRemoved:
		return keep(p.node.log, p.disk, p.topic, max(rm.to, p.disk.LogStart()))
	case keepLost:
		p.mu.Lock()
		m := p.mu.meta
		p.mu.Unlock()
		return p.node.keepLost(p.id, p.disk, p.topic, m)
	}
	return nil
}

// stateAfter returns the state to which a log is reset. In place of a truncation, the log begins
// again at its own start.
func (p *Partition) stateAfter(rm removal, v verdict) (log.ResetState, error) {
	if rules[rm.reason].kind == reset {
		rm.state.Offset = v.to
		return rm.state, nil
	}
	l, err := p.disk.Log()
	if err != nil {
		return log.ResetState{}, err
	}
	return l.ResetState()
}

// commitBelow raises the high watermark to the end of uploaded or deleted records.
func (p *Partition) commitBelow(end kafka.Offset) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moveWatermarkLocked(max(p.mu.progress.highWatermark, end))
	p.assertOffsetsLocked()
}

// startRaised tells followers, watchers and the metadata of a new start.
func (p *Partition) startRaised(deleted *unrecorded) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.assertOffsetsLocked()
	p.mu.changed = true
	p.signalLocked()
	p.recordSoonLocked(deleted)
}

// truncated brings the offsets within the log again, after it was truncated or reset.
func (p *Partition) truncated() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.progress.reset(p.node.broker, p.disk.DurableEnd())
	within := max(p.mu.progress.highWatermark, p.disk.LogStart())
	p.moveWatermarkLocked(min(within, p.disk.LogEnd()))
	p.endRemovalLocked()
}

// moveWatermarkLocked sets the high watermark for a removal. The store gets it in any case, because
// a reset lowers the store's own.
func (p *Partition) moveWatermarkLocked(to kafka.Offset) {
	p.assertRisesLocked(to)
	if to != p.mu.progress.highWatermark {
		p.mu.progress.highWatermark = to
		p.mu.followed.highWatermark = to
	}
	p.disk.SetHighWatermark(to)
	p.signalLocked()
}

// deleter is the reclaim.Deleter of a partition. Its other methods are in short_disks.go.
type deleter struct{ p *Partition }

func removalOf(d reclaim.Deletion) removal {
	if d.Early {
		return removal{reason: byFullDisk, to: d.Below, proposal: &d}
	}
	return removal{reason: byRetention, to: d.Below, proposal: &d}
}

func (d deleter) Permit(proposed reclaim.Deletion) kafka.Offset {
	if v, err := d.p.weigh(removalOf(proposed)); err == nil && v.kind == raiseStart {
		return v.to
	}
	return d.p.disk.LogStart()
}

func (d deleter) Delete(ctx context.Context, proposed reclaim.Deletion) error {
	_, err := d.p.applyRemoval(ctx, removalOf(proposed))
	return err
}
