package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// A damaged replica must not be elected. Its repair has these steps:
//
//  1. [Manager.Damaged] reports the replica, and the controller removes it from the in-sync set,
//     unless it is the last member.
//  2. Ranges whose checksum is known are overwritten with other replicas' bytes (Partition.mend).
//  3. Other damaged segments are replaced, piece by piece from any replicas (damage_copy.go).
//  4. If that is impossible, the leader verifies its own copy of the records from the damage on. A
//     follower is then truncated below the damage, and fetches the rest again (refill).
//
// A hole that all replicas share may be no damage at all; see damage_gaps.go.
//
// A replica whose files cannot be read takes only the first step, and is checked again until they
// can. Each attempt also begins by reading the ranges again that have had a read error.

// diskDamaged reports whether the store knows of damaged bytes, or cannot read the files.
func (p *Partition) diskDamaged() bool {
	unreadable, _ := p.disk.Failure()
	return unreadable || len(p.disk.Damaged()) > 0
}

// onDamaged is called by the store when it has found damaged bytes or unreadable files.
func (p *Partition) onDamaged() {
	p.setDamaged(true)
	p.node.damageChanged()
	p.node.background.add(p, jobRepair)
}

func (p *Partition) setDamaged(damaged bool) {
	if damaged {
		p.distrustWindow()
	}
	if p.damaged.Swap(damaged) == damaged {
		return
	}
	if damaged {
		p.node.damaged.Add(1)
	} else {
		p.node.damaged.Add(-1)
	}
}

const (
	// repairRetry and repairRetryMax bound the delay before a failed repair is retried.
	repairRetry    = 5 * time.Second
	repairRetryMax = 10 * time.Minute
	// repairIdle is the ratio of the delay to the duration of the failed attempt, within those
	// bounds. A slow attempt may have made the leader read its log.
	repairIdle = 10
)

// checkDamage schedules another repair of a damaged replica when its retry is due. Other replicas
// may have returned meanwhile, or retention may have deleted the damage.
func (p *Partition) checkDamage(now time.Time) {
	if !p.damaged.Load() {
		return
	}
	a := p.audited()
	a.Lock()
	due := !a.repairing && !now.Before(a.retry)
	a.Unlock()
	if due {
		p.node.background.add(p, jobRepair)
	}
}

// repair makes one attempt to repair a damaged replica.
func (p *Partition) repair(ctx context.Context) {
	a := p.audited()
	a.Lock()
	running := a.repairing
	a.repairing = true
	a.Unlock()
	if running {
		return // checkDamage retries
	}
	began := p.node.clock.Now()
	err := p.tryRepair(ctx)
	now := p.node.clock.Now()
	level, pause := slog.LevelWarn, repairRetry
	if errors.Is(err, log.ErrOvertaken) { // the next attempt may well succeed
		level, pause = slog.LevelInfo, 0
	}
	a.Lock()
	a.repairing = false
	before := a.obstacle
	if err != nil {
		a.retry, a.obstacle = now.Add(min(max(pause, repairIdle*now.Sub(began)), repairRetryMax)), err.Error()
	}
	a.Unlock()
	if err != nil && err.Error() != before && ctx.Err() == nil {
		p.node.log.Log(ctx, level, "cannot repair a damaged replica; retrying", "topic", p.topic, "partition", p.id.Partition, "error", err)
	}
}

func (p *Partition) tryRepair(ctx context.Context) error {
	if _, err := p.disk.Log(); err != nil { // only an open log knows its damage
		return err
	}
	unreadable := p.disk.Recheck()
	p.mu.Lock()
	epoch := p.mu.leaderEpoch
	leader := p.mu.leaderID
	refills := p.mu.refill.active
	var others []kafka.BrokerID
	if p.mu.meta != nil {
		others = distinct(slices.Concat(p.mu.meta.ISR, p.mu.meta.ELR, p.mu.meta.Replicas), p.node.broker)
	}
	p.mu.Unlock()
	accepted, err := p.acceptGaps(ctx, others)
	if err != nil {
		return err
	}
	if accepted {
		defer p.node.background.add(p, jobCompare) // it reports the gaps
	}
	mended := p.mend(ctx, others)
	var incomplete error
	if len(others) > 0 {
		var replaced bool
		replaced, incomplete = p.replaceDamaged(ctx, others)
		mended = mended || replaced
		if replaced {
			defer p.requestComparison(ctx, others)
		}
	}
	damage := p.disk.Damaged()
	switch {
	case unreadable != nil: // a truncation could fail halfway
		return unreadable
	case len(damage) == 0 && refills:
		p.limitRefill(ctx, leader)
		return nil
	case len(damage) == 0:
		p.endDamage(mended)
		return nil
	}
	rm := removal{reason: byDamage, to: damage[0].First}
	if v, err := p.weigh(rm); v.kind == noRemoval {
		return errors.Join(incomplete, err)
	}
	if err := p.checkLeaderHas(ctx, leader, damage[0].First); err != nil {
		return errors.Join(incomplete, err)
	}
	defer p.requestComparison(ctx, others)
	err = p.cutDamage(ctx, leader, epoch, damage[0], rm)
	if broken := (*log.Corruption)(nil); !errors.As(err, &broken) {
		return err
	}
	// The remaining data does not show where to truncate, so reset the log.
	if err := p.checkLeaderHas(ctx, leader, p.disk.LogStart()); err != nil {
		return err
	}
	return p.cutDamage(ctx, leader, epoch, damage[0], removal{reason: byLostFraming, to: p.disk.LogStart()})
}

// distinct returns ids in order, without duplicates and without the broker except.
func distinct(ids []kafka.BrokerID, except kafka.BrokerID) (each []kafka.BrokerID) {
	for _, id := range ids {
		if id != except && !slices.Contains(each, id) {
			each = append(each, id)
		}
	}
	return each
}

// endDamage stops reporting the replica, unless more damage was found meanwhile.
func (p *Partition) endDamage(repaired bool) {
	if repaired {
		p.audited().repaired(p.node.clock.Now())
	}
	if p.diskDamaged() || !p.damaged.Load() {
		return
	}
	p.setDamaged(false)
	if p.diskDamaged() { // more damage was found, and onDamaged may already have reported it
		p.setDamaged(true)
	}
	p.node.damageChanged()
}

// cutDamage applies the removal of a damaged range, provided that the replica still follows in
// the leader epoch, and lets the leader refill the log.
func (p *Partition) cutDamage(
	ctx context.Context, leader kafka.BrokerID, epoch kafka.LeaderEpoch, d log.Damage, rm removal,
) error {
	if p.order(epoch) != nil {
		return nil
	}
	defer p.ordered.Free()
	if !slices.ContainsFunc(p.disk.Damaged(), func(now log.Damage) bool { return now.First == d.First }) {
		return nil
	}
	had := p.disk.DurableEnd()
	done, err := p.applyRemoval(ctx, rm)
	if err != nil {
		return fmt.Errorf("truncate it to offset %d: %w", d.First, err)
	}
	if done == noRemoval {
		return nil
	}
	p.mu.Lock()
	// The leader may still hold acknowledgements from before the earlier truncation.
	if r := p.mu.refill; r.active && r.epoch == epoch {
		had = max(had, r.target)
	}
	p.mu.refill = refill{active: true, epoch: epoch, target: had}
	p.mu.Unlock()
	p.node.log.Info("truncated a damaged replica below the damage; the leader replicates the rest again", "topic", p.topic, "partition", p.id.Partition,
		"offset", int64(p.disk.LogEnd()), "leader", leader)
	p.node.streams.Follow(p, leader, epoch)
	return nil
}

// refill is the last phase of a repair, in which a truncated replica fetches its records again. The
// replica is still reported as damaged meanwhile.
//
// Suppose that it had acknowledged offset 1000, and is truncated to 400. The leader still holds
// that acknowledgement, and may propose the replica for the in-sync set. If the controller agreed,
// a replica that lacks 600 committed records could be elected. The controller refuses while the
// replica is reported. The refill ends when the log reaches 1000 again, or in the next leader
// epoch, in which the old acknowledgements no longer count.
type refill struct {
	active bool
	epoch  kafka.LeaderEpoch
	target kafka.Offset
}

// checkRefillLocked ends the refill, the last phase of a repair, once the replica has fetched its
// records again or the leader epoch has changed.
func (p *Partition) checkRefillLocked() {
	r := &p.mu.refill
	if r.active && (r.epoch != p.mu.leaderEpoch || p.mu.progress.endOf(p.node.broker) >= r.target) {
		r.active = false
		p.mu.refilled = true
	}
}

// limitRefill ends a refill once the replica has the leader's whole log, even if its own log was
// longer before. That happens to a former leader, which may have had records that its successor
// never got. Waiting for new records could deadlock, because the leader may refuse writes until
// this replica is in sync.
func (p *Partition) limitRefill(ctx context.Context, leader kafka.BrokerID) {
	p.mu.Lock()
	r, end := p.mu.refill, p.mu.progress.endOf(p.node.broker)
	behind := end < p.mu.followed.highWatermark
	p.mu.Unlock()
	if behind {
		return
	}
	// After an error, checkDamage asks again.
	if more, err := p.ask(ctx, leader, recordsRequest(p.id, end, math.MaxInt64, 1)); err != nil || len(more) > 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.refill == r {
		p.mu.refill.target = min(r.target, end)
		p.checkRefillLocked()
	}
}

// repairIfDamaged retries a repair after a metadata change, such as the replica's removal from the
// in-sync set.
func (p *Partition) repairIfDamaged() {
	if p.damaged.Load() {
		p.node.background.add(p, jobRepair)
	}
}

// checkAside deletes the damaged files that the store moved to damaged/, once the leader has
// confirmed that the replica is complete again.
func (p *Partition) checkAside() {
	if !p.disk.Aside() || p.damaged.Load() {
		return
	}
	p.mu.Lock()
	complete := p.mu.role == roleFollowing && p.mu.progress.inISR(p.node.broker)
	p.mu.Unlock()
	if complete {
		p.node.background.add(p, jobDropAside)
	}
}

func (p *Partition) dropAside() {
	if err := p.disk.DropAside(); err != nil {
		p.node.logRetry(slog.LevelWarn, "cannot delete the damaged files of a repaired partition; retrying", p.id, err)
		return
	}
	p.node.log.Info("deleted the damaged files of a repaired partition", "topic", p.topic, "partition", p.id.Partition)
}

// scrub searches the whole log for damage after a read has found some.
func (p *Partition) scrub() {
	if err := p.disk.Scrub(); err != nil {
		p.node.log.Warn("cannot scrub a partition after a failed read", "topic", p.topic, "partition", p.id.Partition, "error", err)
	}
}

// Damaged returns the replicas of this node with damaged bytes or unreadable files, sorted. It
// never blocks. Options.DamageChanged reports changes.
func (m *Manager) Damaged() []kafka.TopicPartition {
	if m.node.damaged.Load() == 0 { // avoids visiting thousands of partitions for each heartbeat
		return nil
	}
	var ids []kafka.TopicPartition
	for _, p := range m.all() {
		if p.damaged.Load() {
			ids = append(ids, p.id)
		}
	}
	slices.SortFunc(ids, kafka.TopicPartition.Compare)
	return ids
}

// These constants limit a damaged replica's requests to other replicas. Any replica may be asked,
// even a damaged one: its damage is probably elsewhere.

const (
	// mendBytesMax is the size of the largest damaged range that is overwritten with another
	// replica's bytes.
	mendBytesMax = 8 << 20
	// mendRangesMax is the maximum number of ranges that are mended in one attempt. With more
	// ranges, replacing the segments is faster.
	mendRangesMax = 1024
	// intactBytes limits how many bytes a leader verifies for one request of a damaged follower;
	// see answerIntact.
	intactBytes = 16 << 20
)

// mend replaces damaged ranges with the bytes of other replicas, as far as possible. It reports
// whether it has replaced any.
func (p *Partition) mend(ctx context.Context, others []kafka.BrokerID) bool {
	ranges := 0
	for _, d := range p.disk.Damaged() {
		if !d.Mendable || d.Length > mendBytesMax || ranges == mendRangesMax {
			continue
		}
		for i := 0; i < len(others); i++ {
			id := others[i]
			batches, err := p.ask(ctx, id, &compareRequest{action: askRecords, id: p.id, from: d.First, to: d.End})
			// Stop asking a broker that does not answer: there may be thousands of ranges.
			if refusal := (*kafka.Error)(nil); err != nil && !errors.As(err, &refusal) {
				others = slices.Delete(slices.Clone(others), i, i+1)
				i--
			}
			if err == nil {
				err = p.disk.Mend(d, batches)
			}
			if err == nil {
				ranges++
				break
			}
			p.node.log.Debug("cannot mend a damaged range", "topic", p.topic,
				"partition", p.id.Partition, "firstOffset", int64(d.First), "replica", id, "error", err)
		}
	}
	if ranges > 0 {
		p.node.log.Info("repaired damaged ranges with copies from other replicas", "topic", p.topic, "partition", p.id.Partition, "ranges", ranges)
	}
	return ranges > 0
}

// checkLeaderHas guards a truncation to offset from. It returns an error unless the leader has
// verified its own copy of the records that the truncation would remove. That includes the damaged
// ranges, in which single batches may be intact.
func (p *Partition) checkLeaderHas(ctx context.Context, leader kafka.BrokerID, from kafka.Offset) error {
	err := p.askIntact(ctx, leader, from, p.disk.DurableEnd())
	if err == nil || errors.Is(err, kafka.ErrUnsupportedVersion) { // see Partition.ask
		return nil
	}
	return fmt.Errorf("a truncation would remove intact records that leader %d may not have: %w", leader, err)
}

// askIntact asks the leader to verify the records in [from, to).
func (p *Partition) askIntact(ctx context.Context, leader kafka.BrokerID, from, to kafka.Offset) error {
	for from < to {
		began := p.node.clock.Now()
		b, err := p.ask(ctx, leader, &compareRequest{action: askIntact, id: p.id, from: from, to: to})
		if err != nil {
			return err
		}
		if len(b) != 8 || kafka.Offset(binary.LittleEndian.Uint64(b)) <= from {
			return fmt.Errorf("invalid response %x for offset %d", b, from)
		}
		if from = kafka.Offset(binary.LittleEndian.Uint64(b)); from < to { // pause, to leave half of the disk's time to producers
			if !clock.Sleep(ctx, p.node.clock, p.node.clock.Now().Sub(began)) {
				return ctx.Err()
			}
		}
	}
	return nil
}

func (p *Partition) ask(ctx context.Context, id kafka.BrokerID, q *compareRequest) ([]byte, error) {
	if p.node.peers == nil {
		return nil, kafka.ErrUnsupportedVersion.With("this node has no connections to other nodes")
	}
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	return compareRPC.Call(ctx, p.node.peers, id, q)
}

// answerIntact verifies the first records in [from, to), and returns the offset after them. Offsets
// outside the log need no verification.
func (p *Partition) answerIntact(from, to kafka.Offset) ([]byte, error) {
	l, err := p.disk.Log()
	if err != nil {
		return nil, err
	}
	for _, d := range p.disk.Damaged() {
		if d.First < to && from < d.End {
			return nil, kafka.ErrCorruptMessage.With("offsets %d to %d are damaged on broker %d", d.First, d.End-1, p.node.broker)
		}
	}
	next := to
	if from = max(from, p.disk.LogStart()); from < min(to, p.disk.LogEnd()) {
		s, err := p.disk.Read(from, intactBytes, to, true)
		if s.Release(); err == nil && s.Length > 0 {
			next, err = s.Next, l.VerifyRange(from, s.Next)
		}
		if errors.Is(err, kafka.ErrCorruptMessage) { // this damage is not known yet
			p.node.background.add(p, jobScrub)
		}
		if err != nil {
			return nil, err
		}
	}
	return binary.LittleEndian.AppendUint64(nil, uint64(next)), nil
}
