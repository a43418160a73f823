package controller

import (
	"fmt"
	"slices"

	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// spreading moves one vote to a rack that has at least two voters fewer, so that the loss of a rack
// costs as few votes as possible. Each such move makes the racks more even, so the moves end.
//
// Suppose that brokers 1 to 6 are in the racks a, a, b, b, c and c, and that the first three vote.
// Without rack a, there would be no quorum. So broker 5 votes in place of broker 2.
//
// Brokers without a rack neither give nor take a vote, because their place is unknown.
func (p *planner) spreading() bool {
	votes := map[string]int{}
	var movable []metadata.Voter
	for _, v := range p.present() {
		rack := p.rackOf(v)
		if rack == "" {
			continue
		}
		votes[rack]++
		if p.img.Vote(v.ID) != metadata.VoteAlways {
			movable = append(movable, v)
		}
	}
	from, ok := p.mostDispensable(movable, votes)
	if !ok || votes[p.rackOf(from)] < 2 {
		return false
	}
	var to *metadata.Broker
	for _, b := range p.lasting() {
		if b.Rack != "" && !b.Demoted && !b.InControlledShutdown && (to == nil || votes[b.Rack] < votes[to.Rack]) {
			to = b
		}
	}
	rack := p.rackOf(from)
	if to == nil || votes[rack]-votes[to.Rack] < 2 {
		return false
	}
	p.exchange(from, to, fmt.Sprintf("broker %d is one of %d voters in rack %s", from.ID, votes[rack], rack))
	return true
}

// mostDispensable returns a voter of the rack with the most votes. It prefers one that is down or
// lags, so that the change leaves no fewer working voters, and then the highest ID.
func (p *planner) mostDispensable(voters []metadata.Voter, votes map[string]int) (best metadata.Voter, ok bool) {
	for _, v := range slices.Backward(voters) {
		if !ok {
			best = v
			ok = true
		}
		lags := !p.caughtUp[transport.RaftID(v.Directory)] && p.caughtUp[transport.RaftID(best.Directory)]
		if more := votes[p.rackOf(v)] - votes[p.rackOf(best)]; more > 0 || more == 0 && lags {
			best = v
		}
	}
	return best, ok
}

// rackOf returns the rack of a voter whose data directory is registered.
func (p *planner) rackOf(v metadata.Voter) string {
	return p.registered[transport.RaftID(v.Directory)].Rack
}
