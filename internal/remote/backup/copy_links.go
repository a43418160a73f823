package backup

import (
	"context"

	"chronik/internal/cluster/metadata"
)

// links copies the links to other Kafka clusters. Their topics thus stay closed to producers, and
// the links resume once this cluster is promoted. Backups do not include the credentials of links.
func (c *copier) links(ctx context.Context) error {
	img := c.store.Image()
	inherit := func(name string, state *metadata.InheritLink) error {
		return c.result.fail("link "+name, c.store.ChangeLink(ctx, metadata.ChangeLink{Link: name, Reason: c.reason(), Inherit: state}, false))
	}
	if img.Follows() == "" {
		return nil
	}
	for l := range img.Links() {
		if c.follows && !img.Restores() && c.from.img.Link(l.Name) == nil {
			if err := inherit(l.Name, &metadata.InheritLink{}); err != nil {
				return err
			}
		}
	}
	for l := range c.from.img.Links() {
		if own := img.Link(l.Name); own != nil && img.Restores() && own.ClusterID != l.ClusterID {
			c.result.Failed = append(c.result.Failed, "link "+l.Name+": this cluster has another link of that name")
			continue
		}
		state := &metadata.InheritLink{Link: new(*l)}
		state.Link.OwnProducerIDs = max(1, l.OwnProducerIDs) // this cluster has allocated IDs of its own
		for there, linked := range c.from.img.LinkedTopics(l.Name) {
			if here := img.Topic(there.Name); here != nil && c.isCopy(img, here, there) {
				t := metadata.InheritedTopic{Topic: *linked}
				t.Topic.ID = here.ID
				for p := range there.Partitions.All() {
					t.Partitions = append(t.Partitions, c.from.img.LinkedPartition(there.TopicPartition(p.Index)))
				}
				state.Topics = append(state.Topics, t)
			}
		}
		if err := inherit(l.Name, state); err != nil {
			return err
		}
	}
	return nil
}

// isCopy reports whether the topic here was created from the backup. A cluster that is being
// restored may already have had a topic of that name.
func (c *copier) isCopy(img *metadata.Image, here, there *metadata.Topic) bool {
	created := here.Partitions.At(0).Creation()
	return here.ID == there.ID || !img.Restores() || created != nil && created.Reason == c.reason()
}
