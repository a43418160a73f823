package txn

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/coord/coordinator"
)

// Status is the state of a transactional ID. The numbers are stored in __transaction_state.
type Status int8

// Kafka also has Dead and PrepareEpochFence (6 and 7), but never stores them.
const (
	Empty          Status = 0
	Ongoing        Status = 1
	PrepareCommit  Status = 2
	PrepareAbort   Status = 3
	CompleteCommit Status = 4
	CompleteAbort  Status = 5
)

var statusNames = [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort"}

func (s Status) String() string { return statusNames[s] }

// StatusOf returns the status with the name; false if there is none.
func StatusOf(name string) (Status, bool) {
	i := slices.Index(statusNames[:], name)
	return Status(i), i >= 0
}

// Version is a client's version of the transaction protocol (the feature transaction.version).
type Version int8

// V1 clients add partitions with a request and keep their epoch. V2 clients (KIP-890) get a new
// epoch with each transaction.
const (
	V1 Version = 1
	V2 Version = 2
)

// epochLast is the last epoch of a client. The next epoch is used only for fencing.
const epochLast kafka.ProducerEpoch = math.MaxInt16 - 1

// transaction is the state of one transactional ID.
//
// The producer's epoch fences old clients, but a retry must not look like an old client. Suppose
// that a client with epoch 7 sends InitProducerId and gets epoch 8, but the response is lost. Its
// retry names epoch 7 again. That equals lastEpoch, so it gets epoch 8 once more instead of
// PRODUCER_FENCED. If a new client, which names no epoch, had raised the epoch to 8, lastEpoch
// would be unset and the same request would be fenced. When the epochs run out, the producer gets a
// new ID, and previous serves the same purpose for the ID.
type transaction struct {
	id       string
	producer kafka.Producer
	// lastEpoch is the epoch before the current epoch, kept to detect repeated requests;
	// NoProducerEpoch if that epoch belonged to another client.
	lastEpoch kafka.ProducerEpoch
	previous  kafka.ProducerID // the producer ID before the current ID
	next      kafka.ProducerID // the producer ID after this transaction; NoProducerID if it does not change
	timeout   int32            // milliseconds
	status    Status
	version   Version
	decision  record.Decision // position of the commit in the log, for backups; kept until the markers are written; may be zero
	topics    []Topic
	started   int64 // milliseconds; -1 without a transaction
	updated   int64
	// uncommitted counts the InitProducerId records that are not committed. While any is
	// uncommitted, a repeated request does not get another epoch.
	uncommitted int
	deferred    []*deferred
	// requested is true if the client is known to have asked for the last outcome. It is not in the
	// log, so a new coordinator gives the more cautious answer.
	requested bool
	fencings  Fencings
}

func newTransaction(id string, producer kafka.ProducerID) *transaction {
	return &transaction{
		id: id, producer: kafka.Producer{ID: producer, Epoch: record.NoProducerEpoch}, lastEpoch: record.NoProducerEpoch,
		previous: kafka.NoProducerID, next: kafka.NoProducerID, version: V1, started: -1,
	}
}

// preparing reports whether the outcome is decided, but not all markers are written yet.
func (t *transaction) preparing() bool { return t.status == PrepareCommit || t.status == PrepareAbort }

// Topic lists a transaction's partitions in one topic.
type Topic struct {
	Name       string
	Partitions []int32 // sorted
}

func (t *transaction) find(topic string) (int, bool) {
	return slices.BinarySearchFunc(t.topics, topic, func(have Topic, name string) int { return cmp.Compare(have.Name, name) })
}

// has reports whether the partition is in the transaction.
func (t *transaction) has(topic string, partition int32) bool {
	i, ok := t.find(topic)
	if !ok {
		return false
	}
	_, ok = slices.BinarySearch(t.topics[i].Partitions, partition)
	return ok
}

// add adds partitions to the transaction, and reports whether any was new.
func (t *transaction) add(topics []Topic) (added bool) {
	for _, topic := range topics {
		i, ok := t.find(topic.Name)
		if !ok {
			t.topics = slices.Insert(t.topics, i, Topic{Name: topic.Name})
		}
		for _, p := range topic.Partitions {
			if j, ok := slices.BinarySearch(t.topics[i].Partitions, p); !ok {
				t.topics[i].Partitions, added = slices.Insert(t.topics[i].Partitions, j, p), true
			}
		}
	}
	return added
}

// remove removes partitions whose markers are written.
func (t *transaction) remove(topics []Topic) {
	for _, topic := range topics {
		i, ok := t.find(topic.Name)
		if !ok {
			continue
		}
		t.topics[i].Partitions = slices.DeleteFunc(t.topics[i].Partitions, func(p int32) bool { return slices.Contains(topic.Partitions, p) })
		if len(t.topics[i].Partitions) == 0 {
			t.topics = slices.Delete(t.topics, i, i+1)
		}
	}
}

// cloneTopics returns a deep copy.
func cloneTopics(topics []Topic) []Topic {
	all := make([]Topic, len(topics))
	for i, t := range topics {
		all[i] = Topic{t.Name, slices.Clone(t.Partitions)}
	}
	return all
}

// Description is the state of a transactional ID.
type Description struct {
	ID       string
	Status   Status
	Producer kafka.Producer
	Timeout  int32   // milliseconds
	Started  int64   // milliseconds since 1970; -1 without a transaction
	Topics   []Topic // partitions without a marker
	Updated  int64   // the last change of the state or the partitions, in milliseconds since 1970
	Fencings Fencings
}

func (t *transaction) describe() Description {
	return Description{
		ID: t.id, Status: t.status, Producer: t.producer, Timeout: t.timeout,
		Started: t.started, Topics: cloneTopics(t.topics), Updated: t.updated, Fencings: t.fencings,
	}
}

// The versions of the records in __transaction_state (format-transaction-state.md).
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
	if kind := binary.BigEndian.Uint16(rec.Key); kind != keyVersion { // skip it, as Kafka does: a later version may have written the record
		m.logger.Warn("ignored record of unknown kind", "kind", kind, "offset", int64(rec.Offset))
		return nil
	}
	key := kmsg.NewTxnMetadataKey()
	if err := key.ReadFrom(rec.Key); err != nil {
		return fmt.Errorf("key of a transactional ID: %w", err)
	}
	if rec.Value == nil {
		m.remove(key.TransactionalID)
		return nil
	}
	t, err := decodeTransaction(key.TransactionalID, rec.Value)
	if err != nil {
		return err
	}
	t.inferFencings(m.byID[t.id])
	m.put(t)
	return nil
}

// decodeTransaction is the inverse of transaction.record, for the record's value.
func decodeTransaction(id string, value []byte) (*transaction, error) {
	v := kmsg.NewTxnMetadataValue()
	if err := v.ReadFrom(value); err != nil {
		return nil, fmt.Errorf("state of transactional ID %s: %w", id, err)
	}
	if v.State < 0 || int(v.State) >= len(statusNames) {
		return nil, kafka.ErrInvalidRecord.With("transactional ID %s has unknown state %d", id, v.State)
	}
	t := newTransaction(id, kafka.ProducerID(v.ProducerID))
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
	return t, nil
}
