package group

import (
	"context"
	"fmt"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
)

// recordsMax is max.message.bytes of __consumer_offsets, unless message.max.bytes is larger. The
// records of a group grow with its members and their partitions: the limit is enough for an
// assignment of 400,000 partitions. Ordinary batches are smaller (coordinator.BatchBytesMax).
const recordsMax = 16 << 20

// maxMessageBytes is the topic key that limits the size of records.
const maxMessageBytes = "max.message.bytes"

// allowLargeRecords sets max.message.bytes of __consumer_offsets if an older release created the
// topic without that key. Older releases respect the key as well.
func (s *Service) allowLargeRecords(ctx context.Context) {
	img := s.opts.Store.Image()
	topic := img.Topic(kafka.OffsetsTopic)
	if topic == nil || s.bounds().batch >= recordsMax {
		return
	}
	if set := topic.Config[maxMessageBytes]; set != "" && set != fmt.Sprint(1<<20+12) { // older releases set this value if message.max.bytes was smaller
		return
	}
	value := fmt.Sprint(recordsMax)
	err := s.opts.Store.SetConfig(ctx, metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.TopicResource, Name: kafka.OffsetsTopic}, Values: map[string]*string{maxMessageBytes: &value},
		Base: img.Offset(), Reason: "allow large groups",
	}, false)
	if err != nil {
		s.opts.Logger.Debug("cannot set max.message.bytes of __consumer_offsets; the next coordinator will", "error", err)
	}
}

// recordOverhead is the size of a batch apart from its only record.
const recordOverhead = 256

// bounds are the size limits of __consumer_offsets, for one version of the configuration.
type bounds struct {
	config *config.Config
	topic  *metadata.Topic
	record int // maximum bytes of a record
	batch  int // maximum bytes of a batch
}

func (s *Service) bounds() *bounds {
	c, topic := s.opts.Config.Load(), s.opts.Store.Image().Topic(kafka.OffsetsTopic)
	if b := s.cachedBounds.Load(); b != nil && b.config == c && b.topic == topic {
		return b
	}
	resolved := c.Topic
	if topic != nil {
		resolved, _ = c.ResolveTopic(topic.Config) // unknown keys were logged
	}
	// An append must fit in a segment, and may have a batch of other operations before the large
	// record.
	largest := int(min(resolved.MaxMessageBytes, resolved.SegmentBytes-coordinator.BatchBytesMax))
	b := &bounds{config: c, topic: topic, record: largest - recordOverhead, batch: largest}
	s.cachedBounds.Store(b)
	return b
}
