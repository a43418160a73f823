package group

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group/assign"
	"chronik/internal/coord/share"
)

// This file is the coordinator's side of share.Retention. The metadata list, for each topic, the
// shards whose share groups read it (metadata.QueuesResource), so that retention knows whom to ask.
// A shard is added to that list before any client learns that its group reads the topic.

// listRetry is the pause after a failure to add a shard to the lists of its topics.
const listRetry = time.Second

// startsRequest is described in docs/internals/format/share-state.md.
type startsRequest struct {
	Shard     int32         `json:"shard"`
	Topic     kafka.TopicID `json:"topic"`
	Partition int32         `json:"partition"`
}

var shareStartsRPC = peer.RPC[*startsRequest, *[]share.Progress]{
	Method: peer.ShareStarts, Malformed: kafka.ErrInvalidRequest, Request: peer.JSON[startsRequest](), Response: peer.JSON[[]share.Progress](),
}

// holds reports whether retention by time waits for the group.
func (g *shareGroup) holds(l ShareLimits) bool {
	return l.Hold == config.HoldAlways || l.Hold == config.HoldIfNew && g.holdsByDefault
}

// shareStarts returns the progress of the share groups that need records of a partition: those with
// a start offset in it, and those that may still start at one of its existing records.
func (m *Machine) shareStarts(tp kafka.TopicPartition) (all []share.Progress) {
	name, _ := m.topics().ByID(tp.Topic)
	for id, other := range m.others { // in any order
		g, ok := other.(*shareGroup)
		if !ok || g.topics[tp.Topic] == nil {
			continue
		}
		limits, s := m.limits().Share(id), g.state(tp)
		p := share.Progress{Group: []byte(id), Started: s != nil || g.added(tp), Holds: g.holds(limits), Read: g.subscribesTo(name)}
		if s != nil {
			p.Start = s.decoded().Start()
		}
		if s != nil && !p.Holds {
			p.State = s.encoded
		} else if p.Started && !p.Holds {
			p.State = share.State{}.AppendTo(nil)
		}
		if p.Started || !limits.StartsAtEnd {
			all = append(all, p)
		}
	}
	slices.SortFunc(all, func(a, b share.Progress) int { return bytes.Compare(a.Group, b.Group) })
	return all
}

func (s shareStore) Starts(ctx context.Context, shard int32, tp kafka.TopicPartition) ([]share.Progress, error) {
	var at *metadata.Partition
	if topic := s.opts.Store.Image().Topic(kafka.OffsetsTopic); topic != nil {
		at = topic.Partitions.At(shard)
	}
	var found *[]share.Progress
	var err error
	switch r := (&startsRequest{shard, tp.Topic, tp.Partition}); {
	case at != nil && at.Leader == s.opts.NodeID:
		found, err = s.startsHere(ctx, peer.Identity{}, r)
	case at == nil || at.Leader == kafka.NoLeader || s.opts.Peers == nil:
		err = kafka.ErrCoordinatorNotAvailable.With("%s-%d has no leader", kafka.OffsetsTopic, shard)
	default:
		found, err = shareStartsRPC.Call(ctx, s.opts.Peers, at.Leader, r)
	}
	if err != nil {
		return nil, err
	}
	return *found, nil
}

func (s *Service) startsHere(ctx context.Context, _ peer.Identity, r *startsRequest) (*[]share.Progress, error) {
	return coordinator.Do(s.runtime, r.Shard, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[*[]share.Progress]) {
		coordinator.Answer(tx, p, new(m.shareStarts(kafka.TopicPartition{Topic: r.Topic, Partition: r.Partition})))
	}).Wait(ctx)
}

// sharedTopics returns the topics of all share groups, sorted.
func (m *Machine) sharedTopics() (ids []kafka.TopicID) {
	for _, other := range m.others { // in any order
		if g, ok := other.(*shareGroup); ok {
			ids = slices.AppendSeq(ids, maps.Keys(g.topics))
		}
	}
	slices.SortFunc(ids, assign.Compare)
	return slices.Compact(ids)
}

// list adds a shard to each topic's list in the metadata.
func (s *Service) list(ctx context.Context, shard int32, ids []kafka.TopicID) error {
	for _, id := range ids {
		img := s.opts.Store.Image()
		if img.Level() < metadata.QueuesLevel || img.TopicByID(id) == nil || slices.Contains(img.QueueShards(id), shard) {
			continue
		}
		err := s.opts.Store.SetConfig(ctx, metadata.AddQueueShard(id, shard), false)
		if err != nil && kafka.CodeOf(err) != kafka.ErrUnknownTopicID.Code {
			return kafka.ErrCoordinatorNotAvailable.With("note in the metadata that a share group reads the topic: %v", err)
		}
	}
	return nil
}

// listing is like answering, for an operation that may make a share group read more topics. It adds
// the shard to their lists before the answer is delivered.
func listing[R any](s *Service, group string, op func(*Machine, *coordinator.Tx) (R, error)) *coordinator.Promise[R] {
	return coordinator.DoFor(s.placement, group, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[R]) {
		result, err := op(m, tx)
		if err != nil {
			coordinator.Refuse(tx, p, err)
			return
		}
		var ids []kafka.TopicID
		if g, ok := m.others[group].(*shareGroup); ok && s.opts.Store.Image().Level() >= metadata.QueuesLevel {
			img := s.opts.Store.Image()
			ids = slices.DeleteFunc(g.topicIDs(), func(id kafka.TopicID) bool { return slices.Contains(img.QueueShards(id), m.shard) })
		}
		if len(ids) == 0 {
			coordinator.Answer(tx, p, result)
			return
		}
		committed, shard := coordinator.NewPromise[R](), m.shard
		coordinator.Answer(tx, committed, result)
		if !s.running.Go(func(ctx context.Context) {
			_, err := committed.Wait(ctx)
			if err == nil {
				if err = s.list(ctx, shard, ids); err != nil {
					s.listAll(shard) // the states exist, whether or not the client repeats
				}
			}
			if err != nil {
				p.Fail(err)
			}
			p.Resolve(result)
		}) {
			p.Fail(kafka.ErrNotCoordinator.With("the node is stopping"))
		}
	})
}

// listAll adds a shard to the lists of all its topics, in the background. That covers topics from
// before the cluster's level was raised, and those that an earlier coordinator did not finish.
func (s *Service) listAll(shard int32) {
	s.running.Go(func(ctx context.Context) {
		for s.opts.Store.Image().Level() >= metadata.QueuesLevel && slices.Contains(s.runtime.Led(), shard) {
			s.runtime.WaitServing(ctx, shard)
			ids, err := coordinator.Do(s.runtime, shard, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[[]kafka.TopicID]) {
				coordinator.Answer(tx, p, m.sharedTopics())
			}).Wait(ctx)
			if err == nil && s.list(ctx, shard, ids) == nil || !clock.Sleep(ctx, s.opts.Clock, listRetry) {
				return
			}
		}
	})
}
