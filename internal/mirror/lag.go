package mirror

import (
	"fmt"
	"math"
	"slices"
	"time"

	"chronik/internal/archive"
	"chronik/internal/kafka"
	"chronik/internal/metadata"
)

// gapAfter is how long the packs and the metadata may name different partitions before that is an error. They do so for an interval after each new topic.
const gapAfter = time.Minute

// noteApplied updates the times up to which this node has everything that the followed cluster has acknowledged. The error says why they have not advanced for long.
func (r *reader) noteApplied(img *metadata.Image, newest map[kafka.BrokerID]*archive.Pack, all map[kafka.TopicPartition]*led) error {
	if newest == nil { // the packs could not be read
		return nil
	}
	for node := range r.applied {
		if newest[node] == nil {
			delete(r.applied, node)
		}
	}
	until, gap := r.publishedUntil(img)
	for node, pack := range newest {
		lacks := slices.ContainsFunc(pack.Ends, func(e archive.PackEnd) bool {
			p := all[e.Partition]
			_, holds := r.held[e.Partition]
			return p != nil && p.claim.LeaderEpoch == e.LeaderEpoch && p.LogEnd() < e.End && !holds
		})
		at := r.applied[node] // 0 if nothing is known to be complete
		if !lacks {
			at = max(at, min(until, r.decided.complete(pack.Written)))
		}
		r.applied[node] = at
	}
	switch now := r.s.o.Clock.Now(); {
	case gap == nil || len(newest) == 0 || r.final:
		r.gapped = time.Time{}
	case r.gapped.IsZero():
		r.gapped = now
	case now.Sub(r.gapped) >= gapAfter:
		return gap
	}
	return nil
}

// publishedUntil returns the time before which a promotion would lose nothing, whichever node has led each partition. It is 0 if the packs lack a partition, or
// have one that a promotion would not create.
func (r *reader) publishedUntil(img *metadata.Image) (millis int64, gap error) {
	millis = math.MaxInt64
	for id, until := range r.decided.until {
		switch {
		case id.Topic == r.states:
		case img.Partition(id) == nil:
			return 0, fmt.Errorf("the other cluster publishes partition %s, which is not in its backups or was not copied; check the log of its controller", id)
		case img.TopicByID(id.Topic).Uploads():
			millis = min(millis, until)
		}
	}
	for topic := range img.Topics() {
		if !img.Mirrors(topic) || !topic.Uploads() {
			continue
		}
		for p := range topic.Partitions.All() {
			if _, ok := r.decided.until[topic.TopicPartition(p.Index)]; !ok {
				return 0, fmt.Errorf("the other cluster does not publish %s/%d; check there that it has a leader which can write to the bucket", topic.Name, p.Index)
			}
		}
	}
	return millis, nil
}
