package replication

import (
	"fmt"
	"log/slog"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// receive reads the leader's frames. It waits only for appends to the page cache: syncs are
// acknowledged by the writer, and repairs run on other goroutines.
func (l *link) receive(c conn) error {
	defer func() {
		if l.unsynced != nil {
			l.unsynced.Commit()
			l.unsynced, l.unsyncedBytes = nil, 0
		}
	}()
	for {
		if l.unsynced != nil && !c.Ready() {
			l.commit(c)
		}
		frame, err := c.ReadFrame()
		if err == nil {
			l.active = true
			err = l.handle(frame)
		}
		if err != nil {
			l.src.mu.Lock()
			l.broken = true
			l.work.Broadcast()
			l.src.mu.Unlock()
			return err
		}
	}
}

// commitBytes is the number of appended bytes above which the WAL's writer syncs them, while the
// reader continues.
const commitBytes = 128 << 10

// commit syncs and acknowledges the reader's appends, on the reader's goroutine. Frames that the
// leader sends meanwhile would have to wait for the next group commit anyway, and waking the WAL's
// writer and then the link's writer would take as long as the rest of the work.
func (l *link) commit(c conn) {
	l.src.mu.Lock()
	l.committing = true
	l.src.mu.Unlock()
	l.unsynced.Commit()
	l.unsynced, l.unsyncedBytes = nil, 0
	l.src.mu.Lock()
	l.committing = false
	if l.writing || len(l.follows)+len(l.stops) > 0 {
		l.work.Signal()
		l.src.mu.Unlock()
		return
	}
	l.writing = true
	l.takeAcksLocked(&l.committed)
	l.src.mu.Unlock()
	l.writeAcks(c, l.committed.acks)
	if c.Buffered() > 0 {
		_ = c.Flush() // the next read returns the error
	}
	l.src.mu.Lock()
	l.writing = false
	// The writer has ignored signals while the reader was writing. Signal it only if there is work,
	// or it would wake up for nothing after each commit.
	if len(l.follows)+len(l.acks)+len(l.stops) > 0 || len(l.partitions) == 0 {
		l.work.Signal()
	}
	l.src.mu.Unlock()
}

// handle acts on a frame. An error is a protocol violation by the leader and ends the connection.
func (l *link) handle(frame peer.Frame) error {
	switch frame.Type {
	case frameAppend:
		return l.append(frame.Body)
	case frameAppendCompacted:
		return l.appendCompacted(frame.Body)
	case frameWatermark:
		return l.watermarks(frame.Body)
	case frameTruncate:
		m, err := decodeTruncate(frame.Body)
		if err != nil {
			return err
		}
		l.s.stats.truncates.Add(1)
		l.repair(m.session, m.leaderEpoch, func(f *following) error {
			return f.p.TruncateFollower(l.s.ctx, f.epoch, m.to)
		})
	case frameReset:
		m, err := decodeReset(frame.Body)
		if err != nil {
			return err
		}
		l.s.stats.resets.Add(1)
		l.repair(m.session, m.leaderEpoch, func(f *following) error {
			return f.p.ResetFollower(l.s.ctx, f.epoch, m.start)
		})
	case frameRefuse:
		m, err := decodeRefuse(frame.Body)
		if err != nil {
			return err
		}
		l.refused(m)
	case frameMove:
		m, err := decodeMove(frame.Body)
		if err != nil {
			return err
		}
		l.moved(m)
	default:
		return fmt.Errorf("unexpected frame of type %d from a leader", frame.Type)
	}
	return nil
}

// find returns the partition of a current session in its epoch, or nil. retried means that the
// partition had failed before.
func (l *link) find(id sessionID, epoch kafka.LeaderEpoch) (f *following, retried bool) {
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	f = l.findLocked(id, epoch)
	return f, f != nil && f.retries > 0
}

func (l *link) findLocked(id sessionID, epoch kafka.LeaderEpoch) *following {
	f := l.sessions[id]
	if f == nil || f.epoch != epoch || f.gone {
		return nil
	}
	return f
}

func (l *link) append(body []byte) error {
	m, batches, err := decodeAppend(body)
	if err != nil {
		return err
	}
	l.received(m.session, m.leaderEpoch, arrival{m.base, m.highWatermark, int64(len(batches))}, func(f *following) error {
		hold := l.kind == peer.Hot && l.unsyncedBytes+len(batches) <= commitBytes
		if hold { // even if the append fails: it may have written before the epoch ended
			l.unsynced = f.p
			l.unsyncedBytes += len(batches)
		}
		return f.p.AppendFollower(f.epoch, m.base, batches, m.highWatermark, m.logStart, hold)
	})
	return nil
}

func (l *link) appendCompacted(body []byte) error {
	m, err := decodeAppendCompacted(body)
	if err != nil {
		return err
	}
	l.s.stats.compactedReceived.Add(1)
	l.received(m.session, m.leaderEpoch, arrival{m.From, m.highWatermark, int64(len(m.Batches))}, func(f *following) error {
		return f.p.AppendCompacted(f.epoch, &m.CompactedRange, m.highWatermark, m.logStart)
	})
	return nil
}

// received applies a frame to the session's partition.
func (l *link) received(id sessionID, epoch kafka.LeaderEpoch, r arrival, do func(*following) error) {
	f, retried := l.find(id, epoch)
	if f == nil {
		return // the session has ended, and the leader did not know yet
	}
	l.s.stats.framesReceived.Add(1)
	l.s.stats.bytesReceived.Add(r.bytes)
	if err := do(f); err != nil {
		l.failed(f, id, "append", err)
		return
	}
	if retried {
		l.recovered(f)
	}
	if l.kind == peer.CatchUp {
		l.receivedLate(f, r)
	} else {
		l.s.hot.Add(r.bytes)
	}
}

func (l *link) watermarks(body []byte) error {
	if err := checkWatermarks(body); err != nil {
		return err
	}
	l.s.stats.framesReceived.Add(1)
	var m watermark
	for len(body) > 0 {
		m, body = nextWatermark(body)
		f, _ := l.find(m.session, m.leaderEpoch)
		if f == nil {
			continue
		}
		if err := f.p.FollowerWatermark(f.epoch, m.highWatermark, m.logStart); err != nil {
			l.failed(f, m.session, "watermark", err)
		}
	}
	return nil
}

// failed ends a session after an error, and follows again later.
func (l *link) failed(f *following, id sessionID, what string, err error) {
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	if f.session != id || f.gone {
		return
	}
	level := slog.LevelWarn
	if notFollowing(err) || f.retries > 0 { // expected after a change of leadership; or logged before
		level = slog.LevelDebug
	}
	l.s.log.Log(l.s.ctx, level, "replication from the leader failed; retrying", "what", what, "partition", f.id, "topic", f.p.Topic(),
		"leader", l.src.leader, "leaderEpoch", f.epoch, "error", err)
	l.src.dropLocked(f, true)
	l.src.retryLaterLocked(f)
}

// recovered resets the retry delay of a partition.
func (l *link) recovered(f *following) {
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	f.retries = 0
}

// refused handles the rejection of a Follow, or the end of a session by the leader.
func (l *link) refused(m refuse) {
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	f := l.sessions[m.session]
	if f == nil || f.gone {
		return
	}
	l.s.stats.refusals.Add(1)
	if f.retries == 0 {
		l.s.refused(l.src.leader, m.code, m.text)
	} else {
		l.s.log.Debug("leader rejected a replication request again", "partition", f.id, "topic", f.p.Topic(), "leader", l.src.leader, "leaderEpoch", f.epoch,
			"currentLeaderEpoch", m.leaderEpoch, "error", kafka.ByCode(m.code), "text", m.text)
	}
	l.src.dropLocked(f, false)
	l.src.retryLaterLocked(f)
}

// moved follows on the other connection.
func (l *link) moved(m move) {
	l.src.mu.Lock()
	defer l.src.mu.Unlock()
	f := l.sessions[m.session]
	if f == nil || f.gone || m.to == l.kind {
		return
	}
	f.retries = 0
	l.src.dropLocked(f, false)
	l.src.placeLocked(f, m.to)
	if len(l.partitions) == 0 {
		l.work.Signal()
	}
}
