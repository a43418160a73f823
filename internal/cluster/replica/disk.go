package replica

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// storage is the part of *store.Store that the manager uses, and disk the part of *store.Partition
// that a partition uses. Tests replace both.
type storage interface {
	create(id kafka.TopicPartition, c config.Topic) (disk, error)
	reconfigure(id kafka.TopicPartition, c config.Topic)
	remove(ctx context.Context, id kafka.TopicPartition) error
	partitions() []kafka.TopicPartition
	scrubNow(request string, topic *kafka.TopicID)
}

type disk interface {
	// Append rejects an epoch older than the last one passed to StartEpoch or Follow.
	Append(batches []byte, epoch kafka.LeaderEpoch, origin Origin) (store.Result, error)
	AppendHeld(batches []byte, epoch kafka.LeaderEpoch, origin Origin) (store.Result, error)
	RequestCommit()
	StartEpoch(ctx context.Context, epoch kafka.LeaderEpoch) error
	Follow(epoch kafka.LeaderEpoch)
	Mirror(epoch kafka.LeaderEpoch)
	AppendReplicated(batches []byte, hold bool) (store.Result, error)
	AppendCompacted(s *log.CompactedRange) (store.Result, error)
	Commit()
	Truncate(ctx context.Context, to kafka.Offset) error
	Reset(ctx context.Context, to log.ResetState) error
	SetLogStart(ctx context.Context, offset kafka.Offset) error
	OnDurable(func(end kafka.Offset))
	SetHighWatermark(offset kafka.Offset)
	OnDamaged(func())
	Damaged() []log.Damage
	Scrub() error
	OnScrubbed(func(pace func(bytes int64) error))
	Scrubbed() time.Time
	MarkDamaged(first, end kafka.Offset, reason string) error
	Mend(d log.Damage, batches []byte) error
	Aside() bool
	DropAside() error
	Seal() (kafka.Offset, error)
	SetTier(start, end kafka.Offset)
	SetCopyEnd(end kafka.Offset)
	DeferCompaction(d time.Duration)

	LogStart() kafka.Offset
	LogEnd() kafka.Offset
	DurableEnd() kafka.Offset

	// These methods may open files: do not call them under a mutex.
	Log() (store.Reader, error)
	Read(from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) (log.Slice, error)
	FirstUnstable() kafka.Offset
	LastRecordEpoch() kafka.LeaderEpoch
	Bytes() (int64, error)
	BeginTransactionCheck(p kafka.Producer, v2 bool) (*log.TransactionCheck, error)
	EndTransactionCheck(c *log.TransactionCheck, agreed bool)
	NoteRefused(b record.Batch)
}

type onStore struct{ s *store.Store }

func (o onStore) create(id kafka.TopicPartition, c config.Topic) (disk, error) {
	p, err := o.s.CreatePartition(id, c)
	if err != nil {
		return nil, err // not p: a nil pointer in an interface is not nil
	}
	return p, nil
}

func (o onStore) scrubNow(id string, topic *kafka.TopicID) { o.s.ScrubNow(id, topic) }

func (o onStore) reconfigure(id kafka.TopicPartition, c config.Topic) { o.s.Reconfigure(id, c) }

func (o onStore) remove(ctx context.Context, id kafka.TopicPartition) error {
	return o.s.DeletePartition(ctx, id)
}

func (o onStore) partitions() []kafka.TopicPartition {
	var ids []kafka.TopicPartition
	for _, p := range o.s.Partitions() {
		ids = append(ids, p.ID())
	}
	return ids
}

// diskError maps an epoch that the store rejected as old to NOT_LEADER_OR_FOLLOWER, because another
// broker leads.
func diskError(err error) error {
	if errors.Is(err, log.ErrNotAtEnd) {
		return kafka.ErrNotLeaderOrFollower.With("%v", err)
	}
	return err
}
