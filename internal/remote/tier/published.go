package tier

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

const (
	// publishMargin is added to the time in which all nodes publish what was committed: for the
	// bucket, and for their clocks.
	publishMargin = 2 * time.Second
	// publishRetry is the longest pause of a publisher after a failure.
	publishRetry = 10 * time.Second
	// unpublishedMax is how long a segment waits for a publisher that fails, while disks fill.
	unpublishedMax = 10 * time.Minute

	// overdueCut is added to three intervals for the time after which a cut is overdue. A failover
	// takes less.
	overdueCut = 20 * time.Second

	notPublishing = -1
)

// Publishes tells the Manager whether this node's last attempt to publish records for a second
// region has succeeded.
func (m *Manager) Publishes(works bool) {
	if works {
		m.publishing.CompareAndSwap(notPublishing, m.now().UnixNano())
	} else {
		m.publishing.Store(notPublishing)
	}
}

// BeginCut tells the Manager that a cut begins (package publish), which gets all transactions that
// are committed by now. The caller calls written once the cut is in the bucket.
func (m *Manager) BeginCut() (written func()) {
	number := m.cutBegun.Add(1)
	return func() { m.cutWritten.Store(number) }
}

// Published tells the Manager where the packs of the copied partitions end. NoOffset means that
// they continue only once the copy has caught up. No cut can be written until then, so such a copy
// waits for nothing.
func (m *Manager) Published(ends map[kafka.TopicPartition]kafka.Offset) { m.published.Store(&ends) }

// awaitsCut reports whether the records before an offset, which is at most the last stable offset,
// may belong to a transaction that no cut has yet. Only a full disk ends the wait, because an
// upload cannot be taken back.
func (r *turn) awaitsCut(end kafka.Offset) bool {
	if r.awaitedCut != 0 && r.m.cutWritten.Load() >= r.awaitedCut {
		r.inCut, r.awaitedCut = r.nextCut, 0
	}
	if end > r.inCut && r.awaitedCut == 0 {
		r.nextCut, r.awaitedCut, r.awaitedSince = r.stable, r.m.cutBegun.Load()+1, r.m.now()
	}
	return end > r.inCut
}

// starves reports whether the wait for a cut must end, although that may split a transaction in a
// restore. A cut needs writes of markers and of the coordinators, which a full disk refuses until
// uploads have freed it. After an outage of the bucket, each would wait for the other for ever.
func (r *turn) starves(every time.Duration) bool {
	if r.m.o.DiskFull == nil || !r.m.o.DiskFull() || r.since(r.awaitedSince) < 3*every+overdueCut {
		return false
	}
	r.m.log.Warn("the disk is full, so a segment no longer waits until its transactions are published; a restore before the next cut may split them",
		"topic", r.p.Topic(), "partition", r.id.Partition)
	return true
}

// ahead reports whether a closed segment may have the end of a transaction that other nodes have
// not published for a second region yet. If this cluster were lost now, the following cluster would
// find the transaction committed in the tier, and nowhere else.
func (r *turn) ahead(s log.Sealed) bool {
	every := r.m.o.Metadata.Image().PublishInterval(r.m.o.Config.Load().RegionPublishInterval)
	if every == 0 {
		return false
	}
	if r.copies { // compaction stays below the end of the copy, and must stay below that of the packs
		var end kafka.Offset
		if ends := r.m.published.Load(); ends != nil {
			end = (*ends)[r.id]
		}
		if end == kafka.NoOffset || end < s.End && !r.p.Closed() { // a deletion does not wait for packs
			return end != kafka.NoOffset
		}
	}
	if r.m.o.Metadata.Image().Cuts(every) {
		return r.awaitsCut(s.End) && store.HasMarkers(r.log) && (r.copies || !r.starves(every)) // a copy frees no disk
	}
	age := r.since(r.log.LastWritten(s.Segment))
	// An outage of the bucket, or of the cluster, has stopped the other nodes as well.
	began := r.m.publishing.Load()
	resumes := began == notPublishing || r.since(time.Unix(0, began)) < 2*min(every, publishRetry)+publishMargin
	if age >= 2*every+publishMargin && (!resumes || age >= unpublishedMax) {
		return false
	}
	return store.HasMarkers(r.log)
}
