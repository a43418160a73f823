package recall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// Copy reads the backup of a log without tiered storage (metadata.Tier.Copy), so that a log can be
// loaded from it. One goroutine uses it.
type Copy struct {
	Objects []format.Object // ascending; not empty
	Deletes kafka.Offset    // below it, compaction may have removed tombstones; see format.Manifest

	compacted kafka.Offset // see format.Manifest
	bucket    bucket.Bucket
	id        kafka.TopicPartition
	start     kafka.Offset
	key       string // the key of the object that index belongs to
	index     *format.Segment

	salvages bool   // absorbed objects stand in for an unreadable one
	absorber string // the key of the object that absorbed belongs to
	absorbed []format.Object

	snapshotRead bool
	lastAppends  map[kafka.ProducerID]int64 // from the last object's producer snapshot; nil if unknown
}

// Unreadable is the error of an object that is missing or damaged.
type Unreadable struct {
	Key string
	End kafka.Offset // the offset after the records that depend on the object
	Err error
}

func (e *Unreadable) Error() string { return fmt.Sprintf("cannot read %s: %v", e.Key, e.Err) }

// unreadable wraps err in an *Unreadable, unless another attempt may succeed.
func unreadable(ctx context.Context, key string, end kafka.Offset, err error) error {
	if errors.Is(err, bucket.ErrNotFound) || errors.Is(err, bucket.ErrTooLarge) || !bucket.IsError(err) && ctx.Err() == nil {
		return &Unreadable{key, end, err}
	}
	return err
}

// UnlessLost returns the error of a read, or nil if the object is missing or damaged.
func UnlessLost(ctx context.Context, err error) error {
	if errors.As(unreadable(ctx, "", 0, err), new(*Unreadable)) {
		return nil
	}
	return err
}

// OpenCopy reads the manifests of a log's copy in the bucket. tier must not be empty.
func OpenCopy(ctx context.Context, b bucket.Bucket, directory string, id kafka.TopicPartition, tier metadata.Tier) (*Copy, error) {
	read := func(key string) (m *format.Manifest, err error) {
		content, err := bucket.ReadAll(ctx, b, key, format.ManifestBytesMax)
		if name, _ := format.ParseKey(key); err == nil {
			m, err = format.DecodeManifest(name.ID, content)
		}
		if err != nil {
			return nil, unreadable(ctx, key, tier.End, err)
		}
		return m, nil
	}
	m, err := read(format.ManifestKey(directory, id, tier.Manifest))
	if err != nil {
		return nil, err
	}
	c := &Copy{Deletes: m.Deletes, compacted: m.Compacted, bucket: b, id: id, start: tier.Start}
	for _, part := range m.Older {
		if part.End > tier.Start {
			older, err := read(part.Key)
			if err != nil {
				return nil, err
			}
			c.Objects = append(c.Objects, older.Objects...)
		}
	}
	c.Objects = slices.DeleteFunc(append(c.Objects, m.Objects...), func(o format.Object) bool { return o.End <= tier.Start })
	for _, o := range c.Objects {
		c.compacted = max(c.compacted, o.Compacted)
	}
	return c, nil
}

// SalvageCopy is like OpenCopy, but does without a manifest that is missing or damaged. In place of
// such an object, the Copy reads those that it has absorbed.
func SalvageCopy(ctx context.Context, b bucket.Bucket, directory string, id kafka.TopicPartition, tier metadata.Tier) (*Copy, error) {
	c, err := OpenCopy(ctx, b, directory, id, tier)
	if errors.As(err, new(*Unreadable)) {
		return listCopy(ctx, b, directory, id, tier)
	}
	if err == nil {
		c.salvages = tier.Copy
	}
	return c, err
}

// listCopy finds the objects of a log's copy by their keys, if the bucket has lost a manifest.
// Rewrites and failed uploads may have left several objects with an offset: the last one of the
// latest leader counts. Offsets without an object are [Unreadable].
func listCopy(ctx context.Context, b bucket.Bucket, directory string, id kafka.TopicPartition, tier metadata.Tier) (*Copy, error) {
	type listed struct {
		format.Name
		bucket.Object
	}
	var all []listed // by their first offsets, as keys are
	for o, err := range b.List(ctx, format.PartitionPrefix(directory, id), "") {
		if err != nil {
			return nil, err
		}
		if name, ok := format.ParseKey(o.Key); ok && !name.Manifest && name.Start < tier.End {
			all = append(all, listed{name, o})
		}
	}
	c := &Copy{bucket: b, id: id, start: tier.Start}
	var covering []listed
	for at := tier.Start; at < tier.End; {
		for ; len(all) > 0 && all[0].Start <= at; all = all[1:] {
			covering = append(covering, all[0])
		}
		covering = slices.DeleteFunc(covering, func(o listed) bool { return o.End <= at })
		next := format.Object{Key: format.ManifestKey(directory, id, tier.Manifest), Start: at, End: tier.End}
		if len(covering) > 0 {
			o := slices.MaxFunc(covering, func(a, b listed) int { return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), a.Modified.Compare(b.Modified)) })
			next = format.Object{Key: o.Key, Start: at, End: min(o.End, tier.End), Bytes: o.Size, Size: o.Size}
		} else if len(all) > 0 {
			next.End = all[0].Start
		}
		c.Objects = append(c.Objects, next)
		at = next.End
	}
	return c, nil
}

// object returns the first object that ends after an offset, which is below the end of the copy.
func (c *Copy) object(offset kafka.Offset) *format.Object {
	return &c.Objects[sort.Search(len(c.Objects)-1, func(i int) bool { return c.Objects[i].End > offset })]
}

// Epochs returns the leader epochs of the offsets in [from, to), which are in one object.
func (c *Copy) Epochs(from, to kafka.Offset) (epochs []kafka.EpochOffset) {
	for _, e := range c.object(from).Epochs {
		if e.Offset <= from {
			epochs, e.Offset = nil, from
		}
		if e.Offset < to {
			epochs = append(epochs, e)
		}
	}
	return epochs
}

// Read returns about maxBytes of the copy from an offset on.
func (c *Copy) Read(ctx context.Context, from kafka.Offset, maxBytes int64) (*log.CompactedRange, error) {
	o := c.object(from)
	part, err := c.readObject(ctx, o, from, maxBytes)
	if gone, ok := errors.AsType[*Unreadable](err); ok && c.salvages && o.Start >= c.Deletes {
		return c.readAbsorbed(ctx, o, from, maxBytes, gone)
	}
	if err == nil && o.Bytes == 0 && part.Next < c.Objects[len(c.Objects)-1].End {
		return c.joinGap(ctx, part, maxBytes)
	}
	return part, err
}

// joinGap adds the next batches to a range without records if that ends inside the first of them,
// because no log can end there. A backup begins inside a batch that was partly deleted.
func (c *Copy) joinGap(ctx context.Context, gap *log.CompactedRange, maxBytes int64) (*log.CompactedRange, error) {
	next, err := c.readObject(ctx, c.object(gap.Next), gap.Next, maxBytes)
	if err != nil { // the next call reports a lost object, with its own offsets
		return gap, UnlessLost(ctx, err)
	}
	if len(next.Batches) == 0 || record.Batch(next.Batches).BaseOffset() >= gap.Next {
		return gap, nil
	}
	next.From = gap.From
	return next, nil
}

func (c *Copy) readObject(ctx context.Context, o *format.Object, from kafka.Offset, maxBytes int64) (part *log.CompactedRange, err error) {
	part = &log.CompactedRange{From: from, Deletes: c.Deletes, Compacted: c.compacted}
	if part.Batches, part.Next, err = c.read(ctx, o, max(from, c.start), max(maxBytes, format.IndexStep)); err != nil {
		c.key = ""
		return nil, err
	}
	part.Next = min(part.Next, o.End)
	part.Batches = between(part.Batches, from, part.Next)
	part.Epochs = c.Epochs(from, part.Next)
	if c.index.Partition != c.id { // the records of a restored topic's source
		var end kafka.Offset
		size := len(part.Batches)
		part.Batches, end = withoutProducers(part.Batches, abortedIn(o, c.index, from, part.Next))
		if len(part.Batches) < size { // like a compaction, this leaves gaps that are no loss
			part.Compacted = max(part.Compacted, part.Next)
		}
		if n := len(part.Epochs); end < part.Next && part.Next == c.Objects[len(c.Objects)-1].End && n > 0 {
			part.Batches = append(part.Batches, Placeholder(part.Next-1, part.Epochs[n-1].Epoch, o.MaxTimestamp)...)
		}
	}
	return part, nil
}

// read returns verified batches of an object. Damage costs only the interval of the index that it
// is in, not the rest of the object.
func (c *Copy) read(ctx context.Context, o *format.Object, from kafka.Offset, maxBytes int64) (batches []byte, next kafka.Offset, err error) {
	object := bucket.NewReader(ctx, c.bucket, o.Key)
	if c.key != o.Key {
		if c.index, err = format.Open(object, o.Size); err != nil {
			return nil, 0, unreadable(ctx, o.Key, o.End, err)
		}
		c.key = o.Key
	}
	if o.Epochs == nil { // listCopy does not know them
		o.Epochs = c.index.Epochs
	}
	batches, next, err = c.index.Read(object, from, maxBytes)
	if err != nil && !bucket.IsError(err) {
		batches, next, err = c.index.Read(object, from, 0)
	}
	if err == nil {
		return batches, next, nil
	}
	end := o.End
	if i := c.index.Find(from) + 1; i < len(c.index.Intervals) && !bucket.IsError(err) {
		end = min(end, c.index.Intervals[i].Offset)
	}
	return nil, 0, unreadable(ctx, o.Key, end, err)
}

// between returns the verified batches with offsets in [from, to).
func between(batches []byte, from, to kafka.Offset) []byte {
	first, end := 0, 0
	for end < len(batches) && record.Batch(batches[end:]).BaseOffset() < to {
		b := record.Batch(batches[end:])
		if end += b.Size(); b.NextOffset() <= from {
			first = end
		}
	}
	return batches[first:end]
}

// withoutProducers removes markers and aborted batches in place, and strips the producer IDs from
// the other batches. end is the offset after the last remaining batch. A restored topic must have
// no producer state: a producer's first batches could be mistaken for duplicates of old ones, and a
// transaction that was open at the restore's end would never be closed.
func withoutProducers(batches []byte, aborted []log.AbortedTransaction) (_ []byte, end kafka.Offset) {
	kept := batches[:0]
	filter := record.NewAbortFilter(aborted)
	for len(batches) > 0 {
		b := record.Batch(batches[:record.Batch(batches).Size()])
		batches = batches[len(b):]
		if b.Control() || b.Count() == 0 || filter.Aborts(b) {
			continue
		}
		if end = b.NextOffset(); b.HasProducerID() {
			b.ClearProducer()
		}
		kept = append(kept, b...)
	}
	return kept, end
}

// Placeholder returns a commit marker without a producer, to end a log whose last batches were
// removed. Consumers advance to the log end only over a batch, and some only over one with a
// record.
func Placeholder(offset kafka.Offset, epoch kafka.LeaderEpoch, millis int64) record.Batch {
	m := record.Batch(record.AppendEndTransaction(nil, -1, -1, record.EndTransaction{Type: record.ControlCommit}, millis))
	m.SetBaseOffset(offset)
	m.SetLeaderEpoch(epoch)
	m.ClearProducer()
	return m
}
