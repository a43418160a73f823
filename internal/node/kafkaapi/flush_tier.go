package kafkaapi

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

// FlushKey is a topic key that triggers an upload and is not stored. IncrementalAlterConfigs with
// the value true closes the active segments of the topic's partitions, and returns once they are in
// the bucket. A flush thus needs the same permission as a configuration change, and every Kafka
// client can request one.
const FlushKey = "remote.log.flush"

// flushes reports whether the change is a request to flush.
func (c *configChange) flushes() bool {
	return c.key.kind == kmsg.ConfigResourceTypeTopic && !c.replace && c.changes(FlushKey)
}

func (c *configChange) flush(ctx context.Context) error {
	o := c.operations[0]
	if len(c.operations) > 1 || o.op != kmsg.IncrementalAlterConfigOpSet || o.value == nil || !strings.EqualFold(*o.value, "true") {
		return kafka.ErrInvalidRequest.With("%s uploads the topic's records and stores nothing: it must be the only key, with the value true", FlushKey)
	}
	topic := c.h.Store.Image().Topic(c.key.name)
	switch {
	case topic == nil:
		return kafka.ErrUnknownTopicOrPartition.With("unknown topic %q", c.key.name)
	case c.h.FlushTier == nil:
		return kafka.ErrInvalidRequest.With("this node has no bucket: set its key bucket")
	case c.validateOnly:
		return nil
	}
	return c.h.FlushTier(ctx, topic)
}
