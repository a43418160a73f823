package store

import (
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
)

// This file connects the store to package reclaim, which decides when space is given back.

func (s *Store) newReclaim() reclaim.Jobs {
	return reclaim.New((*reclaimHost)(s), s.space, reclaim.Options{
		NodeID: s.o.NodeID, FS: s.o.FS, Dir: s.o.Dir, KeptDir: s.keptPath(), Live: s.o.Live, Configs: &s.configs,
		Clock: s.o.Clock, Logger: s.o.Logger, Held: s.o.Held, Patience: s.o.Patience, Uploading: s.o.Uploading,
		Stop: s.stop, Background: &s.background,
	})
}

func (s *Store) retentionInterval() time.Duration {
	if d := s.o.Config.RetentionCheckInterval; d > 0 {
		return d
	}
	return defaultRetentionInterval
}

func (s *Store) retentionLoop() { s.reclaim.Retention.Run(s.retentionInterval(), s.ApplyRetention) }

// ApplyRetention is the regular check of [reclaim.Retention]. It also removes producers that have
// been silent for producer.id.expiration.ms, and unloads large transaction indexes.
func (s *Store) ApplyRetention() {
	s.readLastCut()
	for _, p := range s.Partitions() {
		if s.stopping() {
			return
		}
		p.expireProducers()
		if l := p.log.Load(); l != nil {
			l.UnloadAborted()
		}
		s.reclaim.Retention.Check(p.reclaimable())
	}
	s.saveProducersSoon()
}

// Clean is [reclaim.Compactor.Clean].
func (s *Store) Clean() (progress bool) { return s.reclaim.Compactor.Clean() }

// StalledRetention is [reclaim.Retention.Stalled].
func (s *Store) StalledRetention() []reclaim.Wait { return s.reclaim.Retention.Stalled() }

// HoldTiered is [reclaim.Retention.HoldTiered].
func (s *Store) HoldTiered(hold bool) { s.reclaim.Retention.HoldTiered(hold) }

// ForeseeRelief is [reclaim.Relief.Foresee].
func (s *Store) ForeseeRelief(starts map[kafka.TopicPartition]kafka.Offset) map[kafka.TopicPartition]reclaim.Forecast {
	return s.reclaim.Relief.Foresee(starts, func(id kafka.TopicPartition) reclaim.Partition {
		if p := s.Partition(id); p != nil {
			return p.reclaimable()
		}
		return nil
	})
}

// SetDeleter is [reclaim.State.SetDeleter].
func (p *Partition) SetDeleter(d reclaim.Deleter) { p.reclaim.SetDeleter(d) }

// RetainSoon requests retention before the next regular check.
func (p *Partition) RetainSoon() { p.s.reclaim.Retention.Soon(p.reclaimable()) }

// SetTier is [reclaim.Retention.SetTier].
func (p *Partition) SetTier(start, end kafka.Offset) {
	p.s.reclaim.Retention.SetTier(p.reclaimable(), start, end)
}

// SetCopyEnd is [reclaim.Retention.SetCopyEnd].
func (p *Partition) SetCopyEnd(end kafka.Offset) {
	p.s.reclaim.Retention.SetCopyEnd(p.reclaimable(), end)
}

// DeferCompaction is [reclaim.Compactor.DeferCompaction].
func (p *Partition) DeferCompaction(d time.Duration) {
	p.s.reclaim.Compactor.DeferCompaction(p.reclaimable(), d)
}

// DeleteFor is [reclaim.Relief.DeleteFor].
func (p *Partition) DeleteFor(follower kafka.BrokerID, r reclaim.Request) (kafka.Offset, error) {
	below, err := p.s.reclaim.Relief.DeleteFor(p.reclaimable(), follower, r)
	if err != nil {
		return 0, storageError(err)
	}
	return below, nil
}

// reclaimHost is the store as a reclaim.Host.
type reclaimHost Store

func (h *reclaimHost) Checkpoint() error    { return (*Store)(h).Checkpoint() }
func (h *reclaimHost) RecordsRemoved()      { h.erasure.wanted.Store(true) }
func (h *reclaimHost) Fail(err error)       { (*Store)(h).fail(err) }
func (h *reclaimHost) FailIfSync(err error) { (*Store)(h).failIfSync(err) }
func (h *reclaimHost) Failed() error        { return (*Store)(h).failed() }

func (h *reclaimHost) Partitions() []reclaim.Partition {
	all := (*Store)(h).Partitions()
	list := make([]reclaim.Partition, len(all))
	for i, p := range all {
		list[i] = p.reclaimable()
	}
	return list
}

func (h *reclaimHost) InParallel(list []reclaim.Partition, do func(reclaim.Partition)) {
	_ = inParallel(list, func(p reclaim.Partition) error { // do cannot fail
		do(p)
		return nil
	})
}

// reclaimable is a partition as a reclaim.Partition. It has only one pointer, so an interface holds
// it without an allocation.
type reclaimable struct{ *Partition }

func (p *Partition) reclaimable() reclaim.Partition { return reclaimable{p} }

func (p reclaimable) State() *reclaim.State         { return &p.reclaim }
func (p reclaimable) Name() string                  { return p.name() }
func (p reclaimable) Config() *config.Topic         { return p.topic() }
func (p reclaimable) HighWatermark() kafka.Offset   { return kafka.Offset(p.highWatermark.Load()) }
func (p reclaimable) Written() int64                { return p.written.Load() }
func (p reclaimable) Checkpointed() *log.Checkpoint { return p.checkpointed.Load() }
func (p reclaimable) Usable() error                 { return p.usable() }
func (p reclaimable) AssertConfigured() error       { return p.assertConfigured() }
func (p reclaimable) Open() (*log.Log, error)       { return p.opened() }
func (p reclaimable) IfOpen() *log.Log              { return p.log.Load() }
func (p reclaimable) Roll(l *log.Log) error         { return p.roll(l) }
func (p reclaimable) MarkDirty()                    { p.markDirty() }
func (p reclaimable) NoteDamage(d log.Damage)       { p.damaged(d) }

func (p reclaimable) Role() reclaim.Role {
	r := role(p.role.Load())
	return reclaim.Role{
		Leads:  r == roleLeading || r == roleMirroring,
		Copies: r == roleFollowing || r == roleMirroring,
	}
}

func (p reclaimable) Closed(inspect func(dir string, synced *log.Checkpoint)) (open bool) {
	p.opening.Take()
	defer p.opening.Free()
	if p.log.Load() != nil || p.late != nil {
		return p.late == nil // if WAL replay was postponed, retention waits for the next checkpoint
	}
	p.mu.Lock()
	synced := p.mu.state.synced
	p.mu.Unlock()
	inspect(p.s.partitionDir(p.id), &synced)
	return false
}

func (p reclaimable) MayHaveBelow(below kafka.Offset) bool {
	if p.LogEnd() == p.LogStart() {
		return p.hasSegmentBytes()
	}
	return log.MayBeginBelow(p.s.o.FS, p.s.partitionDir(p.id), below)
}

func (p reclaimable) EraseKeptKeys(l *log.Log, from, to kafka.Offset, pace func(int64) error) error {
	return p.eraseKeptKeys(l, from, to, pace)
}

// noteCheckpoints sets the partitions' durable checkpoints.
func (s *Store) noteCheckpoints(c *checkpoint) {
	for i := range c.partitions {
		e := &c.partitions[i]
		p := s.Partition(e.id)
		if p == nil {
			continue
		}
		if e.synced.EndOffset == e.synced.LogStart { // nothing to compact
			p.checkpointed.Store(nil)
		} else if old := p.checkpointed.Load(); old == nil || *old != e.synced {
			synced := e.synced // a copy, because a pointer into c would keep the whole checkpoint in memory
			p.checkpointed.Store(&synced)
		}
	}
}
