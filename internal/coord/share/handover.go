package share

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/cursor"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// handoverRetry is the pause before a node is asked again.
const handoverRetry = 20 * time.Millisecond

var appliedRPC = peer.RPC[metadata.Offset, []byte]{
	Method: peer.AwaitApplied, Malformed: kafka.ErrInvalidRequest, Response: peer.Raw,
	Request: peer.Binary(
		func(offset metadata.Offset) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(offset)) },
		func(b []byte) (metadata.Offset, error) {
			c := cursor.LittleEndian(b)
			offset := c.Uint64()
			return metadata.Offset(offset), c.Err()
		}),
}

// HandoverOptions configure a Handover.
type HandoverOptions struct {
	Node  kafka.BrokerID
	Image func() *metadata.Image
	// Applied returns once this node's replicas have the roles of a metadata offset.
	Applied func(context.Context, metadata.Offset) error
	Lease   time.Duration
	Peers   peer.Endpoint // nil on a node without peers
	Clock   clock.Clock
}

// Handover makes a new leader wait for its predecessors. A leader that is replaced while it lives
// serves reads until it learns of the change or its lease ends, and would deliver records that its
// successor has finished.
type Handover struct {
	opts    HandoverOptions
	asking  clock.Slot    // one round serves all partitions that have moved
	settled atomic.Uint64 // no node leads by metadata older than this offset
}

// NewHandover returns a Handover that also responds to other nodes.
func NewHandover(o HandoverOptions) *Handover {
	if o.Peers != nil {
		appliedRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, offset metadata.Offset) ([]byte, error) {
			return nil, o.Applied(ctx, offset)
		})
	}
	return &Handover{opts: o}
}

// Wait returns once no other node serves the partition in an earlier leader epoch. It asks all
// nodes, because the partition's history may no longer name each earlier leader.
func (h *Handover) Wait(ctx context.Context, id kafka.TopicPartition) error {
	elected := uint64(electedBy(h.opts.Image(), id))
	if h.opts.Peers == nil || h.settled.Load() >= elected {
		return nil
	}
	if err := h.asking.TakeOrEnd(ctx); err != nil {
		return err
	}
	defer h.asking.Free()
	if h.settled.Load() >= elected {
		return nil
	}
	img := h.opts.Image()
	lease, cancel := context.WithTimeout(ctx, h.opts.Lease) // a later lease needs the metadata
	defer cancel()
	var calls sync.WaitGroup
	for b := range img.Brokers() {
		if b.ID != h.opts.Node {
			calls.Go(func() { h.ask(lease, b.ID, img.Offset()) })
		}
	}
	calls.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}
	h.settled.Store(uint64(img.Offset()))
	return nil
}

// ask returns once a node has applied the offset or has no lease, or ctx ends.
func (h *Handover) ask(ctx context.Context, node kafka.BrokerID, offset metadata.Offset) {
	for {
		if b := h.opts.Image().Broker(node); b == nil || b.Fenced {
			return
		}
		if _, err := appliedRPC.Call(ctx, h.opts.Peers, node, offset); err == nil || !clock.Sleep(ctx, h.opts.Clock, handoverRetry) {
			return
		}
	}
}

// electedBy returns an offset at which the partition had its current leader epoch, or 0 if it has
// had no other.
func electedBy(img *metadata.Image, id kafka.TopicPartition) metadata.Offset {
	p := img.Partition(id)
	if p == nil || p.LeaderEpoch == 0 {
		return 0
	}
	for _, c := range p.History {
		if c.LeaderEpoch == p.LeaderEpoch {
			return c.Offset
		}
	}
	return img.Offset()
}
