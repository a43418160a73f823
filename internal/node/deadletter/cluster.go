package deadletter

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// produceVersion is part of the format.
const produceVersion = 13

var produceRPC = peer.RPC[[]byte, []byte]{Method: peer.DeadLetters, Request: peer.Raw, Response: peer.Raw}

// cluster is the producer.Cluster of the node itself.
type cluster struct{ o *Options }

func (c cluster) Self() kafka.BrokerID   { return c.o.Node }
func (c cluster) Image() *metadata.Image { return c.o.Image() }

// Require allows everything. As in Kafka, a topic's configuration, not an ACL, decides whether it
// accepts dead letters.
func (cluster) Require(acl.Operation, acl.Resource, string) error { return nil }

func (c cluster) BatchBytes(t *metadata.Topic) int {
	resolved, _ := c.o.Config.Load().ResolveTopic(t.Config) // has defaults for unknown keys
	return int(resolved.MaxMessageBytes)
}

// Call runs a request on a node. Only Produce requests are sent to other nodes.
func (c cluster) Call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if node == c.o.Node {
		return c.o.Call(ctx, req)
	}
	if c.o.Peers == nil {
		return nil, peer.ErrNotSent
	}
	req.SetVersion(produceVersion)
	body, err := produceRPC.Call(ctx, c.o.Peers, node, req.AppendTo(nil))
	if err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(body)
}

func (c cluster) serve(ctx context.Context, _ peer.Identity, body []byte) ([]byte, error) {
	req := &kmsg.ProduceRequest{Version: produceVersion}
	if err := req.ReadFrom(body); err != nil {
		return nil, err
	}
	resp, err := c.o.Call(ctx, req)
	if err != nil {
		return nil, err
	}
	resp.SetVersion(produceVersion)
	return resp.AppendTo(nil), nil
}
