package table

import (
	"cmp"
	"context"
	"maps"

	"chronik/internal/base/kafka"
)

// After the undo of its deletion, a topic has a new ID and continues its table. The table usually
// ends at or before the restored records. But suppose that an undo has restored 1,000 records, 100
// more have reached the table, and the user then purges that topic by its ID and repeats the undo.
// The new topic will have other records at 1,000 to 1,099, possibly in the same leader epoch. So a
// topic that takes over a table first removes the rows beyond the records that it was restored
// with, like lost ones.

// writerProperty is the ID of the topic that has taken over the table, in hexadecimal. It is absent
// before the first undo.
const writerProperty = "chronik.topic.id"

// takeOver makes the loaded table this topic's, if it is still that of an earlier incarnation.
func (c *coordinator) takeOver(ctx context.Context) error {
	if c.first == c.topic || c.table.Meta.Properties[writerProperty] == c.topic.Hex() {
		return nil
	}
	// A node with old metadata must not take the table back from a later incarnation.
	err := c.s.o.Barrier(ctx)
	topic := c.s.o.Metadata.Image().TopicByID(c.topic)
	if err != nil || topic == nil {
		return cmp.Or[error](err, kafka.ErrUnknownTopicID)
	}
	beyond := map[int32]kafka.Offset{}
	for p, next := range c.next {
		if end := topic.SharedEnd(p); next > end {
			beyond[p] = end
		}
	}
	c.epochs = epochs{}
	if len(beyond) > 0 {
		if err := c.remove(ctx, beyond); err != nil {
			return err
		}
	}
	properties := map[string]string{writerProperty: c.topic.Hex(),
		offsetsProperty: encodeOffsets(c.next), epochsProperty: ""}
	if c.table.Version == 0 { // the first commit stores them
		maps.Copy(c.table.Meta.Properties, properties)
		return nil
	}
	t, err := c.table.Amend(ctx, properties, c.commitTime())
	if err != nil {
		return err
	}
	return c.use(ctx, t)
}
