package replication

import (
	"errors"
	"fmt"
	"log/slog"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
)

// receive reads the leader's frames. It waits only for appends to the page cache: syncs are
// acknowledged by the writer, and repairs run on other goroutines.
func (in *inbound) receive(c Conn) error {
	defer func() {
		if in.unsynced != nil {
			in.unsynced.Commit()
			in.unsynced, in.unsyncedBytes = nil, 0
		}
	}()
	for read := 0; ; { // read is the size of the frames since the first held append
		if in.unsynced != nil && (read > readAheadBytes || !c.Ready()) {
			in.commit(c)
		}
		if in.unsynced == nil {
			read = 0
		}
		frame, err := c.ReadFrame()
		read += len(frame.Body)
		if err == nil {
			in.active = true
			err = in.handle(frame)
		}
		if err != nil {
			in.src.mu.Lock()
			in.broken = true
			in.work.Broadcast()
			in.src.mu.Unlock()
			return err
		}
	}
}

// commitBytes is the number of appended bytes above which the WAL's writer syncs them, while the
// reader continues.
const commitBytes = 128 << 10

// readAheadBytes bounds the wait of a held append behind frames that cause no sync.
const readAheadBytes = 2 * commitBytes

// commit syncs and acknowledges the reader's appends, on the reader's goroutine. Frames that the
// leader sends meanwhile would have to wait for the next group commit anyway, and waking the WAL's
// writer and then the inbound's writer would take as long as the rest of the work.
func (in *inbound) commit(c Conn) {
	in.src.mu.Lock()
	in.committing = true
	in.src.mu.Unlock()
	in.unsynced.Commit()
	in.unsynced, in.unsyncedBytes = nil, 0
	in.src.mu.Lock()
	in.committing = false
	if in.writing || len(in.follows)+len(in.stops) > 0 {
		in.work.Signal()
		in.src.mu.Unlock()
		return
	}
	in.writing = true
	in.takeAcksLocked(&in.committed)
	in.src.mu.Unlock()
	in.writeAcks(c, in.committed.acks)
	if c.Buffered() > 0 {
		_ = c.Flush() // the next read returns the error
	}
	in.src.mu.Lock()
	in.writing = false
	// The writer has ignored signals while the reader was writing. Signal it only if there is work,
	// or it would wake up for nothing after each commit.
	if len(in.follows)+len(in.acks)+len(in.stops) > 0 || len(in.partitions) == 0 {
		in.work.Signal()
	}
	in.src.mu.Unlock()
}

// handle acts on a frame. An error is a protocol violation by the leader and ends the connection.
func (in *inbound) handle(frame peer.Frame) error {
	switch frame.Type {
	case frameAppend:
		return in.append(frame.Body)
	case frameAppendCompacted, frameAppendCompacted2:
		return in.appendCompacted(frame)
	case frameAges:
		return in.backdate(frame.Body)
	case frameWatermark:
		return in.watermarks(frame.Body)
	case frameTruncate:
		m, err := decodeTruncate(frame.Body)
		if err != nil {
			return err
		}
		in.s.stats.truncates.Add(1)
		in.repair(m.session, m.leaderEpoch, func(f *following) error {
			return f.p.TruncateFollower(in.s.ctx, f.epoch, m.to)
		})
	case frameReset:
		m, err := decodeReset(frame.Body)
		if err != nil {
			return err
		}
		in.s.stats.resets.Add(1)
		in.repair(m.session, m.leaderEpoch, func(f *following) error {
			return f.p.ResetFollower(in.s.ctx, f.epoch, m.start)
		})
	case frameRefuse:
		m, err := decodeRefuse(frame.Body)
		if err != nil {
			return err
		}
		// A node that does not lead in the follower's epoch names none with this code.
		if m.code == kafka.ErrUnknownLeaderEpoch.Code && m.leaderEpoch != kafka.NoLeaderEpoch {
			in.refusedForEpoch(m)
		} else {
			in.refused(m)
		}
	case frameMove:
		m, err := decodeMove(frame.Body)
		if err != nil {
			return err
		}
		if m.to.Relayed() && in.s.relay == nil {
			return fmt.Errorf("a Move frame names a %s connection, but this node has no relay", m.to)
		}
		in.moved(m)
	default:
		return fmt.Errorf("unexpected frame of type %d from a leader", frame.Type)
	}
	return nil
}

// find returns the partition that has this session and leader epoch, or nil. retried means that an
// earlier session of the partition had failed.
func (in *inbound) find(id sessionID, epoch kafka.LeaderEpoch) (f *following, retried bool) {
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	f = in.findLocked(id, epoch)
	return f, f != nil && f.retries > 0
}

func (in *inbound) findLocked(id sessionID, epoch kafka.LeaderEpoch) *following {
	f := in.sessions[id]
	if f == nil || f.epoch != epoch || f.gone {
		return nil
	}
	return f
}

func (in *inbound) append(body []byte) error {
	m, batches, err := decodeAppend(body)
	if err != nil {
		return err
	}
	in.received(m.session, m.leaderEpoch, arrival{m.base, m.highWatermark, int64(len(batches))}, func(f *following) error {
		hold := !in.kind.CatchesUp() && in.unsyncedBytes+len(batches) <= commitBytes
		if hold { // commit even if the append fails: it may have written before the epoch ended
			in.unsynced = f.p
			in.unsyncedBytes += len(batches)
		}
		return f.p.AppendFollower(f.epoch, m.base, batches, m.highWatermark, m.logStart, hold)
	})
	return nil
}

func (in *inbound) appendCompacted(frame peer.Frame) error {
	m, err := decodeAppendCompacted(frame.Type, frame.Body)
	if err != nil {
		return err
	}
	in.s.stats.compactedReceived.Add(1)
	in.received(m.session, m.leaderEpoch, arrival{m.From, m.highWatermark, int64(len(m.Batches))}, func(f *following) error {
		return f.p.AppendCompacted(f.epoch, &m.CompactedRange, m.highWatermark, m.logStart)
	})
	return nil
}

// received calls do to apply a frame of batches to the session's partition. It ends the session if
// do fails.
func (in *inbound) received(id sessionID, epoch kafka.LeaderEpoch, r arrival, do func(*following) error) {
	f, retried := in.find(id, epoch)
	if f == nil {
		return // the session has ended, and the leader did not know yet
	}
	in.s.stats.framesReceived.Add(1)
	in.s.stats.bytesReceived.Add(r.bytes)
	if err := do(f); err != nil {
		in.failed(f, id, "append", err)
		return
	}
	if retried {
		in.recovered(f)
	}
	if in.kind.CatchesUp() {
		in.receivedLate(f, r)
	} else if isAwaited(r.base, r.highWatermark) {
		in.s.hot.Add(in.s.produced(f.id, r.bytes))
		in.balance(f, r.bytes)
	}
}

func (in *inbound) watermarks(body []byte) error {
	if err := checkWatermarks(body); err != nil {
		return err
	}
	in.s.stats.framesReceived.Add(1)
	var m watermark
	for len(body) > 0 {
		m, body = nextWatermark(body)
		f, _ := in.find(m.session, m.leaderEpoch)
		if f == nil {
			continue
		}
		if err := f.p.FollowerWatermark(f.epoch, m.highWatermark, m.logStart); err != nil {
			in.failed(f, m.session, "watermark", err)
		}
	}
	return nil
}

// failed ends a session after an error, and follows again later.
func (in *inbound) failed(f *following, id sessionID, what string, err error) {
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	if f.session != id || f.gone {
		return
	}
	level := slog.LevelWarn
	if notFollowing(err) || f.retries > 0 { // no warning: this is expected after a change of leadership, or was logged before
		level = slog.LevelDebug
	}
	in.s.log.Log(in.s.ctx, level, "replication from the leader failed; retrying", "what", what, "partition", f.id, "topic", f.p.Topic(),
		"leader", in.src.leader, "leaderEpoch", f.epoch, "error", err)
	in.src.dropLocked(f, true)
	in.src.retryLaterLocked(f)
}

// recovered resets the retry delay of a partition.
func (in *inbound) recovered(f *following) {
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	f.retries = 0
}

// refused handles the rejection of a Follow, or the end of a session by the leader.
func (in *inbound) refused(m refuse) {
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	f := in.sessions[m.session]
	if f == nil || f.gone {
		return
	}
	in.s.stats.refusals.Add(1)
	if f.retries == 0 {
		in.s.refused(in.src.leader, m.code, m.text)
	} else {
		in.s.log.Debug("leader rejected a replication request again", "partition", f.id, "topic", f.p.Topic(), "leader", in.src.leader, "leaderEpoch", f.epoch,
			"currentLeaderEpoch", m.leaderEpoch, "error", kafka.ByCode(m.code), "text", m.text)
	}
	in.src.dropLocked(f, false)
	in.src.retryLaterLocked(f)
}

// errStillRefused makes a follower that has changed nothing wait before it follows again.
var errStillRefused = errors.New("the leader lacks the epoch of this replica's last record")

// refusedForEpoch handles the rejection of a Follow by a leader that lacks the follower's last
// epoch.
func (in *inbound) refusedForEpoch(m refuse) {
	f, retried := in.find(m.session, m.leaderEpoch)
	if f == nil {
		return
	}
	in.s.stats.refusals.Add(1)
	if !retried {
		in.s.refused(in.src.leader, m.code, m.text)
	}
	in.repair(m.session, m.leaderEpoch, func(f *following) error {
		dropped, err := f.p.DropUnknownEpochs(in.s.ctx, f.epoch)
		if err == nil && !dropped {
			return errStillRefused
		}
		return err
	})
}

// moved handles a Move frame: the partition continues on another connection.
func (in *inbound) moved(m move) {
	in.src.mu.Lock()
	defer in.src.mu.Unlock()
	f := in.sessions[m.session]
	if f == nil || f.gone || m.to == in.kind.Purpose() {
		return
	}
	f.retries = 0
	in.src.dropLocked(f, false)
	in.src.placeLocked(f, m.to)
	if len(in.partitions) == 0 {
		in.work.Signal()
	}
}
