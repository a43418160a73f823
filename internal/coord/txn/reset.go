package txn

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
)

// After `chronik log reset-wal --accept-loss`, each log of the node may end at another moment.
// Suppose that a partition has lost the abort marker of a transaction, which __transaction_state
// has as complete. Nobody sends that marker again, so the last stable offset hangs, until the
// producer's next commit marker makes the aborted records visible.
//
// So all partitions of the node begin in doubt. They take neither records of transactions nor
// markers, and those of __transaction_state do not load. A doubt ends when the replica has caught
// up with another leader. If this node leads instead, it first ends the open transactions
// (reset_round.go) with the outcome that the logs prove (reset_proof.go).

const (
	// reviewInterval is the time between two looks at the leaders of the partitions in doubt.
	reviewInterval = 100 * time.Millisecond
	// roundPauseMax is the longest pause after a round that has left something undone.
	roundPauseMax = 5 * time.Second
	// roundsQuiet is the number of such rounds that a normal start may take.
	roundsQuiet = 8
)

// Doubts are the partitions of a node whose transactions a reset of the WAL may have broken. A nil
// Doubts has none.
type Doubts struct {
	forget func() error

	mu struct {
		sync.RWMutex
		partitions map[kafka.TopicPartition]bool
		// retiring has the partitions of __transaction_state that may load again, with the producer
		// IDs that they must retire first.
		retiring map[int32]map[kafka.ProducerID]bool
	}
}

// NewDoubts returns doubts about all replicas of a node. forget is called when they have ended.
// Until then, each start of the node must begin with new doubts.
func NewDoubts(img *metadata.Image, node kafka.BrokerID, forget func() error) *Doubts {
	d := &Doubts{forget: forget}
	d.mu.partitions = map[kafka.TopicPartition]bool{}
	d.mu.retiring = map[int32]map[kafka.ProducerID]bool{}
	for topic, p := range img.Partitions() {
		if slices.Contains(p.Replicas, node) {
			d.mu.partitions[topic.TopicPartition(p.Index)] = true
		}
	}
	return d
}

// Check returns an error on which producers and coordinators retry, while a partition is in doubt.
func (d *Doubts) Check(id kafka.TopicPartition) error {
	if !d.has(id) {
		return nil
	}
	return kafka.ErrNotEnoughReplicas.With("the node is ending the transactions from before the reset of its WAL")
}

func (d *Doubts) has(id kafka.TopicPartition) bool {
	if d == nil {
		return false
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.partitions[id]
}

func (d *Doubts) all() []kafka.TopicPartition {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.SortedFunc(maps.Keys(d.mu.partitions), kafka.TopicPartition.Compare)
}

func (d *Doubts) end(id kafka.TopicPartition) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.mu.partitions, id)
}

// release lets a partition of __transaction_state load. It stays in doubt until the producers are
// retired durably.
func (d *Doubts) release(partition int32, retiring map[kafka.ProducerID]bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.retiring[partition] = retiring
}

// released returns the argument of release, which must not be changed; nil before that call.
func (d *Doubts) released(partition int32) map[kafka.ProducerID]bool {
	if d == nil {
		return nil
	}
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mu.retiring[partition]
}

// open is Options.Open, but waits until the partition may load. A machine that has lost the end of
// its log would send the markers of one transaction into a later one.
func (s *Service) open(ctx context.Context, id kafka.TopicPartition, at kafka.LeaderEpoch) (coordinator.Log, error) {
	for d := s.opts.Doubts; d.has(id) && d.released(id.Partition) == nil; {
		if !clock.Sleep(ctx, s.opts.Clock, reviewInterval) {
			return nil, ctx.Err()
		}
	}
	return s.opts.Open(ctx, id, at)
}

// settler ends the doubts. One goroutine owns it.
type settler struct {
	*Service
	doubts   *Doubts
	codecs   record.Codecs
	followed map[kafka.TopicPartition]kafka.LeaderEpoch // the last epoch in which another node has led
	// unseenSince is when a partition of __transaction_state first waited for a complete survey.
	unseenSince time.Time
}

// settle runs until all doubts have ended.
func (s *Service) settle(ctx context.Context) {
	r := &settler{Service: s, doubts: s.opts.Doubts, followed: map[kafka.TopicPartition]kafka.LeaderEpoch{}}
	for s.opts.Store.Barrier(ctx) != nil { // an older image may still have this node in sync
		if !clock.Sleep(ctx, s.opts.Clock, reviewInterval) {
			return
		}
	}
	var due time.Time
	for failures := 0; len(r.doubts.all()) > 0; {
		img := s.opts.Store.Image()
		if led := r.review(img); len(led) > 0 && !s.opts.Clock.Now().Before(due) {
			err := r.runRound(ctx, img, led)
			if err == nil {
				failures = 0
				continue
			}
			due = s.opts.Clock.Now().Add(pace.Backoff(reviewInterval, roundPauseMax, failures))
			if failures++; failures == roundsQuiet {
				s.opts.Logger.Warn("cannot end the transactions from before the reset of the WAL yet; "+
					"transactional producers wait meanwhile", "error", err)
			}
		}
		if !clock.Sleep(ctx, s.opts.Clock, reviewInterval) {
			return
		}
	}
	if err := r.doubts.forget(); err != nil {
		s.opts.Logger.Warn("the next start will abort the open transactions again", "error", err)
		return
	}
	s.opts.Logger.Info("no transaction from before the reset of the WAL is in doubt any more")
}

// review ends the doubts about replicas that another leader has restored, or that are gone. It
// returns the partitions in doubt that this node leads.
func (r *settler) review(img *metadata.Image) (led []kafka.TopicPartition) {
	node := r.opts.NodeID
	for _, id := range r.doubts.all() {
		p := img.Partition(id)
		epoch, followed := r.followed[id]
		switch {
		case p == nil || !slices.Contains(p.Replicas, node):
			r.doubts.end(id)
		case p.Leader == kafka.NoLeader:
		case p.Leader != node && p.Standing(node) < metadata.InSync:
			r.followed[id] = p.LeaderEpoch
		case p.Leader != node, followed && p.Past().Outside <= epoch: // it is in sync, or was elected as such
			r.doubts.end(id)
		default:
			led = append(led, id)
		}
	}
	return led
}

// confirm waits until a released partition of __transaction_state has retired its producers.
func (r *settler) confirm(ctx context.Context, id kafka.TopicPartition) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	r.placement.Runtime.WaitServing(ctx, id.Partition)
	retire := func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[struct{}]) {
		var err error
		for _, name := range slices.Sorted(maps.Keys(m.byID)) {
			if t := m.byID[name]; m.retiring[t.producer.ID] {
				err = errors.Join(err, m.Retire(tx, name, t.producer.ID))
			}
		}
		coordinator.Reply(tx, p, struct{}{}, err)
	}
	if _, err := coordinator.Do(r.placement.Runtime, id.Partition, retire).Wait(ctx); err != nil {
		return err
	}
	r.doubts.end(id)
	return nil
}

// Retire ends the use of a producer ID, if a transactional ID still has it. An open transaction is
// aborted, and a decided one keeps its outcome.
func (m *Machine) Retire(tx *coordinator.Tx, id string, producer kafka.ProducerID) error {
	t := m.byID[id]
	if t.retired(producer) {
		return nil
	}
	sending := t.preparing()
	if err := m.writeRetired(tx, t); err != nil {
		return err
	}
	tx.Cancel(timeoutKey(id))
	if t.preparing() && !sending {
		m.sendMarkers(tx, t)
	}
	return nil
}

// writeRetired is like Retire, but sends no markers.
func (m *Machine) writeRetired(tx *coordinator.Tx, t *transaction) error {
	if !t.preparing() {
		m.fence(tx, t, openTransaction{})
		return nil
	}
	return m.replaceAfterwards(tx, t)
}

// retired reports whether no new transaction can begin with a producer ID. t may be nil.
func (t *transaction) retired(id kafka.ProducerID) bool {
	return t == nil || t.producer.ID != id || t.producer.Epoch > epochLast || t.next != kafka.NoProducerID
}
