package replica

import (
	"context"
	"errors"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// storage is the part of *store.Store that the manager uses, and disk the part of *store.Partition
// that a partition uses. Tests replace both.
type storage interface {
	create(id kafka.TopicPartition, c config.Topic) (disk, error)
	existing(id kafka.TopicPartition) disk // nil if there is none
	reconfigure(id kafka.TopicPartition, c config.Topic)
	remove(ctx context.Context, id kafka.TopicPartition) error
	partitions() []kafka.TopicPartition
	hasRecords(id kafka.TopicPartition) bool
	scrubNow(request string, topic *kafka.TopicID)
}

type disk interface {
	diskWriter
	diskReader
	diskProducers
	diskRepair
	diskTier
}

// diskWriter changes the log for a leader or a follower, and reports what is durable.
type diskWriter interface {
	// Append rejects an epoch older than the last one passed to StartEpoch or Follow.
	Append(batches []byte, epoch kafka.LeaderEpoch, origin Origin) (store.Result, error)
	AppendHeld(batches []byte, epoch kafka.LeaderEpoch, origin Origin) (store.Result, error)
	AppendIfEnd(end kafka.Offset, batches []byte, epoch kafka.LeaderEpoch, origin Origin) (store.Result, error)
	RequestCommit()
	StartEpoch(ctx context.Context, epoch kafka.LeaderEpoch) error
	Follow(epoch kafka.LeaderEpoch)
	Mirror(epoch kafka.LeaderEpoch)
	AppendReplicated(batches []byte, hold bool) (store.Result, error)
	AppendCompacted(s *log.CompactedRange) (store.Result, error)
	Commit()
	Truncate(ctx context.Context, to kafka.Offset) error
	Keep(from kafka.Offset) (store.Kept, error)
	Reset(ctx context.Context, to log.ResetState) error
	SetLogStart(ctx context.Context, offset kafka.Offset) error
	OnDurable(func(end kafka.Offset))
	SetHighWatermark(offset kafka.Offset)
}

// diskReader reads the log.
type diskReader interface {
	LogStart() kafka.Offset
	LogEnd() kafka.Offset
	DurableEnd() kafka.Offset
	Backlogged(end kafka.Offset) bool
	EndUnknown() error

	// These methods may open files: do not call them under a mutex.
	Log() (store.Reader, error)
	Read(from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) (log.Slice, error)
	FirstUnstable() kafka.Offset
	LastRecordEpoch() kafka.LeaderEpoch
	Bytes() (int64, error)
}

// diskProducers keeps the state of producers. Its methods may open files, too.
type diskProducers interface {
	BeginTransactionCheck(p kafka.Producer, v2 bool) (*log.TransactionCheck, error)
	EndTransactionCheck(c *log.TransactionCheck, agreed bool)
	NoteRetry(id kafka.ProducerID)
	Backdate(ages log.ProducerAges)
}

// diskRepair finds and repairs damage; see damage.go and compare.go.
type diskRepair interface {
	OnDamaged(func())
	Damaged() []log.Damage
	Scrub() error
	Failure() (unreadable bool, err error)
	Recheck() error
	OnScrubbed(func(pace func(bytes int64) error))
	Scrubbed() time.Time
	MarkDamaged(first, end kafka.Offset, reason string) error
	Mend(d log.Damage, batches []byte) error
	BeginReplacement(offset kafka.Offset) (*log.Replacement, error)
	Replace(ctx context.Context, r *log.Replacement) error
	PastPresumed(offset kafka.Offset) kafka.Offset
	AcceptGap(ctx context.Context, d log.Damage) error
	Aside() bool
	DropAside() error
}

// diskTier closes segments for uploads, and keeps records until the bucket has them; see remote.go.
type diskTier interface {
	Seal() (kafka.Offset, error)
	Mark(uploaded kafka.Offset) (kafka.Offset, error)
	SetTier(start, end kafka.Offset)
	SetDeleter(reclaim.Deleter)
	DeleteFor(follower kafka.BrokerID, r reclaim.Request) (kafka.Offset, error)
	RetainSoon()
	SetCopyEnd(end kafka.Offset)
	DeferCompaction(d time.Duration)
}

type onStore struct{ s *store.Store }

func (o onStore) create(id kafka.TopicPartition, c config.Topic) (disk, error) {
	p, err := o.s.CreatePartition(id, c)
	if err != nil {
		return nil, err // do not return p: a nil pointer in an interface is not nil
	}
	return p, nil
}

func (o onStore) existing(id kafka.TopicPartition) disk {
	if p := o.s.Partition(id); p != nil {
		return p
	}
	return nil
}

func (o onStore) scrubNow(id string, topic *kafka.TopicID) { o.s.ScrubNow(id, topic) }

func (o onStore) reconfigure(id kafka.TopicPartition, c config.Topic) { o.s.Reconfigure(id, c) }

func (o onStore) remove(ctx context.Context, id kafka.TopicPartition) error {
	return o.s.DeletePartition(ctx, id)
}

func (o onStore) partitions() []kafka.TopicPartition {
	return lists.Map(o.s.Partitions(), (*store.Partition).ID)
}

// diskError maps an epoch that the store rejected as old to NOT_LEADER_OR_FOLLOWER, because another
// broker leads.
func diskError(err error) error {
	if errors.Is(err, log.ErrNotAtEnd) {
		return kafka.ErrNotLeaderOrFollower.With("%v", err)
	}
	return err
}
