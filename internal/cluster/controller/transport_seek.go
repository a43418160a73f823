package controller

import (
	"context"
	"time"

	"go.etcd.io/raft/v3"

	"chronik/internal/base/clock"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// seekInterval is the time between two contacts to the address in cluster.join.
const seekInterval = 2 * time.Second

// seek contacts the address in cluster.join while this node knows no leader. If all nodes have new
// addresses, as recreated containers do, no node is reachable at its address in the metadata. Nodes
// that are connected learn the other addresses from each other.
func (t *PeerTransport) seek(ctx context.Context, c *Controller, join string) {
	for clock.Sleep(ctx, c.o.Clock, seekInterval) {
		if c.leader.Load() != raft.None {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, answerMax)
		member, _, err := helloRPC.CallAddress(ctx, t.o.Peers, join, &pb.Hello{})
		cancel()
		if err == nil && member.ClusterID != "" && member.ClusterID == t.o.Peers.Self().ClusterID {
			t.heard(member, senderMember)
		}
	}
}
