package standby

import (
	"fmt"
	"math"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// gap is a partition that appears only in the packs, or only in the metadata. A promotion would
// lose its records.
type gap struct {
	text  string // empty if there is none
	since time.Time
}

// gapAfter is how long a gap must last before it is reported. Every new topic causes a short one.
const gapAfter = time.Minute

// noteApplied updates the times up to which this node has everything that the followed cluster has
// acknowledged.
func (r *reader) noteApplied(img *metadata.Image, newest map[kafka.BrokerID]*format.Pack, all map[kafka.TopicPartition]*led) {
	if newest == nil { // the packs could not be read
		return
	}
	until, found := r.publishedUntil(img), ""
	if len(newest) > 0 {
		found = r.findGap(img, newest)
	}
	if found == "" || r.gap.text == "" {
		r.gap.since = r.s.o.Clock.Now()
	}
	r.gap.text = found
	before := r.applied
	r.applied = map[kafka.BrokerID]int64{}
	for node, pack := range newest {
		if pack.Written < r.own.Saved && !slices.ContainsFunc(pack.Ends, func(e format.PackEnd) bool { return r.published(img, e.Partition) }) {
			continue // the node's topics were deleted, or stay in the other cluster
		}
		lacks := slices.ContainsFunc(pack.Ends, func(e format.PackEnd) bool {
			p := all[e.Partition]
			_, holds := r.held[e.Partition]
			return p != nil && p.claim.LeaderEpoch == e.LeaderEpoch && (p.LogEnd() < e.End && !holds || !r.usable(p))
		})
		r.applied[node] = before[node] // 0 if nothing is known to be complete
		if !lacks && found == "" {
			r.applied[node] = max(before[node], min(until, r.decided.complete(pack.Written)))
		}
	}
}

func (r *reader) knows(img *metadata.Image, id kafka.TopicPartition) bool {
	return id.Topic == r.own.Transactions || img.Partition(id) != nil
}

// published reports whether the followed cluster publishes the records of a partition.
func (r *reader) published(img *metadata.Image, id kafka.TopicPartition) bool {
	return id.Topic == r.own.Transactions || img.Partition(id) != nil && img.Uploads(img.TopicByID(id.Topic))
}

// publishedUntil returns the time before which all partitions in the packs are fully published,
// across changes of their leaders.
func (r *reader) publishedUntil(img *metadata.Image) int64 {
	millis := int64(math.MaxInt64)
	for id, until := range r.decided.until {
		if topic := img.TopicByID(id.Topic); topic != nil && img.Uploads(topic) {
			millis = min(millis, until)
		}
	}
	return millis
}

// findGap describes a gap; "" if there is none.
func (r *reader) findGap(img *metadata.Image, newest map[kafka.BrokerID]*format.Pack) string {
	for _, pack := range newest {
		for _, e := range pack.Ends {
			if pack.Written >= r.own.Saved && !r.knows(img, e.Partition) {
				return fmt.Sprintf("the other cluster publishes partition %s, "+
					"which is not in its backups or was not copied; check the log of its controller", e.Partition)
			}
		}
	}
	for topic := range img.Topics() {
		if !img.Mirrors(topic) || !img.Uploads(topic) {
			continue
		}
		for p := range topic.Partitions.All() {
			if _, ok := r.decided.until[topic.TopicPartition(p.Index)]; !ok {
				return fmt.Sprintf("the other cluster does not publish %s/%d; "+
					"check there that it has a leader which can write to the bucket, and region.publish.interval.ms",
					topic.Name, p.Index)
			}
		}
	}
	return ""
}
