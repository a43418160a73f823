package controller

import (
	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"
)

// A change of the voters takes effect on a node only when the node learns that it is committed.
// That can deadlock an election. Suppose that node 4 replaces node 1 among the voters {1, 2, 3},
// and the leader, node 2, dies when only node 1 knows that the change is complete. Nodes 3 and 4
// still want a majority of the old voters, and so need the vote of node 1. Node 1 refuses if its
// log is longer. It cannot campaign either, because it knows that it is no longer a voter.
//
// So every election message carries the index and term of the sender's last applied entry, in
// fields that Raft leaves empty there. A receiver that has this entry commits it.
//
// The messages name the last applied entry rather than the last committed one: until a committed
// entry is on the sender's disk, the storage may have another entry at its index.

// nameCommitted adds the index and term of the last applied entry to a vote request or response.
func (l *loop) nameCommitted(m *raftpb.Message) {
	if index, term := uint64(l.image.Offset()), l.imageTerm; ofElection(m) && term > 0 {
		m.Commit, m.RejectHint = &index, &term
	}
}

// learnCommitted advances the commit index to the entry that an election message names, while there
// is no leader to do so.
func (l *loop) learnCommitted(m *raftpb.Message) {
	status := l.node.BasicStatus()
	if !ofElection(m) || l.err != nil || status.Lead != raft.None || m.GetCommit() <= status.GetCommit() {
		return
	}
	if term, err := l.storage.Term(m.GetCommit()); err != nil || term != m.GetRejectHint() || term == 0 {
		return // this node lacks the entry
	}
	// Without a leader, the only way to make Raft commit is to imitate a leader's append. Raft
	// checks the entry again, in case it is being replaced. If this node is a candidate, its
	// campaign starts over.
	_ = l.node.Step(&raftpb.Message{
		Type: raftpb.MsgApp.Enum(), From: m.From, To: m.To, Term: status.Term,
		Index: m.Commit, LogTerm: m.RejectHint, Commit: m.Commit,
	})
	_ = l.node.ForgetLeader() // cannot fail
}

func ofElection(m *raftpb.Message) bool {
	switch m.GetType() {
	case raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp:
		return true
	}
	return false
}
