package controller

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"chronik/internal/base/kafka"
)

// transferTimeout is how long a closing node waits for another node to take over the leadership.
const transferTimeout = time.Second

// transferPause is the pause after a failed transfer, unless this node is closing. No broker gets a
// lease during a transfer, so back-to-back attempts would let all leases expire.
const transferPause = 3 * time.Second

// transfer holds the calls that wait for the leadership to be handed over.
type transfer struct {
	waiting []func(error)
	retry   time.Time // no voluntary transfer starts before this time
}

// TransferLeadership hands the controller's leadership over to another voter and returns when this
// node no longer leads. It does nothing if this node does not lead or is the only voter. An error
// means that this node still leads.
func (c *Controller) TransferLeadership(ctx context.Context, reason string) error {
	done := make(chan error, 1)
	if !c.inbox.Post(func() { c.loop.handOver(reason, func(err error) { done <- err }) }) {
		return nil
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *loop) handOver(reason string, done func(error)) {
	switch {
	case l.leading == 0 || len(l.confState.GetVoters()) == 1 || l.err != nil:
		done(nil)
	case !l.giveUpLeadership(reason):
		done(errors.New("no other voter is reachable"))
	default:
		l.transfer.waiting = append(l.transfer.waiting, done)
	}
}

// giveUpLeadership asks another voter to take over the leadership. It prefers voters that are not
// shutting down, then voters that have caught up on a fast disk, then voters with most of the log,
// then the lowest broker ID. It does not block, and returns false if there is no candidate.
func (l *loop) giveUpLeadership(reason string) bool {
	if l.leading == 0 {
		return false
	}
	best, found := successor{}, false
	for _, p := range l.progress() {
		if p.id == l.id || p.learner || !p.active || l.election.isDead(p.id) {
			continue
		}
		id := brokerOf(l.image, p.id)
		b := l.image.Broker(id)
		slow := b != nil && b.Demoted || p.match+caughtUpLag < l.lastIndex
		if s := (successor{p.id, id, b != nil && b.InControlledShutdown, slow, p.match}); !found || s.before(best) {
			best, found = s, true
		}
	}
	if !found {
		return false
	}
	l.o.Logger.Info("handing over the controller leadership", "to", best.broker, "reason", reason)
	l.node.TransferLeader(best.id)
	return true
}

// relinquish hands over the leadership, unless a transfer has failed within transferPause. It is
// for voluntary handovers, where this node could just as well keep leading.
func (l *loop) relinquish(reason string) {
	if !l.o.Clock.Now().Before(l.transfer.retry) {
		l.giveUpLeadership(reason)
	}
}

// overtaken reports whether another voter has stored all of this leader's entries on its disk.
func (l *loop) overtaken() bool {
	return slices.ContainsFunc(l.progress(), func(p progressOf) bool { return p.id != l.id && !p.learner && p.active && p.match == l.lastIndex })
}

// successor is a voter that could take over the leadership.
type successor struct {
	id       uint64
	broker   kafka.BrokerID
	stopping bool
	slow     bool
	match    uint64 // index of the last entry that the voter is known to have
}

// before reports whether s is preferred to o.
func (s successor) before(o successor) bool {
	switch {
	case s.stopping != o.stopping:
		return o.stopping
	case s.slow != o.slow:
		return o.slow
	case s.match != o.match:
		return s.match > o.match
	}
	return s.broker < o.broker
}

// transferred ends the calls that wait for a transfer, successful or not.
func (l *loop) transferred() {
	t := &l.transfer
	to := l.node.BasicStatus().LeadTransferee
	if len(t.waiting) == 0 || l.leading != 0 && to != raft.None && !l.election.isDead(to) {
		return
	}
	var err error
	switch {
	case l.leading == 0:
	case to != raft.None:
		err = errors.New("the other voter died before it took over")
	default:
		err = errors.New("the other voter did not take over in time")
	}
	for _, done := range t.waiting {
		done(err)
	}
	t.waiting = nil
}
