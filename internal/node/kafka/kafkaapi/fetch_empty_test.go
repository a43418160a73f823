package kafkaapi

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// sparseLog writes a partition as compaction, a repair or a link may have left it, and is its
// model. With segment.ms=1000, an increase of millis by more than that begins a segment.
type sparseLog struct {
	c       *dataCluster
	id      kafka.TopicPartition
	batches []record.Batch
	end     kafka.Offset
	millis  int64
	open    map[kafka.ProducerID][]kafka.Offset // base offsets of the batches of open transactions
	aborted map[kafka.Offset]bool               // base offsets of aborted batches
}

func newSparseLog(c *dataCluster, topic *metadata.Topic, partition int32) *sparseLog {
	return &sparseLog{c: c, id: kafka.TopicPartition{Topic: topic.ID, Partition: partition}, millis: time.Now().UnixMilli(),
		open: map[kafka.ProducerID][]kafka.Offset{}, aborted: map[kafka.Offset]bool{}}
}

// add appends a batch after a gap.
func (l *sparseLog) add(b record.Batch, gap int) {
	l.c.t.Helper()
	b.SetBaseOffset(l.end + kafka.Offset(gap))
	b.SetLeaderEpoch(l.c.store.Partition(l.id).Epoch().Epoch)
	part := &log.CompactedRange{From: l.end, Next: b.NextOffset(), Compacted: b.NextOffset(), Batches: bytes.Clone(b)}
	if _, err := l.c.store.Partition(l.id).AppendCompacted(part); err != nil {
		l.c.t.Fatal(err)
	}
	l.batches, l.end = append(l.batches, b), b.NextOffset()
}

// commit waits until consumers see the batches.
func (l *sparseLog) commit() {
	l.c.store.Partition(l.id).Commit()
	synctest.Wait()
}

// data returns a batch, which belongs to a transaction unless producer is 0.
func (l *sparseLog) data(producer kafka.ProducerID, records, size int) record.Batch {
	b := record.NewBuilder()
	if producer != 0 {
		b.ProducerID, b.ProducerEpoch, b.BaseSequence, b.Transactional = producer, 0, 0, true
	}
	for range records {
		b.Add(l.millis, []byte("key"), bytes.Repeat([]byte("v"), size))
	}
	return b.Build()
}

func (l *sparseLog) marker(producer kafka.ProducerID, kind record.ControlType) record.Batch {
	return record.AppendEndTransaction(nil, producer, 0, record.EndTransaction{Type: kind}, l.millis)
}

func (l *sparseLog) addEmpty(n int) {
	for range n {
		l.add(record.AppendEmpty(nil, l.data(0, 2, 1)), 0)
	}
}

func (l *sparseLog) addRandom(r *rand.Rand) {
	producer, gap := kafka.ProducerID(1+r.IntN(3)), r.IntN(3)/2*r.IntN(5)
	size := []int{1, 1, 300, 5000, 70_000}[r.IntN(5)]
	switch r.IntN(12) {
	case 0, 1:
		l.millis += 2000
	case 2, 3:
		l.add(l.data(0, 1+r.IntN(3), size), gap)
	case 4, 5:
		b := l.data(producer, 1+r.IntN(3), size)
		if r.IntN(3) == 0 {
			b = record.AppendEmpty(nil, b)
		}
		l.add(b, gap)
		l.open[producer] = append(l.open[producer], b.BaseOffset())
	case 6, 7:
		kind := record.ControlType(r.IntN(2))
		b := l.marker(producer, kind)
		if len(l.open[producer]) == 0 {
			b = record.AppendEmpty(nil, b)
		}
		l.add(b, gap)
		for _, base := range l.open[producer] {
			l.aborted[base] = kind == record.ControlAbort
		}
		delete(l.open, producer)
	case 8:
		l.addEmpty(r.IntN(100))
	default:
		l.addEmpty(1)
	}
}

// check compares one fetch with the model.
func (l *sparseLog) check(topic *metadata.Topic, version int16, from kafka.Offset, maxBytes int32, committed bool) error {
	req, limit := fetchOf(topic, int64(from)), l.end
	req.Topics[0].Partitions[0].PartitionMaxBytes = maxBytes
	if committed {
		req.IsolationLevel = 1
		for _, bases := range l.open {
			limit = min(limit, bases[0])
		}
	}
	readable := slices.DeleteFunc(slices.Clone(l.batches), func(b record.Batch) bool {
		return b.NextOffset() <= from || b.BaseOffset() >= limit
	})
	want := slices.DeleteFunc(slices.Clone(readable), func(b record.Batch) bool { return b.Count() == 0 })
	got := rangeread.Result{FetchResponseTopicPartition: l.c.fetchCall(version, req).Topics[0].Partitions[0]}
	size := len(got.RecordBatches)
	switch {
	case got.ErrorCode != 0:
		return fmt.Errorf("%s", codeName(got.ErrorCode))
	case (size == 0) != (len(readable) == 0):
		return fmt.Errorf("%d bytes, although %d batches are readable", size, len(readable))
	case size == 0:
		return nil
	case len(want) == 0:
		b, end := record.Batch(got.RecordBatches), readable[len(readable)-1].NextOffset()
		if size != record.HeaderSize || b.Control() || !b.VerifyCRC() || b.NextOffset() != end {
			return fmt.Errorf("%d bytes, want one empty batch that is no marker, and ends at offset %d", size, end)
		}
		return nil
	case size > max(int(maxBytes), len(want[0])):
		return fmt.Errorf("%d bytes", size)
	}
	if committed && version < 12 {
		if err := l.checkAsKafkaJS(&got.FetchResponseTopicPartition, from); err != nil {
			return err
		}
	}
	batches := got.Batches()
	for ; batches.Next(); want = want[1:] {
		if len(want) == 0 || !bytes.Equal(batches.Batch, want[0]) {
			return fmt.Errorf("unexpected batch at offset %d with %d records", batches.BaseOffset(), batches.Count())
		}
		if !batches.Control() && batches.Aborted != (committed && l.aborted[batches.BaseOffset()]) {
			return fmt.Errorf("the batch at offset %d counts as aborted: %t", batches.BaseOffset(), batches.Aborted)
		}
	}
	return batches.Err
}

// checkAsKafkaJS filters a response as KafkaJS does, which takes at most one aborted transaction
// from the list for each record.
func (l *sparseLog) checkAsKafkaJS(p *kmsg.FetchResponseTopicPartition, from kafka.Offset) error {
	coming, aborting := p.AbortedTransactions, map[kafka.ProducerID]bool{}
	for b, err := range record.Batches(p.RecordBatches) {
		if err != nil {
			return err
		}
		for offset := max(from, b.BaseOffset()); offset < b.NextOffset(); offset++ {
			if len(coming) > 0 && int64(offset) >= coming[0].FirstOffset {
				aborting[kafka.ProducerID(coming[0].ProducerID)], coming = true, coming[1:]
			}
			switch skips := aborting[b.ProducerID()]; {
			case b.Control() && bytes.Equal(b.Records(), l.marker(1, record.ControlAbort).Records()):
				delete(aborting, b.ProducerID())
			case !b.Control() && skips != l.aborted[b.BaseOffset()]:
				return fmt.Errorf("KafkaJS skips offset %d: %t", offset, skips)
			}
		}
	}
	return nil
}

func TestInterleavedAbortsWithEmptiedBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("sparse", 1)
		l := newSparseLog(c, topic, 0)
		for producer := range kafka.ProducerID(3) {
			l.add(record.AppendEmpty(nil, l.data(1+producer, 1, 1)), 0)
		}
		l.aborted[l.end] = true
		l.add(l.data(3, 1, 1), 0)
		for _, producer := range []kafka.ProducerID{3, 2, 1} {
			l.add(l.marker(producer, record.ControlAbort), 0)
		}
		l.add(l.data(3, 1, 1), 0)
		l.add(l.marker(3, record.ControlCommit), 0)
		l.commit()
		for from := range l.end {
			if err := l.check(topic, 11, from, 1<<20, true); err != nil {
				t.Errorf("from offset %d: %v", from, err)
			}
		}
	})
}

// A fetch returns the next batches with records, unchanged. It returns an empty batch only alone,
// at the end. That holds for logs that this process has written, and for those that it has found.
func TestFetchSkipsEmptyBatches(t *testing.T) {
	for seed := range testkit.Seeds(t, 30, 8) {
		synctest.Test(t, func(t *testing.T) {
			r, fs := rand.New(rand.NewPCG(seed, 0)), vfstest.NewMem(0)
			c := startData(t, fs, "/data", 1)
			topic := c.create("sparse", 1, "segment.ms", "1000")
			l := newSparseLog(c, topic, 0)
			for round := range 4 {
				for range r.IntN(25) {
					l.addRandom(r)
				}
				l.commit()
				if r.IntN(2) == 0 {
					l.c = l.c.restart(fs, "/data", byte(2+round))
				}
				for range 60 {
					version, from := int16(4+r.IntN(14)), kafka.Offset(r.Int64N(int64(l.end)+1))
					maxBytes, committed := []int32{0, 1, 61, 200, 6000, 1 << 20}[r.IntN(6)], r.IntN(2) == 0
					if err := l.check(topic, version, from, maxBytes, committed); err != nil {
						t.Fatalf("seed %d, round %d: v%d from offset %d, %d bytes, read_committed %t: %v",
							seed, round, version, from, maxBytes, committed, err)
					}
				}
			}
		})
	}
}

// Clients that do not advance past the empty batch at a log's end get it only after their wait, or
// they would ask again without a pause. The others get it at once.
func TestEmptyBatchAtTheEndOfALog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t)
		topic := c.create("sparse", 2)
		l, other := newSparseLog(c, topic, 0), newSparseLog(c, topic, 1)
		l.addEmpty(3)
		l.commit()
		time.Sleep(time.Minute) // a fetch does not wait for more of old records
		req := fetchOf(topic, 0, 0)
		req.MaxWaitMillis, req.MaxBytes = 500, 100
		for version, waits := range map[int16]bool{4: true, 11: true, 12: false} {
			began := time.Now()
			size := len(c.fetchCall(version, req).Topics[0].Partitions[0].RecordBatches)
			if took := time.Since(began); size != record.HeaderSize || waits != (took > 500*time.Millisecond) {
				t.Errorf("v%d: %d bytes after %v", version, size, took)
			}
		}
		kafkaGo := fetchOf(topic, 1)
		kafkaGo.Topics[0].Partitions[0].LogStartOffset = 0
		if got := c.fetchCall(10, kafkaGo).Topics[0].Partitions[0]; len(got.RecordBatches) > 0 || got.HighWatermark != 1 {
			t.Errorf("kafka-go gets %d bytes and the high watermark %d", len(got.RecordBatches), got.HighWatermark)
		}
		other.add(other.data(0, 1, 1000), 0)
		other.commit()
		began := time.Now()
		got := values(t, c.fetchCall(11, req).Topics[0].Partitions[1].RecordBatches)
		if took := time.Since(began); len(got) != 1 || took > 0 {
			t.Errorf("%d records of another partition after %v, want its large batch at once", len(got), took)
		}
	})
}

func TestShareFetchSkipsEmptyBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuarded(t)
		topic := g.create("sparse", 1, "segment.ms", "1000")
		g.wantCode("join", g.joinShareGroup("team", "m", "sparse"), nil)
		req := openShareSession(topic.ID)
		req.MaxBytes, req.MaxRecords, req.MinBytes, req.MaxWaitMillis = 1, 100, 1, 5000
		fetch := func() (batches []byte) {
			resp := g.dispatch(2, req)(t.Context())
			defer resp.Payload.Release()
			m := &kmsg.ShareFetchResponse{Version: 2}
			if err := m.ReadFrom(body(t, resp.Payload)); err != nil || m.ErrorCode != 0 {
				t.Fatal(err, codeName(m.ErrorCode))
			}
			req.ShareSessionEpoch++
			for _, topic := range m.Topics {
				g.wantCode("share fetch", topic.Partitions[0].ErrorCode, nil)
				batches = append(batches, topic.Partitions[0].Records...)
			}
			return batches
		}
		fetch() // the group starts here
		l := newSparseLog(g.dataCluster, topic, 0)
		for size := range 3 {
			l.addEmpty(40)
			l.millis += 2000
			l.addEmpty(2)
			l.add(l.data(0, 1, 1+size), 1)
		}
		l.commit()
		for size := range 3 {
			batches := fetch()
			got := values(t, batches)
			if !slices.Equal(got, []string{strings.Repeat("v", 1+size)}) || record.Batch(batches).Size() != len(batches) {
				t.Fatalf("fetch %d: %q in %d bytes", size, got, len(batches))
			}
		}
	})
}
