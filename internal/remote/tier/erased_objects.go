package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// While an erasure is pending in a partition, its leader replaces each object that has one of the
// records. It downloads the object, uploads it without any of the partition's erased records, and
// commits that as a new generation, as a merge does. This serves tiers and copies alike.
//
// A new generation ends a fork's claim on its source's objects (metadata.Image.SharesOf). So if a
// fork needs a replacement, it copies all objects that it shares, and commits them at once. The
// source's objects then go by the same rule as after the fork's deletion.

// erasureSweep is the time between two listings of a partition while an erasure is pending there.
// A leader that fails after a replacement leaves the old object behind.
const erasureSweep = 10 * time.Minute

// replacing is a leader's progress with the pending erasures of a partition.
type replacing struct {
	checked  map[metadata.ErasureID]*checked
	made     map[string]format.Object // uploaded, and not known to be committed; by the key that they replace
	next     time.Time                // of the next attempt after a failure
	failures int
}

// checked has the objects that lack the records of an erasure.
type checked struct {
	manifest [16]byte // lists only such objects
	keys     map[string]bool
}

// newEraser returns an eraser of the records in a list.
func (m *Manager) newEraser(l erased.List) *format.Eraser {
	e := &format.Eraser{List: l}
	e.Filter.Codecs = m.o.Codecs
	return e
}

// eraser returns an eraser of all that was ever erased in a partition.
func (m *Manager) eraser(id kafka.TopicPartition) *format.Eraser {
	return m.newEraser(m.o.Metadata.Image().Erased(id))
}

// holds reports whether an object has a record of the list.
func (m *Manager) holds(ctx context.Context, key string, size int64, l erased.List) (bool, error) {
	if name, _ := format.ParseKey(key); !l.Overlaps(name.Start, name.End) {
		return false, nil
	}
	s, err := format.OpenStored(bucket.NewReader(ctx, m.o.Bucket, key), size)
	holds := false
	if err == nil {
		holds, err = m.newEraser(l).Holds(s, s.Start, s.End)
	}
	if err != nil {
		return false, fmt.Errorf("read %s: %w", key, err)
	}
	return holds, nil
}

// erasuresIn returns the pending erasures that may concern a partition's objects.
func erasuresIn(img *metadata.Image, id kafka.TopicPartition) (all []*metadata.Erasure) {
	topic := img.TopicByID(id.Topic)
	if topic == nil {
		return nil
	}
	for e := range img.PendingErasures() {
		inSource := func(s metadata.Share) bool {
			return e.Affects(kafka.TopicPartition{Topic: s.Topic, Partition: id.Partition})
		}
		if e.Affects(id) || slices.ContainsFunc(topic.Shares, inSource) {
			all = append(all, e)
		}
	}
	return all
}

// replaceErased uploads at most one replacement, and reports whether more may be due. A failure
// does not count as a failed upload, so that it delays no new records. The receipt shows it.
func (r *pass) replaceErased(ctx context.Context, t *task) (more bool) {
	w, now := &r.replacing, r.m.now()
	pending := erasuresIn(r.m.o.Metadata.Image(), r.id)
	if len(pending) == 0 {
		*w = replacing{}
		t.unerased.Store(nil)
		return false
	}
	r.sweepAt = earlier(r.sweepAt, now.Add(erasureSweep))
	// An upload that is under way may name the present objects.
	if now.Before(w.next) || r.rewrite != nil || r.written != nil {
		return false
	}
	more, err := r.replaceNext(ctx, pending)
	if err = r.ended(ctx, err); err == nil {
		w.failures = 0
		t.unerased.Store(nil)
		return more
	}
	if w.failures == 0 {
		r.m.log.Warn("cannot erase records from a partition's objects; retrying",
			"topic", r.p.Topic(), "partition", r.id.Partition, "error", err)
	}
	w.next = now.Add(pace.Backoff(reuploadRetryMin, reuploadRetryMax, w.failures))
	w.failures++
	t.unerased.Store(&err)
	return false
}

func (r *pass) replaceNext(ctx context.Context, pending []*metadata.Erasure) (more bool, err error) {
	img, tier := r.m.o.Metadata.Image(), r.tier()
	topic := img.TopicByID(r.id.Topic)
	if topic == nil || tier.Empty() || img.Borrows(r.id) { // see plan
		return false, nil
	}
	needed, err := r.findErased(ctx, tier, pending)
	switch {
	case err != nil:
		return false, err
	case needed == nil: // a commit that is still in doubt is of an earlier tier, and will be refused
		r.replacing.made = nil
		return false, nil
	case tier.Pin.Set:
		return false, errors.New("restores need its objects until all nodes have published their transactions")
	case r.borrows(topic, tier):
		if needed, err = r.withShared(ctx, topic, tier, needed); err != nil {
			return false, err
		}
	}
	for i, o := range needed {
		if _, made := r.replacing.made[o.Key]; made {
			continue
		}
		if err := r.writeErased(ctx, o); err != nil || i < len(needed)-1 {
			return err == nil, err
		}
	}
	err = r.commitErased(ctx, needed)
	return err == nil, err
}

// findErased returns the first object with a record of the erasures; nil if there is none.
func (r *pass) findErased(
	ctx context.Context, tier metadata.Tier, pending []*metadata.Erasure,
) ([]format.Object, error) {
	known := r.replacing.checked
	r.replacing.checked = map[metadata.ErasureID]*checked{}
	for _, e := range pending {
		r.replacing.checked[e.ID] = cmp.Or(known[e.ID], &checked{keys: map[string]bool{}})
	}
	for _, e := range pending {
		c := r.replacing.checked[e.ID]
		if c.manifest == tier.Manifest {
			continue
		}
		_, objects, err := r.objectsOf(ctx, tier)
		if err != nil {
			return nil, err
		}
		own := e.Offsets(r.id)
		for _, o := range objects {
			if c.keys[o.Key] {
				continue
			}
			offsets := own
			// A fork also keeps an object alive whose erased record lies beyond the fork's end.
			if name, _ := format.ParseKey(o.Key); name.Partition != r.id {
				offsets = own.With(e.Offsets(name.Partition))
			}
			if holds, err := r.m.holds(ctx, o.Key, o.Size, offsets); holds || err != nil {
				return []format.Object{o}, err
			}
			c.keys[o.Key] = true
		}
		if keeps, err := r.keepsReplaced(ctx, e, c); keeps || err != nil {
			return objects[:1], err
		}
		c.manifest = tier.Manifest
	}
	return nil, nil
}

// keepsReplaced reports whether a fork keeps an object with erased records alive that it does not
// use. A share protects all objects of a range, so also one that its source had replaced, but not
// deleted yet, when the fork was made. Only the end of the share lets that object go.
func (r *pass) keepsReplaced(ctx context.Context, e *metadata.Erasure, c *checked) (bool, error) {
	img := r.m.o.Metadata.Image()
	topic := img.TopicByID(r.id.Topic)
	if topic == nil || !r.borrows(topic, img.TierOf(r.id)) {
		return false, nil
	}
	for _, s := range topic.Shares {
		source := kafka.TopicPartition{Topic: s.Topic, Partition: r.id.Partition}
		offsets := e.Offsets(source)
		if offsets.Empty() {
			continue
		}
		for o, err := range r.m.o.Bucket.List(ctx, format.PartitionPrefix(r.directory(), source), "") {
			if err != nil {
				return false, err
			}
			name, ok := format.ParseKey(o.Key)
			if !ok || name.Manifest || c.keys[o.Key] || !protects(img, topic, name) {
				continue
			}
			holds, err := r.m.holds(ctx, o.Key, o.Size, offsets)
			if holds || err != nil && !errors.Is(err, bucket.ErrNotFound) {
				return holds, err
			}
		}
	}
	return false, nil
}

// protects reports whether a fork keeps an object of another topic from being deleted.
func protects(img *metadata.Image, fork *metadata.Topic, name format.Name) bool {
	p := fork.Partitions.At(name.Partition.Partition)
	if p == nil || p.Tier == nil || p.Tier.Generation > 0 {
		return false
	}
	inFork := p.Tier.RestorableStart() < name.End && name.Start < fork.SharedEnd(p.Index)
	return inFork && shared(img.SharesOf(name.Partition), name)
}

// withShared adds the objects that a fork shares with other topics.
func (r *pass) withShared(
	ctx context.Context, topic *metadata.Topic, tier metadata.Tier, needed []format.Object,
) ([]format.Object, error) {
	if tier.Restorable > 0 { // the notes of these records name the shared objects
		return nil, fmt.Errorf("topic %s needs its source's objects while its deleted records can be restored; "+
			"wait for backup.keep.ms, or purge the topic", topic.Name)
	}
	_, objects, err := r.objectsOf(ctx, tier)
	return slices.DeleteFunc(objects, func(o format.Object) bool {
		name, _ := format.ParseKey(o.Key)
		return name.Partition == r.id && o.Key != needed[0].Key
	}), err
}

// writeErased uploads the replacement of an object.
func (r *pass) writeErased(ctx context.Context, old format.Object) error {
	content := bucket.NewReader(ctx, r.m.o.Bucket, old.Key)
	w, err := r.erasingWriter(content, old)
	if err != nil {
		return fmt.Errorf("read %s: %w", old.Key, err)
	}
	name, _ := format.ParseKey(old.Key)
	key := format.NewSegmentKey(r.directory(), r.id, name.Start, old.End, r.epoch)
	if err := r.m.o.Bucket.Create(ctx, key, pacedObject{ctx, r, w}, w.Size()); err != nil {
		r.discard(ctx, key) // the object may exist
		return fmt.Errorf("replace %s: %w", old.Key, err)
	}
	o := w.Object(key)
	o.Start, o.Compacted, o.Undecided = old.Start, old.Compacted, old.Undecided
	if o.MaxTimestamp < 0 { // retention would count from now, and all later objects would wait for it
		o.MaxTimestamp = old.MaxTimestamp
	}
	if r.replacing.made == nil {
		r.replacing.made = map[string]format.Object{}
	}
	r.replacing.made[old.Key] = o
	return nil
}

// erasingWriter returns the writer of an object's replacement. The footer keeps its partition, by
// which readers tell the records that a fork has from its source.
func (r *pass) erasingWriter(content io.ReaderAt, old format.Object) (*format.Writer, error) {
	s, err := format.OpenStored(content, old.Size)
	if err != nil {
		return nil, err
	}
	part, err := s.Below(old.End)
	if name, _ := format.ParseKey(old.Key); err == nil && name.Partition == r.id && s.End == old.End {
		part.Producers, err = s.ReadProducers(content)
	}
	if err != nil {
		return nil, err
	}
	return r.m.eraser(r.id).NewWriter(s, part)
}

// pacedObject keeps to the rate limit of uploads, and fails once this node no longer leads.
type pacedObject struct {
	ctx context.Context
	r   *pass
	w   *format.Writer
}

func (p pacedObject) Read(b []byte) (int, error) {
	if !p.r.leads() {
		return 0, errNotLeader
	}
	n, err := p.w.Read(b)
	if waited := p.r.m.awaitRate(p.ctx, int64(n), p.r.m.awaited(p.r.id)); waited != nil {
		return 0, waited
	}
	return n, err
}

// commitErased lists the replacements in place of the old objects, and has those deleted.
func (r *pass) commitErased(ctx context.Context, old []format.Object) error {
	tier, instead := r.tier(), map[string]format.Object{}
	topic := r.m.o.Metadata.Image().TopicByID(r.id.Topic)
	if topic == nil || tier.Restorable > 0 && r.borrows(topic, tier) { // see withShared
		return errRefused
	}
	for _, o := range old {
		instead[o.Key] = r.replacing.made[o.Key]
		_, err := r.m.o.Bucket.Stat(ctx, instead[o.Key].Key)
		if errors.Is(err, bucket.ErrNotFound) { // a mount may have vanished meanwhile
			delete(r.replacing.made, o.Key)
		}
		if err != nil {
			return err
		}
	}
	next, err := r.listInstead(ctx, tier, instead)
	if err == nil { // confirm first, because the old objects are deleted afterwards
		err = r.m.o.Backups.Confirm(ctx)
	}
	if err != nil {
		return err
	}
	next.Copy, next.Generation = tier.Copy, tier.Generation+1
	if err := r.move(ctx, tier, next, "records erased"); err != nil {
		return err // the commit may still take effect, so the sweep spares the replacements
	}
	for _, o := range instead {
		r.m.stats.objects.Add(1)
		r.m.stats.bytes.Add(o.Bytes)
	}
	r.replacing.made, r.head = nil, format.Object{}
	r.retire(tier)
	r.removeAfter(supersededAge, old) // fetches may be reading them
	return nil
}
