package tier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/storage/log"
)

// A replica keeps tiered records whose object the bucket has lost (replica/remote_lost.go). Its
// leader then uploads them again, and those of all other lost objects that it still has. Each new
// object takes the lost one's place in a new manifest. The generation stays, as after the repair of
// a manifest: a fork may still need its source's other objects, and readers reload after a loss.
//
// A replacement that vanishes too is not replaced, or a rule that deletes objects would cause
// uploads without end. A flush, or a new leader, tries once more. An operator's flush also searches
// for lost objects, so that their upload need not wait for local retention.

// reuploadRetryMin and reuploadRetryMax limit the pause after an attempt that has replaced nothing.
const reuploadRetryMin, reuploadRetryMax = 5 * time.Second, 5 * time.Minute

// reuploads is a leader's progress with a partition's lost objects.
type reuploads struct {
	going    bool // the last pass has replaced an object, and more may be lost
	next     time.Time
	failures int
	keys     map[string]bool // of the replacements
}

func (u *reuploads) due(p Partition, now time.Time) bool {
	return u.going || p.AwaitsReplacement() && !now.Before(u.next)
}

// lossSearch is a flush's request to find and replace a partition's lost objects.
type lossSearch struct {
	begun bool        // used only by the pass
	err   error       // set before done
	done  atomic.Bool // nothing more can be replaced
}

// errStillLost marks the failure to replace an object that is proven to be lost.
var errStillLost = errors.New("the bucket has lost an object")

// replaceAllLost replaces the lost objects of a tiered partition that this node leads, as far as
// its disk has their records, and waits for that.
func (m *Manager) replaceAllLost(ctx context.Context, id kafka.TopicPartition) error {
	if tier := m.o.Metadata.Image().TierOf(id); tier.Served().Empty() {
		return nil
	}
	p, epoch := m.led(id)
	m.mu.Lock()
	t := m.mu.tasks[id]
	m.mu.Unlock()
	moved := kafka.ErrNotLeaderOrFollower.With("the leader of %s has changed", id)
	if p == nil || t == nil || t.epoch != epoch {
		return moved
	}
	search, placed := &lossSearch{}, false
	for !search.done.Load() {
		if _, now, led := p.Leader(); !led || now != epoch {
			return moved
		}
		placed = placed || t.search.CompareAndSwap(nil, search) // another flush's may have to end first
		// If passes fail, the search may never begin, and no loss is proven.
		if m.hurry(id).failures > 0 {
			return nil
		}
		if !clock.Sleep(ctx, m.o.Clock, flushPoll) {
			return kafka.ErrRequestTimedOut.With("%s-%d is uploaded, but the search for its lost objects "+
				"and their upload have not ended yet", p.Topic(), id.Partition)
		}
	}
	switch {
	case errors.Is(search.err, errNotLeader), errors.Is(search.err, errRefused):
		return moved // the caller tries again
	case errors.Is(search.err, errStillLost):
		return kafka.ErrKafkaStorageError.With("%s-%d: %v", p.Topic(), id.Partition, search.err)
	}
	return nil
}

// retryLost lets the next pass replace objects again, if this node leads and waits for that.
func (m *Manager) retryLost(p Partition) {
	if p.AwaitsReplacement() {
		m.doubt(p.ID())
	}
}

// reupload replaces at most one lost object, and reports whether it has. A failure does not count
// as a failed upload, so that it delays no new records. The replica reports the loss.
func (r *pass) reupload(ctx context.Context, t *task) (replaced bool) {
	u, search := &r.reuploads, t.search.Load()
	if search == nil && !u.due(r.p, r.m.now()) {
		return false
	}
	if search != nil && !search.begun {
		search.begun, *u = true, reuploads{}
	}
	replaced, err := r.replaceLost(ctx)
	if u.going = replaced; replaced {
		u.failures = 0
		return true
	}
	if search != nil {
		search.err = err
		search.done.Store(true)
		t.search.Store(nil)
	}
	u.next = r.m.now().Add(pace.Backoff(reuploadRetryMin, reuploadRetryMax, u.failures))
	u.failures++
	if err := r.ended(ctx, err); err != nil {
		r.m.log.Error("cannot upload the records of a lost object again",
			"topic", r.p.Topic(), "partition", r.id.Partition, "error", err)
	}
	return false
}

// replaceLost replaces the first lost object that it can. Otherwise it returns why it cannot.
func (r *pass) replaceLost(ctx context.Context) (replaced bool, obstacle error) {
	tier := r.tier()
	if tier.Served().Empty() {
		return false, nil
	}
	if !r.uploads() {
		return false, errors.New("the topic uploads nothing; see remote.storage.enable and remote.log.copy.disable")
	}
	lost, err := r.lostObjects(ctx, tier)
	if err != nil {
		return false, err
	}
	for _, o := range lost {
		// A listing is no proof: the object may be another topic's, or the store may list it late.
		switch _, err := r.m.o.Bucket.Stat(ctx, o.Key); {
		case err == nil:
			continue
		case !errors.Is(err, bucket.ErrNotFound):
			return false, err
		}
		s, err := r.recordsOf(o, tier)
		if err == nil {
			if err = r.replaceObject(ctx, o, s); err == nil {
				return true, nil
			}
			return false, fmt.Errorf("%w, %s: %w", errStillLost, o.Key, err)
		}
		if obstacle == nil && r.tier().Start < o.End { // otherwise its records were deleted meanwhile
			obstacle = fmt.Errorf("%w, %s: %w", errStillLost, o.Key, err)
		}
	}
	return false, obstacle
}

// objectsOf returns the objects that have a tier's records.
func (r *pass) objectsOf(ctx context.Context, tier metadata.Tier) (m *format.Manifest, all []format.Object, err error) {
	if m, err = r.manifest(ctx, tier); err != nil {
		return nil, nil, err
	}
	for o, err := range r.m.manifests.all(ctx, m) {
		if err != nil {
			return nil, nil, err
		}
		if o.End > tier.Start {
			all = append(all, o)
		}
	}
	return m, all, nil
}

// lostObjects returns the objects with records on this disk that a listing does not show.
func (r *pass) lostObjects(ctx context.Context, tier metadata.Tier) ([]format.Object, error) {
	_, objects, err := r.objectsOf(ctx, tier)
	if err != nil {
		return nil, err
	}
	listed := map[string]bool{}
	for o, err := range r.m.o.Bucket.List(ctx, format.PartitionPrefix(r.directory(), r.id), "") {
		if err != nil {
			return nil, err
		}
		listed[o.Key] = true
	}
	start := r.p.LocalStart()
	return slices.DeleteFunc(objects, func(o format.Object) bool { return o.End <= start || listed[o.Key] }), nil
}

// recordsOf returns the part of the log that can replace an object. It may span several segments,
// because another leader's segments had other boundaries.
func (r *pass) recordsOf(o format.Object, tier metadata.Tier) (log.Sealed, error) {
	s := log.Sealed{Start: max(o.Start, tier.Start), End: o.End}
	s.Bytes = r.sizeBelow(s.End) - r.sizeBelow(s.Start)
	compacted := s.Start < r.log.EverCompactedBelow()
	epoch := o.Epochs.EpochForOffset(o.End - 1)
	switch {
	case r.reuploads.keys[o.Key]:
		return s, errors.New("it has replaced a lost object, and is lost too; remove the cause, and run chronik tier flush")
	case s.Start < r.p.LocalStart() || s.End > r.stable:
		return s, fmt.Errorf("this node has only some of its records; export those from offset %d on", r.p.LocalStart())
	case epoch != kafka.NoLeaderEpoch && epoch != r.log.EpochForOffset(o.End-1):
		return s, errOtherRecords
	case s.Start == o.Start && s.Bytes < o.Bytes && !compacted:
		return s, r.checkShrunk(s)
	}
	return s, nil
}

var errOtherRecords = errors.New("this node has other records at its offsets")

// checkShrunk returns an error unless an erasure explains why a part of the log is smaller than its
// object. Sizes cannot tell that, but an erasure leaves every batch in place.
func (r *pass) checkShrunk(s log.Sealed) error {
	if !r.m.o.Metadata.Image().Erased(r.id).Overlaps(s.Start, s.End) {
		return errOtherRecords
	}
	var batches []byte
	at := s.Start
	for at < s.End {
		from, err := at, error(nil)
		if batches, _, err = r.log.ReadCopy(batches[:0], from, verifyBytes, s.End, true); err != nil {
			return err
		}
		for b, err := range record.Batches(batches) {
			if err != nil || b.BaseOffset() > at {
				return cmp.Or(err, errOtherRecords)
			}
			at = b.NextOffset()
		}
		if at == from {
			return errOtherRecords
		}
	}
	return nil
}

// replaceObject uploads the records s, and commits them in place of the object lost.
func (r *pass) replaceObject(ctx context.Context, lost format.Object, s log.Sealed) error {
	o, err := r.write(ctx, s)
	if err != nil {
		return err
	}
	o.Undecided = lost.Undecided
	tier := r.tier()
	next, err := r.listInstead(ctx, tier, map[string]format.Object{lost.Key: o.Object})
	if err == nil { // confirm first, because the commit lets replicas delete the records
		err = errors.Join(r.p.Intact(), r.m.o.Backups.Confirm(ctx))
	}
	if err != nil {
		r.discard(ctx, o.Key)
		return err
	}
	if err := r.move(ctx, tier, next, "the bucket has lost an object"); err != nil {
		return err // a sweep finds the leftovers
	}
	if r.reuploads.keys == nil {
		r.reuploads.keys = map[string]bool{}
	}
	r.reuploads.keys[o.Key] = true
	r.head = format.Object{}
	r.retire(tier)
	r.m.stats.objects.Add(1)
	r.m.stats.bytes.Add(o.Bytes)
	r.m.log.Warn("the bucket has lost an object; uploaded its records again", "topic", r.p.Topic(),
		"partition", r.id.Partition, "object", lost.Key, "from", int64(o.Start), "to", int64(o.End))
	// A restore from the last backup of the metadata would look for the lost object.
	if err := r.m.o.Backups.SaveUpTo(ctx, r.m.o.Metadata.Image().Offset()); r.ended(ctx, err) != nil {
		r.m.log.Warn("cannot back up the metadata after a lost object was replaced", "error", err)
	}
	return nil
}

// listInstead writes the manifests of a tier with other objects in place of some keys.
func (r *pass) listInstead(
	ctx context.Context, tier metadata.Tier, instead map[string]format.Object,
) (metadata.Tier, error) {
	m, objects, err := r.objectsOf(ctx, tier)
	if err != nil {
		return tier, err
	}
	replaced := 0
	for i := range objects {
		if o, ok := instead[objects[i].Key]; ok {
			objects[i] = o
			replaced++
		}
	}
	if replaced < len(instead) { // records were deleted meanwhile
		return tier, errRefused
	}
	base := *m
	base.Older, base.Objects = nil, nil
	next, err := r.list(ctx, base, tier.Start, tier.End, objects...)
	next.Epochs = tier.Epochs
	return next, err
}
