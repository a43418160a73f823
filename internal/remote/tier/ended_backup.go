package tier

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// When a backup is turned off, each partition's copy and the packs that continue it are kept like a
// log from before an election (cut_off.go). The leader does that before it empties the copy. It
// takes only the bucket, so the controller's node does it for a partition without a leader, whose
// backup may be its last copy.

// keepEnded adds a partition in a leader epoch to the ended backups that lack it.
func (m *Manager) keepEnded(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) error {
	for {
		img := m.o.Metadata.Image()
		entry := img.EndingBackup(id)
		if entry == nil {
			return nil
		}
		k := &cutOff{m: m, id: id, epoch: epoch, copies: true, ended: entry.ID, election: endedBefore(img, id)}
		err := k.find(ctx)
		if err == nil {
			err = k.save(ctx)
		}
		if err != nil {
			return fmt.Errorf("keep the backup that was turned off: %w", err)
		}
	}
}

// endedBefore returns the leader epoch before which a partition's ending backup was written. If the
// copy still has records that an election has cut off, later packs do not continue it.
func endedBefore(img *metadata.Image, id kafka.TopicPartition) kafka.LeaderEpoch {
	p, tier := img.Partition(id), img.TierOf(id)
	next := img.EndingBackup(id).Partitions.At(id.Partition).LeaderEpoch + 1
	if !tier.Empty() && tier.LeaderEpoch < p.LastLoss() && p.LostFrom() < tier.End {
		return min(next, p.LastLoss())
	}
	return next
}

// keepLeaderless adds the partitions without a leader to an ended backup.
func (m *Manager) keepLeaderless(ctx context.Context, d metadata.DroppedTier) error {
	img := m.o.Metadata.Image()
	for _, id := range img.Unkept(d) {
		p := img.Partition(id)
		if p.Leader != kafka.NoLeader {
			continue
		}
		if err := m.fenced(); err != nil {
			return err
		}
		err := m.keepEnded(ctx, id, p.LeaderEpoch)
		elected := errors.Is(err, errNotLeader) || errors.Is(err, kafka.ErrFencedLeaderEpoch)
		if err != nil && !elected {
			return err
		}
	}
	return nil
}

// isVoid reports whether an ended backup has turned out to have no records.
func isVoid(img *metadata.Image, d metadata.DroppedTier) bool {
	if !d.IsEndedBackup() || len(img.Unkept(d)) > 0 {
		return false
	}
	hasRecords := func(p *metadata.Partition) bool { return d.Restorable.HasRecordsOf(p.Index) }
	return !slices.ContainsFunc(slices.Collect(d.Restorable.Partitions.All()), hasRecords)
}

// AwaitEndedBackup returns once the ended backup with an ID has all its partitions.
func (m *Manager) AwaitEndedBackup(ctx context.Context, id kafka.TopicID) error {
	for {
		if err := m.keepLeaderless(ctx, m.o.Metadata.Image().Dropped(id)); err != nil {
			return err
		}
		img := m.o.Metadata.Image()
		unkept := img.Unkept(img.Dropped(id))
		if len(unkept) == 0 {
			return nil
		}
		if !clock.Sleep(ctx, m.o.Clock, flushPoll) {
			return kafka.ErrRequestTimedOut.With("the backup of %s/%d was turned off, and its leader is still "+
				"putting it aside; try again", img.Dropped(id).Name, unkept[0].Partition)
		}
	}
}

// saveSettings returns once a backup of the metadata has the settings that turn the backup of a
// topic on or off.
func (m *Manager) saveSettings(ctx context.Context, id kafka.TopicID) error {
	img := m.o.Metadata.Image()
	topic := img.TopicByID(id)
	if topic == nil {
		return nil
	}
	defaults := img.ConfigChangedAt(metadata.Resource{Type: metadata.BrokerResource})
	return m.o.Backups.SaveUpTo(ctx, max(topic.ConfigOffset, defaults))
}
