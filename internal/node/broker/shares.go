package broker

import (
	"context"
	"errors"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/share"
)

func (b *Broker) startShares(ctx context.Context) error {
	b.shares = share.NewService(share.Options{
		Log:   func(id kafka.TopicPartition) (share.Log, error) { return b.replicas.Partition(id) },
		Store: b.groups.Shares(), DeadLetters: b.letters,
		Config: b.shareConfig, Barrier: b.shareBarrier,
		ConfigVersion:     func() int64 { return int64(b.controller.Image().Offset()) },
		SessionPartitions: func() int { return b.live.Load().FetchSessionPartitionsMax },
		Codecs:            b.codecs, Clock: b.deps.Clock, Logger: b.logger("share"),
	})
	b.handlers.Shares = b.shares
	b.groups.OnReminder(func(key share.Key) {
		// For a partition that follows another cluster, that cluster writes the dead letters.
		if p, err := b.replicas.Partition(key.Partition); err == nil && p.Source() == nil {
			b.shares.Resume(key)
		}
	})
	b.run(ctx, b.shares.Run)
	retention := share.NewRetention(share.RetentionOptions{
		Image: b.controller.Image, LeaseValid: b.leaseValid, Starts: b.groups.ShareStarts, LogStart: b.ownLogStart,
		Resume: b.shares.Resume, Interval: b.cfg.RetentionCheckInterval, Clock: b.deps.Clock, Logger: b.logger("share"),
	})
	b.retention.Store(retention)
	b.handlers.Retention = retention
	b.run(ctx, retention.Run)
	return nil
}

// held implements store.Options.Held. The store starts before the node can ask coordinators, so
// b.retention may still be nil.
func (b *Broker) held(id kafka.TopicPartition, end kafka.Offset) kafka.Offset {
	if r := b.retention.Load(); r != nil {
		return r.Held(context.Background(), id, end)
	}
	return 0
}

func (b *Broker) ownLogStart(id kafka.TopicPartition) (start kafka.Offset, leads bool) {
	p, err := b.replicas.Partition(id)
	if err != nil || p.Source() != nil {
		return 0, false
	}
	_, _, leads = p.Leader()
	return p.LogStart(), leads
}

// shareBarrier is a barrier that fails during a restore. A restore creates the topics before it
// copies the groups' states, so a queue that loaded its state then would start over.
func (b *Broker) shareBarrier(ctx context.Context) error {
	err := b.controller.Barrier(ctx)
	if err == nil && b.controller.Image().Restores() {
		return errors.New("the cluster is being restored from the bucket")
	}
	return err
}

// shareConfig returns the current keys of a share group.
func (b *Broker) shareConfig(group string) config.ShareGroups {
	own := b.controller.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: group})
	return b.live.Load().ResolveShareGroup(own)
}
