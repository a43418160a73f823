package txntest

import (
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Batches has the epochs of the producers in a log that a test makes by hand. The kind of a
// producer is [InTurn] of its ID. The zero value is ready for use.
type Batches struct {
	epochs map[kafka.ProducerID]kafka.ProducerEpoch
}

// Join makes a batch a part of the current transaction of a producer.
func (s *Batches) Join(b *record.Builder, id kafka.ProducerID) {
	b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = id, s.epochs[id], 0, true
}

// End returns the marker that ends the current transaction of a producer. With [NewEpochs], it has
// the epoch of the next transaction.
func (s *Batches) End(id kafka.ProducerID, how record.ControlType, millis int64) record.Batch {
	if s.epochs == nil {
		s.epochs = map[kafka.ProducerID]kafka.ProducerEpoch{}
	}
	if InTurn(int(id)) == NewEpochs {
		s.epochs[id]++
	}
	return record.AppendEndTransaction(nil, id, s.epochs[id], record.EndTransaction{Type: how}, millis)
}
