package publish

import (
	"cmp"
	"math"
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
)

// progress is how far a partition's records are published: written to the bucket in packs.
type progress struct {
	id    kafka.TopicPartition
	p     Partition // nil if this node does not lead the partition any more
	epoch kafka.LeaderEpoch
	ended time.Time // when this node's leadership ended, if p is nil
	// decides is true for partitions of __transaction_state, which has the outcomes of
	// transactions.
	decides bool
	copied  bool // the topic is backed up by a copy of its log (metadata.Tier.Copy), or will be
	// compactedIn names the last round of cuts (cuts.go) that had begun when packs may last have
	// got compacted records of the partition; nil if they have none. That round's cut must leave
	// the partition out; see noteCompacted.
	compactedIn *string
	// confirmed is the time before which all committed records are published; zero if it is not
	// known.
	confirmed    time.Time
	confirmedEnd kafka.Offset // the end of these records

	state coverage.PackState
	// The records from start to end are in the tier or in packs, which earlier leaders may have
	// written.
	start, end kafka.Offset
	next       kafka.Offset // the value of end once the packs under way are written
	target     kafka.Offset // the end that the current round of publishing has to reach
	unread     bool         // the current round has not read the log up to the high watermark
	// inherited is the offset up to which earlier leaders may have committed records. A new
	// leader's high watermark starts below it.
	inherited kafka.Offset
	// lineage has the leader epochs of the log, as of the epoch and high watermark in traced.
	lineage history.Lineage
	traced  kafka.EpochOffset
	// stated is the last end that a pack of this node has given for the partition.
	stated format.PackEnd
	// packedIn is the leader epoch of the last confirmed pack with records. Epoch 0 needs none,
	// because it has no earlier leader.
	packedIn kafka.LeaderEpoch
	// backlogEnd is the end of the records that this leader has left to the copy (backlog.go);
	// 0 if it has left none, and NoOffset once it no longer waits for them.
	backlogEnd  kafka.Offset
	backlogLeft time.Time // when it left them

	// dropped is the end of a tier whose objects were removed since this leader last chose where
	// its packs begin. Earlier packs count for nothing below it: their deletion may be under way.
	dropped kafka.Offset
	lossy   kafka.LeaderEpoch // see metadata.Partition.LastLoss

	tier metadata.Tier
	seen struct { // an earlier end of the tier, and the metadata offset that had it
		end kafka.Offset
		at  metadata.Offset
	}
	saved kafka.Offset // the end of the uploaded records (the tier) according to a metadata backup
	// since is the metadata offset at which this leader chose where its packs begin. The packs
	// count as published only once a metadata backup includes that offset, and with it the tier
	// that the packs continue.
	since    metadata.Offset
	logStart kafka.Offset
	high     kafka.Offset // the high watermark
}

// known reports whether x.start and x.end are known.
func (x *progress) known() bool { return x.state == coverage.Current }

func (r *Publisher) setState(x *progress, state coverage.PackState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	x.state = state
}

// formerlyLed returns the progress of a partition that this node no longer leads, given its end e
// in a pack.
func formerlyLed(e format.PackEnd, now time.Time) *progress {
	return &progress{id: e.Partition, epoch: e.LeaderEpoch, ended: now, state: coverage.Current, start: e.Start, end: e.End, next: e.End,
		logStart: e.LogStart, high: e.HighWatermark, stated: e, lineage: e.Lineage}
}

// staleMax is the time for which a node keeps listing the end of a partition that it no longer
// leads, even if the tier has the records. The new leader continues from that end.
const staleMax = 10 * time.Minute

// Publishes reports whether the records of a topic are published.
func Publishes(c *config.Topic) bool {
	return c.RemoteStorage && !c.RemoteCopyDisabled && !c.CleanupPolicy.Compact || c.Copied
}

// decides reports whether a topic is __transaction_state. It is published too, because it shows
// which transactions are committed, and in which partitions. Only its recent records matter, so it
// has no tier.
func decides(topic string) bool { return topic == kafka.TransactionStateTopic }

// follow updates which partitions this node leads, and their offsets.
func (r *Publisher) follow(img *metadata.Image, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	led := map[kafka.TopicPartition]bool{}
	tiers := img.Tiers()
	for p := range r.o.Partitions {
		_, epoch, leads := p.Leader()
		if !leads || !Publishes(p.Config()) && !(tiers && decides(p.Topic())) {
			continue
		}
		bounds, err := p.Bounds(epoch)
		if err != nil {
			continue // another node leads the partition
		}
		id := p.ID()
		x := r.mu.partitions[id]
		if x == nil {
			x = &progress{id: id}
			r.mu.partitions[id] = x
		}
		x.decides, x.copied = decides(p.Topic()), p.Config().Copied
		tier := img.PublishedTier(id)
		// Progress stays valid in the next epoch of the same leader. It is lost if the tier has
		// shrunk: the tier was deleted then, and the packs' records with it. It is also lost if the
		// next records to publish have left the disk, as after a short retention.
		if x.p == nil || epoch != x.epoch && epoch != x.epoch+1 || x.tier.Drops(tier) || x.end < bounds.LocalStart {
			x.state = coverage.Unknown
		}
		if x.tier.Drops(tier) || epoch-x.epoch >= metadata.PromotedEpochs {
			x.confirmed, x.stated = time.Time{}, format.PackEnd{}
		}
		if epoch != x.epoch {
			x.backlogEnd = 0
			x.lineage = nil
		}
		x.p, x.epoch, x.logStart, x.high = p, epoch, bounds.LogStart, bounds.HighWatermark
		r.setTier(x, img, tier)
		led[id] = true
	}
	for id, x := range r.mu.partitions {
		x.next = x.end // the last pack may not have been written
		if led[id] {
			continue
		}
		if !x.known() && x.stated.End > 0 { // the next leader and a restore find the packs only by this end
			*x = *formerlyLed(x.stated, now)
		} else if x.p != nil {
			x.p, x.ended = nil, now
		}
		r.setTier(x, img, img.PublishedTier(id))
		if !x.known() || !publishes(img, id) || covered(img, id, x.end) && now.Sub(x.ended) > staleMax {
			delete(r.mu.partitions, id)
		}
	}
}

// trace reads the lineages that may have changed. A linked topic's grows within a leader epoch.
func (r *Publisher) trace(img *metadata.Image) {
	r.mu.Lock()
	changed := r.sortedLocked(func(x *progress) bool {
		return img.Has(compat.Lineages) && x.p != nil && x.traced != kafka.EpochOffset{Epoch: x.epoch, Offset: x.high}
	})
	r.mu.Unlock()
	for _, x := range changed {
		l, err := x.p.Log()
		if err != nil { // nothing is published then, and the next round tries again
			continue
		}
		lineage := l.EpochsIn(0, math.MaxInt64)
		if _, err := x.p.Bounds(x.epoch); err != nil { // the log may have followed another leader since
			continue
		}
		r.mu.Lock()
		x.lineage = lineage
		x.traced = kafka.EpochOffset{Epoch: x.epoch, Offset: x.high}
		r.mu.Unlock()
	}
}

// recentLineage returns the lineage of the records that the tier lacks.
func (x *progress) recentLineage() history.Lineage {
	return history.Since(x.lineage, min(x.tier.End, x.high))
}

// setTier stores the partition's current uploaded range (tier), and advances x.saved once a
// metadata backup includes an earlier end of that range.
func (r *Publisher) setTier(x *progress, img *metadata.Image, tier metadata.Tier) {
	if x.tier.Drops(tier) {
		x.dropped = x.tier.End
		x.start = max(x.start, min(x.dropped, x.end))
		x.saved, x.seen.at = 0, 0
	}
	x.tier = tier
	if p := img.Partition(x.id); p != nil {
		x.lossy = p.LastLoss()
	}
	if x.seen.at > 0 && r.o.Backups.Deletable() >= x.seen.at {
		x.saved, x.seen.at = x.seen.end, 0
	}
	if x.seen.at == 0 {
		x.seen.end, x.seen.at = tier.End, img.Offset()
	}
}

// publishes reports whether packs may have records of a partition.
func publishes(img *metadata.Image, id kafka.TopicPartition) bool {
	topic := img.TopicByID(id.Topic)
	return tiered(img, id) || topic != nil && decides(topic.Name) && img.Tiers()
}

func tiered(img *metadata.Image, id kafka.TopicPartition) bool {
	topic := img.TopicByID(id.Topic)
	return topic != nil && (topic.Tiered() || img.Copies(topic)) && topic.Partitions.At(id.Partition) != nil
}

// uploads reports whether the partition's segments are still uploaded to the bucket.
func uploads(img *metadata.Image, id kafka.TopicPartition) bool {
	return tiered(img, id) && img.Uploads(img.TopicByID(id.Topic))
}

// completed returns the tiered partitions that the current round of publishing has published up to
// their high watermark. img is the image from the start of the round; partitions led in an older
// epoch than img's are left out.
func (r *Publisher) completed(img *metadata.Image) (all []kafka.TopicPartition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, x := range r.sortedLocked(func(x *progress) bool { return x.p != nil && x.known() && !x.unread && x.high >= x.inherited }) {
		if uploads(img, x.id) && x.epoch >= img.Partition(x.id).LeaderEpoch {
			all = append(all, x.id)
		}
	}
	return all
}

// sortedLocked returns the partitions that satisfy a condition.
func (r *Publisher) sortedLocked(keep func(*progress) bool) []*progress {
	var all []*progress
	for _, x := range r.mu.partitions {
		if keep(x) {
			all = append(all, x)
		}
	}
	slices.SortFunc(all, func(a, b *progress) int { return a.id.Compare(b.id) })
	return all
}

// packEnd returns the partition's entry for Pack.Ends.
func (x *progress) packEnd(end kafka.Offset) format.PackEnd {
	start := max(x.start, min(x.saved, end)) // packs with older records may be deleted
	high := max(x.high, end, x.inherited)
	if x.p == nil { // the next leader may have committed more
		high = max(high, end+1)
	}
	return format.PackEnd{Partition: x.id, LeaderEpoch: x.epoch, LogStart: x.logStart,
		Start: start, End: end, HighWatermark: high, Lineage: history.Since(x.lineage, min(start, x.end))}
}

// byTime orders packs by time.
func byTime(a, b format.PackObject) int { return cmp.Compare(a.Time, b.Time) }
