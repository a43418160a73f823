package replication

import (
	"errors"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// A Follow is answered at once, unless the follower's metadata are newer than this node's. Then it
// is parked until this node leads, or Limits.ParkedFor has passed.

// answer queries the partition and acts on the decision. It runs on the partition's admitter.
func (o *outbound) answer(f *feed) {
	for {
		o.mu.Lock()
		if f.state == feedEnded {
			o.mu.Unlock()
			o.s.unlist(f) // the feed may have ended before enlist
			return
		}
		if f.state == feedParked {
			f.state = feedAdmitting
		}
		f.again = false
		o.mu.Unlock()

		d := o.s.decide(f)
		switch d.Action {
		case replica.FollowStream:
			o.stream(f, d)
			return
		case replica.FollowPark:
			if o.park(f) {
				return
			}
		default:
			o.reply(f, d)
			return
		}
	}
}

// stream starts to send. Acknowledgements that arrived before there was a session are applied
// first.
func (o *outbound) stream(f *feed, d replica.FollowDecision) {
	o.mu.Lock()
	f.session = d.Session
	f.next = d.From
	for f.state != feedEnded && f.early.session != 0 {
		early := f.early
		f.early = ack{}
		o.mu.Unlock()
		if err := d.Session.Acked(early.durable, early.logStart); err != nil {
			o.s.log.Error("closing connection from a follower: invalid first ack", "partition", f.request.id, "broker", o.follower, "error", err)
			o.shut()
		}
		o.mu.Lock()
	}
	if f.state == feedEnded { // the feed ended before it had a session
		o.mu.Unlock()
		o.s.unlist(f)
		d.Session.Close()
		return
	}
	f.state = feedStreaming
	f.due = true
	o.mu.pending--
	o.queueLocked(f)
	o.mu.Unlock()
	o.s.log.Debug("replicating to a follower", "partition", f.request.id, "broker", o.follower,
		"kind", o.kind, "from", d.From, "leaderEpoch", f.request.leaderEpoch)
}

// reply answers with a decision other than FollowStream; the sender writes the answer.
func (o *outbound) reply(f *feed, d replica.FollowDecision) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if f.state == feedAdmitting || f.state == feedParked {
		o.replyLocked(f, &d)
	}
}

func (o *outbound) replyLocked(f *feed, d *replica.FollowDecision) {
	o.mu.pending--
	f.state, f.reply = feedAnswering, d
	o.queueLocked(f)
}

// park defers the Follow. It returns false if the Follow has to be answered again immediately.
func (o *outbound) park(f *feed) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case f.state == feedEnded:
		return true
	case f.again:
		return false
	}
	o.s.stats.parked.Add(1)
	f.state = feedParked
	if f.until.IsZero() {
		f.until = o.s.clock.Now().Add(o.s.o.Limits.ParkedFor)
		o.mu.parked = append(o.mu.parked, f)
		o.armParkedLocked()
	}
	return true
}

// tryAgain is called when this node starts to lead the partition.
func (o *outbound) tryAgain(f *feed) {
	o.mu.Lock()
	parked := f.state == feedParked
	if parked {
		f.state = feedAdmitting
	}
	f.again = true
	o.mu.Unlock()
	if parked {
		o.s.admit(f)
	}
}

func (o *outbound) armParkedLocked() {
	if o.mu.parkTimer == nil && len(o.mu.parked) > 0 && !o.mu.closed {
		o.mu.parkTimer = o.s.clock.AfterFunc(o.mu.parked[0].until.Sub(o.s.clock.Now()), o.expireParked)
	}
}

// expireParked rejects Follows that were parked for too long. The follower retries.
func (o *outbound) expireParked() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mu.parkTimer = nil
	if o.mu.closed {
		return
	}
	now := o.s.clock.Now()
	for len(o.mu.parked) > 0 && !o.mu.parked[0].until.After(now) {
		f := o.mu.parked[0]
		o.mu.parked[0] = nil
		o.mu.parked = o.mu.parked[1:]
		switch f.state {
		case feedAdmitting: // the Follow is being answered again
			f.until = time.Time{}
		case feedParked:
			o.replyLocked(f, refusal(kafka.ErrUnknownLeaderEpoch.With("this node does not lead partition %s in epoch %d, according to its metadata",
				f.request.id, f.request.leaderEpoch)))
		}
	}
	o.armParkedLocked()
}

// writeReply writes the answer to a Follow and ends the feed.
func (o *outbound) writeReply(f *feed, d *replica.FollowDecision) {
	r := f.request
	switch d.Action {
	case replica.FollowTruncate:
		o.s.stats.truncates.Add(1)
		o.conn.EndFrame(truncate{r.session, r.leaderEpoch, d.Truncate}.appendTo(o.conn.BeginFrame(frameTruncate)))
	case replica.FollowReset:
		o.s.stats.resets.Add(1)
		o.conn.EndFrame(reset{r.session, r.leaderEpoch, d.Reset}.appendTo(o.conn.BeginFrame(frameReset)))
	default:
		o.s.stats.refusals.Add(1)
		m := refuse{session: r.session, leaderEpoch: d.LeaderEpoch, code: kafka.CodeOf(d.Err)}
		if protocol, ok := errors.AsType[*kafka.Error](d.Err); ok {
			m.text = protocol.Msg
		} else if d.Err != nil {
			m.text = d.Err.Error()
		}
		o.conn.EndFrame(m.appendTo(o.conn.BeginFrame(frameRefuse)))
	}
	o.end(f)
}
