package group

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// Copy has the offsets that a group has committed at the source of a link.
type Copy struct {
	Group  string
	Topics []CommitTopic
	// Current reports whether a topic's offsets should still be copied. It runs on the shard, in
	// order with other commits, and must not block.
	Current func(kafka.TopicID) bool
}

// NotCopied lists the topics in which a copy left the group's local offsets unchanged.
type NotCopied struct {
	InUse []string // members read them here
	Ahead []string // a client has committed a higher offset here
}

// renewals is how often a copy commits an unchanged offset again within offsets.retention.minutes.
// The group may still run at the source, so the offset must not expire here.
const renewals = 10

// Copy stores offsets from a link's source. It never lowers an offset that a client has committed
// here: that consumer has moved to this cluster, and its offset at the source is outdated.
func (m *Machine) Copy(tx *coordinator.Tx, r *Copy) (left NotCopied, err error) {
	retention := m.limits().OffsetsRetention
	c := &Commit{Group: r.Group, Generation: -1, RetentionMillis: -1, Copied: true, linked: true}
	for _, t := range r.Topics {
		switch {
		case !r.Current(t.ID):
			continue
		case m.hasReader(r.Group, t.Name):
			left.InUse = append(left.InUse, t.Name)
			continue
		}
		ahead := false
		t.Partitions = slices.DeleteFunc(slices.Clone(t.Partitions), func(p kmsg.OffsetCommitRequestTopicPartition) bool {
			switch old := m.offset(r.Group, t.Name, p.Partition); {
			case old == nil || !old.isOf(t.ID):
				return false
			case old.linked:
				fresh := retention < 0 || tx.Millis()-old.commitTime < retention.Milliseconds()/renewals
				return fresh && old.offset == kafka.Offset(p.Offset) && old.metadata == orEmpty(p.Metadata)
			default:
				ahead = ahead || old.offset > kafka.Offset(p.Offset)
				return old.offset >= kafka.Offset(p.Offset)
			}
		})
		if ahead {
			left.Ahead = append(left.Ahead, t.Name)
		}
		if len(t.Partitions) > 0 {
			c.Topics = append(c.Topics, t)
		}
	}
	if len(c.Topics) == 0 {
		return left, nil
	}
	codes, err := m.Commit(tx, c)
	for i := range codes {
		for j, code := range codes[i] {
			if code != 0 {
				err = fmt.Errorf("%s-%d: %w", c.Topics[i].Name, c.Topics[i].Partitions[j].Partition, kafka.ByCode(code))
			}
		}
	}
	return left, err
}

// hasReader reports whether a member of the group subscribes to the topic.
func (m *Machine) hasReader(group, topic string) bool {
	g := m.groupOf(group)
	return g != nil && g.subscribesTo(topic) && g.summary().members > 0
}

// Copy queues a copy of offsets; see Machine.Copy.
func (s *Service) Copy(r *Copy) *coordinator.Promise[NotCopied] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) (NotCopied, error) { return m.Copy(tx, r) })
}
