package controller

import (
	"slices"
	"sync"
	"testing"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// halfKnown changes messages so that, of the other nodes, only node 1 receives an entry after the
// last one of a change of the voters, and learns that the change is complete.
type halfKnown struct {
	leader kafka.BrokerID

	mu       sync.Mutex
	complete uint64 // index of the change's last entry
	released bool   // the leader may learn that the new voters have that entry
}

func (h *halfKnown) alter(from, to kafka.BrokerID, m *raftpb.Message) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, e := range m.GetEntries() {
		if from == h.leader && h.complete == 0 && e.GetType() == raftpb.EntryConfChangeV2 && len(e.GetData()) == 0 {
			h.complete = e.GetIndex()
		}
	}
	switch {
	case h.complete == 0:
	case to == h.leader:
		return h.released || from == 1 || m.GetIndex() < h.complete
	case from == h.leader && to != 1:
		m.Entries = slices.DeleteFunc(m.Entries, func(e *raftpb.Entry) bool { return e.GetIndex() > h.complete })
		m.Commit = new(min(m.GetCommit(), h.complete-1))
	}
	return true
}

func (h *halfKnown) begun() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.complete > 0
}

// releaseAt lets the change commit if the leader knows that node 1 has a later entry, and reports
// whether it does. A commit before that could miss node 1: Raft sends nothing to a member while it
// awaits the answer to a probe, and nothing after the member is removed.
func (h *halfKnown) releaseAt(match uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.released = match > h.complete
	return h.released
}

// TestLeaderAfterHalfKnownVoters: node 4 gets the vote of node 1, and the leader dies when only
// node 1 knows that the change is complete. Node 1 has the longest log and no vote, the others
// still need its vote.
func TestLeaderAfterHalfKnownVoters(t *testing.T) {
	withAgents(t, 87, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.add(4, nil, l.machines[0].address).start()
		l.formed()
		l.converged()
		leader := l.machines[1]
		l.leads(leader)
		h := &halfKnown{leader: leader.id}
		l.net.set(func() { l.net.alter = h.alter })
		yes := "true"
		if err := leader.controller().SetConfig(t.Context(), metadata.SetConfig{Resource: metadata.BrokerConfig(1),
			Values: map[string]*string{metadata.DrainKey: &yes}}, false); err != nil {
			t.Fatal(err)
		}
		l.eventually("the last entry of the change", time.Minute, h.begun)
		_ = leader.create("after", 50*time.Millisecond)
		first := transport.RaftID(l.machines[0].p.directory)
		l.eventually("a later entry on node 1", time.Second, func() bool {
			var match uint64
			leader.inLoop(func(o *loop) { match = o.node.Status().Progress[first].Match })
			return h.releaseAt(match)
		})
		l.eventually("a node that has lost its vote", 3*time.Second, func() bool {
			outside := false
			l.machines[0].inLoop(func(o *loop) { outside = o.outside() })
			return outside
		})
		leader.kill(nil)
		l.net.set(func() { l.net.alter = nil })
		l.eventually("another leader", time.Minute, func() bool {
			id := l.machines[2].controller().Controller()
			return id != leader.id && id != kafka.NoLeader
		})
	})
}
