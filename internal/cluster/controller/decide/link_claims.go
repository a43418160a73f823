package decide

import (
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// claim replaces the link's claims. It ignores topics that are gone or linked.
func (c *linkChange) claim(ids []kafka.TopicID) error {
	if c.Image.Level() < metadata.TakeoverLevel {
		return kafka.ErrUnsupportedVersion.With("a link takes over empty topics from cluster level %d on", metadata.TakeoverLevel)
	}
	var claimed []string
	for _, id := range ids {
		if topic := c.Image.TopicByID(id); topic != nil && !topic.Internal && c.Image.LinkedTopic(id) == nil && c.link.Selects(topic.Name) {
			claimed = append(claimed, id.String())
		}
	}
	slices.Sort(claimed)
	if next := withClaims(*c.link, claimed); next.Options[metadata.LinkClaimsOption] != c.link.Options[metadata.LinkClaimsOption] {
		c.putLink(next)
		c.changeClaims(next)
	}
	return nil
}

func withClaims(l metadata.Link, ids []string) *metadata.Link {
	options := map[string]string{}
	maps.Copy(options, l.Options)
	if delete(options, metadata.LinkClaimsOption); ids != nil {
		options[metadata.LinkClaimsOption] = strings.Join(ids, " ")
	}
	l.Options = options
	return &l
}

// changeClaims begins new leader epochs in the topics whose claim differs between the current link
// and next.
func (c *linkChange) changeClaims(next *metadata.Link) {
	for topic := range c.Image.Topics() {
		if c.link.Claims(topic.ID) == next.Claims(topic.ID) {
			continue
		}
		for p := range topic.Partitions.All() {
			c.raiseEpoch(topic.TopicPartition(p.Index), p.LeaderEpoch+1, c.reason())
		}
	}
}

// deleteEmpty deletes a topic that a linked one replaces, and returns its replication factor. The
// rest of the command sees the image without the topic.
func (c *linkChange) deleteEmpty(name string, e *metadata.EmptyTopic) (replicas int16, err error) {
	topic := c.Image.Topic(name)
	if topic == nil || topic.ID != e.ID || !c.link.Claims(e.ID) || topic.Epochs() != e.Epochs {
		return 0, kafka.ErrInvalidUpdateVersion.With("topic %s has changed since it was found empty", name)
	}
	c.records = []*pb.Record{topicDeleted(e.ID, "empty, and taken over by link "+c.link.Name)}
	c.Image, _ = c.Image.Apply(c.Image.Offset()+1, &pb.Entry{Records: c.records})
	return int16(topic.Partitions.At(0).ReplicationFactor()), nil
}
