package link

import (
	"context"
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// abortRequest asks the leader of a sealed partition to abort its open transactions.
type abortRequest struct {
	Partition   kafka.TopicPartition `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch    `json:"leader_epoch"`
}

type abortResponse struct {
	Aborted []string `json:"aborted"` // for people
}

var abortRPC = peer.RPC[*abortRequest, *abortResponse]{Method: peer.LinkAbort, Request: peer.JSON[abortRequest](), Response: peer.JSON[abortResponse]()}

// force opens topics as they are, without contacting the source.
func (c *cutover) force(ctx context.Context, status *Status, topics []linkedTopic) error {
	c.Step = StepOpen
	c.warn("the source was not asked: records and offsets of groups that the link had not copied yet are missing here")
	var lacking []string
	for _, n := range partitionsOf(topics...) {
		if p := status.Partitions[n]; p.SourceEnd > p.End {
			lacking = append(lacking, fmt.Sprintf("%s offsets %d to %d", n, p.End, p.SourceEnd-1))
		}
	}
	if lacking != nil {
		c.warn("at the last fetch, the source had records that are not copied: %s", some(lacking))
	}
	if c.DryRun {
		for _, n := range partitionsOf(topics...) {
			if p := status.Partitions[n]; p.LastStable < p.HighWatermark {
				c.did("would abort the open transactions of %s from offset %d on", n, p.LastStable)
			}
		}
		c.did("would open for writing: %s", some(namesOf(topics)))
		return nil
	}
	if following := inState(topics, metadata.LinkFollowing); len(following) > 0 {
		return c.move(ctx, following, metadata.LinkDraining, nil)
	}
	if draining := inState(topics, metadata.LinkDraining); len(draining) > 0 {
		return c.move(ctx, draining, metadata.LinkSealed, nil)
	}
	aborted := false
	for _, t := range topics {
		for m := range t.Partitions.All() {
			n := Name{t.Name, m.Index}
			if p, ok := status.Partitions[n]; !ok || p.HighWatermark < p.End {
				return fmt.Errorf("the leader of %s has not committed all records yet", n)
			} else if p.LastStable < p.End {
				if err := c.abort(ctx, m.Leader, &abortRequest{t.TopicPartition(m.Index), m.LeaderEpoch}); err != nil {
					return fmt.Errorf("abort the transactions of %s: %w", n, err)
				}
				aborted = true
			}
		}
	}
	if aborted {
		return errAgain
	}
	return c.openAll(ctx, status, topics)
}

func (c *cutover) abort(ctx context.Context, leader kafka.BrokerID, r *abortRequest) (err error) {
	var resp *abortResponse
	if leader == c.s.o.NodeID {
		resp, err = c.s.serveAbort(ctx, peer.Identity{}, r)
	} else {
		resp, err = abortRPC.Call(ctx, c.s.o.Peers, leader, r)
	}
	if err != nil {
		return err
	}
	for _, what := range resp.Aborted {
		c.did("aborted %s", what)
		c.warn("an aborted transaction may be committed in its other partitions")
	}
	return nil
}

// serveAbort appends abort markers in this leader's own epoch. A former leader that has copied more
// records truncates them where that epoch begins.
func (s *Service) serveAbort(ctx context.Context, _ peer.Identity, r *abortRequest) (*abortResponse, error) {
	p, t := s.leading(r.Partition, r.LeaderEpoch), s.o.Store.Image().LinkedTopic(r.Partition.Topic)
	if p == nil || t == nil || t.State != metadata.LinkSealed {
		return nil, kafka.ErrNotLeaderOrFollower
	}
	end := p.LogEnd() // before the producers: of two calls at once, the later append fails
	producers, err := p.Producers()
	if err != nil {
		return nil, err
	}
	resp, markers := &abortResponse{}, compactedRange{From: end, Next: end}
	for _, producer := range producers {
		if producer.TransactionStart == kafka.NoOffset {
			continue
		}
		marker := abortMarker(producer, markers.Next, r.LeaderEpoch, s.o.Clock.Now().UnixMilli())
		markers.Batches, markers.Next = append(markers.Batches, marker...), markers.Next+1
		resp.Aborted = append(resp.Aborted, fmt.Sprintf("the transaction of producer %d in %s from offset %d",
			producer.ID, Name{p.Topic(), r.Partition.Partition}, producer.TransactionStart))
	}
	if err := p.Feed(r.LeaderEpoch).Append(markers); err != nil {
		return nil, err
	}
	if len(resp.Aborted) > 0 {
		s.o.Logger.Warn("a forced cutover has aborted transactions", "link", t.Link, "aborted", resp.Aborted)
	}
	// Ignore errors: the next check finds out whether the markers are committed.
	_ = p.Feed(r.LeaderEpoch).Await(ctx, markers.Next, s.o.Clock.Now().Add(holdMax))
	return resp, nil
}
