package publish

import (
	"errors"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/store"
)

// With backup.enable, a topic without tiered storage has a copy of its log in the bucket
// (metadata.Tier.Copy), and packs have the records after the end of that copy.
//
// Packs usually have no compacted records. If compaction has overtaken them, as in an outage of the
// bucket, they wait until the copy is rewritten, and continue at its end. They also leave a large
// backlog to the copy, which uploads it only once.
//
// That would be wrong for a log with transactions. Suppose that the last cut has the transaction
// that set key k to 5, and a later one has set it to 9. The new copy would have only the 9. A
// restore before the next cut could not commit it, because other partitions may lack their part,
// and could not abort it, because the 5 is gone. So the old copy stays, and the compacted records
// follow it in packs: a restore aborts the 9, and finds the 5. The copy is rewritten after the next
// cut. Compaction has kept the tombstones and markers for this purpose (store.Partition).

// errAwaitsCopy means that a partition is published only once the copy of its log in the bucket has
// caught up.
var errAwaitsCopy = errors.New("its records are being copied to the bucket")

// packState says whether the packs of a log that is backed up by a copy (metadata.Tier.Copy) can
// continue at the offset from, or wait for the copy. begins is true if no pack has records beyond
// the copy's end.
func packState(l store.Reader, logStart, from kafka.Offset, begins bool) coverage.PackState {
	switch {
	case l.DeletesRemovedBelow() > max(from, logStart):
		return coverage.AwaitsFirstCopy
	case l.HasMarkers():
		return coverage.Current
	case reclaim.Compacted(l, logStart) > from:
		return coverage.AwaitsCopy
	}
	s, closed, _ := l.SealedFrom(max(from, logStart)) // after an error, publishing in packs is tried instead
	if begins && closed && s.Bytes+l.SizeFrom(s.End) > skipBytes {
		return coverage.AwaitsCopy
	}
	return coverage.Current
}

// tellUploads tells the tier's manager the state of each led partition's packs.
func (r *Publisher) tellUploads() {
	packs := map[kafka.TopicPartition]coverage.Packs{}
	r.mu.Lock()
	for id, x := range r.mu.partitions {
		if x.p != nil {
			packs[id] = coverage.Packs{State: x.state, End: x.end}
		}
	}
	r.mu.Unlock()
	r.o.Uploads.Published(packs)
}

// forgetCopies drops the progress of partitions that are backed up by a copy (metadata.Tier.Copy)
// while publishing is off, since their copies and packs are then deleted. That includes partitions
// that this node knows only from its last pack. Otherwise it would later tell their leaders that
// the deleted packs have their records.
func (r *Publisher) forgetCopies(img *metadata.Image) {
	r.mu.Lock()
	maps.DeleteFunc(r.mu.partitions, func(id kafka.TopicPartition, x *progress) bool { return x.copied || !publishes(img, id) })
	r.mu.Unlock()
	r.tellUploads()
}

// copiedLog is the log of a partition that is backed up by a copy (metadata.Tier.Copy), as packs
// read it.
type copiedLog struct {
	store.Reader
	r *Publisher
	x *progress
}

// ReadCopy returns errAwaitsCopy instead of compacted records that packs must not have.
func (l copiedLog) ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) ([]byte, kafka.Offset, error) {
	b, next, err := l.Reader.ReadCopy(dst, from, maxBytes, limit, atLeastOne)
	if err != nil || reclaim.Compacted(l.Reader, l.x.logStart) <= from { // check after the read, because compaction runs concurrently
		return b, next, err
	}
	if state := packState(l.Reader, l.x.logStart, from, false); state != coverage.Current {
		l.r.setState(l.x, state)
		return dst, from, errAwaitsCopy
	}
	l.r.noteCompacted(l.x)
	return b, next, nil
}

// mayBeCompacted reports whether any replica may have compacted records that are not uploaded yet.
// The policy may have changed since.
func (x *progress) mayBeCompacted() bool {
	l, err := x.p.Log()
	return err != nil || x.p.Config().CleanupPolicy.Compact || l.EverCompactedBelow() > x.tier.End
}

// noteCompacted keeps a partition out of the cuts (backup.Cut) that have begun so far, because its
// packs may have compacted records. Suppose that a cut has chosen its transactions, the last of
// which set k to 5. A later one sets k to 9, compaction removes the 5, and only then is the
// partition published. That cut would have a transaction whose record is nowhere.
func (r *Publisher) noteCompacted(x *progress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x.compactedIn = new(r.mu.cut.round)
}

// inCut returns those of the published partitions that may be part of the backup.Cut of the named
// round; see noteCompacted.
func (r *Publisher) inCut(round string, published []kafka.TopicPartition) []kafka.TopicPartition {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(published), func(id kafka.TopicPartition) bool {
		x := r.mu.partitions[id]
		return x == nil || x.compactedIn != nil && (round != r.mu.cut.round || round == *x.compactedIn)
	})
}

// backupOnly reports whether this node publishes only because of backup.enable. No standby then
// measures its lag by the published packs, so an idle node writes none.
func (r *Publisher) backupOnly() bool { return r.o.Config.Load().RegionPublishInterval == 0 }

// idleAfter is the number of publishing rounds without a change after which a node writes no more
// packs. One round is not enough: if a marker has no record.Decision, only later packs show that
// its transaction is complete.
const idleAfter = 3

// idle reports whether a round can do without a pack, because the last one still describes the
// logs.
func (r *Publisher) idle() bool {
	if !r.backupOnly() {
		return false
	}
	r.mu.Lock()
	leads := len(r.sortedLocked(func(x *progress) bool { return x.p != nil })) > 0
	same := !leads || slices.EqualFunc(r.endsLocked(nil), r.ends, format.PackEnd.Equal)
	r.mu.Unlock()
	if !same {
		r.unchanged = 0
	}
	// The newest group of packs is never deleted. An empty pack starts a new group, so that the
	// last group with records can be deleted.
	n := len(r.groups)
	rotate := n > 0 && !r.groups[n-1].blank() && r.now().UnixMilli()-r.groups[n-1].first >= groupPeriod.Milliseconds()
	return r.unchanged >= idleAfter && !rotate
}
