package tier

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// Fork describes a topic that begins with the records of another topic and shares that topic's
// objects.
type Fork struct {
	Source *metadata.Topic
	Name   string
	ID     kafka.TopicID
	// Before is a time in milliseconds since 1970. The fork ends before the first batch that has a
	// timestamp at or after it, unless that is known to be wrong (fork_time.go). Transactions that
	// are open at that point count as aborted, and a partition ends earlier if that keeps a
	// transaction whole (restore_transactions.go).
	Before int64
	// Upload flushes a partition to the bucket. It is called if the partition's uploaded records
	// all precede Before.
	Upload func(context.Context, kafka.TopicPartition) error
	// CutOff has some partitions of Source as they were before an election, or at the end of a
	// backup. It may be nil.
	CutOff *metadata.Topic
}

// partition returns the partition that the fork takes its records from.
func (f *Fork) partition(index int32) kafka.TopicPartition {
	if f.CutOff != nil && f.CutOff.HasRecordsOf(index) {
		return f.CutOff.TopicPartition(index)
	}
	return f.Source.TopicPartition(index)
}

// forksMax is the number of partitions that a fork prepares at the same time.
const forksMax = 16

// Fork writes the manifests of a fork, and returns the uploaded ranges (tiers) that its partitions
// start with. skewed counts the partitions that are like a [Restored] with Skewed. If the topic is
// not created, Unfork deletes the manifests.
func (m *Manager) Fork(ctx context.Context, f Fork) (tiers []metadata.Tier, skewed int, _ error) {
	began := m.now().UnixMilli()
	all, err := eachPartition(ctx, m, &f, (*forkedPartition).fork)
	if err != nil {
		return nil, 0, err
	}
	for _, p := range all {
		if p.found && p.skewed {
			skewed++
		}
	}
	if err := m.keepTransactionsWhole(ctx, &Restore{Fork: f}, all, began); err != nil {
		return nil, 0, err
	}
	tiers, err = eachPartition(ctx, m, &f, func(at *forkedPartition, ctx context.Context) (metadata.Tier, error) {
		p := all[at.from.Partition]
		if p.Tier.Empty() {
			return metadata.Tier{Start: p.Tier.End, End: p.Tier.End}, nil
		}
		err := p.finish(ctx, false)
		return p.Tier, err
	})
	return tiers, skewed, err
}

// SkewedInFork is the dry run of Fork. It uploads nothing, and so finds only those of its skewed
// partitions whose ends are in the bucket.
func (m *Manager) SkewedInFork(ctx context.Context, f Fork) (int, error) {
	all, err := eachPartition(ctx, m, &f, func(p *forkedPartition, ctx context.Context) (bool, error) {
		_, found, err := p.find(ctx)
		return found && p.skewed, err
	})
	return len(slices.DeleteFunc(all, func(skewed bool) bool { return !skewed })), err
}

// MayFork returns an error if forks and restores, which write to the bucket, will fail until an
// operator acts.
func (m *Manager) MayFork() error {
	if err := m.o.Backups.Barred(); err != nil {
		return kafka.ErrPolicyViolation.With("this cluster may not write to the bucket: %v", err)
	}
	return nil
}

// eachPartition prepares the partitions of a fork concurrently.
func eachPartition[T any](ctx context.Context, m *Manager, f *Fork, prepare func(*forkedPartition, context.Context) (T, error)) ([]T, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var failed error // the first error; a specific error replaces a timeout or cancellation
	results := make([]T, f.Source.Partitions.Len())
	slots := make(chan struct{}, forksMax)
	var group sync.WaitGroup
	for i := range results {
		slots <- struct{}{}
		group.Go(func() {
			defer func() { <-slots }()
			fp := forkedPartition{m: m, f: f, from: f.partition(int32(i)), to: kafka.TopicPartition{Topic: f.ID, Partition: int32(i)}}
			result, err := contain.Get(func() (T, error) { return prepare(&fp, ctx) })
			mu.Lock()
			defer mu.Unlock()
			if results[i] = result; err != nil {
				cancel()
				if failed == nil || ended(failed) && !ended(err) {
					failed = err
				}
			}
		})
	}
	group.Wait()
	return results, failed
}

func ended(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// Unfork deletes the manifests of a fork that was not created.
func (m *Manager) Unfork(ctx context.Context, id kafka.TopicID) error {
	if err := assertGone(m.o.Metadata.Image(), id); err != nil {
		return err
	}
	var keys []string
	for _, prefix := range prefixesOf(m.o.Metadata.Image(), id) {
		for o, err := range m.o.Bucket.List(ctx, prefix, "") {
			if err != nil {
				return err
			}
			keys = append(keys, o.Key)
		}
	}
	for part := range slices.Chunk(keys, deleteMax) {
		if err := m.o.Bucket.Delete(ctx, part...); err != nil {
			return err
		}
	}
	return nil
}

// forkedPartition prepares one partition of a fork.
type forkedPartition struct {
	m        *Manager
	f        *Fork
	from, to kafka.TopicPartition

	tier     metadata.Tier // the source partition's tier
	manifest *format.Manifest

	earlier kafka.Offset // the records below it were written before Fork.Before, whatever they say
	skewed  bool         // see Restored.Skewed

	spares    *spares                    // nil if lost objects are not rebuilt (restore_rebuild.go)
	rebuilt   map[string][]format.Object // by the key of the lost object
	unwritten map[string][]byte          // the contents of the rebuilt objects, by their keys
}

// fork finds the offsets that the partition had at the time of the fork.
func (p *forkedPartition) fork(ctx context.Context) (*restoring, error) {
	end, found, err := p.find(ctx)
	if err == nil && !found { // Fork.Before is later than all records in the bucket, so upload the rest
		if err = p.upload(ctx); err == nil {
			end, found, err = p.find(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	part := &restoring{forkedPartition: p, found: found}
	part.Tier = p.tier
	part.Tier.End = end
	return part, part.survey(ctx)
}

// upload flushes the source partition, and waits until this node's metadata show the result.
func (p *forkedPartition) upload(ctx context.Context) error {
	if p.from.Topic != p.f.Source.ID { // what an election has cut off is complete
		return nil
	}
	if err := p.f.Upload(ctx, p.from); err != nil {
		return err
	}
	return p.m.o.Metadata.Barrier(ctx)
}

// find loads the source partition's uploaded range (tier) and returns the offset at which the fork
// ends. found is false if all uploaded records precede Fork.Before, so that the true end may lie
// beyond the tier.
func (p *forkedPartition) find(ctx context.Context) (end kafka.Offset, found bool, err error) {
	meta := p.m.o.Metadata.Image().Partition(p.from)
	switch {
	case meta == nil:
		return 0, false, kafka.ErrUnknownTopicOrPartition.With("topic %s was deleted", p.f.Source.Name)
	case meta.Tier.Served() == nil:
		p.tier = metadata.Tier{}
		return 0, false, nil
	}
	p.tier = *meta.Tier
	if p.tier.Empty() {
		return p.tier.End, false, nil
	}
	if p.manifest, err = p.m.manifests.get(ctx, format.ManifestKey(p.m.o.Metadata.Image().BucketDirectory(), p.from, p.tier.Manifest)); err != nil {
		return 0, false, err
	}
	return p.search(ctx)
}

// objects yields the source's objects. It skips older manifests in which all timestamps are below
// millis.
func (p *forkedPartition) objects(ctx context.Context, millis int64) iter.Seq2[format.Object, error] {
	return func(yield func(format.Object, error) bool) {
		m := *p.manifest
		m.Older = slices.DeleteFunc(slices.Clone(m.Older), func(o format.Older) bool { return o.End <= p.tier.Start || o.MaxTimestamp < millis })
		for o, err := range p.m.manifests.all(ctx, &m) {
			if (err != nil || o.End > p.tier.Start) && !yield(o, err) {
				return
			}
		}
	}
}

// batches yields the batches of an object from the first index entry (format.Interval) with a
// timestamp of at least millis. A batch is valid until the next. Each request reads more than the
// one before, because most callers need only the first batches.
func (p *forkedPartition) batches(ctx context.Context, o *format.Object, millis int64) iter.Seq2[record.Batch, error] {
	return func(yield func(record.Batch, error) bool) {
		r := p.reader(ctx, o.Key)
		s, err := format.Open(r, o.Size)
		if err != nil {
			yield(nil, fmt.Errorf("read %s: %w", o.Key, err))
			return
		}
		i, ok := s.FindTime(millis)
		most := p.m.o.Config.Load().Memory.Count(intervalsMax, 1) // forksMax partitions read at once
		for n := 1; ok && i < len(s.Intervals); n = min(2*n, most) {
			part := s.Intervals[i:min(i+n, len(s.Intervals))]
			last := part[len(part)-1]
			b := make([]byte, last.Position+last.Length-part[0].Position)
			if read, err := r.ReadAt(b, part[0].Position); err != nil && read < len(b) {
				yield(nil, fmt.Errorf("read %s: %w", o.Key, err))
				return
			}
			for range part {
				own := b[:s.Intervals[i].Length]
				b = b[len(own):]
				if err := s.Check(i, own); err != nil {
					yield(nil, fmt.Errorf("read %s: %w", o.Key, err))
					return
				}
				i++
				for batch, err := range record.Batches(own) {
					if err == nil && batch.BaseOffset() >= o.End { // a shared object can have records beyond this topic's o.End
						return
					}
					if !yield(batch, err) || err != nil {
						return
					}
				}
			}
		}
	}
}

// latest returns the largest timestamp in an object below o.End, where a fork may have cut it
// short; NoTimestamp if there is none.
func (p *forkedPartition) latest(ctx context.Context, o *format.Object) (int64, error) {
	r := p.reader(ctx, o.Key)
	s, err := format.Open(r, o.Size)
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", o.Key, err)
	}
	latest, last := record.NoTimestamp, s.Find(o.End-1) // o.End may fall inside s.Intervals[last]
	for _, i := range s.Intervals[:last] {
		latest = max(latest, i.MaxTimestamp)
	}
	b := make([]byte, s.Intervals[last].Length)
	if n, err := r.ReadAt(b, s.Intervals[last].Position); err != nil && n < len(b) {
		return 0, fmt.Errorf("read %s: %w", o.Key, err)
	}
	if err := s.Check(last, b); err != nil {
		return 0, fmt.Errorf("read %s: %w", o.Key, err)
	}
	for batch, err := range record.Batches(b) {
		if err != nil {
			return 0, fmt.Errorf("read %s: %w", o.Key, err)
		}
		if batch.BaseOffset() < o.End && batch.Count() > 0 {
			latest = max(latest, batch.MaxTimestamp())
		}
	}
	return latest, nil
}

// intervalsMax is the largest number of index entries (format.Interval) whose batches are read with
// one request.
const intervalsMax = bucket.PartSize / format.IndexStep

// write writes the fork's manifests. A fork shares objects with its source, but needs its own
// manifests, because the source deletes a manifest when a newer one replaces it.
func (p *forkedPartition) write(ctx context.Context, tier metadata.Tier, undecided []format.Undecided) (metadata.Tier, error) {
	directory := p.m.o.Metadata.Image().BucketDirectory()
	next := &format.Manifest{Cluster: directory, Topic: p.f.Name, TopicID: p.to.Topic.Hex(),
		Partition: p.to.Partition, LeaderEpoch: tier.LeaderEpoch, Written: wall.Now(p.m.o.Clock).UnixMilli(),
		Deletes: min(p.manifest.Deletes, tier.End), Compacted: min(p.manifest.Compacted, tier.End)}
	for o, err := range p.m.manifests.all(ctx, p.manifest) {
		if err != nil {
			return tier, err
		}
		if o.End <= tier.Start {
			continue
		}
		if o.Start >= tier.End {
			break
		}
		if content, ok := p.unwritten[o.Key]; ok {
			if err := bucket.Write(ctx, p.m.o.Bucket, o.Key, content); err != nil {
				return tier, err
			}
		}
		if o.End > tier.End {
			o.End = tier.End
			if o.MaxTimestamp, err = p.latest(ctx, &o); err != nil {
				return tier, err
			}
		}
		o.Epochs = slices.DeleteFunc(slices.Clone(o.Epochs), func(e kafka.EpochOffset) bool { return e.Offset >= o.End })
		o.Undecided = slices.DeleteFunc(slices.Clone(o.Undecided), func(t format.Undecided) bool { return t.First >= o.End || slices.Contains(undecided, t) })
		for _, t := range undecided {
			if t.First < o.End {
				o.Undecided = append(o.Undecided, t)
			}
		}
		var older *format.Manifest
		if next, older = next.Extend(tier.Start, o); older != nil {
			if _, err := p.m.manifests.create(ctx, directory, p.to, older); err != nil {
				return tier, err
			}
		}
	}
	objects, bytes := next.Totals()
	tier.Objects, tier.Bytes = int32(min(objects, math.MaxInt32)), bytes
	var err error
	tier.Manifest, err = p.m.manifests.create(ctx, directory, p.to, next)
	return tier, err
}

// transactionMargin allows for clock skew between nodes, and for transactions that outlast their
// timeout.
const transactionMargin = time.Minute

// undecided returns the transactions that are open at an offset. None is older than
// transaction.max.timeout.ms, so it reads objects backwards only that far. It takes the age of an
// object from its transaction markers, because producers can give records any timestamp.
// It calls seen for each commit marker on the way.
func (p *forkedPartition) undecided(ctx context.Context, end kafka.Offset, seen func(record.Marker)) ([]format.Undecided, error) {
	var objects []format.Object
	for o, err := range p.objects(ctx, math.MinInt64) {
		if err != nil {
			return nil, err
		}
		if o.Start >= end {
			break
		}
		if o.Transactions {
			objects = append(objects, o)
		}
	}
	c := p.m.o.Config.Load()
	longest := (c.Transactions.MaxTimeout + transactionMargin).Milliseconds()
	topic, _ := c.ResolveTopic(p.f.Source.Config) // an error about unknown keys is harmless: defaults are used
	// from is the earliest time at which a transaction that is open at offset end can have begun.
	// The margin is wide because the record at that offset may have a timestamp in the future, or
	// its upload may have waited for a transaction.
	from := max(min(p.f.Before, p.m.now().UnixMilli())-2*longest, 0) - topic.TimestampAfterMaxMillis
	open, endedLater := map[kafka.ProducerID]kafka.Offset{}, map[kafka.ProducerID]int64{}
	for _, o := range slices.Backward(objects) {
		begun, ended, err := p.transactions(ctx, &o, end, seen)
		if err != nil {
			return nil, err
		}
		before := int64(math.MaxInt64) // earlier objects were written before this time
		for _, at := range ended {
			from, before = max(from, at-longest), min(before, at)
		}
		if len(begun)+len(ended) == 0 && p.unwritten[o.Key] == nil { // a repaired manifest marks all objects as having transactions
			info, err := p.m.o.Bucket.Stat(ctx, o.Key)
			if err != nil {
				return nil, err
			}
			before = info.Modified.UnixMilli()
		}
		maps.DeleteFunc(begun, func(id kafka.ProducerID, _ kafka.Offset) bool { _, ok := endedLater[id]; return ok })
		maps.Copy(open, begun)
		maps.Copy(endedLater, ended)
		if before < from {
			break
		}
	}
	var all []format.Undecided
	for _, id := range slices.Sorted(maps.Keys(open)) {
		all = append(all, format.Undecided{Producer: id, First: open[id]})
	}
	return all, nil
}

// transactions reads an object up to an offset. It returns the first offset of each transaction
// that has no marker there, and the time of each producer's last marker.
func (p *forkedPartition) transactions(ctx context.Context, o *format.Object, end kafka.Offset, seen func(record.Marker)) (
	open map[kafka.ProducerID]kafka.Offset, ended map[kafka.ProducerID]int64, err error) {
	open, ended = map[kafka.ProducerID]kafka.Offset{}, map[kafka.ProducerID]int64{}
	for batch, err := range p.batches(ctx, o, math.MinInt64) {
		if err != nil {
			return nil, nil, err
		}
		if batch.BaseOffset() >= end {
			break
		}
		if m, _, err := markerCodecs.ReadMarker(batch); err != nil {
			return nil, nil, err
		} else if m.Commits() {
			seen(m)
		}
		switch _, began := open[batch.ProducerID()]; {
		case batch.Control():
			delete(open, batch.ProducerID())
			ended[batch.ProducerID()] = batch.MaxTimestamp()
		case batch.Transactional() && !began:
			open[batch.ProducerID()] = batch.BaseOffset()
		}
	}
	return open, ended, nil
}
