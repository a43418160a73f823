package bounds

import (
	"math/rand/v2"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
)

func (r *fakeReplica) produceAt(size int, times ...int64) {
	b := record.NewBuilder()
	for _, millis := range times {
		b.Add(millis, nil, make([]byte, size))
	}
	r.append(b.Build())
}

func finderOf(r *fakeReplica) *Finder {
	return New(Options{Replica: func(kafka.TopicPartition) (Replica, error) { return r, nil }})
}

// Each span has the first timestamp of its records, in whatever order spans are asked for.
func TestRecordsWithoutTimestamps(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 30 {
		r := &fakeReplica{open: map[kafka.ProducerID]kafka.Offset{}}
		var times []int64 // by offset; noRecord for what consumers do not get
		for range 20 {
			if random.IntN(6) == 0 {
				r.produce(1, 1, 0)
				r.finish(1, false)
				times = append(times, noRecord, noRecord)
			}
			batch := make([]int64, 1+random.IntN(3))
			for i := range batch {
				if batch[i] = record.NoTimestamp; random.IntN(12) == 0 {
					batch[i] = 100 + random.Int64N(1000)
				}
			}
			r.produceAt(0, batch...)
			times = append(times, batch...)
		}
		f := finderOf(r)
		for range 100 {
			from := random.IntN(len(times))
			to := from + 1 + random.IntN(len(times)-from)
			want := int64(noTime)
			for _, millis := range times[from:to] {
				if want < 0 && millis >= 0 {
					want = millis
				} else if want < 0 && millis == record.NoTimestamp {
					want = Untimed
				}
			}
			got := f.localTimes(t.Context(), []Span{{From: kafka.Offset(from), To: kafka.Offset(to)}})[0]
			if got != want {
				t.Fatalf("offsets %d to %d of %v have the time %d, want %d", from, to, times, got, want)
			}
		}
	}
}

// A backlog without timestamps is read once, over several requests.
func TestLongSearchForTimestamp(t *testing.T) {
	const batchBytes = 256 << 10
	r := &fakeReplica{}
	for range searchBytes / batchBytes * 3 / 2 {
		r.produceAt(batchBytes, record.NoTimestamp)
	}
	f := finderOf(r)
	search := func(from kafka.Offset) int64 {
		r.read = 0
		return f.newCounter().firstTime(t.Context(), r, Span{From: from, To: r.end})
	}
	for i, want := range []int64{noTime, Untimed} {
		if got := search(0); got != want {
			t.Errorf("request %d has the time %d, want %d", i, got, want)
		}
	}
	r.produceAt(0, 500)
	if got := search(7); got != 500 || r.read > 3*batchBytes {
		t.Errorf("time %d after reading %d bytes", got, r.read)
	}

	f, r.local = finderOf(r), r.end-1
	if got := search(0); got != 500 || r.read > 2*tallyMax {
		t.Errorf("time %d after downloading %d bytes", got, r.read)
	}
}
