package coordinator

import (
	"context"
	"errors"
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// Log is the log of a partition that this node leads, in one leader epoch. After an error of any
// method the shard unloads, and loads again if this node still leads.
type Log interface {
	// Append appends a copy of the batches and does not wait for the disk. It returns the log end
	// offset.
	Append(batches []byte) (kafka.Offset, error)
	// Offsets returns NOT_LEADER_OR_FOLLOWER once the epoch has ended.
	Offsets() (Offsets, error)
	// Read appends whole batches to dst, from the first one with a record at or after the offset
	// from. It appends at least one batch, unless compaction removed all up to the log end offset.
	Read(dst []byte, from kafka.Offset, maxBytes int) ([]byte, error)
	// LeaseValid reports whether this node may answer a read without waiting for a commit that
	// confirms its leadership. If not, another broker may lead the partition and have newer
	// records.
	LeaseValid() bool
	// Watch signals w, without blocking, when the result of Offsets may have changed, until unwatch
	// is called.
	Watch(w chan<- struct{}) (unwatch func())
}

// Offsets are the bounds of a log. End is exclusive.
type Offsets struct {
	Start         kafka.Offset
	HighWatermark kafka.Offset
	End           kafka.Offset
}

// Opener returns the log of a partition that this node was elected to lead in the epoch. It may
// wait for the partition until ctx ends.
type Opener func(ctx context.Context, partition int32, epoch kafka.LeaderEpoch) (Log, error)

// OpenerOf returns an Opener that finds the topic's ID in the metadata.
func OpenerOf(store metadata.Store, topic string, open func(context.Context, kafka.TopicPartition, kafka.LeaderEpoch) (Log, error)) Opener {
	return func(ctx context.Context, partition int32, epoch kafka.LeaderEpoch) (Log, error) {
		t := store.Image().Topic(topic)
		if t == nil {
			return nil, kafka.ErrUnknownTopicOrPartition.With("topic %s does not exist", topic)
		}
		return open(ctx, t.TopicPartition(partition), epoch)
	}
}

// notBegunError is the error of an operation that did not start because this node is not its
// coordinator.
type notBegunError struct{ err *kafka.Error }

func (e notBegunError) Error() string { return e.err.Error() }

func (e notBegunError) Unwrap() error { return e.err }

// notBegun returns NOT_COORDINATOR for an operation that did not start. Callers can retry without
// running the operation twice.
func notBegun(format string, args ...any) error {
	return notBegunError{kafka.ErrNotCoordinator.With(format, args...)}
}

// NeverBegun reports whether err means that the operation did not start.
func NeverBegun(err error) bool {
	return errors.As(err, new(notBegunError))
}

// ResponseError maps an error of the coordinator's log to the error for its clients: clients expect
// coordinator errors, not errors of a partition that they never named.
func ResponseError(err error) error {
	var e *kafka.Error
	if !errors.As(err, &e) {
		return err
	}
	switch {
	case e.Is(kafka.ErrUnknownTopicOrPartition), e.Is(kafka.ErrUnknownTopicID), e.Is(kafka.ErrNotEnoughReplicas),
		e.Is(kafka.ErrNotEnoughReplicasAfterAppend), e.Is(kafka.ErrRequestTimedOut):
		return kafka.ErrCoordinatorNotAvailable.With("%v", err)
	case e.Is(kafka.ErrNotLeaderOrFollower), e.Is(kafka.ErrFencedLeaderEpoch), e.Is(kafka.ErrUnknownLeaderEpoch),
		e.Is(kafka.ErrKafkaStorageError):
		return kafka.ErrNotCoordinator.With("%v", err)
	case e.Is(kafka.ErrMessageTooLarge), e.Is(kafka.ErrRecordListTooLarge), e.Is(kafka.ErrInvalidFetchSize):
		return kafka.ErrUnknownServerError.With("%v", err)
	}
	return err
}

// OnReplica returns the log of a partition that this node leads in the epoch.
func OnReplica(p *replica.Partition, epoch kafka.LeaderEpoch, leaseValid func() bool) Log {
	return replicaLog{p, epoch, leaseValid}
}

type replicaLog struct {
	partition  *replica.Partition
	epoch      kafka.LeaderEpoch
	leaseValid func() bool
}

func (l replicaLog) LeaseValid() bool { return l.leaseValid() || l.partition.Vouched() }

func (l replicaLog) Append(batches []byte) (kafka.Offset, error) {
	done, err := l.partition.Append(replica.AppendRequest{
		Batches: batches, Acks: replica.AcksAll, Origin: record.FromCoordinator, LeaderEpoch: l.epoch,
	})
	return done.EndOffset, err
}

func (l replicaLog) Offsets() (Offsets, error) {
	if err := l.partition.CheckCurrent(); err != nil {
		return Offsets{}, err
	}
	s, err := l.partition.Bounds(l.epoch)
	return Offsets{Start: s.LogStart, HighWatermark: s.HighWatermark, End: s.LogEnd}, err
}

func (l replicaLog) Read(dst []byte, from kafka.Offset, maxBytes int) ([]byte, error) {
	got, err := l.partition.Fetch(replica.FetchRequest{
		From: from, MaxBytes: maxBytes, MinOneBatch: true, Isolation: replica.ReadToEnd,
		LeaderEpoch: l.epoch, LastFetchedEpoch: kafka.NoLeaderEpoch,
	})
	if err != nil {
		return dst, err
	}
	defer got.Records.Release()
	if got.Records.Len() == 0 && got.Next < got.LogEnd {
		return dst, kafka.ErrKafkaStorageError.With("read at offset %d returned no records, log end offset is %d", from, got.LogEnd)
	}
	return got.Records.AppendTo(dst)
}

func (l replicaLog) Watch(w chan<- struct{}) (unwatch func()) {
	l.partition.Watch(w)
	return func() { l.partition.Unwatch(w) }
}

// recordBytes returns about how many bytes a record takes in a batch.
func recordBytes(r Record) int { return r.Size() + 24 }

// encodeBatches appends the records of operations to dst in as few batches as possible. A batch
// holds up to batchBytes. A larger operation gets its own batch, so that a failover keeps the whole
// operation or none of it; the operation is split only above batchMax. Records of a transaction are
// in batches of its producer.
func encodeBatches(dst []byte, b *record.Builder, ops []output, millis int64, batchBytes, batchMax int) ([]byte, error) {
	b.Reset()
	var err error
	cut := func() {
		if b.Count() > 0 && err == nil {
			dst, err = b.AppendTo(dst, nil)
		}
		b.Reset()
	}
	for _, op := range ops {
		if op.marker != nil {
			cut()
			dst = record.AppendEndTransaction(dst, op.producer.ID, op.producer.Epoch, *op.marker, millis)
			continue
		}
		size := 0
		for _, r := range op.records {
			size += recordBytes(r)
		}
		if op.producer != nil || b.Size()+size > batchBytes {
			cut()
		}
		for _, r := range op.records {
			if b.Size()+recordBytes(r) > max(batchBytes, batchMax) {
				cut()
			}
			if op.producer != nil {
				b.ProducerID, b.ProducerEpoch, b.Transactional = op.producer.ID, op.producer.Epoch, true
			}
			b.Add(millis, r.Key, r.Value)
		}
		if op.producer != nil {
			cut()
		}
	}
	cut()
	return dst, err
}

// replayBatches calls replay for every record at or after the offset from. It returns the offset
// after the last whole batch in buf.
func replayBatches(codecs *record.Codecs, buf []byte, from kafka.Offset, replay func(Replayed) error) (kafka.Offset, error) {
	next := from
	for b, err := range record.Batches(buf) {
		if err != nil {
			return next, err
		}
		if !b.VerifyCRC() {
			return next, kafka.ErrCorruptMessage.With("batch at offset %d: CRC mismatch", b.BaseOffset())
		}
		for r, err := range codecs.Records(b, 0) {
			if err != nil {
				return next, fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), err)
			}
			if r.Offset < from {
				continue
			}
			rec := Replayed{
				Record: Record{r.Key, r.Value}, Offset: r.Offset, Millis: r.Timestamp, ProducerID: b.ProducerID(), ProducerEpoch: b.ProducerEpoch(),
				Transactional: b.Transactional(), Control: b.Control(),
			}
			if err := replay(rec); err != nil {
				return next, fmt.Errorf("record at offset %d: %w", r.Offset, err)
			}
		}
		next = b.NextOffset()
	}
	return next, nil
}
