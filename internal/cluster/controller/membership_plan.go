package controller

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// votersWanted is the number of voters that a cluster gets once it has that many live brokers.
const votersWanted = 3

// membershipPlan is one change of the membership; without changes there is nothing to do.
type membershipPlan struct {
	changes []*raftpb.ConfChangeSingle
	voters  []metadata.Voter // the voters after the change; nil if they stay the same
	reason  string
	waits   bool // a learner must catch up before the next change
}

func (p membershipPlan) removes(id uint64) bool {
	return slices.ContainsFunc(p.changes, func(c *raftpb.ConfChangeSingle) bool {
		return c.GetType() == raftpb.ConfChangeRemoveNode && c.GetNodeId() == id
	})
}

// planMembership returns the next change. It is pure. caughtUp are the reachable members that have
// almost all of the log. Voters that have been down since before the time lost are replaced; if
// lost is zero, no voter is replaced.
func planMembership(img *metadata.Image, cs *raftpb.ConfState, caughtUp map[uint64]bool, lost time.Time) membershipPlan {
	p := newPlanner(img, cs, caughtUp, lost)
	if !p.learners() {
		p.votes()
	}
	return p.plan
}

type planner struct {
	img        *metadata.Image
	cs         *raftpb.ConfState
	caughtUp   map[uint64]bool
	lost       time.Time
	registered map[uint64]*metadata.Broker // by Raft ID
	plan       membershipPlan
}

func newPlanner(img *metadata.Image, cs *raftpb.ConfState, caughtUp map[uint64]bool, lost time.Time) *planner {
	p := &planner{img: img, cs: cs, caughtUp: caughtUp, lost: lost, registered: map[uint64]*metadata.Broker{}}
	for b := range img.Brokers() {
		p.registered[transport.RaftID(b.Directory)] = b
	}
	return p
}

// votes plans the next change of the voters. A change is postponed if it would leave the voters
// without a reachable majority. Other changes are still tried, because they may replace the
// unreachable voters.
func (p *planner) votes() {
	for i, step := range []func() bool{p.replacement, p.removal, p.addition, p.growth, p.departure, p.spreading} {
		if !step() {
			continue
		}
		if p.keepsMajority() {
			return
		}
		p.plan = membershipPlan{waits: true}
		// If the replacement of a voter whose disk is lost must wait, so must all other changes.
		if i == 0 {
			return
		}
	}
}

// keepsMajority reports whether a majority of the voters after the change is reachable and has
// almost all of the log.
func (p *planner) keepsMajority() bool {
	voters := map[uint64]bool{}
	for _, id := range p.cs.GetVoters() {
		voters[id] = true
	}
	for _, c := range p.plan.changes {
		if c.GetType() == raftpb.ConfChangeAddNode {
			voters[c.GetNodeId()] = true
		} else {
			delete(voters, c.GetNodeId())
		}
	}
	able := 0
	for id := range voters {
		if p.caughtUp[id] {
			able++
		}
	}
	return able > len(voters)/2
}

func (p *planner) change(kind raftpb.ConfChangeType, id uint64) {
	p.plan.changes = append(p.plan.changes, &raftpb.ConfChangeSingle{Type: kind.Enum(), NodeId: &id})
}

// learners removes learners whose data directory is not registered, and adds registered brokers as
// learners.
func (p *planner) learners() bool {
	for _, id := range slices.Sorted(slices.Values(p.cs.GetLearners())) {
		if p.registered[id] == nil {
			p.change(raftpb.ConfChangeRemoveNode, id)
			p.plan.reason = fmt.Sprintf("no broker is registered with the data directory of learner %x", id)
			return true
		}
	}
	for b := range p.img.Brokers() {
		id := transport.RaftID(b.Directory)
		if b.ClusterAddress == "" || slices.Contains(p.cs.GetVoters(), id) || slices.Contains(p.cs.GetLearners(), id) {
			continue
		}
		p.change(raftpb.ConfChangeAddLearnerNode, id)
		p.plan.reason = fmt.Sprintf("broker %d registered", b.ID)
		return true
	}
	return false
}

// candidates returns the learners that can become voters now, sorted by broker ID, with draining
// brokers last.
func (p *planner) candidates() []*metadata.Broker {
	var list, draining []*metadata.Broker
	for b := range p.img.Brokers() {
		id := transport.RaftID(b.Directory)
		switch {
		case !slices.Contains(p.cs.GetLearners(), id) || p.img.Vote(b.ID) == metadata.VoteNever:
		// Only live brokers qualify. They have stored the cluster ID, so a loss of their metadata
		// would be noticed.
		case b.Fenced || !p.caughtUp[id]:
			p.plan.waits = true
		case p.img.Draining(b.ID):
			draining = append(draining, b)
		default:
			list = append(list, b)
		}
	}
	return append(list, draining...)
}

// lasting returns the candidates that are not draining.
func (p *planner) lasting() []*metadata.Broker {
	return slices.DeleteFunc(p.candidates(), func(b *metadata.Broker) bool { return p.img.Draining(b.ID) })
}

// replacement plans to replace a voter whose data directory is gone.
//
// The best successor is the same broker with its new directory. Otherwise any learner will do,
// unless it is needed to replace its own old directory. Without a successor, the voter is removed
// only if its broker has left the cluster, already votes with a new directory, or must not vote.
func (p *planner) replacement() bool {
	gone := p.gone()
	for _, v := range gone {
		var to *metadata.Broker
		for _, b := range p.candidates() {
			own := slices.ContainsFunc(gone, func(o metadata.Voter) bool { return o.ID == b.ID })
			if b.ID == v.ID || to == nil && !own {
				to = b
			}
		}
		same := p.img.Broker(v.ID)
		reason := ""
		switch {
		case same == nil:
			reason = fmt.Sprintf("broker %d was removed from the cluster", v.ID)
		case p.img.Vote(v.ID) == metadata.VoteNever:
			reason = fmt.Sprintf("broker %d must not be a voter (%s)", v.ID, metadata.VoterKey)
		case slices.Contains(p.cs.GetVoters(), transport.RaftID(same.Directory)):
			reason = fmt.Sprintf("broker %d votes with another data directory", v.ID)
		}
		switch {
		case to != nil && (reason != "" || to == same || same.Fenced):
			reason = fmt.Sprintf("broker %d replaces voter %d, whose data directory is gone", to.ID, v.ID)
			p.change(raftpb.ConfChangeAddNode, transport.RaftID(to.Directory))
		case reason == "" || len(p.cs.GetVoters()) == 1: // a live broker will become a voter again with its new directory
			continue
		default:
			to = nil
		}
		p.change(raftpb.ConfChangeRemoveNode, transport.RaftID(v.Directory))
		p.plan.reason = reason
		p.after(to, v)
		return true
	}
	return p.unknown()
}

// gone returns the voters whose data directory is not registered.
func (p *planner) gone() []metadata.Voter {
	return slices.DeleteFunc(p.voters(), func(v metadata.Voter) bool { return p.registered[transport.RaftID(v.Directory)] != nil })
}

// unknown plans the removal of a Raft voter that the image does not list.
func (p *planner) unknown() bool {
	known := map[uint64]bool{}
	for _, v := range p.voters() {
		known[transport.RaftID(v.Directory)] = true
	}
	for _, id := range slices.Sorted(slices.Values(p.cs.GetVoters())) {
		if known[id] || len(p.cs.GetVoters()) == 1 {
			continue
		}
		p.change(raftpb.ConfChangeRemoveNode, id)
		p.plan.reason = fmt.Sprintf("voter %x belongs to no known broker", id)
		p.after(nil, metadata.Voter{ID: kafka.NoLeader})
		return true
	}
	return false
}

// growth promotes learners to reach three voters, once three brokers are live. It never stops at
// two voters, which are no better than one.
func (p *planner) growth() bool {
	live := 0
	for b := range p.img.Brokers() {
		if !b.Fenced {
			live++
		}
	}
	missing := votersWanted - len(p.cs.GetVoters())
	if missing <= 0 || live < votersWanted {
		return false
	}
	candidates := p.lasting()
	if len(candidates) < missing {
		return false
	}
	for _, b := range candidates[:missing] {
		p.change(raftpb.ConfChangeAddNode, transport.RaftID(b.Directory))
	}
	p.plan.reason = fmt.Sprintf("%d brokers are live", live)
	p.after(nil, metadata.Voter{ID: kafka.NoLeader}, candidates[:missing]...)
	return true
}

// voters returns Raft's voters by broker ID, except voters that are missing from the image.
func (p *planner) voters() []metadata.Voter {
	known := knownMembers(p.img)
	var voters []metadata.Voter
	for _, id := range p.cs.GetVoters() {
		if v, ok := known[id]; ok {
			voters = append(voters, v)
		}
	}
	slices.SortFunc(voters, func(a, b metadata.Voter) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), slices.Compare(a.Directory[:], b.Directory[:]))
	})
	return voters
}

// knownMembers returns the voters and the registered brokers of an image, by Raft ID.
func knownMembers(img *metadata.Image) map[uint64]metadata.Voter {
	known := map[uint64]metadata.Voter{}
	for _, v := range img.Voters() {
		known[transport.RaftID(v.Directory)] = v
	}
	for b := range img.Brokers() {
		known[transport.RaftID(b.Directory)] = voterOf(b)
	}
	return known
}

func voterOf(b *metadata.Broker) metadata.Voter {
	return metadata.Voter{ID: b.ID, Directory: b.Directory, Address: b.ClusterAddress}
}

// after sets the plan's list of voters to what it will be after the change.
func (p *planner) after(in *metadata.Broker, out metadata.Voter, more ...*metadata.Broker) {
	voters := slices.DeleteFunc(p.voters(), func(v metadata.Voter) bool { return v.Directory == out.Directory })
	if in != nil {
		more = append(more, in)
	}
	for _, b := range more {
		voters = append(voters, voterOf(b))
	}
	slices.SortFunc(voters, func(a, b metadata.Voter) int { return cmp.Compare(a.ID, b.ID) })
	p.plan.voters = slices.CompactFunc(voters, func(a, b metadata.Voter) bool { return a.ID == b.ID })
}
