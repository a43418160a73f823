package replica

import (
	"errors"
	"fmt"
	"math"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

// A replica deletes records that are in the bucket only after it has compared them with the
// bucket's objects. Suppose that a leader has lost a segment without noticing, and uploads its log
// with the hole. The metadata then say that the bucket has these offsets. If the followers believed
// that, they would delete the last copies. But the object has fewer bytes than they have, so they
// keep their segments, and report it.

// RemoteObject describes an object in the bucket.
type RemoteObject struct {
	Start, End kafka.Offset
	Bytes      int64        // the size of its batches
	Compacted  kafka.Offset // the uploader's log was compacted below this offset
	Epochs     []kafka.EpochOffset
	Aborted    []log.AbortedTransaction // nil unless they were asked for
}

// ErrPending means that the answer of a Remote is being downloaded.
var ErrPending = errors.New("the download has not finished")

// releaseRetry is the pause after a comparison with the bucket that has failed or found a
// difference.
const releaseRetry = 10 * time.Second

// release is the state of the comparison with the bucket. It is immutable.
type release struct {
	generation int32        // of the tier that was compared
	below      kafka.Offset // the bucket has all of this replica's records below this offset
	retry      time.Time    // when the comparison continues; zero if no deletion waits for it
	lacks      string       // what the object at below lacks, or why it cannot be read; "" if nothing is known
}

// Intact returns an error while the replica is damaged and others exist that may have what it
// lacks. Its leader then neither deletes nor uploads anything. The log must be open.
func (p *Partition) Intact() error {
	if !p.damaged.Load() {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.meta != nil && len(p.mu.meta.Replicas) == 1 {
		return nil
	}
	return kafka.ErrKafkaStorageError.With("the replica of %s-%d on broker %d is damaged, and is repaired first; see chronik audit",
		p.topic, p.id.Partition, p.node.broker)
}

// inBucket returns how far the start of the files may be raised towards to without losing records
// that the bucket should have. It does not wait for the bucket: checkRelease repeats the deletion.
func (p *Partition) inBucket(to kafka.Offset) kafka.Offset {
	remote := p.RemoteLog()
	if r := p.release.Load(); r != nil && !remote.Tier.Empty() &&
		r.generation == remote.Tier.Generation && to <= r.below {
		return to // a deletion that waits for later records goes on waiting
	}
	if remote.Tier.Empty() || p.node.remote == nil || to <= remote.Tier.Start {
		p.release.Store(nil)
		return to
	}
	r := release{generation: remote.Tier.Generation, below: max(p.disk.LogStart(), remote.Tier.Start)}
	if old := p.release.Load(); old != nil && old.generation == r.generation {
		r.below = max(r.below, old.below)
	}
	l, err := p.disk.Log()
	for err == nil && r.lacks == "" && r.below < min(to, remote.Tier.End) {
		var end kafka.Offset
		if end, r.lacks, err = p.compareObject(l, remote, r.below); err == nil && r.lacks == "" {
			r.below = end
		}
	}
	if err != nil && !errors.Is(err, ErrPending) { // an unavailable bucket is only pending
		r.lacks = fmt.Sprintf("the records from offset %d on cannot be compared with the bucket (see chronik tier verify): %v", r.below, err)
	}
	old := p.release.Load()
	switch {
	case errors.Is(err, ErrPending):
		r.retry = p.node.clock.Now()
	case err != nil, r.below < to:
		r.retry = p.node.clock.Now().Add(releaseRetry)
	}
	if r.lacks == "" && old != nil && old.below == r.below {
		r.lacks = old.lacks
	}
	if r.lacks != "" && (old == nil || old.lacks != r.lacks) {
		p.node.log.Error("keeping local segments, because the bucket may lack some of their content", "topic", p.topic, "partition", p.id.Partition, "reason", r.lacks)
	}
	p.release.Store(&r)
	return min(to, r.below)
}

// compareObject compares the records from an offset on with the object that has the offset. It
// returns the end of the compared range, and what the object lacks.
func (p *Partition) compareObject(l store.Reader, remote RemoteLog, from kafka.Offset) (end kafka.Offset, lacks string, err error) {
	o, err := p.node.remote.Object(remote, from, false)
	if err != nil {
		return 0, "", err
	}
	end = min(o.End, p.disk.LogEnd())
	if end <= from {
		return 0, "", ErrPending
	}
	// The copies may differ where this replica or the uploader has compacted. Records of another
	// leader epoch are left from an unclean election, and the bucket has the committed ones.
	// Objects from below compat.CompactionHistory do not say how far the uploader had compacted.
	// They look like objects without compaction, but a cluster that was formed at that level has
	// none.
	hasOld := !p.node.metadata.Image().FormationLevel().Has(compat.CompactionHistory)
	unknown := hasOld && o.Compacted == 0 && l.CompactedBelow() > 0
	compacted := unknown || from < max(l.EverCompactedBelow(), o.Compacted)
	uploaded := log.EndOfEpoch(o.Epochs, l.EpochForOffset(end-1), o.Start, o.End)
	if compacted || len(o.Epochs) > 0 && uploaded.Offset < end && uploaded.Epoch != kafka.NoLeaderEpoch {
		return end, "", nil
	}
	before, _ := l.SplitSize(from)
	upTo, _ := l.SplitSize(end)
	var listed int64 // the object may be erased already
	if upTo-before > o.Bytes {
		if listed, err = p.ErasedBytes(from, end); err != nil {
			return 0, "", err
		}
	}
	if upTo-before-listed > o.Bytes {
		return end, fmt.Sprintf("the bucket has %d bytes of the offsets %d to %d, but broker %d has %d", o.Bytes, o.Start, o.End-1, p.node.broker, upTo-before), nil
	}
	aborted, err := l.AbortedTransactions(from, end)
	if err == nil && len(aborted) > 0 {
		o, err = p.node.remote.Object(remote, from, true)
	}
	if err != nil {
		return 0, "", err
	}
	for _, a := range aborted {
		if !log.HasAborted(o.Aborted, a, from) {
			return end, fmt.Sprintf("the bucket does not show that the transaction at offset %d was aborted", a.FirstOffset), nil
		}
	}
	return end, "", nil
}

// checkRelease repeats a deletion that has waited for the comparison with the bucket.
func (p *Partition) checkRelease(now time.Time) {
	p.checkHold(now)
	r := p.release.Load()
	if r == nil || r.retry.IsZero() || now.Before(r.retry) {
		return
	}
	due := *r
	due.retry = time.Time{}
	if p.release.CompareAndSwap(r, &due) {
		p.node.background.add(p, jobLogStart)
		p.disk.RetainSoon()
	}
}

// releasable returns the first offset that a follower must keep, even if its leader's files start
// later.
func (p *Partition) releasable() kafka.Offset {
	t := p.tier.Load()
	if t.Empty() {
		return math.MaxInt64
	}
	if p.node.tierRetention != nil && p.node.tierRetention.Holds() {
		return t.Start
	}
	below := kafka.Offset(math.MaxInt64)
	if r := p.release.Load(); r != nil && !r.retry.IsZero() {
		below = max(r.below, t.Start)
	}
	if h := p.currentHold(); h != nil {
		below = min(below, h.at)
	}
	return below
}

// bucketLacks returns what the bucket lacks of records that this replica keeps for that reason.
func (p *Partition) bucketLacks() string {
	if lost := p.lostObject(); lost != "" {
		return lost
	}
	r := p.release.Load()
	if r == nil || p.tier.Load().Empty() || p.disk.LogStart() > r.below {
		return ""
	}
	return r.lacks
}
