package group

import (
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
)

// Closing stops offset commits in a topic that is about to be deleted, so that the offsets which
// are saved for its restore are final. It is not in the log, and ends with the coordinator.
type Closing struct {
	Topic   kafka.TopicID
	Attempt uint64             // identifies the deletion; a Closing replaces that of the same attempt
	For     time.Duration      // 0 allows commits again
	Allowed []kafka.ProducerID // the producers that may still complete their transactions

	until time.Time
}

// CloseTopic applies c, and returns the producers whose open transactions have offsets in the
// topic.
func (m *Machine) CloseTopic(tx *coordinator.Tx, c Closing) (open []kafka.ProducerID) {
	c.until = tx.Now.Add(c.For)
	c.Allowed = slices.Clone(c.Allowed)
	m.closing = slices.DeleteFunc(m.closing, func(old *Closing) bool { return old.Attempt == c.Attempt })
	m.closing = append(m.closing, &c)
	for _, id := range slices.Sorted(maps.Keys(m.txns.producers)) {
		for _, offset := range m.txns.producers[id].offsets {
			if offset.topicID == c.Topic {
				open = append(open, id)
				break
			}
		}
	}
	return open
}

// checkClosing returns an error on which clients retry if a commit names a closed topic. by is
// NoProducerID outside of a transaction.
func (m *Machine) checkClosing(tx *coordinator.Tx, r *Commit, by kafka.ProducerID) error {
	m.closing = slices.DeleteFunc(m.closing, func(c *Closing) bool { return !c.until.After(tx.Now) })
	for _, c := range m.closing {
		for i := range r.Topics {
			if r.Topics[i].ID == c.Topic && !slices.Contains(c.Allowed, by) {
				return kafka.ErrCoordinatorLoadInProgress.With("topic %s is being deleted", r.Topics[i].Name)
			}
		}
	}
	return nil
}

// disallow keeps a producer whose transaction has ended from beginning another in closed topics.
func (m *Machine) disallow(producer kafka.ProducerID) {
	for _, c := range m.closing {
		c.Allowed = slices.DeleteFunc(c.Allowed, func(id kafka.ProducerID) bool { return id == producer })
	}
}

// CloseTopic calls Machine.CloseTopic in the partitions of __consumer_offsets that this node leads,
// and also returns these partitions.
func (s *Service) CloseTopic(ctx context.Context, c Closing) (open []kafka.ProducerID, partitions []int32, err error) {
	type shard struct {
		partition int32
		open      []kafka.ProducerID
	}
	shards, err := coordinator.DoLed(ctx, s.placement, func(m *Machine, tx *coordinator.Tx, p *coordinator.Promise[shard]) {
		coordinator.Answer(tx, p, shard{tx.Partition, m.CloseTopic(tx, c)})
	})
	for _, one := range shards {
		open = append(open, one.open...)
		partitions = append(partitions, one.partition)
	}
	return open, partitions, err
}
