package standby

import (
	"context"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/restore"
)

// A topic that leaves the followed cluster's backup is withdrawn (metadata.Image.Withdrawn). That
// is no deletion: it is what an operator does when a partition is offline, and this cluster may
// then have the only copy. So its logs stay, and are reported as kept. They still take what the
// bucket has of them, but do not count as behind, stuck or different, and no discard touches them.
//
// Only an operator erases them (metadata.ErasesKey). The log's start rises to its end, so the
// followers and the erasure of files treat it like any deletion. But the followed cluster has
// deleted nothing, so the log is copied again if the topic returns to the backup (refill.go).

// erase deletes the records of the withdrawn topics that an operator has named.
func (r *reader) erase(ctx context.Context, img *metadata.Image, all map[kafka.TopicPartition]*led) error {
	names := img.Erases()
	for id, p := range all {
		if !p.withdrawn || p.LocalStart() == p.LogEnd() || !slices.Contains(names, p.Topic()) {
			continue
		}
		err := r.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{
			Topic: id.Topic, Reason: "the kept copy is erased",
			Partitions: []metadata.MirrorPartition{{Index: id.Partition, Refills: new(true)}},
		})
		if err == nil {
			r.s.o.Logger.Warn("erasing the kept copy of a partition", "topic", p.Topic(), "partition", id.Partition)
			err = p.feed().Delete(ctx, p.LogEnd())
		}
		if err != nil {
			r.failed(p, err)
		}
	}
	return ctx.Err()
}

// erased clears metadata.ErasesKey once the leaders of all partitions of its topics keep nothing.
func (l *leader) erased(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) error {
	names := img.Erases()
	if len(names) == 0 {
		return nil
	}
	led := leaders(nodes)
	for id, epoch := range mirrored(img) {
		topic := img.TopicByID(id.Topic)
		p, reported := led[id]
		unerased := !reported || p.LeaderEpoch != epoch || p.Kept != nil
		if unerased && img.Withdrawn(topic) && slices.Contains(names, topic.Name) {
			return nil
		}
	}
	if !slices.Equal(names, l.s.o.Store.Image().Erases()) { // an operator has named another topic
		return errAgain
	}
	return l.s.o.Store.SetConfig(ctx, metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.BrokerResource},
		Values:   map[string]*string{metadata.ErasesKey: nil}, Reason: "the kept copies are erased",
	}, false)
}

// keptLog returns what this node has of a withdrawn partition; nil if nothing. The result is
// remembered, because finding the last timestamp reads the log.
func (r *reader) keptLog(p *led) *restore.KeptLog {
	start, end := p.LocalStart(), p.LogEnd()
	if !p.withdrawn || start >= end {
		return nil
	}
	if known := r.kept[p.ID()]; known != nil && known.Start == start && known.End == end && known.Last > 0 {
		return known
	}
	kept := &restore.KeptLog{Start: start, End: end}
	if l, err := p.Log(); err == nil { // after an error the time is unknown, and the next poll tries again
		if last, found, err := l.MaxTimestamp(); found && err == nil {
			kept.Last = last.Timestamp
		}
	}
	return kept
}

// keptLogs returns the logs of withdrawn topics that have records, according to their leaders.
func keptLogs(nodes []*NodeStatus) restore.KeptLogs {
	all := map[kafka.TopicPartition]*restore.KeptLog{}
	for id, p := range leaders(nodes) {
		if p.Kept != nil {
			all[id] = p.Kept
		}
	}
	return all
}
