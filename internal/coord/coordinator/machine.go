package coordinator

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

// Machine is a state machine that is replicated through a partition's log. Its shard calls all
// methods from one goroutine.
type Machine interface {
	// Replay applies one record of the log to the state. It must not keep slices of rec. An error
	// means that the record is invalid.
	Replay(rec Replayed) error
	// Loaded is called after the replay of the log and before the first operation.
	Loaded(tx *Tx)
	// Unloaded fails all promises that the machine has kept. The machine is not used afterwards.
	Unloaded(err error)
}

// Record is a key and a value in the machine's formats. A nil value is a tombstone.
type Record struct {
	Key   []byte
	Value []byte
}

// Size returns the bytes of key and value.
func (r Record) Size() int { return len(r.Key) + len(r.Value) }

// Replayed is a record that was read from the log.
type Replayed struct {
	Record
	Offset        kafka.Offset
	Millis        int64            // the record's timestamp
	ProducerID    kafka.ProducerID // NoProducerID unless a producer wrote the batch
	ProducerEpoch kafka.ProducerEpoch
	Transactional bool
	Control       bool // Key and Value are a transaction marker
}

// Tx collects the records and answers of one operation and sets timers. It is valid only during the
// operation.
type Tx struct {
	// Now is the time of the operation.
	Now time.Time
	// Partition is the machine's partition, and Epoch its leader epoch.
	Partition int32
	Epoch     kafka.LeaderEpoch
	// First is the offset of the operation's first record.
	First     kafka.Offset
	out       output
	answers   []settler
	committed []func()
	timers    *Timers
}

// output holds the writes of one operation.
type output struct {
	records  []Record
	producer *kafka.Producer        // owns the records' transaction; nil outside a transaction
	marker   *record.EndTransaction // ends the producer's transaction; excludes records
}

// NewTx returns a Tx for tests of machines; see [Tx.Take].
func NewTx(now time.Time, timers *Timers) *Tx { return &Tx{Now: now, timers: timers} }

// Millis returns Now in milliseconds since 1970.
func (tx *Tx) Millis() int64 { return tx.Now.UnixMilli() }

// Append writes a record and keeps its slices. The operation changes the state itself. All records
// of an operation are in one batch, unless they exceed Options.BatchMax: then a failover can keep
// only the first ones.
func (tx *Tx) Append(rec Record) { tx.out.records = append(tx.out.records, rec) }

// Appended returns the number of records so far.
func (tx *Tx) Appended() int { return len(tx.out.records) }

// Offset returns the offset that the next record gets.
func (tx *Tx) Offset() kafka.Offset { return tx.First + kafka.Offset(len(tx.out.records)) }

// Within makes the records part of the producer's transaction. They are in a batch of their own,
// with the producer's ID and epoch.
func (tx *Tx) Within(p kafka.Producer) { tx.out.producer = &p }

// End writes the marker that ends the producer's transaction in this partition. The operation must
// not append records.
func (tx *Tx) End(p kafka.Producer, m record.EndTransaction) { tx.out.producer, tx.out.marker = &p, &m }

// OnCommit calls f on the shard's goroutine once the operation's records and all records before
// them are committed, and never if they may be lost. f must not block.
func (tx *Tx) OnCommit(f func()) { tx.committed = append(tx.committed, f) }

// After runs op as an operation of its own once d has passed. It replaces the timer with the same
// key.
func (tx *Tx) After(key TimerKey, d time.Duration, op func(*Tx)) {
	tx.timers.set(key, tx.Now.Add(d), op)
}

// Scheduled reports whether a timer with the key is set.
func (tx *Tx) Scheduled(key TimerKey) bool { return tx.timers.has(key) }

// Cancel removes the timer with the key.
func (tx *Tx) Cancel(key TimerKey) { tx.timers.cancel(key) }

// Take delivers the answers and returns the records, as if they were committed. It is for tests.
func (tx *Tx) Take() []Record {
	recs := tx.out.records
	for _, a := range tx.answers {
		a.settle()
	}
	for _, f := range tx.committed {
		f()
	}
	tx.First, tx.out, tx.answers, tx.committed = tx.Offset(), output{}, nil, nil
	return recs
}
