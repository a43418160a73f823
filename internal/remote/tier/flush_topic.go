package tier

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/clock"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

const (
	flushesMax = 32                     // partitions of one request that are flushed at the same time
	flushPause = 100 * time.Millisecond // between two attempts, while there is no leader
)

// FlushTopic makes the leaders of a topic's partitions upload all records up to now, and saves a
// backup.
func (m *Manager) FlushTopic(ctx context.Context, topic *metadata.Topic) error {
	if err := eachLeader(topic, func(id kafka.TopicPartition) error { return m.FlushPartition(ctx, id) }); err != nil {
		return err
	}
	return m.o.Flushed(ctx)
}

// Saved returns once a backup has all changes of the metadata so far.
func (m *Manager) Saved(ctx context.Context) error { return m.o.Flushed(ctx) }

// eachLeader calls f for the partitions of a topic concurrently. It returns the first error, with
// the number of further failures.
func eachLeader(topic *metadata.Topic, f func(kafka.TopicPartition) error) error {
	var failed atomic.Int32
	var group errgroup.Group
	group.SetLimit(flushesMax)
	for p := range topic.Partitions.All() {
		group.Go(func() error {
			err := f(topic.TopicPartition(p.Index))
			if err != nil {
				failed.Add(1)
			}
			return err
		})
	}
	err := group.Wait()
	if err == nil {
		return nil
	}
	first := kafka.ErrUnknownServerError.With("%v", err)
	errors.As(err, &first)
	if failed.Load() == 1 {
		return first
	}
	return first.With("%s; %d more partitions failed", first.Msg, failed.Load()-1)
}

// FlushPartition flushes one partition, and retries if the leader changes.
func (m *Manager) FlushPartition(ctx context.Context, id kafka.TopicPartition) error {
	return m.atLeader(ctx, id, func(leader kafka.BrokerID) (err error) {
		if leader == m.o.Broker {
			_, err = m.Flush(ctx, id)
		} else {
			_, err = flushRPC.Call(ctx, m.o.Peers, leader, id)
		}
		return err
	})
}

// atLeader calls flush with the leader of a partition, and again if the leader changes.
func (m *Manager) atLeader(ctx context.Context, id kafka.TopicPartition, flush func(kafka.BrokerID) error) error {
	if follows := m.o.Metadata.Image().Follows(); follows != "" { // a standby cluster does not upload records
		return kafka.ErrPolicyViolation.With("this cluster follows cluster %s: upload the records there", follows)
	}
	for {
		err := m.flushAt(id, flush)
		if !errors.Is(err, kafka.ErrNotLeaderOrFollower) && !errors.Is(err, peer.ErrNotSent) {
			return err
		}
		if !clock.Sleep(ctx, m.o.Clock, flushPause) {
			return kafka.ErrRequestTimedOut.With("no leader flushed %s in time; last error: %v", id, err)
		}
	}
}

func (m *Manager) flushAt(id kafka.TopicPartition, flush func(kafka.BrokerID) error) error {
	switch p := m.o.Metadata.Image().Partition(id); {
	case p == nil:
		return kafka.ErrUnknownTopicOrPartition.With("partition %s was deleted", id)
	case p.Leader == kafka.NoLeader || p.Leader != m.o.Broker && m.o.Peers == nil:
		return kafka.ErrNotLeaderOrFollower.With("%s has no leader", id)
	default:
		return flush(p.Leader)
	}
}

// flushRPC returns the offset up to which the records of a partition are in the bucket.
var flushRPC = peer.RPC[kafka.TopicPartition, kafka.Offset]{
	Method: peer.FlushTier,
	Request: peer.Binary(
		func(id kafka.TopicPartition) []byte {
			return binary.BigEndian.AppendUint32(id.Topic[:], uint32(id.Partition))
		},
		func(b []byte) (kafka.TopicPartition, error) {
			c := cursor.BigEndian(b)
			return c.TopicPartition(), c.Done()
		}),
	Response: peer.Binary(
		func(end kafka.Offset) []byte { return binary.BigEndian.AppendUint64(nil, uint64(end)) },
		func(b []byte) (kafka.Offset, error) {
			c := cursor.BigEndian(b)
			return c.Offset(), c.Err()
		}),
}

func (m *Manager) answerFlush(ctx context.Context, _ peer.Identity, id kafka.TopicPartition) (kafka.Offset, error) {
	return m.Flush(ctx, id)
}
