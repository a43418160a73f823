package group

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// Offsets that are committed in a transaction (TxnOffsetCommit, KIP-447) are written to the log at
// once, in batches of their producer. They take effect with the commit marker.
//
// If a partition has several commits, the last one in the log wins, not the last one to take
// effect. Suppose that a transaction writes offset 100, a plain commit then writes 120, and then
// the transaction commits. The offset stays 120. That is also the record that compaction keeps, so
// a replay gives the same result.

// transactions has the open transactions that commit offsets in this partition of
// __consumer_offsets.
type transactions struct {
	// written counts offset records, starting from the log end offset. The count gives each
	// committed offset its place in the log order.
	written   kafka.Offset
	producers map[kafka.ProducerID]*producer
	pending   map[groupPartition]int // number of open transactions with an offset of the partition
}

// groupPartition identifies a committed offset.
type groupPartition struct {
	group string
	topicPartition
}

// producer mirrors the epochs in the log's own producer state, so that no operation writes a batch
// that the log would reject.
type producer struct {
	epoch            kafka.ProducerEpoch
	coordinatorEpoch int32
	used             int64 // when the producer was last used, in milliseconds
	offsets          map[groupPartition]committed
	check            *TransactionCheck
}

func newTransactions() transactions {
	return transactions{producers: make(map[kafka.ProducerID]*producer), pending: make(map[groupPartition]int)}
}

// next returns the position in the log's order (committed.place) for the next offset commit.
func (t *transactions) next() kafka.Offset {
	t.written++
	return t.written
}

func (t *transactions) producer(id kafka.ProducerID) *producer {
	p := t.producers[id]
	if p == nil {
		p = &producer{epoch: record.NoProducerEpoch, coordinatorEpoch: -1}
		t.producers[id] = p
	}
	return p
}

// TransactionCheck identifies a request that asks the transaction coordinator whether the
// producer's transaction may begin in this partition; see log.TransactionCheck.
type TransactionCheck struct {
	producer kafka.Producer
	v2       bool
}

// TxnCommit is a TxnOffsetCommit request for topics that exist.
type TxnCommit struct {
	Commit
	Producer kafka.Producer
	V2       bool // the producer has a new epoch in each transaction (KIP-890)
	// check is set once the transaction coordinator has confirmed that the transaction may begin
	// here.
	check *TransactionCheck
}

// TxnCommitted is the result of a TxnCommit: either error codes as from Machine.Commit, or a check
// that the transaction coordinator has to confirm first.
type TxnCommitted struct {
	Codes [][]int16
	Check *TransactionCheck
}

// TxnCommit writes offsets in the producer's transaction. If the transaction is not open in this
// partition, it writes nothing and returns a check.
func (m *Machine) TxnCommit(tx *coordinator.Tx, r *TxnCommit) (TxnCommitted, error) {
	p := m.txns.producer(r.Producer.ID)
	p.used = tx.Millis()
	switch {
	case r.Producer.Epoch < p.epoch:
		return TxnCommitted{}, kafka.ErrInvalidProducerEpoch.With("TxnOffsetCommit of %v for group %s: the current epoch is %d", r.Producer, r.Group, p.epoch)
	case len(p.offsets) > 0 && p.epoch == r.Producer.Epoch:
	case r.check == nil || p.check != r.check:
		if r.check != nil { // a marker has ended the transaction meanwhile
			return TxnCommitted{}, kafka.ErrTransactionAbortable.With("the transaction of %v was aborted", r.Producer)
		}
		p.check = &TransactionCheck{producer: r.Producer, v2: r.V2}
		return TxnCommitted{Check: p.check}, nil
	}
	if err := m.checkClosing(tx, &r.Commit, r.Producer.ID); err != nil {
		return TxnCommitted{}, err
	}
	if err := m.validateTxnCommit(tx, &r.Commit); err != nil {
		return TxnCommitted{}, err
	}
	if err := m.checkMemberless(&r.Commit); err != nil {
		return TxnCommitted{}, err
	}
	p.epoch, p.check = r.Producer.Epoch, nil
	codes := m.storeAs(tx, &r.Commit, func(topic string, c committed) { m.keepPending(r.Producer, r.Group, topic, c) })
	tx.Within(r.Producer)
	m.committedIn(tx, &r.Commit, codes, true)
	return TxnCommitted{Codes: codes}, nil
}

// validateTxnCommit checks the member if the request names one. Otherwise the producer's epoch is
// the only protection against a replaced instance of the application.
func (m *Machine) validateTxnCommit(tx *coordinator.Tx, r *Commit) error {
	if err := m.checkHasOffsets(r.Group); err != nil {
		return err
	}
	if ok, err := m.validateMemberCommit(r); ok {
		if r.Generation < 0 && r.MemberID == "" && r.InstanceID == nil {
			return nil
		}
		if errors.Is(err, kafka.ErrStaleMemberEpoch) { // producers do not know this error and would stop for good instead of aborting
			err = kafka.ErrIllegalGeneration.With("%v", err)
		}
		return err
	}
	g := m.classics[r.Group]
	switch {
	case g == nil && r.Generation < 0:
		if err := m.admitGroup(r.Group, r.By); err != nil {
			return err
		}
		m.create(r.Group, tx.Millis())
		return nil
	case g == nil:
		return kafka.ErrIllegalGeneration
	case r.Generation < 0 && (g.state == Empty || r.MemberID == "" && r.InstanceID == nil):
		// The commit comes from a consumer without group membership, which may still have a
		// group.instance.id.
		return nil
	}
	if err := g.validate(r.MemberID, r.InstanceID); err != nil {
		return err
	}
	if !g.inGeneration(r.Generation) {
		return kafka.ErrIllegalGeneration.With("group %s is in generation %d", g.id, g.generation)
	}
	return nil
}

// keepPending holds a transactional offset back until the producer's transaction ends.
func (m *Machine) keepPending(of kafka.Producer, group, topic string, c committed) {
	p := m.txns.producer(of.ID)
	p.epoch = of.Epoch
	at := groupPartition{group, topicPartition{topic, c.partition}}
	if _, ok := p.offsets[at]; !ok {
		m.txns.pending[at]++
	}
	put(&p.offsets, at, c)
}

// EndTransaction ends a producer's transaction in this partition with the marker of its
// coordinator. A v2 marker has a higher epoch than the transaction.
func (m *Machine) EndTransaction(tx *coordinator.Tx, of kafka.Producer, end record.EndTransaction, v2 bool) error {
	p := m.txns.producer(of.ID)
	p.used = tx.Millis()
	switch {
	case of.Epoch < p.epoch, v2 && of.Epoch == p.epoch && len(p.offsets) > 0:
		return kafka.ErrInvalidProducerEpoch.With("transaction marker of %v: the current epoch is %d", of, p.epoch)
	case v2 && of.Epoch == p.epoch:
		return nil // a repeated marker
	case end.CoordinatorEpoch < p.coordinatorEpoch:
		return kafka.ErrTransactionCoordinatorFenced.With("transaction marker of %v with coordinator epoch %d: "+
			"the current one is %d", of, end.CoordinatorEpoch, p.coordinatorEpoch)
	}
	if p.check != nil && !(p.check.v2 && p.check.producer.Epoch == of.Epoch) {
		p.check = nil
	}
	tx.End(of, end)
	m.disallow(of.ID)
	m.checkCommitted(tx, p.offsets)
	m.ended(of, end, tx.Millis())
	return nil
}

// ended applies a marker that is in the log.
func (m *Machine) ended(of kafka.Producer, end record.EndTransaction, millis int64) {
	p := m.txns.producer(of.ID)
	p.epoch, p.coordinatorEpoch, p.used = of.Epoch, end.CoordinatorEpoch, millis
	for at, c := range p.offsets { // in any order: the partitions are distinct
		m.dropPending(p, at)
		if end.Type != record.ControlCommit {
			continue
		}
		have := m.offset(at.group, at.topic, at.partition)
		if have != nil && have.place > c.place {
			continue
		}
		if !end.Decision.IsZero() {
			c.succeed(have, end.Decision, millis)
		}
		if m.groupOf(at.group) == nil {
			m.create(at.group, c.commitTime).implied = true
		}
		m.putOffset(at.group, at.topic, c)
		m.ledger.use(m.ledger.touch(at.group), millis)
	}
	p.offsets = nil
}

func (m *Machine) dropPending(p *producer, at groupPartition) {
	delete(p.offsets, at)
	if m.txns.pending[at]--; m.txns.pending[at] <= 0 {
		delete(m.txns.pending, at)
	}
}

// unstable reports whether an open transaction has an offset of the partition.
func (m *Machine) unstable(group, topic string, partition int32) bool {
	return m.txns.pending[groupPartition{group, topicPartition{topic, partition}}] > 0
}

// forgetPending removes the group's offsets in open transactions for which drop is true, and
// returns their partitions.
func (m *Machine) forgetPending(group string, drop func(topic string, c *committed) bool) (removed []topicPartition) {
	for _, p := range m.txns.producers { // in any order: the result becomes tombstones of different keys
		for at, c := range p.offsets {
			if at.group == group && drop(at.topic, &c) {
				m.dropPending(p, at)
				removed = append(removed, at.topicPartition)
			}
		}
	}
	return removed
}

// replayMarker applies a transaction marker from the log.
func (m *Machine) replayMarker(rec coordinator.Replayed) {
	if rec.ProducerID == kafka.NoProducerID || len(rec.Key) < 4 || len(rec.Value) < 6 {
		return
	}
	end := record.EndTransaction{
		Type:             record.ControlType(binary.BigEndian.Uint16(rec.Key[2:])),
		CoordinatorEpoch: int32(binary.BigEndian.Uint32(rec.Value[2:])),
		Decision:         record.ReadDecision(rec.Value[6:]),
	}
	if end.Type == record.ControlCommit || end.Type == record.ControlAbort {
		m.ended(kafka.Producer{ID: rec.ProducerID, Epoch: rec.ProducerEpoch}, end, rec.Millis)
	}
}

// producersKept is how long a producer without an open transaction is kept. The partition's log
// forgets the producer sooner.
const producersKept = 48 * time.Hour

func (m *Machine) expireProducers(now int64) {
	for id, p := range m.txns.producers {
		if len(p.offsets) == 0 && now-p.used > producersKept.Milliseconds() {
			delete(m.txns.producers, id)
		}
	}
}

// TxnCommit runs a TxnOffsetCommit and waits for the result. If the transaction is not open in the
// group's partition, TxnCommit first calls agree, which requests the consent of the transaction
// coordinator.
func (s *Service) TxnCommit(ctx context.Context, r *TxnCommit, agree func(ctx context.Context) error) ([][]int16, error) {
	try := func() (TxnCommitted, error) {
		return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) (TxnCommitted, error) { return m.TxnCommit(tx, r) }).Wait(ctx)
	}
	done, err := try()
	if err != nil || done.Check == nil {
		return done.Codes, err
	}
	if err := agree(ctx); err != nil {
		return nil, err
	}
	r.check = done.Check
	done, err = try()
	return done.Codes, err
}

// EndTransaction ends a producer's transaction in a partition of __consumer_offsets.
func (s *Service) EndTransaction(partition int32, p kafka.Producer, end record.EndTransaction, v2 bool) (wait func(context.Context) error) {
	done := coordinator.Do(s.runtime, partition, func(m *Machine, tx *coordinator.Tx, done *coordinator.Promise[struct{}]) {
		coordinator.Reply(tx, done, struct{}{}, m.EndTransaction(tx, p, end, v2))
	})
	return func(ctx context.Context) error {
		_, err := done.Wait(ctx)
		return err
	}
}

// A restore commits exactly the transactions of a cut (backup.Cut), the set of transactions that
// are completely in the bucket, so it needs the offsets as of that cut. Suppose that transaction 1
// commits offset 100 and is in the cut, and transaction 2 commits 200 before the cut's offsets are
// collected. Saving 200 would skip records whose output the restore aborts. So while the cluster
// writes cuts, an offset keeps its recent versions, each with the record.Decision that identifies
// its transaction.

// versions are the recent values that transactions have committed for an offset.
type versions struct {
	plain   *committed // the value before the first of these transactions; nil if there was none
	all     []version  // the last one is the current value
	dropped bool       // versions between plain and all[0] were discarded
}

type version struct {
	committed
	by    record.Decision
	ended int64 // the time of the marker, in milliseconds
}

// versionsKept is how long an offset's previous value is kept. It is needed only between two steps
// of a cut (a consistent point for backups and standbys).
const versionsKept = 15 * time.Second

// succeed makes c the next version of an offset, whose current value is have. have may be nil.
func (c *committed) succeed(have *committed, by record.Decision, millis int64) {
	v := &versions{}
	if have != nil {
		// Keep commit times increasing: a restore picks the later commit, and the clocks of
		// coordinators may differ.
		c.commitTime = max(c.commitTime, have.commitTime+1)
		if v = have.versions; v == nil {
			v = &versions{plain: new(*have)}
		}
	}
	for len(v.all) > 1 && millis-v.all[1].ended > versionsKept.Milliseconds() {
		v.all, v.dropped = v.all[1:], true
	}
	v.all = append(v.all, version{*c, by, millis})
	c.versions, c.transacted = v, true
}

// within returns the value that the offset would have if only the transactions in set (those of a
// backup.Cut) were committed; nil if it would have none. ok is false if that version was already
// dropped.
func (c *committed) within(set record.Decisions) (value *committed, ok bool) {
	if c.versions == nil {
		return c, true
	}
	for i, v := range slices.Backward(c.versions.all) {
		if set.Has(v.by) {
			return &c.versions.all[i].committed, true
		}
	}
	return c.versions.plain, !c.versions.dropped
}

func (c *committed) view(topic string) OffsetView {
	o := OffsetView{
		Topic: topic, TopicID: c.topicID, Partition: c.partition, Offset: c.offset,
		Committed: time.UnixMilli(c.commitTime), Metadata: c.metadata,
		Linked: c.origin == byLink, Followed: c.origin == byFollowing, Marked: c.marked,
	}
	if v := c.versions; v != nil {
		o.Decision = v.all[len(v.all)-1].by
		if v.plain != nil {
			o.Before = new(v.plain.view(topic))
		}
	}
	return o
}

// OffsetsWithin returns, for a backup, the values that transactional offsets would have if only the
// transactions in set (those of a backup.Cut) were committed. The views have only offsets that a
// transaction with a record.Decision has committed.
func (m *Machine) OffsetsWithin(set record.Decisions) (all []View, err error) {
	for _, id := range slices.Sorted(maps.Keys(m.ledger.transacted)) {
		v := View{Group: id}
		for topic, c := range m.offsets[id].all() {
			if !c.transacted {
				continue
			}
			value, ok := c.within(set)
			if !ok {
				return nil, kafka.ErrRequestTimedOut.With("the cut is too old: later transactions replaced a group's offsets more than %v ago", versionsKept)
			}
			if value != nil {
				v.Offsets = append(v.Offsets, value.view(topic))
			}
		}
		if v.Offsets != nil {
			all = append(all, v)
		}
	}
	return all, nil
}

// OffsetsWithin calls Machine.OffsetsWithin in each partition that this node leads according to its
// metadata. It also returns those partitions.
func (s *Service) OffsetsWithin(ctx context.Context, set record.Decisions) (all []View, partitions []int32, err error) {
	type shard struct {
		partition int32
		groups    []View
	}
	shards, err := coordinator.DoLed(ctx, s.placement, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[shard]) {
		groups, err := m.OffsetsWithin(set)
		coordinator.Reply(tx, p, shard{tx.Partition, groups}, err)
	})
	for _, one := range shards {
		all, partitions = append(all, one.groups...), append(partitions, one.partition)
	}
	return all, partitions, err
}
