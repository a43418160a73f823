package txn

import (
	"context"
	"maps"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/coordinator"
)

// After a loss of records (coordinator.Settlement), a transactional ID without a later record may
// have gone on: to a higher epoch, or to a transaction in partitions that the log no longer names.
// If it kept its producer ID, a fenced client could write again, and the next commit marker would
// also commit the records of that forgotten transaction. So the producer ID is retired with the
// fencing epoch, which no lost epoch exceeds, and its open transactions are aborted. The next
// InitProducerId of a new client gets a new producer ID. A transaction whose ID has lost all its
// records hangs until an operator aborts it.

// AcceptLoss calls coordinator.Runtime.AcceptLoss for a partition of __transaction_state.
func (s *Service) AcceptLoss(ctx context.Context, p *replica.Partition, end kafka.Offset) error {
	if err := s.opts.IDs.Reserve(ctx); err != nil {
		return err
	}
	open := s.openHere()
	lostAfter := map[*transaction]int64{} // the replay of a later record replaces the transaction
	return s.placement.Runtime.AcceptLoss(ctx, p, end, coordinator.Settlement[*Machine]{
		Skip: func(m *Machine, offsets int64) {
			for _, t := range m.byID {
				lostAfter[t] += offsets
			}
		},
		Settle: func(m *Machine, next func() *coordinator.Tx) error {
			for _, id := range slices.Sorted(maps.Keys(m.byID)) {
				t := m.byID[id]
				if lostAfter[t] == 0 {
					continue
				}
				if err := m.retire(next(), t, open[t.producer.ID], lostAfter[t]); err != nil {
					return err
				}
			}
			return nil
		},
	})
}

// openTransaction is a producer's open transaction, as its partitions show it.
type openTransaction struct {
	epoch  kafka.ProducerEpoch
	topics []Topic
}

// openHere returns the open transactions in this node's replicas. Those that it misses hang until
// an operator aborts them.
func (s *Service) openHere() map[kafka.ProducerID]openTransaction {
	open := map[kafka.ProducerID]openTransaction{}
	for topic := range s.opts.Store.Image().Topics() {
		for at := range topic.Partitions.All() {
			p, err := s.opts.Writer.Replicas.Partition(topic.TopicPartition(at.Index))
			if err != nil || p.Source() != nil { // a copied partition has the producers of another cluster
				continue
			}
			producers, _ := p.ReplicaProducers()
			for _, state := range producers {
				if state.TransactionStart != kafka.NoOffset {
					have := open[state.ID]
					topics := append(have.topics, Topic{topic.Name, []int32{at.Index}})
					open[state.ID] = openTransaction{max(have.epoch, state.Epoch), topics}
				}
			}
		}
	}
	return open
}

// retire ends the use of a transactional ID's producer ID. lost is the number of lost offsets after
// its last record.
//
// A decided commit is finished if its markers cannot hit a later transaction. That takes two lost
// records: the end of this one, and the start of the next. With V2, partitions reject such markers.
func (m *Machine) retire(tx *coordinator.Tx, t *transaction, open openTransaction, lost int64) error {
	wentOn := open.topics != nil && open.epoch >= t.producer.Epoch
	harmless := lost < 2 || (t.version >= V2 && !wentOn)
	if t.status != PrepareCommit || !harmless {
		m.fence(tx, t, open)
		return nil
	}
	return m.replaceAfterwards(tx, t)
}

// replaceAfterwards lets a decided transaction end, and then gives its ID a new producer ID.
func (m *Machine) replaceAfterwards(tx *coordinator.Tx, t *transaction) error {
	next, ok := m.nextID()
	if !ok {
		return errNoProducerID
	}
	t.next, t.lastEpoch = next, record.NoProducerEpoch
	m.write(tx, t)
	return nil
}

// fence writes an abort with the fencing epoch. The next machine sends the markers.
func (m *Machine) fence(tx *coordinator.Tx, t *transaction, open openTransaction) {
	t.producer.Epoch, t.lastEpoch = epochLast+1, record.NoProducerEpoch
	t.previous, t.next = kafka.NoProducerID, kafka.NoProducerID
	t.status = CompleteAbort
	t.version = V2
	t.decision = record.Decision{}
	if t.add(open.topics); len(t.topics) > 0 {
		t.status, t.started = PrepareAbort, tx.Millis()
		m.logger.Warn("aborting a transaction whose outcome may be lost", "transactional.id", t.id,
			"producer", int64(t.producer.ID))
	}
	m.write(tx, t)
}
