package replica

import (
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// prepare checks a client's batches against the topic's configuration and converts them to the
// stored form (timestamps, compression). It returns r.Batches, patched in place, or new memory.
func (p *Partition) prepare(r AppendRequest) ([]byte, record.Valid, error) {
	c := p.config.Load()
	now := p.node.clock.Now().UnixMilli()
	if r.Origin != record.FromClient {
		return r.Batches, record.Valid{}, p.stamp(r.Batches, c, now)
	}
	limits := record.Limits{
		Origin:         r.Origin,
		MaxBatchBytes:  int(c.MaxMessageBytes),
		Compacted:      c.CleanupPolicy.Compact,
		Codec:          record.KeepCodec,
		TimestampType:  record.TimestampType(c.TimestampType),
		BeforeMax:      c.TimestampBeforeMaxMillis,
		AfterMax:       c.TimestampAfterMaxMillis,
		Now:            now,
		ProduceVersion: r.Version,
		Inspector:      r.Inspector,
	}
	if c.CompressionType != config.CompressionProducer {
		limits.Codec, limits.Level = record.Codec(c.CompressionType), record.Level(c.CompressionLevels.Of(c.CompressionType))
	}
	valid, err := p.node.codecs.Validate(r.Batches, &limits)
	if err != nil {
		return nil, record.Valid{}, err
	}
	return valid.Batch, valid, nil
}

// stamp applies max.message.bytes and LogAppendTime to batches that this node has built itself,
// which skip the other checks. Transaction markers are exempt from the size limit, because a
// transaction cannot end without its marker.
func (p *Partition) stamp(batches []byte, c *config.Topic, now int64) error {
	for len(batches) > 0 {
		b, rest, err := record.Next(batches)
		if err != nil {
			return err
		}
		if len(b) > int(c.MaxMessageBytes) && !b.Control() {
			return kafka.ErrMessageTooLarge.With("record batch for %s-%d has %d bytes, max.message.bytes is %d",
				p.topic, p.id.Partition, len(b), c.MaxMessageBytes)
		}
		if c.TimestampType == config.LogAppendTime {
			b.SetMaxTimestamp(record.LogAppendTime, now)
		}
		batches = rest
	}
	return nil
}
