package standby

import (
	"context"
	"errors"
	"fmt"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// restart lets partitions continue at the end of the tier if no pack has their next records. To do
// so, a partition begins a new leader epoch.
func (r *reader) restart(ctx context.Context, img *metadata.Image, all map[kafka.TopicPartition]*led) error {
	now := r.s.o.Clock.Now()
	for id, p := range all {
		if !p.behind() {
			p.found = false // the found records have been appended
		}
		p.ahead = img.TierOf(id).End > p.LogEnd() && r.usable(p)
		if p.ahead && img.TierOf(id).Copy { // see load.go
			continue
		}
		_, holds := r.held[id]
		if !p.ahead || !r.final && p.claim.End > 0 && (holds || !p.behind()) { // packs continue where the last ones ended
			delete(r.waiting, id)
			if p.behind() && p.waits == "" && !holds && r.usable(p) {
				p.waits = "the next records are not in the bucket yet"
			}
			continue
		}
		if since, ok := r.waiting[id]; p.found && (!ok || now.Sub(since) < restartAfter) {
			if !ok {
				r.waiting[id] = now
			}
			p.waits = "a pack with the next records is missing; it may still arrive"
			continue
		}
		delete(r.waiting, id)
		err := r.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{Topic: id.Topic, Reason: "continue at the end of the tier",
			Partitions: []metadata.MirrorPartition{{Index: id.Partition, LeaderEpoch: p.epoch + 1}}})
		if err != nil && !errors.Is(err, kafka.ErrUnknownTopicID) {
			return err
		}
	}
	for id, p := range all { // DeleteRecords and retention, for records that are not in the tier
		start := p.claim.LogStart
		if tier := img.TierOf(id); tier.Copy {
			start = max(start, tier.Start)
		}
		// Delete no further than the tier's end. No upload could continue a tier that is followed
		// by a gap.
		if t := p.Tier(); !t.Empty() {
			start = min(start, t.End)
		}
		if start > p.LocalStart() && r.usable(p) {
			if err := p.feed().Delete(ctx, start); err != nil && !errors.Is(err, kafka.ErrNotLeaderOrFollower) {
				return fmt.Errorf("delete records of %s: %w", id, err)
			}
		}
	}
	return nil
}
