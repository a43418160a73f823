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
	// Current reports whether the offsets of a topic still count. It runs on the shard, in order
	// with other commits, and must not block.
	Current func(kafka.TopicID) bool
}

// Copy stores offsets of a link's source, and returns the topics that it has left out because
// members read them here. An offset that a client has committed here only moves forward: its
// consumer has moved, and the source's offset is what it has left behind.
func (m *Machine) Copy(tx *coordinator.Tx, r *Copy) (inUse []string, err error) {
	c := &Commit{Group: r.Group, Generation: -1, RetentionMillis: -1, Copied: true, linked: true}
	for _, t := range r.Topics {
		switch {
		case !r.Current(t.ID):
			continue
		case m.hasReader(r.Group, t.Name):
			inUse = append(inUse, t.Name)
			continue
		}
		t.Partitions = slices.DeleteFunc(slices.Clone(t.Partitions), func(p kmsg.OffsetCommitRequestTopicPartition) bool {
			switch old := m.offset(r.Group, t.Name, p.Partition); {
			case old == nil || !old.isOf(t.ID):
				return false
			case old.linked:
				return old.offset == kafka.Offset(p.Offset) && old.metadata == orEmpty(p.Metadata)
			default:
				return old.offset >= kafka.Offset(p.Offset)
			}
		})
		if len(t.Partitions) > 0 {
			c.Topics = append(c.Topics, t)
		}
	}
	if len(c.Topics) == 0 {
		return inUse, nil
	}
	codes, err := m.Commit(tx, c)
	for i := range codes {
		for j, code := range codes[i] {
			if code != 0 {
				err = fmt.Errorf("%s-%d: %w", c.Topics[i].Name, c.Topics[i].Partitions[j].Partition, kafka.ByCode(code))
			}
		}
	}
	return inUse, err
}

// hasReader reports whether a member of the group subscribes to the topic.
func (m *Machine) hasReader(group, topic string) bool {
	if g := m.groups[group]; g != nil {
		return len(g.members) > 0 && g.subscribesTo(topic)
	}
	g := m.consumers[group]
	return g != nil && len(g.members) > 0 && g.subscribesTo(topic)
}

// Copy queues a copy of offsets; see Machine.Copy.
func (s *Service) Copy(r *Copy) *coordinator.Promise[[]string] {
	return answering(s, r.Group, func(m *Machine, tx *coordinator.Tx) ([]string, error) { return m.Copy(tx, r) })
}
