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

// overlookEmptyTerms lets Raft grant a vote that it would refuse only because of empty entries at
// the end of this node's log, in places where the candidate has applied others.
//
// Suppose that nodes 2 and 3 have committed entries 25 to 30 in term 2 while node 1 was down. An
// old copy of node 3 then elects node 1, and stops when it learns what it is. Node 1 is left with
// the empty entry 25 that begins its term 3. Node 2 does not vote for it (foreignCandidate), and
// Raft takes the log of node 2 for the older one, so nobody would ever be elected.
//
// The vote is safe. This log ends at or before an entry that the candidate has applied, so the
// candidate has each committed entry that this node has.
func (l *loop) overlookEmptyTerms(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgPreVote && m.GetType() != raftpb.MsgVote {
		return
	}
	last := l.stored
	if last.term <= m.GetLogTerm() || last.index > m.GetCommit() {
		return
	}
	committed := l.node.BasicStatus().GetCommit()
	for index := last.index; ; index-- {
		term, err := l.storage.Term(index)
		if err == nil && term <= m.GetLogTerm() {
			break
		}
		if err != nil || index <= committed {
			return
		}
		if e := l.storedEntry(entryID{term, index}); e == nil || len(e.GetData()) > 0 {
			return
		}
	}
	// Raft still refuses if it has further entries, which are not stored yet.
	m.LogTerm, m.Index = &last.term, &last.index
}
