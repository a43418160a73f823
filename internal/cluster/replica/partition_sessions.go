package replica

import (
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// Streams replicates records between brokers; package replication implements it. Its methods are
// called from any goroutine, including the completion path of the WAL: they never block and do not
// call this package, except where noted. Calls may arrive out of order, so the implementation
// queries the partition for its current state.
type Streams interface {
	// Follow starts following leader in an epoch, from FollowPosition on. It replaces p's previous
	// leader and epoch. Follow is called for each epoch, and again if p has to follow again in the
	// same epoch.
	Follow(p *Partition, leader kafka.BrokerID, epoch kafka.LeaderEpoch)
	// Stop ends following: p leads, has no leader, or was removed.
	Stop(p *Partition)
	// Lead reports that p now leads in the epoch, so Follow requests that came early are retried.
	Lead(p *Partition, epoch kafka.LeaderEpoch)
	// Appended reports that bytes were appended to a led partition with a session. It is called on
	// the appending goroutine without locks, so it may call this package and send before it
	// returns.
	Appended(p *Partition, bytes int)
	// Held is like Appended, for bytes that need not be sent before Release is called for the
	// partition.
	Held(p *Partition, bytes int)
	// Release may send held bytes, also of other partitions, before it returns, like Appended.
	Release(p *Partition)
	// Changed reports that a led partition with a session has something new for Session.Read
	// (records or a log start), or that its leadership ended.
	Changed(p *Partition)
	// Watermark reports that only the high watermark of a led partition with a session moved.
	Watermark(p *Partition)
	// Durable reports that the durable end of a followed partition moved; see AckPosition.
	Durable(p *Partition)
}

// FollowRequest is a follower's request to replicate a partition: the frame Follow.
type FollowRequest struct {
	Follower    kafka.BrokerID
	BrokerEpoch kafka.BrokerEpoch // the epoch of the follower's registration (KIP-903)
	LeaderEpoch kafka.LeaderEpoch // the leader epoch in which the follower wants to follow
	LogEnd      kafka.Offset
	LastEpoch   kafka.LeaderEpoch // the epoch of the follower's last record; NoLeaderEpoch if its log is empty
}

// FollowAction is a leader's answer to a Follow.
type FollowAction uint8

const (
	// FollowRefuse rejects the request because of FollowDecision.Err; the follower retries later.
	FollowRefuse FollowAction = iota
	// FollowPark defers the request, because the follower knows a newer epoch than this node. Retry
	// after Streams.Lead.
	FollowPark
	// FollowStream means that the follower's log is a prefix of the leader's. Send records from
	// FollowDecision.From on, using Session.
	FollowStream
	// FollowTruncate means that the logs diverge. The follower truncates to FollowDecision.Truncate
	// and follows again (KIP-101, KIP-279).
	FollowTruncate
	// FollowReset means that the leader's log does not continue the follower's. The follower resets
	// to FollowDecision.Reset and follows again.
	FollowReset
)

// FollowDecision is the answer to a Follow.
type FollowDecision struct {
	Action      FollowAction
	LeaderEpoch kafka.LeaderEpoch // the partition's current leader epoch
	From        kafka.Offset      // with FollowStream: the first offset to send
	Session     Session           // with FollowStream: the session to read from
	Truncate    kafka.EpochOffset // with FollowTruncate: where the follower must truncate
	Reset       log.ResetState    // with FollowReset: the state that the follower must reset its log to
	Err         error             // with FollowRefuse: the reason, a *kafka.Error
}

// Session is a leader's stream to one follower in one leader epoch. Once it has ended,
// acknowledgements are ignored.
type Session interface {
	// Read appends batches from an offset on to dst: at most maxBytes, but always the first batch.
	// Large new batches are not copied, but returned as a part of their file. Read does not wait;
	// at the log end there are no batches, but the offsets are current.
	//
	// It returns NOT_LEADER_OR_FOLLOWER once the session has ended. OFFSET_OUT_OF_RANGE means that
	// the log start has moved past from, and the follower has to follow again.
	Read(dst []byte, from kafka.Offset, maxBytes int) (FollowerRead, error)
	// Acked records the follower's durable end and log start. Acknowledgements are cumulative and
	// must arrive in the order in which they were sent. It never blocks. INVALID_REQUEST means that
	// the follower acknowledged more than the leader's log contains: close its connection.
	Acked(durable, logStart kafka.Offset) error
	// InSync reports whether the high watermark waits for the follower.
	InSync() bool
	// Config returns the topic's current configuration.
	Config() *config.Topic
	// Close ends the session because its connection has ended. The follower stays in the in-sync
	// set until it lags or is fenced.
	Close()
}

// FollowerRead is the result of Session.Read.
type FollowerRead struct {
	Records       []byte              // the caller's buffer, with whole batches appended
	File          log.Summed          // if not empty, holds the batches in place of Records; the caller must release it
	Next          kafka.Offset        // the offset after the last batch; without batches, no batch remains below it
	Gaps          bool                // compaction removed records or deletions: the follower has to use AppendCompacted
	Epochs        []kafka.EpochOffset // with gaps: the leader epochs that start in the range
	Deletes       kafka.Offset        // tombstones and markers below this offset may be missing; see log.CompactedRange
	Compacted     kafka.Offset        // compaction explains missing records below this offset; likewise
	Ages          log.ProducerAges    // of the producers of old batches in Records
	HighWatermark kafka.Offset
	LogStart      kafka.Offset // the first offset in the leader's files
	LogEnd        kafka.Offset
}

// FollowPosition is the end of a follower's log, as sent with a Follow.
type FollowPosition struct {
	LogEnd    kafka.Offset
	LastEpoch kafka.LeaderEpoch // the epoch of the last record; NoLeaderEpoch if the log is empty
}

// session implements Session. It ends with the next Follow of the same broker, with the leader
// epoch, or by Close.
type session struct {
	p           *Partition
	follower    kafka.BrokerID
	brokerEpoch kafka.BrokerEpoch
	epoch       kafka.LeaderEpoch
	logStart    kafka.Offset // the follower's log start; guarded by Partition.mu
	deletes     kafka.Offset // the follower has missed no deletion below this offset; see follower_gaps.go
	fresh       kafka.Offset // the log end at the start of the session
	firstStart  kafka.Offset // the leader's log start at that time
	vouches     time.Time    // until when the follower has promised not to lead; guarded by Partition.mu
}

// Follow decides how a follower continues from its log end. Earlier acknowledgements and the
// earlier session of the follower no longer count. It may open files.
func (p *Partition) Follow(r FollowRequest) FollowDecision {
	p.mu.Lock()
	d, ok := p.admitFollowerLocked(r)
	if !ok {
		p.mu.Unlock()
		return d
	}
	p.endSessionLocked(r.Follower)
	p.mu.progress.reset(r.Follower, kafka.NoOffset)
	member := slices.Contains(p.mu.progress.committed, r.Follower)
	outside, m := !p.mu.progress.inMaximalISR(r.Follower), p.mu.meta
	p.mu.Unlock()

	if p.endsWith(r) {
		d.Action, d.From = FollowStream, r.LogEnd
		return p.openSession(r, d, r.LogEnd)
	}
	l, err := p.disk.Log()
	if err != nil {
		return d.refuse(err)
	}
	found := l.EndOffsetForEpoch(r.LastEpoch)
	same := member || l.EpochForOffset(r.LogEnd-1) == r.LastEpoch
	d.Action = compareLogs(r, p.disk.LogStart(), p.disk.LogEnd(), found, same)
	deletes := p.deletesBelow(l, r.LeaderEpoch)
	switch missed := d.Action == FollowStream && p.missedDeletes(r, deletes); {
	case p.startsAboveDiscard(r, m):
		d.Action = FollowTruncate
		found = kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch, Offset: p.disk.LogStart()}
	case missed && !member, outside && p.skipsRecords(r, m):
		d.Action = FollowReset
	case missed && p.loadedDeletes(r.LeaderEpoch) > 0: // the leader was emptied and is being refilled from a compacted log (Feed.Load)
		d.Action, found = FollowTruncate, kafka.EpochOffset{Epoch: r.LastEpoch, Offset: p.disk.LogStart()}
	}
	if p.wouldDestroy(r, d.Action) {
		return d.refuse(kafka.ErrKafkaStorageError.With("the replica of %s-%d on its leader %d is damaged, so broker %d keeps its records until that is repaired",
			p.topic, p.id.Partition, p.node.broker, r.Follower))
	}
	switch d.Action {
	case FollowStream:
		d.From = r.LogEnd
		return p.openSession(r, d, deletes)
	case FollowTruncate:
		d.Truncate = found
	case FollowReset:
		if member {
			return d.refuse(kafka.ErrInvalidRequest.With("broker %d must leave the in-sync set of %s-%d before its log is reset: "+
				"the log ends at %d, the leader's starts at %d", r.Follower, p.topic, p.id.Partition, r.LogEnd, p.disk.LogStart()))
		}
		if d.Reset, err = l.ResetState(); err != nil {
			return d.refuse(err)
		}
	case FollowRefuse:
		d.Err = kafka.ErrUnknownLeaderEpoch.With("broker %d has records of leader epoch %d in %s-%d, which the leader in epoch %d does not have",
			r.Follower, r.LastEpoch, p.topic, p.id.Partition, r.LeaderEpoch)
	}
	return d
}

// skipsRecords reports whether an empty follower outside the ISR must copy the records below its
// start. It would otherwise pass for a prefix of this log, and delete them once it leads.
//
// Suppose that the follower was emptied at offset 100, and this leader was then elected uncleanly
// and has written the offsets 0 to 139. An empty log has no leader epoch to show that it has
// deleted other records than these. A follower that has records is truncated by their epochs first.
func (p *Partition) skipsRecords(r FollowRequest, m *metadata.Partition) bool {
	if r.LastEpoch != kafka.NoLeaderEpoch || r.LogEnd <= p.LocalStart() {
		return false
	}
	if _, suspect := m.Suspect(r.Follower); suspect { // the state of its producers is outdated, too
		return true
	}
	_, uploaded := p.tier.Load().Range()
	damage := p.disk.Damaged()
	switch {
	case r.LogEnd <= uploaded: // the bucket has the difference
		return false
	case m.Standing(r.Follower) == metadata.Eligible: // it could be elected before it is back at its end
		return false
	case len(damage) > 0 && damage[0].First < r.LogEnd: // it would never get past the damage
		return false
	}
	return true
}

// startsAboveDiscard is like skipsRecords, for a leader that has lowered its own start with
// Feed.Discard. The follower may still be in the ISR, where it truncates but never resets.
func (p *Partition) startsAboveDiscard(r FollowRequest, m *metadata.Partition) bool {
	_, uploaded := p.tier.Load().Range()
	above := r.LastEpoch == kafka.NoLeaderEpoch && r.LogEnd > max(p.disk.LogStart(), uploaded)
	return above && m.Past().Discard == r.LeaderEpoch && p.Source() != nil
}

// wouldDestroy reports whether this damaged leader is about to make a follower drop records. They
// may be the only intact copies, and the damage may be the reason why the logs differ.
func (p *Partition) wouldDestroy(r FollowRequest, action FollowAction) bool {
	drops := action == FollowTruncate || action == FollowReset
	return drops && r.LastEpoch != kafka.NoLeaderEpoch && len(p.disk.Damaged()) > 0
}

// endsWith reports whether the follower's log has the same end offset and last leader epoch as this
// log, so that it can continue without further checks. That is nearly always so when a node starts.
// The check avoids opening the log, because a node may lead thousands of idle partitions.
func (p *Partition) endsWith(r FollowRequest) bool {
	switch {
	case r.LogEnd != p.disk.LogEnd():
		return false
	case r.LastEpoch == kafka.NoLeaderEpoch: // neither log has records
		return r.LogEnd == p.disk.LogStart()
	}
	return r.LastEpoch == p.disk.LastRecordEpoch() && r.LogEnd == p.disk.LogEnd()
}

func (d FollowDecision) refuse(err error) FollowDecision {
	d.Action, d.Err = FollowRefuse, err
	return d
}

// admitFollowerLocked makes the checks that do not depend on the logs. ok means that the logs have
// to be compared.
func (p *Partition) admitFollowerLocked(r FollowRequest) (d FollowDecision, ok bool) {
	d.LeaderEpoch = p.mu.leaderEpoch
	switch {
	case p.mu.role == roleGone:
		return d.refuse(p.mu.goneErr), false
	case r.LeaderEpoch > p.mu.leaderEpoch,
		r.LeaderEpoch == p.mu.leaderEpoch && p.mu.leaderID == p.node.broker && !p.mu.role.leads():
		d.Action = FollowPark
		return d, false
	case r.LeaderEpoch < p.mu.leaderEpoch:
		return d.refuse(kafka.ErrFencedLeaderEpoch.With("broker %d follows %s-%d in leader epoch %d; the current one is %d",
			r.Follower, p.topic, p.id.Partition, r.LeaderEpoch, p.mu.leaderEpoch)), false
	case !p.mu.role.leads():
		return d.refuse(kafka.ErrNotLeaderOrFollower.With("broker %d does not lead %s-%d", p.node.broker, p.topic, p.id.Partition)), false
	case p.mu.progress.replica(r.Follower) == nil || r.Follower == p.node.broker:
		d.Action = FollowPark // this node has not yet learned of the follower's assignment
		return d, false
	}
	if b := p.node.registered(r.Follower); b != nil && r.BrokerEpoch < b.Epoch {
		return d.refuse(kafka.ErrStaleBrokerEpoch.With("broker %d follows with broker epoch %d; the current one is %d",
			r.Follower, r.BrokerEpoch, b.Epoch)), false
	}
	return d, true
}

// compareLogs decides whether a follower's log is a prefix of the leader's. Two logs that have a
// record of the same epoch at the same offset are equal up to that record, so it suffices to check
// the follower's last record.
//
// found is the largest epoch in the leader's log that is not above the follower's last epoch, with
// its end. Suppose that the follower ends at 120 in epoch 4. If found is (4, 150), it can continue.
// If found is (4, 100) or (3, 90), it must truncate.
//
// same says that the leader's record at that offset has the same epoch. It is also true for a
// follower in the in-sync set: if the leader's log starts right after the record, the leader may no
// longer know its epoch.
func compareLogs(r FollowRequest, logStart, logEnd kafka.Offset, found kafka.EpochOffset, same bool) FollowAction {
	switch {
	case r.LogEnd < logStart:
		return FollowReset
	case r.LastEpoch == kafka.NoLeaderEpoch && r.LogEnd > logEnd:
		return FollowReset
	case r.LastEpoch == kafka.NoLeaderEpoch: // no records, so no divergence
		return FollowStream
	case found.Epoch == kafka.NoLeaderEpoch:
		return FollowRefuse
	case found.Epoch != r.LastEpoch || found.Offset < r.LogEnd:
		return FollowTruncate
	case !same:
		return FollowReset
	}
	return FollowStream
}

func (p *Partition) openSession(r FollowRequest, d FollowDecision, deletes kafka.Offset) FollowDecision {
	p.mu.Lock()
	defer p.mu.Unlock()
	again, ok := p.admitFollowerLocked(r)
	if !ok {
		return again
	}
	p.endSessionLocked(r.Follower)
	s := &session{p: p, follower: r.Follower, brokerEpoch: r.BrokerEpoch, epoch: p.mu.leaderEpoch, logStart: kafka.NoOffset}
	s.firstStart, s.fresh = p.LogStart(), p.disk.LogEnd()
	s.deletes = p.startFollowerLocked(r, deletes)
	p.mu.sessions = append(p.mu.sessions, s)
	p.mu.progress.streams(r.Follower, true, p.node.clock.Now())
	p.settled.Store(unsettled)
	p.streamed.Store(true)
	d.Session = s
	return d
}

func (p *Partition) endSessionLocked(b kafka.BrokerID) {
	p.mu.sessions = slices.DeleteFunc(p.mu.sessions, func(s *session) bool { return s.follower == b })
	p.mu.progress.streams(b, false, p.node.clock.Now())
	p.settled.Store(unsettled)
}

// endRemovedSessionsLocked ends the sessions of brokers whose replica was removed. If such a broker
// got the replica back before it saw the removal, it would keep its old session. The leader has
// forgotten its progress by then, and on an idle partition no new acknowledgement would come.
func (p *Partition) endRemovedSessionsLocked() {
	n := len(p.mu.sessions)
	p.mu.sessions = slices.DeleteFunc(p.mu.sessions, func(s *session) bool { return p.mu.progress.replica(s.follower) == nil })
	p.mu.changed = p.mu.changed || len(p.mu.sessions) < n
}

func (p *Partition) sessionLocked(b kafka.BrokerID) *session {
	for _, s := range p.mu.sessions {
		if s.follower == b {
			return s
		}
	}
	return nil
}

func (s *session) Close() {
	p := s.p
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sessionLocked(s.follower) == s {
		p.endSessionLocked(s.follower)
	}
}

func (s *session) Config() *config.Topic { return s.p.Config() }

func (s *session) InSync() bool {
	s.p.mu.Lock()
	defer s.p.mu.Unlock()
	return s.p.mu.progress.inMaximalISR(s.follower)
}

func (s *session) Acked(durable, logStart kafka.Offset) error {
	p := s.p
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sessionLocked(s.follower) != s {
		return nil
	}
	if end := p.disk.LogEnd(); durable > end {
		return kafka.ErrInvalidRequest.With("broker %d acknowledges %s-%d up to offset %d; the leader's log ends at %d",
			s.follower, p.topic, p.id.Partition, durable, end)
	}
	if logStart > s.logStart {
		s.logStart = logStart
		p.signalLocked() // DeleteRecords may be waiting for this log start
	}
	s.assertCountsLocked()
	p.mu.progress.durable(s.follower, durable)
	p.advanceLocked()
	if !p.mu.progress.inMaximalISR(s.follower) {
		p.reviewLocked()
	}
	return nil
}

func (s *session) Read(dst []byte, from kafka.Offset, maxBytes int) (FollowerRead, error) {
	p := s.p
	r, err := s.offsets()
	r.Records, r.Next = dst, from
	if undated := p.undated.Load(); undated != nil {
		r.LogEnd = min(r.LogEnd, *undated)
	}
	if err != nil || from >= r.LogEnd {
		return r, err
	}
	l, err := p.disk.Log()
	if err != nil {
		return r, err
	}
	// Large batches that were appended during this session are sent straight from the file, and
	// only the follower checks them. If they are damaged, the follower follows again. In the new
	// session they are below s.fresh, so this node copies and verifies them, and finds the damage.
	if from >= s.fresh && from >= s.p.deletesBelow(l, s.epoch) {
		if r.File, err = l.ReadLarge(from, maxBytes, r.LogEnd); err != nil {
			p.ScrubIfCorrupt(err)
			return r, err
		}
	}
	if r.File.Length > 0 {
		r.Next = r.File.Next
	} else if err = s.copy(l, &r, maxBytes); err != nil {
		return r, err
	}
	// The leader truncates nothing during its epoch, so the records read belong to the epoch if the
	// session still lasts.
	if _, err = s.offsets(); err != nil {
		r.File.Release()
	}
	return r, err
}

// copy appends the batches from r.Next on to r.Records, and verifies them.
func (s *session) copy(l store.Reader, r *FollowerRead, maxBytes int) (err error) {
	p, from, n := s.p, r.Next, len(r.Records)
	var next kafka.Offset
	if r.Records, next, err = l.ReadCopy(r.Records, from, maxBytes, r.LogEnd, true); err != nil {
		p.ScrubIfCorrupt(err)
		return err
	}
	if r.Next, r.Gaps, err = endOfBatches(r.Records[n:], from); err != nil {
		p.node.background.add(p, jobScrub)
		return err
	}
	if len(r.Records) == n {
		r.Next, r.Gaps = next, next > from
	}
	if r.Gaps {
		if err = p.proveGaps(l, r, from); err != nil {
			return err
		}
	}
	r.Deletes = p.deletesBelow(l, s.epoch)
	if err = s.checkDeletes(r.Deletes, from); err != nil {
		return err
	}
	if p.node.has(compat.CompactionHistory) {
		r.Compacted = l.EverCompactedBelow()
	}
	r.Gaps = r.Gaps || from < max(r.Deletes, r.Compacted) && r.Next > from
	if from < r.HighWatermark || p.Source() != nil { // otherwise clients have just written the batches
		r.Ages = l.ProducerAges(r.Records[n:])
	}
	return nil
}

// offsets returns a FollowerRead with the leader's current offsets, or an error if the session has
// ended.
func (s *session) offsets() (FollowerRead, error) {
	p := s.p
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sessionLocked(s.follower) != s {
		return FollowerRead{}, kafka.ErrNotLeaderOrFollower.With("the replication session of broker %d for %s-%d in leader epoch %d has ended",
			s.follower, p.topic, p.id.Partition, s.epoch)
	}
	o := p.offsetsLocked()
	return FollowerRead{HighWatermark: o.HighWatermark, LogStart: o.LocalStart, LogEnd: o.LogEnd}, nil
}

// endOfBatches verifies whole batches against their checksums. It returns the offset after them,
// and whether there are gaps before or between them.
func endOfBatches(b []byte, from kafka.Offset) (next kafka.Offset, gaps bool, err error) {
	for next = from; ; {
		batch, rest, err := record.Next(b)
		switch {
		case err != nil:
			return from, false, kafka.ErrCorruptMessage.With("the records read for a follower do not end with a whole batch: %v", err)
		case batch == nil:
			return next, gaps, nil
		case !batch.VerifyCRC():
			return from, false, kafka.ErrCorruptMessage.With("wrong CRC of the batch at offset %d", batch.BaseOffset())
		}
		gaps = gaps || batch.BaseOffset() > next
		next, b = batch.NextOffset(), rest
	}
}
