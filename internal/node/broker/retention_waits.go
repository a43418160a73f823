package broker

import (
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/web"
	"chronik/internal/node/observe/health"
	"chronik/internal/storage/reclaim"
	"chronik/internal/views/table"
)

// patience is store.Options.Patience. Below compat.LowDisks, a leader would learn too late that a
// follower's disk fills. A standby writes neither backups nor tables, so it has none to wait for.
func (b *Broker) patience(id kafka.TopicPartition) reclaim.Patience {
	patience := reclaim.Patience{TableEnd: reclaim.NoHold}
	c := b.openedQuorum.Load()
	if c == nil {
		return patience
	}
	img := c.Image()
	p := img.Partition(id)
	if p == nil || !img.Has(compat.LowDisks) || img.Follows() != "" {
		return patience
	}
	patience.Low = slices.ContainsFunc(p.Replicas, b.low)
	patience.Keep = img.Keep()
	switch {
	case patience.Low || b.cfg.Bucket == "" || !table.Enabled(img.TopicByID(id.Topic)):
	case b.state.Load() != nil: // b.tables may not be set yet
		patience.TableEnd = 0
	default:
		patience.TableEnd, patience.TableWaitMax = b.tables.End(id)
	}
	return patience
}

// checkRetention reports the partitions that keep expired records for a stalled backup or table.
func (b *Broker) checkRetention(_ *web.Request, problems *health.Builder) {
	img := b.controller.Image()
	for _, w := range b.store.StalledRetention() {
		topic := img.TopicByID(w.Partition.Topic)
		if topic == nil {
			continue
		}
		f := health.Finding{Topic: topic.Name, Partition: w.Partition.Partition, Since: w.Since}
		if w.For == reclaim.Table {
			f.Kind = &health.AwaitsTable
			f.Why = "the table lacks these records, and has stopped growing"
		} else {
			f.Kind = &health.AwaitsBackup
			f.Why = "the bucket lacks these records, and their upload has stalled"
		}
		problems.Add(f)
	}
}

// tableEnd is tier.Options.TableEnd.
func (b *Broker) tableEnd(id kafka.TopicPartition) (kafka.Offset, time.Duration) {
	patience := b.patience(id)
	return patience.TableEnd, patience.TableWaitMax
}
