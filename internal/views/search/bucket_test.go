package search

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
)

// fill appends batches of ten records to a partition. A record's timestamp is its offset.
func (w *world) fill(partition, batches int) {
	l := w.logs[partition]
	for range batches {
		b := record.NewBuilder()
		for i := range int64(10) {
			b.Add(int64(l.end)+i, nil, fmt.Appendf(nil, "order id%d", int64(l.end)+i))
		}
		l.append(b, &w.codecs)
	}
}

// tiered returns a topic whose partitions have the offsets 0 to 49 only in the bucket, and 50 to 99
// on the disk. Its nodes have one reader each.
func tiered(t *testing.T, partitions int) *world {
	w := newWorld(t, 1, partitions)
	for p, l := range w.logs {
		w.fill(p, 10)
		l.local = 50
	}
	for _, s := range w.nodes {
		s.readers, s.spares = make(chan *reader, 1), nil
		s.readers <- &reader{codecs: &w.codecs}
	}
	return w
}

// within runs a search that has half a minute, and fails if it takes much longer.
func (w *world) within(a Search) *Result {
	w.t.Helper()
	a.Topics, a.Time, a.Until = []Topic{{"topic", w.id, int32(len(w.logs))}}, 30*time.Second, math.MaxInt64
	res, err := w.nodes[0].Search(testkit.Context(w.t, time.Minute), &a)
	if err != nil {
		w.t.Fatalf("%+v: %v", a, err)
	}
	return res
}

// While the bucket is away, a search has the records on the disk, and names the others.
func TestBucketAway(t *testing.T) {
	const partitions = 50
	for _, c := range []struct {
		since  int64
		oldest bool
		lost   bool
		first  kafka.Offset // of the records found
		reason string
	}{
		{since: 80, first: 80, reason: "the bucket has not answered"},
		{since: 80, oldest: true, first: 80, reason: "the bucket has not answered"},
		{since: 20, first: 50, reason: "the bucket has not answered"},
		{since: 20, oldest: true, first: 50, reason: "the bucket has not answered"},
		{since: 200, first: 100, reason: "the bucket has not answered"},
		{since: NoTime, oldest: true, first: 50, reason: "the bucket has not answered"},
		{since: NoTime, first: 50, reason: "time limit"},
		{since: 80, lost: true, first: 80, reason: "the manifest is lost"},
		{since: 80, lost: true, oldest: true, first: 80, reason: "the manifest is lost"},
	} {
		t.Run(fmt.Sprint(c.since, c.oldest, c.lost), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := tiered(t, partitions)
				for _, l := range w.logs {
					l.away, l.lost = true, c.lost
				}
				res := w.within(Search{Query: "order", Since: c.since, Oldest: c.oldest, Limit: LimitMax})
				if want := partitions * int(100-c.first); len(res.Records) != want || len(res.Missing) != partitions {
					t.Fatalf("%d records and %d missing ranges, want %d and %d", len(res.Records), len(res.Missing), want, partitions)
				}
				if i := slices.IndexFunc(res.Missing, func(m Missing) bool { return m.From != 0 || m.To != 50 || !strings.Contains(m.Reason, c.reason) }); i >= 0 {
					t.Errorf("missing %+v, want the offsets 0 to 50 and %q", res.Missing[i], c.reason)
				}
				if i := slices.IndexFunc(res.Covered, func(v Covered) bool { return v.From < 50 || v.From > c.first || v.To != 100 }); i >= 0 {
					t.Errorf("covered %+v", res.Covered[i])
				}
			})
		})
	}
}

// The newest records are found without the bucket if the disk has enough of them.
func TestEnoughOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := tiered(t, 2)
		w.logs[0].away, w.logs[1].away = true, true
		if res := w.within(Search{Query: "order", Since: 20, Limit: 10}); len(res.Records) != 10 || len(res.Missing) > 0 || res.Time > 0 {
			t.Errorf("%d records after %v, missing %+v", len(res.Records), res.Time, res.Missing)
		}
	})
}

// Only the bucket can say whether an index file of an old leader epoch is valid.
func TestBucketAwayWithIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := tiered(t, 1)
		l := w.logs[0]
		l.local, w.nodes[0].unindexedMin = 0, 1
		w.index()
		l.truncate(l.end)
		w.fill(0, 1)
		l.local, l.away = 100, true
		res := w.within(Search{Query: "order", Since: NoTime, Limit: 1000})
		if len(res.Records) != 10 || len(res.Missing) != 1 || res.Missing[0].From != 0 || res.Missing[0].To != 100 {
			t.Errorf("%d records, missing %+v", len(res.Records), res.Missing)
		}
		l.away, l.delay = false, 100*time.Millisecond
		if res := w.within(Search{Query: "absent", Since: NoTime, Limit: 1000}); len(res.Missing) > 0 || res.Covered[0].Read > 10 {
			t.Errorf("with the bucket: covered %+v, missing %+v", res.Covered, res.Missing)
		}
	})
}

// A search that waits for the bucket leaves the node's readers to others.
func TestWaitingHoldsNoReader(t *testing.T) {
	for _, since := range []int64{NoTime, 20} {
		synctest.Test(t, func(t *testing.T) {
			w := tiered(t, 1)
			w.logs[0].away = true
			done := make(chan *Result, 1)
			go func() {
				defer close(done)
				done <- w.within(Search{Query: "order", Since: since, Limit: 1000})
			}()
			time.Sleep(1500 * time.Millisecond)
			if len(w.nodes[0].readers) == 0 {
				t.Errorf("since %d: the waiting search has the reader", since)
			}
			w.logs[0].setAway(false)
			if res := <-done; res != nil && (len(res.Records) != 100-int(max(0, since)) || len(res.Missing) > 0) {
				t.Errorf("since %d, after a short outage: %d records, missing %+v", since, len(res.Records), res.Missing)
			}
		})
	}
}

// A partition whose objects do not arrive keeps no other one from the bucket.
func TestStalledPartition(t *testing.T) {
	for _, oldest := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := tiered(t, 3)
			w.logs[0].away = true
			res := w.within(Search{Query: "order", Since: NoTime, Oldest: oldest, Limit: 1000})
			if len(res.Records) != 250 || len(res.Missing) != 1 || res.Missing[0].Partition != 0 {
				t.Errorf("oldest %v: %d records, missing %+v", oldest, len(res.Records), res.Missing)
			}
		})
	}
}

// A bucket that delivers is not given up, however long all downloads take.
func TestSlowBucket(t *testing.T) {
	for _, since := range []int64{NoTime, 0} {
		synctest.Test(t, func(t *testing.T) {
			w := tiered(t, 1)
			w.logs[0].delay = bucketPatience / 2
			if res := w.within(Search{Query: "order", Since: since, Oldest: true, Limit: 1000}); len(res.Records) != 100 || len(res.Missing) > 0 {
				t.Errorf("since %d: %d records, missing %+v", since, len(res.Records), res.Missing)
			}
		})
	}
}

// The time between two searches is no wait for the bucket.
func TestPauseIsNoOutage(t *testing.T) {
	o, now := outages{byID: map[kafka.TopicPartition]outage{}}, time.Now()
	for _, began := range []time.Time{now, now.Add(bucketPatience)} {
		scans := []scan{{ask: &Request{}, answer: &PartAnswer{}, part: Part{To: 100}, local: 50, wide: true, waited: true, err: errBucket}}
		if o.judge(scans, began, began.Add(time.Second)); len(scans[0].answer.Missing) > 0 {
			t.Errorf("missing %+v", scans[0].answer.Missing)
		}
	}
}

// Searches stay exact if they have to wait for the bucket, with timestamps in any order.
func TestSearchIsExactWithBucket(t *testing.T) {
	for seed := range testkit.Seeds(t, 2, 1) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed, 3)
			for range 3 {
				end := w.time
				w.time = 1_000_000 + w.r.Int64N(end-1_000_000+1)
				w.produce(4)
				w.time = max(w.time, end)
				if w.r.IntN(2) == 0 {
					w.index()
				}
				for _, l := range w.logs {
					l.truncate(l.end)
					l.local += kafka.Offset(w.r.Int64N(int64(l.end-l.local) + 1))
					l.delay = time.Duration(w.r.IntN(100)) * time.Millisecond
					clear(l.ready)
				}
				w.compare(8)
			}
		})
	}
}
