package transport

import (
	"context"
	"errors"
	"maps"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// Greeter answers the calls by which nodes form or find a cluster.
type Greeter interface {
	// Hello says whether this node is starting, empty or a member. img is the image of the attached
	// controller; nil if there is none.
	Hello(ctx context.Context, from peer.Identity, m *pb.Hello, img *metadata.Image) *pb.HelloAnswer
	// Form stores the new cluster that the voter with the lowest ID proposes, or refuses it.
	Form(ctx context.Context, from peer.Identity, m *pb.Form) error
}

// ErrNotForming is the answer to a Form on a node that is not waiting for one.
var ErrNotForming = errors.New("this node is starting or belongs to a cluster")

// Begin directs other nodes' Hello and Form requests to g; until then, this node answers that it is
// starting. join and voters are the addresses in cluster.join and cluster.voters. Call Begin before
// Attach.
func (t *Transport) Begin(g Greeter, join string, voters map[kafka.BrokerID]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.greeter, t.mu.join = g, join
	maps.Copy(t.mu.routes.override, voters)
}

// Self returns this node's identity as it was when the Transport was created.
func (t *Transport) Self() peer.Identity { return t.self }

// SetClusterID sets the cluster that this node names in its handshakes.
func (t *Transport) SetClusterID(id string) { t.o.Peers.SetClusterID(id) }

// Hello asks the node at an address for its state, and returns its identity, too.
func (t *Transport) Hello(ctx context.Context, address string, m *pb.Hello) (peer.Identity, *pb.HelloAnswer, error) {
	return helloRPC.CallAddress(ctx, t.o.Peers, address, m)
}

// Form asks the node at an address to store a new cluster.
func (t *Transport) Form(ctx context.Context, address string, m *pb.Form) error {
	_, _, err := formRPC.CallAddress(ctx, t.o.Peers, address, m)
	return err
}

func (t *Transport) onHello(ctx context.Context, from peer.Identity, m *pb.Hello) (*pb.HelloAnswer, error) {
	t.mu.Lock()
	c, g := t.mu.controller, t.mu.greeter
	t.mu.Unlock()
	if g == nil {
		return &pb.HelloAnswer{State: pb.HelloAnswer_STARTING}, nil
	}
	var img *metadata.Image
	if c != nil {
		img = c.Image()
	}
	return g.Hello(ctx, from, m, img), nil
}

func (t *Transport) onForm(ctx context.Context, from peer.Identity, m *pb.Form) (peer.None, error) {
	t.mu.Lock()
	g := t.mu.greeter
	t.mu.Unlock()
	if g == nil {
		return peer.None{}, ErrNotForming
	}
	return peer.None{}, g.Form(ctx, from, m)
}
