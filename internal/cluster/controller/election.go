package controller

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// campaignsMax is how often one voter campaigns early before it leaves elections to Raft's
// timeouts.
const campaignsMax = 20

// election elects a controller faster than Raft's timeouts would, after a start and when the
// leader's process is known to be dead.
//
// Raft waits 1 to 2 s before it suspects the leader. But if the leader's connection closes and its
// port refuses new ones, waiting gains nothing. So the live voter with the lowest broker ID
// campaigns at once, and each further one half a tick (50 ms) later, which avoids split votes. If
// there is a leader after all, the pre-vote fails and nothing changes.
type election struct {
	dead  map[uint64]death // the last known death of each node's process, by Raft ID
	left  int              // number of early campaigns that this node may still start
	timer clock.Timer
	// since is when this node last began a campaign. A candidate does not start over until patience
	// has passed. Starting over resolves a split vote faster than Raft's timeout would. patience
	// doubles each time, so that voters with slow disks can answer in time.
	since    time.Time
	patience time.Duration
}

// death is the last known death of a node's process.
type death struct {
	incarnation [16]byte
	at          time.Time
}

// isDead reports whether the last known process with this Raft ID is dead.
func (e *election) isDead(id uint64) bool {
	_, dead := e.dead[id]
	return dead
}

// late reports whether a message comes from a process that has since died. The message must be
// dropped, or Raft would treat its sender as the leader again. After one election timeout its
// messages count again, in case the process was wrongly declared dead.
func (l *loop) late(from uint64, incarnation [16]byte) bool {
	d, dead := l.election.dead[from]
	return dead && d.incarnation == incarnation && l.o.Clock.Now().Sub(d.at) < electionTicks*l.o.tick
}

// PeerEvent handles a change of the connection to a peer. It does not block.
func (c receiver) PeerEvent(e peer.Event) {
	switch {
	case e.Proof() && e.Replaced != nil:
		c.processDied(e.Broker, e.Identity.Incarnation, fmt.Sprintf("its connection closed, and another process answers at %s", e.Identity.Address))
	case e.Proof():
		c.processDied(e.Broker, e.Identity.Incarnation, fmt.Sprintf("its connection closed, and %s refuses connections", e.Identity.Address))
	case e.Kind == peer.Up:
		c.processAlive(e.Broker, e.Identity.Incarnation)
	}
	c.inbox.Post(func() { c.loop.peerEvent(e) })
}

func (l *loop) peerEvent(e peer.Event) {
	id := transport.RaftID(e.Identity.Directory)
	switch {
	case e.Identity.Directory == [16]byte{} || l.err != nil:
	case e.Proof():
		if l.election.dead == nil {
			l.election.dead = map[uint64]death{}
		}
		l.election.dead[id] = death{e.Identity.Incarnation, l.o.Clock.Now()}
		if l.known == id {
			l.o.Logger.Info("controller process is dead", "broker", e.Broker)
			_ = l.node.ForgetLeader() // cannot fail
			l.observe()
		}
		l.hasten()
	case e.Kind == peer.Up:
		delete(l.election.dead, id)
		l.showLog(id)
		l.hasten()
	}
}

// hasten schedules an early campaign for this voter. The lower its broker ID, the sooner it
// campaigns.
func (l *loop) hasten() {
	rank, _ := l.rank()
	if rank < 0 || l.known != raft.None {
		return
	}
	l.election.left, l.election.patience = campaignsMax, 0
	l.armCampaign(time.Duration(rank) * l.o.tick / 2)
}

// insist is called when Raft's own timeout has started an election. It schedules further campaigns,
// in case the votes are split.
func (l *loop) insist() {
	rank, live := l.rank()
	if rank < 0 || l.election.left > 0 {
		return
	}
	l.election.left, l.election.patience = campaignsMax, 0
	l.armCampaign(time.Duration(live+rank) * l.o.tick / 2)
}

func (l *loop) armCampaign(wait time.Duration) {
	if l.election.timer != nil {
		l.election.timer.Stop()
		l.election.timer = nil
	}
	if wait == 0 {
		l.campaign()
		return
	}
	l.election.timer = l.o.Clock.AfterFunc(wait, func() { l.inbox.Post(l.campaign) })
}

// campaign requests votes, repeatedly until there is a leader.
func (l *loop) campaign() {
	e := &l.election
	rank, live := l.rank()
	if l.known != raft.None || l.err != nil || rank < 0 || e.left == 0 {
		e.left = 0
		return
	}
	e.left--
	now := l.o.Clock.Now()
	wait := time.Duration(live)*l.o.tick/2 + time.Duration(rank)*l.o.tick/10
	if l.node.BasicStatus().RaftState != raft.StateCandidate || now.Sub(e.since) >= e.patience {
		if l.node.BasicStatus().RaftState == raft.StateCandidate {
			e.patience = 2 * max(e.patience, wait)
		}
		e.since = now
		_ = l.node.Campaign() // Raft logs the error
	}
	l.armCampaign(wait)
}

// rank returns this node's position by broker ID among the voters not known to be dead, or a
// negative number if this node is not a voter.
func (l *loop) rank() (rank, live int) {
	type voter struct {
		id     uint64
		broker kafka.BrokerID
	}
	var voters []voter
	for _, id := range l.confState.GetVoters() {
		if id == l.id || !l.election.isDead(id) {
			voters = append(voters, voter{id, brokerOf(l.image, id)})
		}
	}
	slices.SortFunc(voters, func(a, b voter) int { return cmp.Or(cmp.Compare(a.broker, b.broker), cmp.Compare(a.id, b.id)) })
	return slices.IndexFunc(voters, func(v voter) bool { return v.id == l.id }), len(voters)
}

func (e *election) stop() {
	if e.timer != nil {
		e.timer.Stop()
	}
}

// brokerOf returns the broker with the Raft ID, NoLeader if it is unknown.
func brokerOf(img *metadata.Image, id uint64) kafka.BrokerID {
	for b := range img.Brokers() {
		if transport.RaftID(b.Directory) == id {
			return b.ID
		}
	}
	for _, v := range img.Voters() {
		if transport.RaftID(v.Directory) == id {
			return v.ID
		}
	}
	return kafka.NoLeader
}
