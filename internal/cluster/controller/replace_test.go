package controller

import (
	"testing"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/cluster/controller/transport"
)

// A node that the change of the voters from three to one has not fully reached needs a recovery.
func TestQuorumsDuringAChange(t *testing.T) {
	alone := [][16]byte{{1}}
	three := Quorums{{transport.RaftID(alone[0]), 2, 3}}
	shrink := []*raftpb.ConfChangeSingle{
		{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(2))},
		{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(3))},
	}
	for name, c := range map[string]struct {
		quorums Quorums
		met     bool
	}{
		"before":          {three, false},
		"one of two":      {three.reconfigured(shrink[:1], true), false},
		"joint":           {three.reconfigured(shrink, true), false},
		"end uncommitted": {three.reconfigured(shrink, true).reconfigured(nil, false), false},
		"complete":        {three.reconfigured(shrink, true).reconfigured(nil, true), true},
	} {
		if c.quorums.MetBy(alone) != c.met {
			t.Errorf("%s: %x: want %v", name, c.quorums, c.met)
		}
	}
}
