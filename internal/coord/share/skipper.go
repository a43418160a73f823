package share

import (
	"context"
	"errors"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// skipRequest is the JSON form of a Skip; see internal/coord/sharestore/format-share-state.md.
type skipRequest struct {
	Group     []byte        `json:"group"` // an ID need not be UTF-8
	Topic     kafka.TopicID `json:"topic"`
	Partition int32         `json:"partition"`
	Offset    kafka.Offset  `json:"offset"`
	DryRun    bool          `json:"dry_run,omitempty"`
}

var skipRPC = peer.RPC[*skipRequest, *Before]{
	Method: peer.SkipShare, Malformed: kafka.ErrInvalidRequest, Request: peer.JSON[skipRequest](), Response: peer.JSON[Before](),
}

// Skipper runs skips on any node. It is safe for concurrent use.
type Skipper struct {
	service *Service
	self    kafka.BrokerID
	peers   peer.Endpoint
}

// NewSkipper returns a Skipper that also serves other nodes. peers is nil on a node without any.
func NewSkipper(s *Service, self kafka.BrokerID, peers peer.Endpoint) *Skipper {
	if peers != nil {
		skipRPC.Handle(peers, func(ctx context.Context, _ peer.Identity, r *skipRequest) (*Before, error) {
			key := Key{string(r.Group), kafka.TopicPartition{Topic: r.Topic, Partition: r.Partition}}
			before, err := s.Skip(ctx, Skip{key, r.Offset, r.DryRun})
			return &before, err
		})
	}
	return &Skipper{s, self, peers}
}

// Skip calls [Service.Skip] on the partition's leader. If that is not reached, or is of a release
// that cannot skip, the error wraps [peer.ErrNotSent].
func (s *Skipper) Skip(ctx context.Context, leader kafka.BrokerID, r Skip) (Before, error) {
	if leader == s.self || s.peers == nil {
		return s.service.Skip(ctx, r)
	}
	before, err := skipRPC.Call(ctx, s.peers, leader, &skipRequest{[]byte(r.Group), r.Partition.Topic, r.Partition.Partition, r.Offset, r.DryRun})
	if errors.Is(err, peer.ErrOutcomeUnknown) {
		return Before{}, kafka.ErrRequestTimedOut.With("its leader, node %d, has not responded, and the skip may still succeed", leader)
	} else if err != nil {
		return Before{}, err
	}
	return *before, nil
}
