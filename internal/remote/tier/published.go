package tier

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
	"chronik/internal/storage/store"
)

const (
	// publishMargin is added to the time that all nodes need to publish a commit. It allows for the
	// bucket's latency and for clock skew.
	publishMargin = 2 * time.Second
	// publishRetry is the longest pause of a publisher after a failure.
	publishRetry = 10 * time.Second
	// unpublishedMax is the longest time that a segment's upload waits for a failing publisher. The
	// disks fill meanwhile.
	unpublishedMax = 10 * time.Minute

	// A cut is overdue after three publish intervals plus overdueCut, which is longer than a
	// failover.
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

// BeginCut tells the Manager that a cut begins (package publish), which will contain all
// transactions committed so far. The caller calls written once the cut is in the bucket.
func (m *Manager) BeginCut() (written func()) {
	number := m.cutBegun.Add(1)
	return func() { m.cutWritten.Store(number) }
}

// Published tells the Manager where the packs of each copied partition end. NoOffset means that the
// packs and the cuts wait for the partition's first copy, which must not wait for them in return.
func (m *Manager) Published(ends map[kafka.TopicPartition]kafka.Offset) { m.published.Store(&ends) }

// awaitsCut reports whether the records below end may belong to a transaction that is in no cut
// yet. end is at most the last stable offset. Only a full disk ends the wait (see starves), because
// an upload cannot be undone.
func (r *pass) awaitsCut(end kafka.Offset) bool {
	if r.awaitedCut != 0 && r.m.cutWritten.Load() >= r.awaitedCut {
		r.inCut, r.awaitedCut = r.nextCut, 0
	}
	if end > r.inCut && r.awaitedCut == 0 {
		r.nextCut, r.awaitedCut, r.awaitedSince = r.stable, r.m.cutBegun.Load()+1, r.m.now()
	}
	return end > r.inCut
}

// starves reports whether to stop waiting for a cut, although a restore may then split a
// transaction. A cut needs writes of markers and coordinator records, which a full disk refuses
// until uploads have freed space. After an outage of the bucket, uploads and cuts would otherwise
// wait for each other forever.
func (r *pass) starves(every time.Duration) bool {
	if r.m.o.DiskFull == nil || !r.m.o.DiskFull() || r.since(r.awaitedSince) < 3*every+overdueCut {
		return false
	}
	r.m.log.Warn("the disk is full, so a segment no longer waits until its transactions are published; a restore before the next cut may split them",
		"topic", r.p.Topic(), "partition", r.id.Partition)
	return true
}

// ahead reports whether a closed segment must wait, because it may have the commit marker of a
// transaction that other nodes have not published yet.
//
// Suppose that a transaction writes to partitions A and B, A's segment is uploaded with the marker,
// and the cluster is lost before B's leader publishes. A standby cannot change uploaded objects, so
// it would see the transaction committed in A and missing in B.
func (r *pass) ahead(s log.Sealed) bool {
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
		return r.awaitsCut(s.End) && store.HasMarkers(r.log) && (r.copies || !r.starves(every)) // uploading a copy frees no disk space
	}
	age := r.since(r.log.LastWritten(s.Segment))
	// After an outage of the bucket or the cluster, the other nodes need time to catch up too.
	began := r.m.publishing.Load()
	resumes := began == notPublishing || r.since(time.Unix(0, began)) < 2*min(every, publishRetry)+publishMargin
	if age >= 2*every+publishMargin && (!resumes || age >= unpublishedMax) {
		return false
	}
	return store.HasMarkers(r.log)
}
