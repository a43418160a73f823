package tier

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"maps"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/chans"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/recall"
	"chronik/internal/storage/log"
)

// For some minutes after its upload, the records of a segment object are also in packs, and in the
// small objects that it has absorbed. If it is lost, a restored topic gets new objects with these
// records. They stay in memory until the end, so that a dry run reads what the real run reads.

// The limits of one restore, which shrink with the node's memory limit.
const (
	rebuildBytesMax = 128 << 20 // of the rebuilt records; further ones count as lost
	packReadsMax    = 32        // at the same time, each of up to 6 MiB
)

// spares is what the partitions of one restore share for rebuilding objects.
type spares struct {
	entries  func() (map[int32][]packEntry, error) // by partition; reads the packs' indexes once
	bytes    atomic.Int64                          // the size of the collected batches
	bytesMax int64
	reads    chans.Semaphore // has a token for each entry of a pack that is in memory
}

type packEntry struct {
	key   string
	until kafka.Offset // in a kept cut-off: the end of the part that belongs to its history
	format.PackEntry
}

func (m *Manager) newSpares(ctx context.Context, topic kafka.TopicID) *spares {
	limit := m.o.Config.Load().Memory
	return &spares{
		entries:  chans.OnceValues(func() (map[int32][]packEntry, error) { return m.packEntries(ctx, topic) }),
		bytesMax: limit.Scale(rebuildBytesMax),
		reads:    make(chans.Semaphore, limit.Count(packReadsMax, 2)),
	}
}

// packEntries returns a topic's entries in all intact packs.
func (m *Manager) packEntries(ctx context.Context, topic kafka.TopicID) (map[int32][]packEntry, error) {
	all := map[int32][]packEntry{}
	err := m.eachPack(ctx, func(key string, pack *format.Pack) {
		for _, e := range pack.Entries {
			if e.Partition.Topic == topic {
				e.Markers = nil
				all[e.Partition.Partition] = append(all[e.Partition.Partition], packEntry{key: key, PackEntry: e})
			}
		}
	})
	return all, err
}

// eachPack calls f, one call at a time, for all intact packs.
func (m *Manager) eachPack(ctx context.Context, f func(key string, pack *format.Pack)) error {
	img := m.o.Metadata.Image()
	packs, err := format.ListPacks(ctx, m.o.Bucket, img.BucketDirectory(), img.ClusterID())
	if err != nil {
		return err
	}
	var mu sync.Mutex
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(2 * forksMax)
	for _, o := range packs {
		reads.Go(contain.Func(func() error {
			pack, err := format.OpenPack(bucket.NewReader(ctx, m.o.Bucket, o.Key), o.Size)
			if err != nil {
				return recall.UnlessLost(ctx, err)
			}
			mu.Lock()
			defer mu.Unlock()
			f(o.Key, pack)
			return nil
		}))
	}
	return reads.Wait()
}

// withRebuilt returns the objects of m that the bucket holds, and rebuilt ones for those that no
// manifest in sources can replace.
func (p *forkedPartition) withRebuilt(ctx context.Context, m *format.Manifest, sources []*format.Manifest, start kafka.Offset,
	held func(format.Object) bool,
) (objects []format.Object, err error) {
	for i, o := range m.Objects {
		if held(o) {
			objects = append(objects, o)
			continue
		}
		replaces := func(other *format.Manifest) bool {
			return other != m && slices.ContainsFunc(other.Objects, func(x format.Object) bool { return x.Start < o.End && o.Start < x.End && held(x) })
		}
		if p.spares == nil || o.End <= start || o.Start < max(m.Deletes, m.Compacted) || slices.ContainsFunc(sources, replaces) {
			continue
		}
		if _, ok := p.rebuilt[o.Key]; !ok {
			if p.rebuilt[o.Key], err = p.rebuild(ctx, o, m.Objects[i+1:]); err != nil {
				return nil, err
			}
		}
		objects = append(objects, p.rebuilt[o.Key]...)
	}
	return objects, nil
}

// rebuild returns an object for each contiguous run of a lost object's surviving batches. later
// are the objects that follow it.
func (p *forkedPartition) rebuild(ctx context.Context, lost format.Object, later []format.Object) (objects []format.Object, err error) {
	batches, err := p.surviving(ctx, lost)
	if err != nil {
		return nil, err
	}
	for len(batches) > 0 {
		n := 1
		for n < len(batches) && batches[n].BaseOffset() == batches[n-1].NextOffset() {
			n++
		}
		run := &batchRun{batches: batches[:n], Epochs: lost.Epochs}
		batches = batches[n:]
		if lost.Aborted { // otherwise all of its transactions were committed
			if err := p.decide(ctx, run, later); err != nil {
				return nil, err
			}
		}
		if len(run.batches) == 0 {
			continue
		}
		o, err := p.encode(run)
		if err != nil {
			return nil, err
		}
		o.Undecided = lost.Undecided
		objects = append(objects, o)
	}
	return objects, nil
}

// decide sets run.aborted. The outcome of a transaction without a marker in the run is in the index
// of the object that continues the run. If there is none, the run ends before that transaction.
func (p *forkedPartition) decide(ctx context.Context, run *batchRun, later []format.Object) error {
	decided, err := run.findAborted()
	if err != nil || decided == len(run.batches) {
		return err
	}
	if len(later) > 0 && later[0].Start == run.batches[len(run.batches)-1].NextOffset() {
		next, err := format.Open(p.reader(ctx, later[0].Key), later[0].Size)
		if err == nil {
			run.aborted = append(run.aborted, next.Aborted...)
			return nil
		}
		if err := recall.UnlessLost(ctx, err); err != nil {
			return err
		}
	}
	run.batches = run.batches[:decided]
	return nil
}

// surviving returns the batches of a lost object that other objects have, ascending.
func (p *forkedPartition) surviving(ctx context.Context, lost format.Object) (all []record.Batch, err error) {
	seen := map[kafka.Offset]bool{}
	add := func(b record.Batch) {
		at := b.BaseOffset()
		same := at >= lost.Start && b.NextOffset() <= lost.End && b.LeaderEpoch() == lost.Epochs.EpochForOffset(at)
		if same && !seen[at] && p.spares.bytes.Add(int64(len(b))) <= p.spares.bytesMax {
			seen[at] = true
			all = append(all, slices.Clone(b))
		}
	}
	absorbed, err := recall.Absorbed(ctx, p.m.o.Bucket, lost)
	if err != nil {
		return nil, err
	}
	for _, o := range absorbed {
		for b, err := range p.batches(ctx, &o, math.MinInt64) {
			if err == nil {
				add(b)
			} else if err := recall.UnlessLost(ctx, err); err != nil {
				return nil, err
			}
		}
	}
	err = p.readPacks(ctx, lost, add)
	slices.SortFunc(all, func(a, b record.Batch) int { return cmp.Compare(a.BaseOffset(), b.BaseOffset()) })
	return all, err
}

// readPacks calls add, one call at a time, for the batches of the entries that overlap an object.
func (p *forkedPartition) readPacks(ctx context.Context, lost format.Object, add func(record.Batch)) error {
	entries, err := p.spares.entries()
	if err != nil {
		return err
	}
	var mu sync.Mutex
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(forksMax / 2)
	for _, e := range entries[p.from.Partition] {
		if e.End <= lost.Start || e.Start >= lost.End || p.spares.bytes.Load() > p.spares.bytesMax {
			continue
		}
		reads.Go(contain.Func(func() error {
			if err := p.spares.reads.Acquire(ctx); err != nil {
				return err
			}
			defer p.spares.reads.Release()
			content := make([]byte, e.Length)
			_, err := p.m.o.Bucket.ReadAt(ctx, e.key, content, e.Position)
			if err = cmp.Or(err, e.Check(content)); err != nil {
				return recall.UnlessLost(ctx, err)
			}
			mu.Lock()
			defer mu.Unlock()
			for b, err := range record.Batches(content) {
				if err != nil {
					return err
				}
				add(b)
			}
			return nil
		}))
	}
	return reads.Wait()
}

// encode adds an object to p.unwritten. Its key belongs to the new topic, but its footer names the
// source, so that it is loaded like the source's objects.
func (p *forkedPartition) encode(run *batchRun) (format.Object, error) {
	last := run.batches[len(run.batches)-1]
	r := format.Range{Partition: p.from, Start: run.batches[0].BaseOffset(), End: last.NextOffset()}
	for _, b := range run.batches {
		r.Bytes += int64(len(b))
	}
	w, err := format.NewWriter(run, r)
	if err != nil {
		return format.Object{}, err
	}
	key := format.NewSegmentKey(p.m.o.Metadata.Image().BucketDirectory(), p.to, r.Start, r.End, last.LeaderEpoch())
	p.unwritten[key], err = io.ReadAll(w)
	return w.Object(key), err
}

// reader returns the content of a source's object, or of a rebuilt one.
func (p *forkedPartition) reader(ctx context.Context, key string) io.ReaderAt {
	if content, ok := p.unwritten[key]; ok {
		return bytes.NewReader(content)
	}
	return bucket.NewReader(ctx, p.m.o.Bucket, key)
}

// batchRun is the format.Source of a rebuilt object.
type batchRun struct {
	batches []record.Batch
	format.Epochs
	aborted []log.AbortedTransaction
}

// findAborted adds the transactions with an abort marker to r.aborted. It returns the number of
// batches before the first transaction without a marker.
func (r *batchRun) findAborted() (decided int, err error) {
	open := map[kafka.ProducerID]int{} // the index of each transaction's first batch
	for i, b := range r.batches {
		m, _, err := markerCodecs.ReadMarker(b)
		if err != nil {
			return 0, err
		}
		first, began := open[b.ProducerID()]
		switch {
		case b.Control():
			delete(open, b.ProducerID())
			if began && !m.Commits() {
				r.aborted = append(r.aborted, log.AbortedTransaction{ProducerID: b.ProducerID(),
					FirstOffset: r.batches[first].BaseOffset(), LastOffset: b.BaseOffset()})
			}
		case b.Transactional() && !began:
			open[b.ProducerID()] = i
		}
	}
	return slices.Min(slices.AppendSeq([]int{len(r.batches)}, maps.Values(open))), nil
}

func (r *batchRun) ReadCopy(dst []byte, from kafka.Offset, _ int, _ kafka.Offset, _ bool) ([]byte, kafka.Offset, error) {
	i := sort.Search(len(r.batches), func(i int) bool { return r.batches[i].NextOffset() > from })
	return append(dst, r.batches[i]...), r.batches[i].NextOffset(), nil
}

func (r *batchRun) AbortedTransactions(_, to kafka.Offset) ([]log.AbortedTransaction, error) {
	return lists.Filter(r.aborted, func(t log.AbortedTransaction) bool { return t.FirstOffset < to }), nil
}
