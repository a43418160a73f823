package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/share"
)

// A new partition leader loads a share state only at a member's first fetch. Pending dead letters
// must be written even if no member fetches, so the coordinator reminds the leader at this
// interval.

const remindInterval = 3 * time.Second

var resumeShareRPC = peer.RPC[share.Load, []byte]{
	Method: peer.ResumeShare, Malformed: kafka.ErrInvalidRequest, Request: peer.Binary(encodeLoad, decodeLoad), Response: peer.Raw,
}

// watchLetters sends reminders for a group until none of its states has pending dead letters.
func (m *Machine) watchLetters(tx *coordinator.Tx, group string) {
	timer := coordinator.TimerKey{Kind: "dead letters", A: group}
	if m.remind == nil || tx.Scheduled(timer) {
		return
	}
	tx.After(timer, remindInterval, func(tx *coordinator.Tx) {
		g, ok := m.others[group].(*shareGroup)
		if !ok {
			return
		}
		var waiting []share.Key
		for _, id := range g.topicIDs() {
			states := g.topics[id].states
			for _, p := range slices.Sorted(maps.Keys(states)) {
				if slices.ContainsFunc(states[p].decoded().Runs, func(r share.Run) bool { return r.Cause != share.NoCause }) {
					waiting = append(waiting, share.Key{Group: group, Partition: kafka.TopicPartition{Topic: id, Partition: p}})
				}
			}
		}
		if waiting != nil {
			m.remind(waiting)
			m.watchLetters(tx, group)
		}
	})
}

// OnReminder sets the function that resumes the dead letters of a partition that this node leads.
// It must not block.
func (s *Service) OnReminder(resume func(share.Key)) {
	s.resume.Store(&resume)
	if s.opts.Peers != nil {
		resumeShareRPC.Handle(s.opts.Peers, func(_ context.Context, _ peer.Identity, l share.Load) ([]byte, error) {
			resume(l.Key)
			return nil, nil
		})
	}
}

func (s *Service) remind(keys []share.Key) {
	s.running.Go(func(ctx context.Context) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer s.opts.Clock.AfterFunc(remindInterval, cancel).Stop()
		for _, key := range keys {
			p, resume := s.opts.Store.Image().Partition(key.Partition), s.resume.Load()
			switch {
			case p == nil || p.Leader == kafka.NoLeader || resume == nil:
			case p.Leader == s.opts.NodeID:
				(*resume)(key)
			case s.opts.Peers != nil:
				_, _ = resumeShareRPC.Call(ctx, s.opts.Peers, p.Leader, share.Load{Key: key}) // the next reminder follows
			}
		}
	})
}
