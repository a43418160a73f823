package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// Append appends as the leader, in the order of the calls, without waiting for the disk. On an
// error nothing was appended. The error is a *kafka.Error, or a *record.BatchError that wraps one:
// NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS for AcksAll or a batch that is early (see Order), or
// an error that describes an invalid batch.
func (p *Partition) Append(r AppendRequest) (Appended, error) {
	if c := p.Config(); c.Dedup.Used && r.Origin == record.FromClient {
		return p.appendUnique(r, c)
	}
	return p.append(r)
}

func (p *Partition) append(r AppendRequest) (Appended, error) {
	p.appending.Add(1)
	defer p.appending.Add(-1)
	epoch, err := p.admit(r)
	if err != nil {
		return Appended{}, err
	}
	batches, valid, err := p.prepare(r)
	if err != nil || r.ValidateOnly {
		return Appended{}, err
	}
	res, err := p.write(&r, batches, epoch)
	if errors.Is(err, log.ErrNotAtEnd) {
		if epoch, err = p.readmit(r, epoch); err == nil {
			res, err = p.write(&r, batches, epoch)
		}
	}
	if !res.Duplicate {
		p.noteAppend(err, false)
	}
	if err != nil {
		return Appended{}, p.appendError(epoch, err)
	}
	if !res.Duplicate {
		p.noteExpired(r.Client, &valid)
	}
	if r.Hold != nil {
		r.Hold.add(p, len(batches))
	} else if p.streamed.Load() { // send the records before they are on this node's disk
		p.node.streams.Appended(p, len(batches))
	}
	return Appended{
		BaseOffset:  res.BaseOffset,
		EndOffset:   res.EndOffset(),
		LeaderEpoch: epoch,
		AppendTime:  res.LogAppendTime,
		LogStart:    p.LogStart(),
		Duplicate:   res.Duplicate,
	}, nil
}

func (p *Partition) write(r *AppendRequest, batches []byte, epoch kafka.LeaderEpoch) (store.Result, error) {
	if r.unique != nil {
		return r.unique.write(*r, batches, epoch)
	}
	if err := p.checkOrder(batches, r.Order); err != nil {
		return store.Result{}, err
	}
	return p.writeAs(r.Origin, r, batches, epoch)
}

func (p *Partition) writeAs(origin Origin, r *AppendRequest, b []byte, epoch kafka.LeaderEpoch) (store.Result, error) {
	if r.IfEnd != nil {
		return p.disk.AppendIfEnd(*r.IfEnd, b, epoch, origin)
	}
	if r.Hold != nil {
		return p.disk.AppendHeld(b, epoch, origin)
	}
	return p.disk.Append(b, epoch, origin)
}

// admit checks whether this node may append, and returns the epoch. Leadership may end right
// afterwards: the store rejects appends of an old epoch.
func (p *Partition) admit(r AppendRequest) (kafka.LeaderEpoch, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.mu.role == roleGone:
		return 0, p.mu.goneErr
	case p.mu.role != roleLeading, r.LeaderEpoch != kafka.NoLeaderEpoch && r.LeaderEpoch != p.mu.leaderEpoch:
		return 0, kafka.ErrNotLeaderOrFollower
	case p.abandonedLocked():
		return 0, errStale
	case r.Acks == AcksLeader && !p.node.leased(): // Confirm would refuse, and each retry be stored
		return 0, p.leaseError()
	}
	if err := p.refusalLocked(&r); err != nil {
		return 0, err
	}
	if r.Acks == AcksAll && p.mu.progress.underMinInsync() {
		return 0, kafka.ErrNotEnoughReplicas.With("%s-%d has %d replicas in sync and needs %d (min.insync.replicas)",
			p.topic, p.id.Partition, p.mu.progress.settled(), p.mu.progress.effectiveMinInsync())
	}
	return p.mu.leaderEpoch, nil
}

// readmit is called after the store has rejected an append of the given epoch. It returns the next
// leader epoch if this node leads in that epoch, too.
func (p *Partition) readmit(r AppendRequest, epoch kafka.LeaderEpoch) (kafka.LeaderEpoch, error) {
	p.mu.Lock()
	starting := p.mu.starting
	p.mu.Unlock()
	if starting != nil {
		<-starting // wait until the start of the next epoch is on disk
	}
	next, err := p.admit(r)
	if err == nil && next == epoch {
		err = kafka.ErrNotLeaderOrFollower
	}
	return next, err
}

// appendError handles an error of the store. An append that failed after its space was reserved
// ends leadership: the disk of another replica may work, and no offset is assigned twice in an
// epoch.
func (p *Partition) appendError(epoch kafka.LeaderEpoch, err error) error {
	if isProducerStateError(err) && !p.node.leased() && !p.Vouched() {
		return p.leaseError()
	}
	if !errors.Is(err, store.ErrAppendFailed) {
		return diskError(err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.role == roleLeading && p.mu.leaderEpoch == epoch && len(p.mu.progress.committed) > 1 {
		p.setRoleLocked(roleResigning)
		p.node.background.add(p, jobResign)
	}
	return err
}

// isProducerStateError reports whether an error rejects a batch because it does not match its
// producer's state. Only a leader that cannot have been replaced may return such an error.
//
// Suppose that a deposed leader has a producer's sequence numbers up to 9, its successor has stored
// 10 to 19, and the producer sends 20 to the old leader. On OUT_OF_ORDER_SEQUENCE_NUMBER, the
// client would start a new producer epoch and resend its unacknowledged batches. The successor
// would not recognize 10 to 19 as duplicates, and would store them twice.
func isProducerStateError(err error) bool {
	return errors.Is(err, kafka.ErrOutOfOrderSequenceNumber) || errors.Is(err, kafka.ErrUnknownProducerID) ||
		errors.Is(err, kafka.ErrInvalidProducerEpoch) || errors.Is(err, kafka.ErrInvalidTxnState)
}

// resignLeadership requests another leader from the in-sync set.
func (p *Partition) resignLeadership(ctx context.Context) {
	p.mu.Lock()
	c := metadata.SetPartitionLeader{
		Partition: p.id, Leader: kafka.NoLeader, Base: p.mu.epoch,
		Reason: fmt.Sprintf("append failed on broker %d", p.node.broker),
	}
	epoch := p.mu.leaderEpoch
	for _, b := range p.mu.progress.replicas {
		if broker := p.node.registered(b); b != p.node.broker && slices.Contains(p.mu.progress.committed, b) && broker != nil && !broker.Fenced {
			c.Leader = b
			break
		}
	}
	p.mu.Unlock()
	err := error(kafka.ErrPreferredLeaderNotAvailable.With("no other in-sync replica is alive"))
	if c.Leader != kafka.NoLeader {
		ctx, cancel := context.WithTimeout(ctx, proposalTimeout)
		defer cancel()
		err = p.node.metadata.SetPartitionLeader(ctx, c)
	}
	if err == nil {
		return
	}
	p.node.log.Error("cannot move leadership after a failed append; continuing as leader", "topic", p.topic, "partition", p.id.Partition, "error", err)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.role == roleResigning && p.mu.leaderEpoch == epoch {
		p.setRoleLocked(roleLeading)
	}
}

// prepare checks a client's batches against the topic's configuration and converts them to the
// stored form (timestamps, compression). It returns r.Batches, patched in place, or new memory.
func (p *Partition) prepare(r AppendRequest) ([]byte, record.Valid, error) {
	c := p.config.Load()
	at, before, after := wall.Doubt(p.node.clock)
	now := at.UnixMilli()
	if r.Origin != record.FromClient {
		return r.Batches, record.Valid{}, p.stamp(r.Batches, c, now)
	}
	limits := record.Limits{
		Origin:         r.Origin,
		MaxBatchBytes:  int(c.MaxMessageBytes),
		MaxRecordBytes: c.MaxDecompressedBytes,
		Compacted:      c.CleanupPolicy.Compact,
		Codec:          record.KeepCodec,
		TimestampType:  record.TimestampType(c.TimestampType),
		BeforeMax:      clock.AddMillis(c.TimestampBeforeMaxMillis, before.Milliseconds()),
		AfterMax:       clock.AddMillis(c.TimestampAfterMaxMillis, after.Milliseconds()),
		Now:            now,
		ProduceVersion: r.Version,
		Inspector:      r.Inspector,
	}
	if c.CompressionType != config.CompressionProducer {
		limits.Codec, limits.Level = record.Codec(c.CompressionType), record.Level(c.CompressionLevels.Of(c.CompressionType))
	}
	valid, err := validate(p.node.codecs, r.Batches, &limits)
	if err == nil {
		err = r.unique.check(valid.Batch)
	}
	if err != nil {
		return nil, record.Valid{}, err
	}
	return valid.Batch, valid, nil
}

// stamp applies max.message.bytes and LogAppendTime to batches that this node has built itself,
// which skip the other checks. Transaction markers are exempt from the size limit, because a
// transaction cannot end without its marker.
func (p *Partition) stamp(batches []byte, c *config.Topic, now int64) error {
	for len(batches) > 0 {
		b, rest, err := record.Next(batches)
		if err != nil {
			return err
		}
		if len(b) > int(c.MaxMessageBytes) && !b.Control() {
			return kafka.ErrMessageTooLarge.With("record batch for %s-%d has %d bytes, max.message.bytes is %d",
				p.topic, p.id.Partition, len(b), c.MaxMessageBytes)
		}
		if c.TimestampType == config.LogAppendTime {
			b.SetMaxTimestamp(record.LogAppendTime, now)
		}
		batches = rest
	}
	return nil
}

// holdBytes is the amount of held data at which a Hold releases itself, so that the disks work
// while the rest of a huge request is appended. A default request of Java or librdkafka is smaller:
// on a slow disk, its second sync would cost more than the head start saves.
const holdBytes = 1 << 20

// Hold collects the appends of a request with several partitions, so that they share one group
// commit on each node, and one write to each follower. Otherwise the disks would begin with the
// first partition alone, and the other partitions would wait for a second sync. The zero value is
// ready to use, by one goroutine.
type Hold struct {
	partitions []*Partition
	bytes      int
}

func (h *Hold) add(p *Partition, bytes int) {
	h.partitions = append(h.partitions, p)
	if p.streamed.Load() {
		p.node.streams.Held(p, bytes)
	}
	if h.bytes += bytes; h.bytes >= holdBytes {
		h.Release()
	}
}

// Release starts the sync and the replication of the appends so far. It does not wait for them.
func (h *Hold) Release() {
	if len(h.partitions) == 0 {
		return
	}
	h.partitions[0].disk.RequestCommit()
	for _, p := range h.partitions {
		if p.streamed.Load() {
			p.node.streams.Release(p)
		}
	}
	clear(h.partitions)
	h.partitions, h.bytes = h.partitions[:0], 0
}

// BeginTransactionCheck starts to verify that a producer may begin a transaction in this partition.
// The caller requests the coordinator's consent and passes the answer to EndTransactionCheck before
// the first batch is appended. It returns nil if the transaction is already open here, and
// NOT_LEADER_OR_FOLLOWER if this node does not lead.
func (p *Partition) BeginTransactionCheck(producer kafka.Producer, v2 bool) (*log.TransactionCheck, error) {
	if _, err := p.Bounds(kafka.NoLeaderEpoch); err != nil {
		return nil, err
	}
	if err := p.clientRefusal(); err != nil { // a partition that is copied from another cluster would refuse the transaction's marker
		return nil, err
	}
	return p.disk.BeginTransactionCheck(producer, v2)
}

// EndTransactionCheck completes the check with the coordinator's answer.
func (p *Partition) EndTransactionCheck(c *log.TransactionCheck, agreed bool) {
	p.disk.EndTransactionCheck(c, agreed)
}

// Producers returns the state of the partition's producers, or NOT_LEADER_OR_FOLLOWER if this node
// does not lead.
func (p *Partition) Producers() ([]log.ProducerState, error) {
	if _, err := p.Bounds(kafka.NoLeaderEpoch); err != nil {
		return nil, err
	}
	return p.ReplicaProducers()
}

// ReplicaProducers returns the state of the producers in this replica, which may be a follower.
func (p *Partition) ReplicaProducers() ([]log.ProducerState, error) {
	p.mu.Lock()
	err := p.mu.goneErr
	p.mu.Unlock()
	if err != nil {
		return nil, err
	}
	l, err := p.disk.Log()
	if err != nil {
		return nil, err
	}
	return l.ProducerStates(), nil
}

// OpenTransaction describes the transaction that read_committed consumers wait for, or returns "".
func (p *Partition) OpenTransaction() string {
	producers, err := p.Producers()
	if err != nil {
		return ""
	}
	var first *log.ProducerState
	for i := range producers {
		if at := producers[i].TransactionStart; at != kafka.NoOffset && (first == nil || at < first.TransactionStart) {
			first = &producers[i]
		}
	}
	if first == nil {
		return ""
	}
	return fmt.Sprintf("read_committed consumers wait at offset %d for an open transaction of %v, "+
		"whose last record is from %s; `chronik txn list` shows its transactional ID",
		first.TransactionStart, first.Producer, time.UnixMilli(first.LastTimestamp).UTC().Format(time.DateTime+" UTC"))
}
