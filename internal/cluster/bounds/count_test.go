package bounds

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/replica"
	"chronik/internal/storage/log"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/txntest"
)

// fakeReplica is a log in memory.
type fakeReplica struct {
	batches   []record.Batch
	producers txntest.Batches
	end       kafka.Offset
	open      map[kafka.ProducerID]kafka.Offset
	aborted   []log.AbortedTransaction
	local     kafka.Offset // the records before it are in the bucket
	away      bool         // the bucket does not answer

	read, downloads int
}

func (r *fakeReplica) append(b record.Batch) {
	b.SetBaseOffset(r.end)
	r.batches, r.end = append(r.batches, b), b.NextOffset()
}

// produce appends records, in a transaction unless the producer is 0.
func (r *fakeReplica) produce(producer kafka.ProducerID, records, size int) {
	b := record.NewBuilder()
	if producer != 0 {
		r.producers.Join(b, producer)
		if _, ok := r.open[producer]; !ok {
			r.open[producer] = r.end
		}
	}
	for range records {
		b.Add(1, nil, make([]byte, size))
	}
	r.append(b.Build())
}

func (r *fakeReplica) finish(producer kafka.ProducerID, commit bool) {
	if first, ok := r.open[producer]; ok && !commit {
		r.aborted = append(r.aborted, log.AbortedTransaction{ProducerID: producer, FirstOffset: first, LastOffset: r.end})
	}
	delete(r.open, producer)
	how := record.ControlAbort
	if commit {
		how = record.ControlCommit
	}
	r.append(r.producers.End(producer, how, 1))
}

func (r *fakeReplica) LocalStart() kafka.Offset { return r.local }

func (r *fakeReplica) Producers() ([]log.ProducerState, error) { return nil, errors.ErrUnsupported }

func (r *fakeReplica) Fetch(q replica.FetchRequest) (replica.FetchResult, error) {
	res, limit := replica.FetchResult{Next: q.From}, r.end
	if q.From < r.local {
		if r.downloads++; r.away {
			res.Pending = true
			return res, nil
		}
	}
	for _, first := range r.open {
		if q.Isolation == replica.ReadCommitted {
			limit = min(limit, first)
		}
	}
	var all []byte
	for _, b := range r.batches {
		if b.NextOffset() > q.From && b.BaseOffset() < limit {
			if len(all) > 0 && len(all)+len(b) > q.MaxBytes {
				break
			}
			all, res.Next = append(all, b...), b.NextOffset()
		}
	}
	for _, a := range r.aborted {
		if q.Isolation == replica.ReadCommitted && a.LastOffset >= q.From && a.FirstOffset < res.Next {
			res.Aborted = append(res.Aborted, a)
		}
	}
	slices.SortFunc(res.Aborted, func(a, b log.AbortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	r.read += len(all)
	res.Records = replica.CopiedRecords(all)
	return res, nil
}

// newFake returns an empty log, and a function that returns the lag at an offset.
func newFake(t *testing.T) (*fakeReplica, func(from kafka.Offset) int64) {
	r := &fakeReplica{open: map[kafka.ProducerID]kafka.Offset{}}
	f := New(Options{Replica: func(kafka.TopicPartition) (Replica, error) { return r, nil }})
	return r, func(from kafka.Offset) int64 {
		return int64(r.end-from) - f.count(t.Context(), []Span{{From: from, To: r.end}})[0]
	}
}

// The lag at each offset is the number of records that a consumer gets from there on.
func TestLagOfInterleavedTransactions(t *testing.T) {
	for seed := range testkit.Seeds(t, 10, 1) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 1))
			r, lag := newFake(t)
			var visible []kafka.Offset
			pending := map[kafka.ProducerID][]kafka.Offset{}
			finish := func(producer kafka.ProducerID, commit bool) {
				if r.finish(producer, commit); commit {
					visible = append(visible, pending[producer]...)
				}
				delete(pending, producer)
			}
			for range 40 {
				producer, from := kafka.ProducerID(random.IntN(4)), r.end
				if producer != 0 && random.IntN(2) == 0 {
					finish(producer, random.IntN(2) == 0)
					continue
				}
				for r.produce(producer, 1+random.IntN(3), 10+1000*int(producer)); from < r.end; from++ {
					pending[producer] = append(pending[producer], from)
				}
			}
			for producer := range kafka.ProducerID(3) {
				finish(producer+1, false)
			}
			visible = append(visible, pending[0]...)
			for from := range r.end {
				want := len(slices.DeleteFunc(slices.Clone(visible), func(o kafka.Offset) bool { return o < from }))
				if got := lag(from); got != int64(want) {
					t.Fatalf("seed %d: the lag at offset %d is %d, want %d", seed, from, got, want)
				}
			}
		})
	}
}

func TestLagWithOpenTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, lag := newFake(t)
		r.finish(1, true)
		r.end += 5 // compacted
		r.produce(1, 2, 10)
		r.produce(2, 3, 10)
		r.finish(2, true)
		for range 3 { // more than one read
			r.produce(2, 2, tallyStep/3)
		}
		r.finish(2, false)
		if got := lag(0); got != 5 {
			t.Errorf("the lag is %d, want the 5 records", got)
		}
	})
}

// A request reads a limited size. Aborted records beyond it are counted by the next requests.
func TestCostOfLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, lag := newFake(t)
		for range 100 {
			r.produce(0, 1, 1000)
		}
		if got := lag(0); got != 100 || r.read > tallyFirst {
			t.Errorf("without transactions, the lag is %d after reading %d bytes", got, r.read)
		}
		from := r.end
		r.produce(1, 1, 1<<20)
		for range countBytes>>20 + 10 {
			r.append(slices.Clone(r.batches[100]))
		}
		r.finish(1, false)
		r.read = 0
		if got := lag(from); got == 0 || r.read > countBytes+2<<20 {
			t.Errorf("at first, the lag is %d after reading %d bytes", got, r.read)
		}
		if got := lag(from); got != 0 {
			t.Errorf("the second time, the lag is %d", got)
		}
		if r.read = 0; lag(from) != 0 || r.read > 0 {
			t.Errorf("the third time, %d bytes are read", r.read)
		}
		if lag(0); r.read > tallyFirst {
			t.Errorf("a group with records to read costs %d bytes", r.read)
		}
	})
}

// The bucket is read once, and only for a group that has nothing to read on the disk.
func TestLagInBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, lag := newFake(t)
		r.produce(1, 3, 10)
		r.finish(1, true)
		r.local, r.away = r.end, true
		if got := lag(3); got != 1 {
			t.Errorf("without the bucket, the lag is %d, want the unknown offset", got)
		}
		r.away, r.downloads = false, 0
		if first, second := lag(3), lag(3); first != 0 || second != 0 || r.downloads != 1 {
			t.Errorf("the lag is %d, then %d, with %d downloads", first, second, r.downloads)
		}
		r.produce(0, 1, 10)
		if lag(0); r.downloads != 1 {
			t.Error("the bucket is read although the disk has a record")
		}
	})
}
