package tier

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
)

// TestFork forks a topic at random times. A fork has exactly the records before its time, and keeps
// them when the source's records expire and the source is deleted. Transactions that were open
// count as aborted. After the last fork, nothing is left in the bucket.
func TestFork(t *testing.T) {
	for seed := range testkit.Seeds(t, 20, 5) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			defer w.close()
			w.register()
			f := &forkTest{w: w, t: t, old: seed%3 == 1, early: seed%3 == 2}
			f.produce()
			ids := []kafka.TopicID{f.fork(w.id.Topic, 2)}
			f.produce()
			ids = append(ids, f.fork(w.id.Topic, 3), f.fork(ids[0], 4))

			c := *w.topic.Load()
			c.RetentionMillis = 1
			w.topic.Store(&c)
			time.Sleep(time.Hour)
			if tier := w.tier(); !tier.Empty() {
				t.Errorf("the source still has %v", tier)
			}
			f.check(ids)
			f.delete(w.id.Topic)
			f.check(ids)
			for len(ids) > 0 {
				f.delete(ids[0])
				ids = ids[1:]
				f.check(ids)
			}
			for o, err := range w.bucket.List(t.Context(), "", "") {
				t.Errorf("left over: %s, %v", o.Key, err)
			}
			if n := w.controller.Image().DroppedTierCount(); n > 0 {
				t.Errorf("%d deleted topics are not forgotten", n)
			}
			if t.Failed() {
				t.Fatalf("seed %d", seed)
			}
		})
	}
}

type forkTest struct {
	w       *world
	t       *testing.T
	old     bool // records have the time of the day before, unlike markers
	early   bool // a few records have a time 55 minutes ahead
	batches []producedBatch
	want    map[kafka.TopicID][]string // the values of each fork, after "-" if they are not committed
}

// producedBatch is a record in the source, or a transaction's marker.
type producedBatch struct {
	time     int64
	written  int64            // the true time
	producer kafka.ProducerID // of the transaction; 0 if it belongs to none
	marker   bool
}

// produce appends records and transactions over some minutes. All transactions end.
func (f *forkTest) produce() {
	w, leader := f.w, f.w.leader()
	open := map[kafka.ProducerID]bool{}
	for n := 30 + w.rng.IntN(60); n > 0 || len(open) > 0; n-- {
		b := record.NewBuilder()
		p := producedBatch{time: time.Now().UnixMilli(), written: time.Now().UnixMilli()}
		if id := kafka.ProducerID(1 + w.rng.IntN(4)); id < 4 && (n > 0 || open[id]) {
			p.producer, p.marker = id, open[id] && (n <= 0 || w.rng.IntN(4) == 0 && (!f.old && (!f.early || id == 1) || w.rng.IntN(5) == 0))
			b.ProducerID, b.Transactional, b.Control = id, true, p.marker
			if open[id] = !p.marker; p.marker {
				delete(open, id)
			}
		} else if n <= 0 {
			continue
		}
		key := []byte(nil)
		if p.marker {
			key = []byte{0, 0, 0, 1} // commit
		} else if f.old {
			p.time -= (24 * time.Hour).Milliseconds()
		} else if f.early && len(f.batches) > 20 && w.rng.IntN(3) == 0 {
			p.time += (55 * time.Minute).Milliseconds()
		}
		b.Add(p.time, key, []byte{0, 0, 0, 0, 0, byte(len(f.batches))})
		batch := record.Batch(b.Build())
		batch.SetBaseOffset(leader.LogEnd())
		if _, err := leader.Local.AppendAt(batch); err != nil {
			f.t.Fatal(err)
		}
		f.batches = append(f.batches, p)
		time.Sleep(time.Duration(w.rng.IntN(16)) * time.Second)
	}
	w.replicate(leader.LogEnd())
	if f.early {
		time.Sleep(time.Hour)
	}
}

// fork forks a topic at a random time, and notes what the fork must have.
func (f *forkTest) fork(source kafka.TopicID, id byte) kafka.TopicID {
	w, to := f.w, kafka.TopicID{id}
	w.refresh()
	topic := w.controller.Image().TopicByID(source)
	at := f.batches[w.rng.IntN(len(f.batches))].time + int64(w.rng.IntN(2))
	records := len(w.Committed)
	if source != w.id.Topic {
		records = len(f.want[source])
	}
	m := w.leader().manager
	tiers, _, err := m.Fork(f.t.Context(), Fork{Source: topic, Name: fmt.Sprint("fork", id), ID: to, Before: at, Upload: func(ctx context.Context, tp kafka.TopicPartition) error {
		if source != w.id.Topic {
			return nil // nobody writes to the fork
		}
		_, err := m.Flush(ctx, tp)
		return err
	}})
	if err == nil {
		err = w.controller.Execute(decide.CreateTopics{Topics: []metadata.CreateTopic{{Name: fmt.Sprint("fork", id), ID: to, Partitions: 1, ReplicationFactor: 1, Tiers: tiers, ForkOf: source}}})
	}
	if err != nil || w.controller.Image().TopicByID(to) == nil {
		f.t.Fatalf("fork of %s: %v", source, err)
	}
	f.expect(to, f.batches[:records], at, int(tiers[0].End))
	f.check([]kafka.TopicID{to})
	return to
}

// expect notes what a fork of batches must have. It ends before a batch whose timestamp reaches at.
// Up to its actual end, it may pass over those that were in fact written earlier.
func (f *forkTest) expect(id kafka.TopicID, batches []producedBatch, at int64, actual int) {
	end := 0
	for end < len(batches) && (batches[end].time < at || end < actual && batches[end].written < at) {
		end++
	}
	if f.want == nil {
		f.want = map[kafka.TopicID][]string{}
	}
	for i, b := range batches[:end] {
		ended := func(later producedBatch) bool { return later.marker && later.producer == b.producer }
		committed := b.producer == 0 || slices.ContainsFunc(batches[i:end], ended)
		f.want[id] = append(f.want[id], visible(f.w.Committed[i], committed))
	}
}

// check reads forks.
func (f *forkTest) check(ids []kafka.TopicID) {
	for _, id := range ids {
		tp := kafka.TopicPartition{Topic: id}
		p := f.w.controller.Image().Partition(tp)
		var got []string
		if !p.Tier.Empty() {
			got = f.read(tp, p.Tier)
		}
		if want := f.want[id]; strings.Join(got, " ") != strings.Join(want, " ") {
			f.t.Errorf("fork %s has %d records, want %d", id, len(got), len(want))
		}
	}
}

func (f *forkTest) read(tp kafka.TopicPartition, t *metadata.Tier) []string {
	ctx := f.t.Context()
	ms := newManifests(f.w.bucket) // without a cache
	m, err := ms.get(ctx, format.ManifestKey(f.w.controller.Image().BucketDirectory(), tp, t.Manifest))
	if err != nil {
		f.t.Fatal(err)
	}
	var values []string
	for o, err := range ms.all(ctx, m) {
		if err != nil {
			f.t.Fatal(err)
		}
		r := bucket.NewReader(ctx, f.w.bucket, o.Key)
		b := make([]byte, o.Bytes)
		if n, err := r.ReadAt(b, 0); n < len(b) && err != io.EOF {
			f.t.Errorf("fork %s needs %s: %v", tp.Topic, o.Key, err)
			return nil
		}
		latest := record.NoTimestamp
		for len(b) > 0 {
			batch, rest, err := record.Next(b)
			if err != nil {
				f.t.Fatal(err)
			}
			if b = rest; batch.BaseOffset() >= o.Start && batch.BaseOffset() < o.End {
				aborted := func(t format.Undecided) bool {
					return t.Producer == batch.ProducerID() && t.First <= batch.BaseOffset()
				}
				values = append(values, visible(clustertest.Value(f.t, batch), !slices.ContainsFunc(o.Undecided, aborted)))
				latest = max(latest, batch.MaxTimestamp())
			}
		}
		if o.MaxTimestamp != latest { // the search for the latest record relies on it
			f.t.Errorf("fork %s: the latest record of %s is from %d, not %d", tp.Topic, o.Key, latest, o.MaxTimestamp)
		}
	}
	return values
}

func visible(value string, committed bool) string {
	if committed {
		return value
	}
	return "-" + value
}

func (f *forkTest) delete(id kafka.TopicID) {
	if err := f.w.controller.Execute(decide.DeleteTopic{ID: id}); err != nil {
		f.t.Fatal(err)
	}
	f.w.refresh()
	time.Sleep(3 * time.Hour)
	f.w.refresh()
	time.Sleep(time.Hour)
}
