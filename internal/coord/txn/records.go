package txn

import (
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// The versions of the records in __transaction_state (docs/internals/format/transaction-state.md).
const (
	keyVersion   = 0
	valueVersion = 1
	// lastEpochTag is a tagged field of chronik, which Kafka ignores. Without the field, an
	// InitProducerId that is repeated after a failover would fence its producer.
	lastEpochTag = 1000
)

func recordKey(id string) []byte {
	key := kmsg.NewTxnMetadataKey()
	key.Version, key.TransactionalID = keyVersion, id
	return key.AppendTo(make([]byte, 0, 4+len(id)))
}

func (t *transaction) record() coordinator.Record {
	v := kmsg.NewTxnMetadataValue()
	v.Version = valueVersion
	v.ProducerID, v.ProducerEpoch = int64(t.producer.ID), int16(t.producer.Epoch)
	v.PreviousProducerID, v.NextProducerID = int64(t.previous), int64(t.next)
	v.TimeoutMillis, v.State = t.timeout, kmsg.TransactionState(t.status)
	v.LastUpdateTimestamp, v.StartTimestamp = t.updated, t.started
	if t.version >= V2 {
		v.ClientTransactionVersion = int16(t.version)
	}
	if t.lastEpoch != record.NoProducerEpoch {
		v.UnknownTags.Set(lastEpochTag, binary.BigEndian.AppendUint16(nil, uint16(t.lastEpoch)))
	}
	setDecision(&v.UnknownTags, t.decision)
	for _, topic := range t.topics {
		row := kmsg.NewTxnMetadataValueTopic()
		row.Topic, row.Partitions = topic.Name, topic.Partitions
		v.Topics = append(v.Topics, row)
	}
	return coordinator.Record{Key: recordKey(t.id), Value: v.AppendTo(nil)}
}

// Replay applies a record of __transaction_state.
func (m *Machine) Replay(rec coordinator.Replayed) error {
	if rec.Control {
		return nil
	}
	if len(rec.Key) < 2 {
		return kafka.ErrInvalidRecord.With("key has %d bytes", len(rec.Key))
	}
	if kind := binary.BigEndian.Uint16(rec.Key); kind != keyVersion { // as in Kafka: a later version may have written the record
		m.logger.Warn("ignored record of unknown kind", "kind", kind, "offset", int64(rec.Offset))
		return nil
	}
	key := kmsg.NewTxnMetadataKey()
	if err := key.ReadFrom(rec.Key); err != nil {
		return fmt.Errorf("key of a transactional ID: %w", err)
	}
	if rec.Value == nil {
		delete(m.byID, key.TransactionalID)
		return nil
	}
	v := kmsg.NewTxnMetadataValue()
	if err := v.ReadFrom(rec.Value); err != nil {
		return fmt.Errorf("state of transactional ID %s: %w", key.TransactionalID, err)
	}
	if v.State < 0 || int(v.State) >= len(statusNames) {
		return kafka.ErrInvalidRecord.With("transactional ID %s has unknown state %d", key.TransactionalID, v.State)
	}
	t := newTransaction(key.TransactionalID, kafka.ProducerID(v.ProducerID))
	t.producer.Epoch = kafka.ProducerEpoch(v.ProducerEpoch)
	t.previous, t.next = kafka.ProducerID(v.PreviousProducerID), kafka.ProducerID(v.NextProducerID)
	t.timeout, t.status = v.TimeoutMillis, Status(v.State)
	t.updated, t.started = v.LastUpdateTimestamp, v.StartTimestamp
	t.version = max(V1, Version(v.ClientTransactionVersion))
	v.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == lastEpochTag && len(value) == 2 {
			t.lastEpoch = kafka.ProducerEpoch(binary.BigEndian.Uint16(value))
		}
	})
	if t.preparing() {
		t.decision = DecisionIn(&v.UnknownTags)
	}
	for i := range v.Topics {
		t.add([]Topic{{v.Topics[i].Topic, v.Topics[i].Partitions}})
	}
	m.byID[t.id] = t
	return nil
}
