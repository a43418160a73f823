package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// Finding is a difference between the bucket and the metadata.
type Finding struct {
	Kind      FindingKind
	Topic     string // empty if the cluster has no such topic
	Partition int32
	Key       string
	Detail    string
}

// FindingKind says what is wrong with an object.
type FindingKind string

// The kinds of findings.
const (
	Missing      FindingKind = "missing"
	Damaged      FindingKind = "damaged"
	Unreferenced FindingKind = "unreferenced" // no manifest lists the object; it is deleted after a day
)

// Verified is the result of one call of [Manager.Verify], which may cover only some of the objects.
type Verified struct {
	Objects  int // the number of objects that exist and have the right size
	Bytes    int64
	Findings []Finding
	Next     string // where the next call continues; empty if all objects are verified
}

// VerifyOptions says what to verify.
type VerifyOptions struct {
	Topic string // empty for all topics
	Read  bool   // read all objects and compare their checksums
	From  string // Verified.Next of the previous call; empty for the first
	// Enough is the time after which Verify returns a partial result. It finishes the current
	// object or listing first.
	Enough time.Duration
}

// verifier checks partitions one after another. Its position is a topic, a partition and an offset.
type verifier struct {
	m     *Manager
	img   *metadata.Image
	o     VerifyOptions
	until time.Time
	v     Verified

	compacted bool // the objects of the current partition may have gaps
}

// Verify compares the objects in the bucket with the manifests and the metadata: a part at a time,
// in the order of topic IDs and partitions. Every node can do it. After the last partition it looks
// for objects of unknown topics.
func (m *Manager) Verify(ctx context.Context, o VerifyOptions) (Verified, error) {
	if err := m.o.Metadata.Barrier(ctx); err != nil {
		return Verified{}, err
	}
	c := &verifier{m: m, img: m.o.Metadata.Image(), o: o, until: m.now().Add(o.Enough)}
	from, offset, err := parsePosition(o.From)
	if err != nil {
		return Verified{}, err
	}
	for _, id := range c.partitions() {
		if id.Compare(from) < 0 {
			continue
		}
		if id != from {
			offset = 0
		}
		next, err := c.partition(ctx, id, offset)
		if err != nil {
			return c.v, err
		}
		switch {
		case next > 0:
			c.v.Next = position(id, next)
			return c.v, nil
		case m.now().After(c.until):
			id.Partition++
			c.v.Next = position(id, 0)
			return c.v, nil
		}
	}
	if o.Topic != "" {
		return c.v, nil
	}
	return c.v, c.strangers(ctx)
}

func position(id kafka.TopicPartition, offset kafka.Offset) string {
	return fmt.Sprintf("%s/%d/%d", id.Topic.Hex(), id.Partition, offset)
}

func parsePosition(s string) (id kafka.TopicPartition, offset kafka.Offset, err error) {
	if s == "" {
		return id, 0, nil
	}
	fields := strings.Split(s, "/")
	if len(fields) == 3 {
		if name, ok := format.ParseKey(format.ClusterPrefix("c") + fields[0] + "/" + fields[1] + "/" + format.ID{}.String() + ".manifest"); ok {
			n, err := strconv.ParseInt(fields[2], 10, 64)
			if err == nil {
				return name.Partition, kafka.Offset(n), nil
			}
		}
	}
	return id, 0, kafka.ErrInvalidRequest.With("%q is not the field next of an earlier response", s)
}

// partitions returns the partitions with records in the bucket, sorted, including those of deleted
// topics that can still be restored.
func (c *verifier) partitions() []kafka.TopicPartition {
	var all []kafka.TopicPartition
	topics := slices.Collect(c.img.Topics())
	for d := range c.img.DroppedTiers() {
		if d.Restorable != nil {
			topics = append(topics, d.Restorable)
		}
	}
	for _, t := range topics {
		for p := range t.Partitions.All() {
			if (c.o.Topic == "" || t.Name == c.o.Topic) && (p.Tier != nil || t.Tiered()) {
				all = append(all, kafka.TopicPartition{Topic: t.ID, Partition: p.Index})
			}
		}
	}
	slices.SortFunc(all, kafka.TopicPartition.Compare)
	return all
}

func (c *verifier) report(id kafka.TopicPartition, kind FindingKind, key, format string, args ...any) {
	f := Finding{Kind: kind, Partition: id.Partition, Key: key, Detail: fmt.Sprintf(format, args...)}
	if t := c.img.TopicOrRestorable(id.Topic); t != nil {
		f.Topic = t.Name
	}
	c.v.Findings = append(c.v.Findings, f)
}

// partition verifies the objects from an offset on. It returns the offset to continue from, 0 if it
// is done.
func (c *verifier) partition(ctx context.Context, id kafka.TopicPartition, from kafka.Offset) (kafka.Offset, error) {
	tier := c.tier(id)
	dir := c.img.BucketDirectory()
	listed := map[string]int64{} // object sizes by key
	var objects []format.Object
	c.compacted = c.compacts(id)
	if !tier.Empty() {
		key := format.ManifestKey(dir, id, tier.Manifest)
		m, err := c.m.manifests.read(ctx, key)
		if err == nil {
			c.compacted = c.compacted || m.Compacted > 0
			for o, failed := range c.m.manifests.all(ctx, m) {
				if err = failed; err != nil {
					break
				}
				if o.End > tier.Start {
					objects = append(objects, o)
				}
			}
		}
		if missing, temporary := missingOrDamaged(err); err != nil && temporary {
			return 0, err
		} else if err != nil {
			kind := Damaged
			if missing {
				kind = Missing
			}
			c.report(id, kind, key, "the list of the partition's objects cannot be read: %v", err)
			return 0, nil
		}
	}
	objects, err := c.withRestorable(ctx, id, tier, objects)
	if err != nil {
		return 0, err
	}
	prefix := format.PartitionPrefix(dir, id)
	for o, err := range c.m.o.Bucket.List(ctx, prefix, "") {
		if err != nil {
			return 0, err
		}
		listed[o.Key] = o.Size
		if from == 0 {
			c.leftOver(id, tier, objects, o)
		}
	}
	begun := false
	for i := range objects {
		o := &objects[i]
		if o.Start < from {
			continue
		}
		if c.o.Read && begun && c.m.now().After(c.until) {
			return o.Start, nil
		}
		begun = true
		if err := c.object(ctx, id, o, listed, strings.HasPrefix(o.Key, prefix)); err != nil {
			return 0, err
		}
	}
	return 0, nil
}

// compacts reports whether a partition's topic is compacted.
func (c *verifier) compacts(id kafka.TopicPartition) bool {
	topic, _ := c.m.o.Config.Load().ResolveTopic(c.img.TopicOrRestorable(id.Topic).Config) // unknown keys do not affect the policy
	return topic.CleanupPolicy.Compact
}

// tier returns the partition's current range in the bucket, which changes while partitions are
// verified.
func (c *verifier) tier(id kafka.TopicPartition) metadata.Tier {
	if t := c.m.o.Metadata.Image().TopicOrRestorable(id.Topic); t != nil && t.Partitions.At(id.Partition).Tier != nil {
		return *t.Partitions.At(id.Partition).Tier
	}
	return metadata.Tier{}
}

// withRestorable adds the partition's own objects that hold deleted but restorable records.
func (c *verifier) withRestorable(ctx context.Context, id kafka.TopicPartition, tier metadata.Tier, objects []format.Object) ([]format.Object, error) {
	p := &forkedPartition{m: c.m, from: id}
	notes, err := p.restorableNotes(ctx, tier)
	if err != nil || len(notes) == 0 {
		return objects, err
	}
	manifests, err := p.manifestsFrom(ctx, tier, notes, tier.RestorableStart())
	if err != nil {
		return nil, err
	}
	for _, m := range manifests {
		for _, o := range m.Objects {
			if name, _ := format.ParseKey(o.Key); name.Partition == id && tier.Keeps(o.Start, o.End) {
				objects = append(objects, o)
			}
		}
	}
	slices.SortFunc(objects, func(a, b format.Object) int { return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Key, b.Key)) })
	return slices.CompactFunc(objects, func(a, b format.Object) bool { return a.Key == b.Key }), nil
}

// leftOver adds a finding for an object that nothing refers to.
func (c *verifier) leftOver(id kafka.TopicPartition, tier metadata.Tier, objects []format.Object, o bucket.Object) {
	name, ok := format.ParseKey(o.Key)
	if !ok || name.Manifest { // manifests are small and replaced with every upload
		return
	}
	i, found := slices.BinarySearchFunc(objects, name.Start, func(o format.Object, start kafka.Offset) int { return cmp.Compare(o.Start, start) })
	if found && objects[i].Key == o.Key || shared(c.img.SharesOf(id), name) || tier.Keeps(name.Start, name.End) {
		return
	}
	detail := "left over from a failed upload or deletion; it is deleted after a day"
	if name.Start >= tier.End {
		detail = "an upload in progress, or left over from a failed one"
	}
	c.report(id, Unreferenced, o.Key, "%s", detail)
}

// object verifies one object.
func (c *verifier) object(ctx context.Context, id kafka.TopicPartition, o *format.Object, listed map[string]int64, own bool) error {
	size, there := listed[o.Key]
	if !own || !there { // an object of another topic, or one that was expired or listed late
		info, err := c.m.o.Bucket.Stat(ctx, o.Key)
		if errors.Is(err, bucket.ErrNotFound) {
			if now := c.tier(id); now.RestorableStart() < o.End && o.Start < now.End { // otherwise it has expired or was purged meanwhile
				c.report(id, Missing, o.Key, "offsets %d to %d", o.Start, o.End-1)
				c.m.noteLoss(loss{id: id, object: *o})
			}
			return nil
		}
		if err != nil {
			return err
		}
		size = info.Size
	}
	if size != o.Size {
		c.report(id, Damaged, o.Key, "it has %d bytes instead of %d", size, o.Size)
		c.m.noteLoss(loss{id: id, object: *o})
		return nil
	}
	if c.o.Read {
		if err := c.m.verifyContent(ctx, id, o, c.compacted || o.Compacted > 0 || o.Bytes == 0); err != nil {
			if _, temporary := missingOrDamaged(err); temporary {
				return err
			}
			c.report(id, Damaged, o.Key, "%v", err)
			c.m.noteLoss(loss{id: id, object: *o, corrupt: c.m.now()})
			return nil
		}
	}
	c.v.Objects++
	c.v.Bytes += o.Bytes
	return nil
}

// missingOrDamaged classifies an error from reading an object. If both results are false, the
// object is damaged.
func missingOrDamaged(err error) (missing, temporary bool) {
	e := (*bucket.Error)(nil)
	if !errors.As(err, &e) {
		return false, errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
	}
	missing = errors.Is(err, bucket.ErrNotFound)
	return missing, !missing && !errors.Is(err, bucket.ErrChanged) && !errors.Is(err, bucket.ErrTooLarge)
}

// verifyBytes is how much of an object is read at once.
const verifyBytes = 8 << 20

// verifyContent reads an object, compares all checksums, and checks that it lacks nothing.
func (m *Manager) verifyContent(ctx context.Context, id kafka.TopicPartition, o *format.Object, compacted bool) error {
	r := bucket.NewReader(ctx, m.o.Bucket, o.Key)
	s, err := format.Open(r, o.Size)
	if err != nil {
		return err
	}
	if _, err := s.ReadProducers(r); err != nil {
		return err
	}
	if s.Bytes != o.Bytes || s.Start > o.Start || s.End < o.End {
		return fmt.Errorf("it has the offsets %d to %d and %d bytes of records, not %d to %d and %d", s.Start, s.End-1, s.Bytes, o.Start, o.End-1, o.Bytes)
	}
	var buf []byte
	whole := completeness{s: s, next: s.Start, compacted: compacted, open: map[kafka.ProducerID]kafka.Offset{}}
	img := m.o.Metadata.Image()
	whole.erased = img.Erased(id).With(img.Erased(s.Partition))
	if t := img.TopicOrRestorable(id.Topic); t != nil {
		whole.shortened = t.Deduplicated
	}
	for i := 0; i < len(s.Intervals); {
		first, n := s.Intervals[i], i
		length := int64(0)
		for ; n < len(s.Intervals) && (n == i || length+s.Intervals[n].Length <= verifyBytes); n++ {
			length += s.Intervals[n].Length
		}
		buf = slices.Grow(buf[:0], int(length))[:length]
		if got, err := r.ReadAt(buf, first.Position); int64(got) < length {
			if err == nil || errors.Is(err, io.EOF) {
				err = io.ErrUnexpectedEOF
			}
			return err
		}
		for ; i < n; i++ {
			x := s.Intervals[i]
			if err := s.Check(i, buf[x.Position-first.Position:][:x.Length]); err != nil {
				return err
			}
		}
		if err := whole.add(buf); err != nil {
			return err
		}
	}
	return whole.end()
}

// strangers adds findings for objects whose topic neither exists nor is listed as deleted.
func (c *verifier) strangers(ctx context.Context) error {
	prefix := format.ClusterPrefix(c.img.BucketDirectory())
	for after := ""; ; {
		known := ""
		for o, err := range c.m.o.Bucket.List(ctx, prefix, after) {
			if err != nil {
				return err
			}
			name, ok := format.ParseKey(o.Key)
			if ok && (c.img.TopicByID(name.Partition.Topic) != nil || c.img.HasDroppedTier(name.Partition.Topic)) {
				known = format.TopicPrefix(c.img.BucketDirectory(), name.Partition.Topic) + "~" // "~" sorts after the keys of all the topic's partitions
				break
			}
			c.report(name.Partition, Unreferenced, o.Key, "the cluster has no such topic")
			if len(c.v.Findings) >= findingsMax {
				return nil
			}
		}
		if known == "" {
			return nil
		}
		after = known
	}
}

// findingsMax is the total of findings at which the search for objects of unknown topics stops.
const findingsMax = 10_000
