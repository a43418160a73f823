package publish

import (
	"bytes"
	"context"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
)

func (w *world) step() {
	p := w.rng.IntN(partitions)
	switch w.rng.IntN(20) {
	case 0, 1, 2:
		w.elect(p, w.nodes[w.rng.IntN(nodes)])
	case 3, 4:
		n := w.nodes[w.rng.IntN(nodes)]
		n.stop()
		for p := range partitions {
			if w.leader(p).n == n {
				w.elect(p, w.nodes[w.rng.IntN(nodes)])
			}
		}
		time.Sleep(time.Duration(w.rng.Int64N(int64(time.Minute))))
		n.Learn()
		n.start()
	case 5:
		w.refresh()
	case 6, 7, 8:
		share := w.rng.Float64() / 2
		w.setFaults([]buckettest.Faults{{}, {SlowDown: share}, {Timeout: share, TimeoutAfter: 10 * time.Second}, {Lost: share}, {Half: share}, {Away: true},
			{DelayMax: 10 * time.Second}}[w.rng.IntN(7)])
	case 9:
		w.saved.Store(w.meta.Image())
	case 10, 11, 12:
		w.upload(p)
	case 13: // local retention
		for _, n := range w.nodes {
			l := n.replicas[p].Local
			if end := min(n.Image().TierOf(n.replicas[p].ID()).End, l.LogEnd()); end > l.LogStart() {
				w.trim(l, end)
			}
		}
	case 14: // a quiet time
		time.Sleep(time.Duration(w.rng.Int64N(int64(90 * time.Minute))))
	default:
		w.produce(p, 1+w.rng.IntN(30), w.rng.IntN(2)*w.rng.IntN(10))
	}
}

// upload moves the end of the tier, maybe beyond what was published.
func (w *world) upload(p int) {
	tier, end := w.tier(p), w.logs[p].CommittedEnd()
	if end > tier.End {
		w.setTier(p, tier.Start, tier.End+1+kafka.Offset(w.rng.Int64N(int64(end-tier.End))))
	}
}

// content is a pack that was read.
type content struct {
	*format.Pack
	records map[kafka.TopicPartition]map[kafka.Offset]string
}

// read returns the packs in the bucket in the order of their times.
func (w *world) read() []*content {
	w.bucket.SetFaults(buckettest.Faults{})
	defer w.bucket.SetFaults(w.faults)
	listed, err := format.ListPacks(context.Background(), w.bucket, "cluster", "cluster")
	if err != nil {
		w.t.Fatal(err)
	}
	var packs []*content
	for _, o := range listed {
		c := w.packs[o.Key]
		if c == nil {
			c = w.open(o)
			w.packs[o.Key] = c
		}
		packs = append(packs, c)
	}
	return packs
}

func (w *world) open(o format.PackObject) *content {
	b, err := bucket.ReadAll(context.Background(), w.bucket, o.Key, 1<<30)
	if err != nil {
		w.t.Fatal(err)
	}
	p, err := format.OpenPack(bytes.NewReader(b), int64(len(b)))
	if err != nil {
		w.t.Fatal(err)
	}
	c := &content{p, map[kafka.TopicPartition]map[kafka.Offset]string{}}
	for _, e := range p.Entries {
		if c.records[e.Partition] == nil {
			c.records[e.Partition] = map[kafka.Offset]string{}
		}
		part := b[e.Position:][:e.Length]
		if err := e.Check(part); err != nil {
			w.t.Fatal(err)
		}
		for len(part) > 0 {
			batch, rest, _ := record.Next(part)
			c.records[e.Partition][batch.BaseOffset()] = clustertest.Value(w.t, batch)
			part = rest
		}
	}
	return c
}

func (w *world) trim(l interface {
	SetLogStart(kafka.Offset) error
	DropBelowLogStart() (int64, error)
}, start kafka.Offset) {
	if err := l.SetLogStart(start); err != nil {
		w.t.Fatal(err)
	}
	if _, err := l.DropBelowLogStart(); err != nil {
		w.t.Fatal(err)
	}
}
