package standby

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/remote/history"
	"chronik/internal/testing/buckettest"
)

// publisher writes packs of a followed cluster. Times are in seconds.
type publisher struct {
	t      *testing.T
	bucket *buckettest.Mem
}

var (
	states = kafka.TopicPartition{Topic: kafka.TopicID{1}}
	left   = kafka.TopicPartition{Topic: kafka.TopicID{2}}
	right  = kafka.TopicPartition{Topic: kafka.TopicID{2}, Partition: 1}
)

const prepareCommit, completeCommit = 2, 4

// state is a record of __transaction_state.
type state struct {
	producer kafka.ProducerID
	state    int8
	at       int64
}

// ReadCopy implements format.PackSource.
func (s state) ReadCopy(dst []byte, from kafka.Offset, _ int, _ kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	v := kmsg.NewTxnMetadataValue()
	v.Version, v.ProducerID, v.ProducerEpoch, v.State, v.LastUpdateTimestamp = 1, int64(s.producer), 1, kmsg.TransactionState(s.state), 1000*s.at
	v.Topics = []kmsg.TxnMetadataValueTopic{{Topic: "pairs", Partitions: []int32{0, 1}}}
	b := record.NewBuilder()
	b.BaseOffset = from
	b.Add(1000*s.at, []byte{0, 0}, v.AppendTo(nil))
	return append(dst, b.Build()...), from + 1, nil
}

func (p *publisher) pack(node kafka.BrokerID, at int64, records []state, ends ...format.PackEnd) {
	p.t.Helper()
	var w format.PackWriter
	for i, s := range records {
		if _, err := w.Add(s, states, 1, kafka.Offset(i), kafka.Offset(i+1), 1<<20); err != nil {
			p.t.Fatal(err)
		}
	}
	content, err := w.Finish("a", node, 1000*at, ends)
	if err == nil {
		err = p.bucket.Create(p.t.Context(), format.PackKey("a", "a", node, 1000*at), bytes.NewReader(content), int64(len(content)))
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

// all is the claim of a leader that has published everything, part that of another one.
func all(id kafka.TopicPartition, epoch kafka.LeaderEpoch) format.PackEnd {
	return format.PackEnd{Partition: id, LeaderEpoch: epoch, End: 1, HighWatermark: 1}
}

func part(id kafka.TopicPartition, epoch kafka.LeaderEpoch) format.PackEnd {
	return format.PackEnd{Partition: id, LeaderEpoch: epoch, End: 1, HighWatermark: 2}
}

// look reads the packs as a node does.
func (p *publisher) look(r *reader) {
	p.t.Helper()
	var err error
	r.objects, err = format.ListPacks(p.t.Context(), p.bucket, "a", "a")
	if err == nil {
		_, err = r.claims(p.t.Context(), following(), r.objects, nil)
	}
	if err == nil {
		err = r.decided.learn(p.t.Context(), r, metadata.Empty())
	}
	if err != nil {
		p.t.Fatal(err)
	}
}

func newPublisher(t *testing.T) *publisher {
	return &publisher{t, buckettest.NewMem(clock.System{}, 1)}
}

func (p *publisher) reader() *reader {
	r := &reader{s: New(Options{Bucket: p.bucket, Clock: clock.System{}, Logger: slog.New(slog.DiscardHandler)}), packs: map[string]*format.Pack{}, damaged: map[string]bool{},
		applied: map[kafka.BrokerID]int64{}, decided: newDecisions(), packed: history.Packs{}}
	r.own.Transactions, r.decided.log = states.Topic, states.Topic
	return r
}

func (r *reader) committed(producer kafka.ProducerID, at int64) bool {
	return r.decided.commits(record.Marker{Producer: kafka.Producer{ID: producer, Epoch: 1}, Millis: 1000 * at})
}

// A partition of which nothing is known to be published holds up transactions, whatever the order
// in which partitions are visited.
func TestUnknownPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 20 {
			p := newPublisher(t)
			p.pack(1, 1000, nil, all(states, 1), all(left, 1), part(right, 1))
			r := p.reader()
			if p.look(r); r.committed(7, 990) {
				t.Fatal("a transaction is committed, although its state and one of its partitions may be missing")
			}
		}
	})
}

// The packs of a lost node name a partition that nobody has published since. That neither aborts
// the transactions of the others nor stops them for ever.
func TestPartitionWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPublisher(t)
		p.pack(1, 1000, nil, all(right, 1))
		for at := int64(1000); at <= 3000; at += 10 {
			var records []state
			if at == 2800 { // transaction 7 wrote to the other partitions only, see Topics
				records = []state{{7, prepareCommit, 2795}, {7, completeCommit, 2796}}
			}
			p.pack(2, at, records, all(states, 1), all(left, 1))
		}
		r := p.reader()
		p.look(r)
		if !r.committed(6, 2000) {
			t.Error("a transaction whose state is no longer in a pack is not committed")
		}
		if r.committed(8, 2990) {
			t.Error("a transaction with an unknown state is committed, although a partition is not published")
		}
		if r.decided.unnamed[kafka.Producer{ID: 7, Epoch: 1}] == nil {
			t.Error("the states of transactions since the last time at which all partitions were published are not known")
		}
	})
}

// After a failover in the followed cluster, the newest packs say less than those before. A node
// that has seen all of them and one that has just started must decide alike.
func TestNodesDecideAlike(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPublisher(t)
		early, late := p.reader(), p.reader()
		p.pack(1, 1000, nil, all(left, 1), all(right, 1))
		p.pack(2, 1000, []state{{7, prepareCommit, 995}, {7, completeCommit, 996}}, all(states, 1))
		p.look(early)
		p.pack(1, 1005, nil, all(left, 1), part(right, 1))
		p.pack(2, 1005, nil, all(states, 1), part(right, 2))
		p.look(early)
		p.look(late)
		if a, b := early.committed(7, 995), late.committed(7, 995); a != b {
			t.Errorf("a node commits the transaction: %v, another one: %v", a, b)
		}
		if a, b := early.decided.least, late.decided.least; a != b || a != 1000*1000-clocksMax.Milliseconds() {
			t.Errorf("everything was published up to %d for one node, up to %d for another one", a, b)
		}
	})
}

// A leader that has been replaced does not know what its successor has committed.
func TestReplacedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPublisher(t)
		p.pack(1, 1000, nil, all(right, 1), all(states, 1))
		p.pack(2, 1010, nil, part(right, 2))
		p.pack(1, 1020, nil, all(right, 1), all(states, 1))
		r := p.reader()
		p.look(r)
		if until := time.UnixMilli(r.decided.until[right]); until.After(time.Unix(1010, 0)) {
			t.Errorf("the partition is published until %v", until)
		}
	})
}

// A standby that took a cut-off batch for the end of an entry would append a gap in its place.
func TestBetween(t *testing.T) {
	var all [][]byte
	for i := range 4 {
		b := record.NewBuilder()
		b.Add(0, nil, nil)
		batch := record.Batch(b.Build())
		batch.SetBaseOffset(kafka.Offset(i))
		batch.SetLeaderEpoch(kafka.LeaderEpoch(10 + i))
		all = append(all, batch)
	}
	whole := bytes.Join(all, nil)
	if got, err := between(whole, 2, 3, nil); got.before != 11 || !bytes.Equal(got.batches, all[2]) || err != nil {
		t.Errorf("%+v, %v", got, err)
	}
	if got, err := between(whole[:len(whole)-1], 2, 4, nil); !errors.Is(err, record.ErrPartial) {
		t.Errorf("%d bytes of a cut-off entry, %v", len(got.batches), err)
	}
	planned := history.Lineage{{Epoch: 11, Offset: 1}, {Epoch: 12, Offset: 2}}
	if got, err := between(whole, 1, 4, planned); got.end != 3 || err != nil {
		t.Errorf("a batch of another history is taken: %+v, %v", got, err)
	}
}
