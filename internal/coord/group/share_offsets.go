package group

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// ShareOffsets returns the states of a share group; see sharestore.Table.Views. Any other ID has
// none.
func (m *Machine) ShareOffsets(group string) []ShareView {
	if g, ok := m.groups[group].(*shareGroup); ok {
		return g.states.Views(m.topics(), g.holds(m.limits().Share(group)))
	}
	return nil
}

func (g *shareGroup) checkEmpty() error {
	if len(g.members) > 0 {
		return kafka.ErrNonEmptyGroup.With("group %s has %d members; stop them first", g.id, len(g.members))
	}
	return nil
}

// The topics of the requests that change the offsets of a share group, and of their responses.
type (
	AlterShareTopic   = kmsg.AlterShareGroupOffsetsRequestTopic
	AlteredShareTopic = kmsg.AlterShareGroupOffsetsResponseTopic
	DeletedShareTopic = kmsg.DeleteShareGroupOffsetsResponseTopic
)

// AlterShareOffsets sets the starts of an empty share group, which it creates if necessary. A
// negative offset removes the state of the partition.
func (m *Machine) AlterShareOffsets(tx *coordinator.Tx, group string, asked []AlterShareTopic) (rows []AlteredShareTopic, err error) {
	g, err := m.ensureShareGroup(tx, group)
	if err != nil {
		return nil, err
	}
	if err := g.checkEmpty(); err != nil {
		return nil, err
	}
	topics, op := m.topics(), m.shareOp(tx)
	for _, t := range asked {
		row := AlteredShareTopic{Topic: t.Topic}
		row.TopicID, _ = topics.ID(t.Topic)
		for _, p := range t.Partitions {
			result := kmsg.AlterShareGroupOffsetsResponseTopicPartition{Partition: p.Partition}
			if tp := (kafka.TopicPartition{Topic: row.TopicID, Partition: p.Partition}); op.Has(tp) {
				g.states.Reset(op, tp, kafka.Offset(p.StartOffset))
			} else {
				err := kafka.ErrUnknownTopicOrPartition.With("partition %s-%d does not exist", t.Topic, p.Partition)
				result.ErrorCode, result.ErrorMessage = err.Code, kafka.Message(err)
			}
			row.Partitions = append(row.Partitions, result)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// DeleteShareOffsets makes an empty share group forget topics.
func (m *Machine) DeleteShareOffsets(tx *coordinator.Tx, group string, names []string) (rows []DeletedShareTopic, err error) {
	g, err := m.shareGroup(group)
	if err != nil {
		return nil, err
	}
	if err := g.checkEmpty(); err != nil {
		return nil, err
	}
	for _, name := range sortedSet(names) {
		row := DeletedShareTopic{Topic: name}
		if id, _ := m.topics().ID(name); g.states.Reads(id) {
			row.TopicID = id
			g.states.DropTopic(tx, id)
		} else {
			err := kafka.ErrUnknownTopicOrPartition.With("group %s has no offsets in topic %s", group, name)
			row.ErrorCode, row.ErrorMessage = err.Code, kafka.Message(err)
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// ShareOffsets queues a DescribeShareGroupOffsets of one group.
func (s *Service) ShareOffsets(group string) *coordinator.Promise[[]ShareView] {
	return answering(s, group, func(m *Machine, _ *coordinator.Tx) ([]ShareView, error) { return m.ShareOffsets(group), nil })
}

// AlterShareOffsets queues an AlterShareGroupOffsets.
func (s *Service) AlterShareOffsets(group string, topics []AlterShareTopic) *coordinator.Promise[[]AlteredShareTopic] {
	if group == "" {
		return coordinator.Failed[[]AlteredShareTopic](kafka.ErrInvalidGroupID)
	}
	return listing(s, group, func(m *Machine, tx *coordinator.Tx) ([]AlteredShareTopic, error) {
		return m.AlterShareOffsets(tx, group, topics)
	})
}

// DeleteShareOffsets queues a DeleteShareGroupOffsets.
func (s *Service) DeleteShareOffsets(group string, topics []string) *coordinator.Promise[[]DeletedShareTopic] {
	if group == "" {
		return coordinator.Failed[[]DeletedShareTopic](kafka.ErrInvalidGroupID)
	}
	return answering(s, group, func(m *Machine, tx *coordinator.Tx) ([]DeletedShareTopic, error) {
		return m.DeleteShareOffsets(tx, group, topics)
	})
}
