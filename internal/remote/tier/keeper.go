package tier

import (
	"context"
	"errors"
	"sync/atomic"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
)

// Keeper is the replica.Keeper of a node, with or without a bucket.
type Keeper struct {
	Broker   kafka.BrokerID
	Metadata Metadata

	holds    atomic.Bool
	released func()
}

// Hold sets whether followers keep their local copies of records that the leader has already
// removed from its disk after an upload.
func (k *Keeper) Hold(hold bool) {
	if k.holds.Swap(hold) && !hold {
		k.released()
	}
}

// Holds implements replica.Keeper.
func (k *Keeper) Holds() bool { return k.holds.Load() }

// OnRelease implements replica.Keeper. Call it before Hold.
func (k *Keeper) OnRelease(f func()) { k.released = f }

// DeleteBelow implements replica.Keeper.
func (k *Keeper) DeleteBelow(ctx context.Context, l replica.RemoteLog, epoch kafka.LeaderEpoch, start kafka.Offset) error {
	changed := *l.Tier
	changed.Start = min(start, l.Tier.End)
	err := k.Metadata.ChangeTier(ctx, metadata.ChangeTier{
		Partition: l.Partition, LeaderEpoch: epoch, Base: l.Tier.Manifest, Tier: changed,
		Reason: "records deleted by a client",
	})
	switch {
	case errors.Is(err, kafka.ErrFencedLeaderEpoch):
		return kafka.ErrNotLeaderOrFollower.With("%v", err)
	case errors.Is(err, kafka.ErrInvalidUpdateVersion): // an upload was committed meanwhile
		return nil
	}
	return err
}

// Unreadable implements replica.Keeper.
func (k *Keeper) Unreadable(l replica.RemoteLog, localStart kafka.Offset) error {
	return kafka.ErrKafkaStorageError.With("the records of %s-%d below offset %d are in a bucket, "+
		"but broker %d has none; set its key bucket", l.Topic, l.Partition.Partition, localStart, k.Broker)
}
