package controller

import (
	"cmp"
	"context"
	"slices"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// DescribeQuorum returns the leader's view of the voters and learners.
func (c *Controller) DescribeQuorum(ctx context.Context) (metadata.Quorum, error) {
	if err := c.controllerRuns(votersLevel, kafka.ErrUnsupportedVersion); err != nil {
		return metadata.Quorum{}, err
	}
	return ask[metadata.Quorum](ctx, c, transport.DescribeQuorum{}, true)
}

// contact is what the leader knows from a member's messages.
type contact struct {
	heard, caughtUp time.Time
	match           uint64 // index of its last known entry
	end             uint64 // of the leader's log when the last message arrived
}

// heardFrom records a message from another member. As in Kafka, a member that has reached the log
// end as of its previous message counts as caught up at the time of that message. It allocates only
// for a member's first message.
func (l *loop) heardFrom(m *raftpb.Message) {
	if l.leading == 0 {
		return
	}
	c := l.member.contacts[m.GetFrom()]
	if c == nil {
		if l.member.contacts == nil {
			l.member.contacts = map[uint64]*contact{}
		}
		c = &contact{}
		l.member.contacts[m.GetFrom()] = c
	}
	if m.GetType() == raftpb.MsgAppResp && !m.GetReject() {
		c.match = max(c.match, m.GetIndex())
	}
	now := l.o.Clock.Now()
	switch {
	case c.match >= l.lastIndex:
		c.caughtUp = now
	case c.end > 0 && c.match >= c.end:
		c.caughtUp = c.heard
	}
	c.heard, c.end = now, l.lastIndex
}

// quorum returns the leader's view of the members.
func (l *loop) quorum() metadata.Quorum {
	status := l.node.BasicStatus()
	q := metadata.Quorum{Leader: l.o.NodeID, Term: l.leading, Committed: metadata.Offset(status.GetCommit())}
	known := knownMembers(l.image)
	for _, p := range l.progress() {
		v, ok := known[p.id]
		if !ok {
			v.ID = kafka.NoLeader
		}
		m := metadata.QuorumMember{Voter: v, Votes: !p.learner, End: metadata.Offset(p.match)}
		if p.id == l.id {
			m.End, m.Heard = metadata.Offset(l.lastIndex), l.o.Clock.Now()
			m.CaughtUp = m.Heard
		} else if c := l.member.contacts[p.id]; c != nil {
			m.Heard, m.CaughtUp = c.heard, c.caughtUp
		}
		q.Members = append(q.Members, m)
	}
	slices.SortStableFunc(q.Members, func(a, b metadata.QuorumMember) int { return cmp.Compare(a.ID, b.ID) })
	return q
}
