package undo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/recall"
	"chronik/internal/storage/log"
)

// Source feeds the partitions of a topic that is being restored. Nodes without a bucket need it,
// too, to refuse clients.
var Source replica.Source = kept{}

type kept struct{}

func (kept) Feeds(_ *metadata.Image, topic *metadata.Topic) bool { return topic.Loading() }

func (kept) Refusal(_ *metadata.Image, topic string) error {
	return kafka.ErrNotLeaderOrFollower.With("topic %s is being restored from the bucket", topic)
}

const (
	// loadBytes is how much of an object is read in one step, unless a batch is larger.
	loadBytes = 8 << 20
	// stepMax limits how long a step waits for replicas and coordinators.
	stepMax = 30 * time.Second
)

// load is the state of a log that is loaded in one leader epoch.
type load struct {
	epoch kafka.LeaderEpoch
	copy  *recall.Copy
}

// Load implements tier.ManagerOptions.Load. It appends a restored topic's records to the local log,
// unless the topic has tiered storage.
func (s *Service) Load(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (ready bool, err error) {
	p, err := s.o.Replicas.Partition(id)
	if err != nil {
		return false, err
	}
	tier, feed := s.o.Store.Image().TierOf(id), p.Feed(epoch)
	end := p.LogEnd()
	if end < tier.End {
		part, err := s.next(ctx, id, tier, epoch, end)
		if gone := (*recall.Unreadable)(nil); errors.As(err, &gone) {
			return false, fmt.Errorf("restore partition %d: %w; put an intact copy there. Or remove the object, purge the new topic by its ID %s, "+
				"and restore again, which leaves out the offsets below %d", id.Partition, err, id.Topic, gone.End)
		} else if err != nil {
			return false, fmt.Errorf("restore partition %d: %w", id.Partition, err)
		}
		if end == p.LocalStart() {
			feed.Load(part.Deletes)
		}
		if err := feed.Append(*part); err != nil {
			return false, err
		}
		end = part.Next
	}
	if err := feed.Await(ctx, end, s.o.Clock.Now().Add(stepMax)); err != nil || end < tier.End {
		return false, err
	}
	s.loads.Delete(id)
	if err := feed.Delete(ctx, tier.Start); err != nil || id.Partition > 0 {
		return err == nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stepMax)
	defer cancel()
	groups, err := s.readGroups(ctx, id.Topic)
	if err == nil {
		err = s.commit(ctx, p.Topic(), id.Topic, groups)
	}
	return err == nil, err
}

// next returns the part of a copy that continues a log.
func (s *Service) next(ctx context.Context, id kafka.TopicPartition, tier metadata.Tier, epoch kafka.LeaderEpoch, end kafka.Offset) (*log.CompactedRange, error) {
	if tier.Empty() {
		return &log.CompactedRange{From: end, Next: tier.End}, nil
	}
	last, _ := s.loads.Load(id)
	l, _ := last.(*load)
	if l == nil || l.epoch != epoch {
		c, err := recall.OpenCopy(ctx, s.o.Bucket, s.o.Store.Image().BucketDirectory(), id, tier)
		if err != nil {
			return nil, err
		}
		l = &load{epoch, c}
		s.loads.Store(id, l)
	}
	return l.copy.Read(ctx, end, int64(s.o.Memory.Scale(loadBytes)))
}
