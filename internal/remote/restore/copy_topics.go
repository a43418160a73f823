package restore

import (
	"context"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// This file updates the topics that a standby has already created.

// deleteTopics deletes topics that the followed cluster no longer has. Topics without records in
// the bucket are only placeholders for later records, and have different IDs in the two clusters.
func (c *copier) deleteTopics(ctx context.Context) error {
	for topic := range c.store.Image().Topics() {
		if topic.Internal {
			continue
		}
		there := c.from.img.Topic(topic.Name)
		// If the followed cluster's built-in registry has taken over _schemas, that topic is
		// internal there. Delete it here too, since this cluster's registry then needs its own.
		if there != nil && !there.Internal && c.continues(topic, there) {
			continue
		}
		if err := c.result.fail("topic "+topic.Name, c.store.DeleteTopic(ctx, topic.ID)); err != nil {
			return err
		}
	}
	return nil
}

// continues reports whether a topic here stands for the followed cluster's topic of the same name.
func (c *copier) continues(here, there *metadata.Topic) bool {
	if here.ID == there.ID || c.from.img.HasTier(there) {
		return here.ID == there.ID
	}
	// A restore gives a topic without a backup a new ID, but nobody has deleted its records.
	return !c.store.Image().HasTier(here) || there.ID == emptyCopyID(c.from.img, here)
}

// changeTopic makes a topic match the same topic in the followed cluster.
func (c *copier) changeTopic(ctx context.Context, here, there *metadata.Topic) error {
	if here.ID != there.ID && c.from.img.HasTier(there) {
		return nil // the old topic could not be deleted
	}
	if n := there.Partitions.Len(); n > here.Partitions.Len() {
		err := c.store.CreatePartitions(ctx, metadata.CreatePartitions{Topic: there.Name, Count: int32(n), Reason: c.reason()}, false)
		if err := c.result.fail("partitions of "+there.Name, err); err != nil {
			return err
		}
		if here = c.store.Image().TopicByID(here.ID); here == nil {
			return nil
		}
	}
	if err := c.setConfig(ctx, metadata.Resource{Type: metadata.TopicResource, Name: there.Name}, there.Name, there.Config); err != nil {
		return err
	}
	if here.ID != there.ID {
		return nil
	}
	change := metadata.MirrorPartitions{Topic: here.ID, Reason: c.reason()}
	for p := range there.Partitions.All() {
		own := here.Partitions.At(p.Index)
		if own == nil {
			continue
		}
		m := metadata.MirrorPartition{Index: p.Index}
		tier := p.Tier
		// A rollback may have undone the first upload. Even an emptied tier must go then, because
		// its start would delete the new records.
		if _, end := own.Tier.Range(); tier == nil && end > 0 && c.follows {
			tier = &metadata.Tier{Copy: own.Tier.Copy}
		}
		if earlier, held := c.held[here.TopicPartition(p.Index)]; held {
			tier = earlier
		}
		if tier != nil && !tier.Equal(own.Tier) {
			m.Tier = tier
		}
		if own.LeaderEpoch < p.LeaderEpoch+metadata.PromotedEpochs/2 {
			m.LeaderEpoch = p.LeaderEpoch + metadata.PromotedEpochs
		}
		if m.Tier != nil || m.LeaderEpoch > 0 {
			change.Partitions = append(change.Partitions, m)
		}
	}
	if len(change.Partitions) == 0 {
		return nil
	}
	return c.result.fail("partitions of "+there.Name, c.store.MirrorPartitions(ctx, change))
}

// restorableTopics copies the list of deleted topics that can still be restored.
func (c *copier) restorableTopics(ctx context.Context) error {
	var changes []metadata.KeepTopic
	img := c.store.Image()
	missing := func(fork *metadata.Topic) bool {
		return c.from.img.TopicByID(fork.ID) != nil && img.TopicByID(fork.ID) == nil
	}
	for d := range c.from.img.DroppedTiers() {
		d, own := c.sieve().Dropped(d), img.Dropped(d.Topic)
		lacks := d.Restorable != nil && (own.Restorable == nil || d.Updates(own))
		if lacks && !slices.ContainsFunc(c.from.img.ForksOf(d.Topic), missing) {
			if img.TopicByID(d.Topic) != nil { // the topic was copied from an earlier backup
				if err := c.result.fail("topic "+d.Name, c.store.DeleteTopic(ctx, d.Topic)); err != nil {
					return err
				}
			}
			d, err := c.withReplicas(img, d)
			if err != nil {
				return err
			}
			changes = append(changes, metadata.KeepTopic{ID: d.Topic, Deleted: &d})
		}
	}
	for d := range img.DroppedTiers() {
		if d.Restorable != nil && c.from.img.Dropped(d.Topic).Restorable == nil {
			changes = append(changes, metadata.KeepTopic{ID: d.Topic, Release: true})
		}
	}
	for _, change := range changes {
		if err := c.result.fail("deleted topic "+change.ID.String(), c.store.KeepTopic(ctx, change)); err != nil {
			return err
		}
	}
	return nil
}

// withReplicas raises the replication factor of a deleted topic like that of the others. An undo
// takes it from the first partition.
func (c *copier) withReplicas(img *metadata.Image, d metadata.DroppedTier) (metadata.DroppedTier, error) {
	m := metadata.DroppedMessage(d)
	first := m.Partitions[0]
	for range c.from.replicas(d.Restorable, target{img: img, static: c.static}) - len(first.Replicas) {
		first.Replicas = append(first.Replicas, int32(kafka.NoLeader)) // only their number counts
	}
	return metadata.DroppedOf(m)
}

// droppedTiers takes over the removal of deleted topics' objects, where the other cluster has not
// finished it. Only the deletion of a topic starts such a removal, so droppedTiers creates and
// deletes a topic with the same ID. That is safe: this cluster does not write to the bucket while
// it follows another one or is being restored.
func (c *copier) droppedTiers(ctx context.Context) error {
	if err := c.restorableTopics(ctx); err != nil {
		return err
	}
	for d := range c.from.img.DroppedTiers() {
		missing := func(fork *metadata.Topic) bool { return c.store.Image().TopicOrRestorable(fork.ID) == nil }
		// Skip a topic if a topic that was forked from it is missing here: the removal could delete
		// objects that the fork still uses.
		if d.Restorable != nil || c.store.Image().HasDroppedTier(d.Topic) || slices.ContainsFunc(c.from.img.ForksOf(d.Topic), missing) {
			continue
		}
		var err error
		if c.store.Image().TopicByID(d.Topic) == nil {
			err = c.store.CreateTopics(ctx, []metadata.CreateTopic{{Name: "deleted-" + d.Topic.Hex(), ID: d.Topic, Partitions: 1, ReplicationFactor: 1,
				Config: map[string]string{metadata.RemoteStorageKey: "true"}, Reason: c.reason()}}, false)[0].Err
		}
		if err == nil {
			err = c.store.DeleteTopic(ctx, d.Topic)
		}
		if err := c.result.fail("removal of the objects of the deleted topic "+d.Name, err); err != nil {
			return err
		}
	}
	return nil
}
