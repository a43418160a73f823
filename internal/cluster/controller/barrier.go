package controller

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	raftpb "go.etcd.io/raft/v3/raftpb"

	"chronik/internal/base/clock"
)

const (
	barrierInterval = 10 * time.Millisecond  // minimum time between the starts of two rounds
	barrierRetry    = 250 * time.Millisecond // time after which an unanswered round is repeated
	postponedMax    = 100                    // limit on postponed ReadIndex requests; their senders retry dropped ones
)

// barrier implements Store.Barrier with rounds of Raft's ReadIndex. All calls that arrive before a
// round begins share it.
//
// A node's image may lag. Suppose that a client creates a topic through broker 1, which commits it
// at index 50, and then asks broker 2, which has applied 48. Broker 2 would answer that the topic
// does not exist. With a barrier, it first asks the leader for the commit index, and waits until it
// has applied 50. A call must not join a round that has already begun, because that round's index
// may be older than the call.
type barrier struct {
	waiting []waiter // calls that wait for the next round
	active  []waiter // calls that wait for the round under way
	// round numbers the active round, and is the context of its ReadIndex request. It starts at a
	// random value, so that answers meant for an earlier process never match.
	round  uint64
	index  uint64 // the index to wait for; 0 until Raft has answered
	began  time.Time
	leader uint64      // Raft ID of the leader when the round began
	timer  clock.Timer // delays the next round; nil if there is no delay

	postponed []*raftpb.Message // ReadIndex requests of other nodes that this leader cannot answer yet
}

func newBarrier() barrier {
	var first [8]byte
	_, _ = rand.Read(first[:]) // never fails
	return barrier{round: 1 + binary.BigEndian.Uint64(first[:])>>1}
}

// postpone keeps another node's ReadIndex request until this leader can answer it.
func (b *barrier) postpone(m *raftpb.Message) {
	if len(b.postponed) < postponedMax {
		b.postponed = append(b.postponed, m)
	}
}

// resume answers the postponed ReadIndex requests, or drops them if this node does not lead.
func (l *loop) resume() {
	if len(l.barrier.postponed) == 0 || l.leading != 0 && !l.readable() {
		return
	}
	for _, m := range l.barrier.postponed {
		if l.leading != 0 {
			_ = l.node.Step(m) // Raft ignores stale messages
		}
	}
	l.barrier.postponed = nil
	l.ready()
}

// waiter is one call of Barrier.
type waiter struct {
	ctx  context.Context
	done chan error // buffered, so that sending never blocks the loop
}

// prune drops the calls of Barrier whose context has ended.
func (b *barrier) prune() {
	b.waiting = slices.DeleteFunc(b.waiting, func(w waiter) bool { return w.ctx.Err() != nil })
}

// answered records Raft's answer to a round.
func (b *barrier) answered(rs raft.ReadState) {
	if len(rs.RequestCtx) == 8 && binary.BigEndian.Uint64(rs.RequestCtx) == b.round && len(b.active) > 0 && b.index == 0 {
		b.index = rs.Index
	}
}

// stop fails all waiting calls of Barrier.
func (b *barrier) stop(err error) {
	if b.timer != nil {
		b.timer.Stop()
		b.timer = nil
	}
	for _, w := range append(b.active, b.waiting...) {
		w.done <- err
	}
	b.active, b.waiting = nil, nil
}

// readable reports whether a ReadIndex request would get a correct answer now. Raft drops requests
// while it knows no leader. And a leader that is the only voter answers at once with its commit
// index, which may be too low until it has applied an entry of its own term.
func (l *loop) readable() bool {
	return l.known != raft.None && (l.leading == 0 || l.imageTerm == l.leading)
}

// serveBarriers ends an answered round and begins the next one when it is due.
func (l *loop) serveBarriers() {
	l.resume()
	b := &l.barrier
	now := l.o.Clock.Now()
	if len(b.active) > 0 {
		switch {
		case b.index > 0 && uint64(l.image.Offset()) >= b.index:
			for _, w := range b.active {
				w.done <- nil
			}
			b.active = nil
		case b.index == 0 && l.readable() && (now.Sub(b.began) >= barrierRetry || b.leader != l.known): // the request may be lost, or the leader has changed
			l.requestIndex(now) // repeat the request; an answer to either request ends the round
			return
		default:
			return
		}
	}
	if len(b.waiting) == 0 || b.timer != nil || !l.readable() {
		return
	}
	if wait := barrierInterval - now.Sub(b.began); !b.began.IsZero() && wait > 0 {
		b.timer = l.o.Clock.AfterFunc(wait, func() {
			l.inbox.Post(func() { b.timer = nil })
		})
		return
	}
	b.round++
	b.active, b.waiting, b.index = b.waiting, nil, 0
	l.requestIndex(now)
}

// requestIndex requests the index of the current round from the leader.
func (l *loop) requestIndex(now time.Time) {
	b := &l.barrier
	b.began, b.leader = now, l.known
	l.node.ReadIndex(binary.BigEndian.AppendUint64(nil, b.round))
	l.ready()
	if b.index > 0 {
		l.serveBarriers()
	}
}
