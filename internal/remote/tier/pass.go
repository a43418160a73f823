package tier

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
	"chronik/internal/storage/store"
)

// pass is one round of uploads and deletions for a partition that this node leads in an epoch.
type pass struct {
	*progress
	m      *Manager
	p      Partition
	id     kafka.TopicPartition
	epoch  kafka.LeaderEpoch
	stable kafka.Offset // the last stable offset
	config *config.Topic
	copies bool // the topic has no tiered storage, and is backed up by a copy of its log (copy.go)
	tiered bool // tiered storage is on, according to the same metadata as copies; config may be older
	short  bool // the result of Manager.lacksSpace
	log    store.Reader

	asked   int64 // task.erasuresAsked at the start of the pass
	erasing bool  // a flush waits for the rewrite of a stale copy
	erased  int64 // the requests up to this number are fulfilled

	began metadata.Offset // of the metadata at the start of the pass
}

// errNotLeader ends a pass when this node has lost the leadership.
var errNotLeader = errors.New("this node does not lead the partition any more")

// pass does the work that is due for a partition, but uploads at most one object. more is true if
// another object may be ready.
func (m *Manager) pass(ctx context.Context, t *task) (more bool, err error) {
	defer m.BeginWrites()()
	r := &pass{progress: &t.progress, m: m, p: t.p, id: t.p.ID(), epoch: t.epoch, config: t.p.Config()}
	end, img := t.p.LogEnd(), m.o.Metadata.Image()
	r.began = img.Offset()
	if t.doubted.Swap(false) {
		r.checked, r.reuploads = false, reuploads{}
	}
	topic := img.TopicByID(r.id.Topic)
	if r.kind != kindOf(r.config) { // a standby waits until the end of tiered storage has taken effect
		r.checkAt = time.Time{}
	}
	r.kind, r.copies, r.tiered = kindOf(r.config), img.Copies(topic), topic != nil && topic.Tiered()
	if err := m.fenced(); err != nil {
		return false, err
	}
	if err := m.keepEnded(ctx, r.id, r.epoch); err != nil {
		return false, r.ended(ctx, err)
	}
	if topic != nil && topic.Loading() {
		more, err = r.load(ctx, topic)
		return more, r.ended(ctx, err)
	}
	if r.stable, err = t.p.LastStable(t.epoch); err != nil {
		return false, nil // not the leader in this epoch; schedule replaces the task
	}
	if r.log, err = t.p.Log(); err != nil {
		return false, err
	}
	if err := t.p.Intact(); err != nil {
		return false, err
	}
	if err := r.keepCutOff(ctx, t); err != nil {
		return false, r.ended(ctx, err)
	}
	more, err = r.run(ctx, t, end)
	return more, r.ended(ctx, r.repaired(ctx, err))
}

// run does the work of a pass. end is the log end before the pass. Earlier failures do not prevent
// the upload: on a full disk no segment can be closed, and only uploads free space.
func (r *pass) run(ctx context.Context, t *task, end kafka.Offset) (more bool, err error) {
	m := r.m
	r.asked = t.erasuresAsked.Load()
	r.erasing = r.asked > t.erasuresDone.Load()
	var failed error
	if now := m.now(); !now.Before(t.checkAt) || r.erasing {
		if failed = errors.Join(r.expire(ctx), r.keep(ctx), r.sealIdle()); failed == nil {
			t.checkAt = now.Add(m.o.Config.Load().RemoteTaskInterval)
		}
	}
	failed = errors.Join(failed, r.sealForSpace(), r.unpin(ctx), r.recordEpochs(ctx))
	replaced := r.reupload(ctx, t)
	more, waits, err := r.upload(ctx)
	replaced = r.replaceErased(ctx, t) || replaced
	more = more || replaced && err == nil
	if !r.tier().Copy {
		r.stale = staleness{}
		r.erased = r.asked
	}
	t.erasuresDone.Store(max(t.erasuresDone.Load(), r.erased))
	dropped := r.dropRetired(ctx)
	if len(r.retired) == 0 || r.retired[0].until.After(m.now()) { // otherwise a stale copy may await its deletion
		t.current.Store(max(t.current.Load(), int64(r.fresh)))
	}
	if err = errors.Join(err, failed); err != nil {
		return more, err
	}
	t.idleEnd = kafka.NoOffset
	if !more && !waits && !r.tier().Pin.Set {
		t.idleEnd = end
	}
	if dropped != nil {
		return more, dropped
	}
	if !more {
		r.mergeDaily(ctx)
	}
	if now := m.now(); !more && r.rewrite == nil && !now.Before(t.sweepAt) {
		if err := r.sweep(ctx); err != nil {
			return false, err
		}
		t.sweepAt, r.checked = now.Add(sweepInterval), false
	}
	return more, nil
}

// ended returns nil if err only means that the leadership or ctx has ended.
func (r *pass) ended(ctx context.Context, err error) error {
	if errors.Is(err, errNotLeader) || ctx.Err() != nil {
		return nil
	}
	return err
}

// leads reports whether this node still leads in the epoch of the pass.
func (r *pass) leads() bool {
	_, epoch, led := r.p.Leader()
	return led && epoch == r.epoch
}

// reconfigured reports whether the topic's configuration has changed during the pass, which may
// have waited a long time for the bucket.
func (r *pass) reconfigured() bool { return *r.p.Config() != *r.config }

// tier returns the partition's current range in the bucket; the zero value if there is none.
func (r *pass) tier() metadata.Tier { return r.m.o.Metadata.Image().TierOf(r.id) }

// directory returns the cluster's directory in the bucket.
func (r *pass) directory() string { return r.m.o.Metadata.Image().BucketDirectory() }

// manifest returns the manifest of a partition's uploaded range (tier); an empty manifest if the
// range has no records.
func (r *pass) manifest(ctx context.Context, tier metadata.Tier) (*format.Manifest, error) {
	if tier.Empty() {
		return &format.Manifest{}, nil
	}
	return r.m.manifests.get(ctx, format.ManifestKey(r.directory(), r.id, tier.Manifest))
}

// Results of change.
var (
	errRefused = errors.New("the partition's state in remote storage was changed by another leader or request")
	// errUnknown means that the change may have been committed, so its objects must not be deleted.
	errUnknown = errors.New("it is unknown whether the change to the partition's state in remote storage was committed")
)

// change commits a partition's new uploaded range (tier) to the metadata. If the outcome is
// unknown, it repeats the command until the outcome is known or the leader epoch ends.
//
// Callers must tell errRefused from errUnknown. Suppose that the commit of an upload times out but
// takes effect. Replicas may then delete their segments. If the caller treated the timeout as a
// refusal and deleted the object, the only remaining copy of these records would be gone.
func (r *pass) change(ctx context.Context, cmd metadata.ChangeTier) error {
	cmd.Partition, cmd.LeaderEpoch = r.id, r.epoch
	if old := r.tier(); cmd.Tier.Manifest != old.Manifest { // the new manifest lacks deleted objects, so keep them restorable first
		if err := r.note(ctx, old, max(old.Start, cmd.Tier.Start)); err != nil {
			return err
		}
	}
	for doubts := 0; ; doubts++ {
		if err := r.m.fenced(); err != nil {
			return fmt.Errorf("%w: %w", errUnknown, err)
		}
		err := r.m.o.Metadata.ChangeTier(ctx, cmd)
		switch {
		case err == nil:
			return nil
		case refuses(err) && sameRange(r.tier(), cmd.Tier):
			return nil // an earlier attempt was committed
		case refuses(err) && doubts > 0, errors.Is(err, kafka.ErrUnknownTopicID) && r.config.Undoable:
			// An earlier attempt may have been committed. The tier may have changed again since, or
			// its topic may be deleted but still restorable.
			return fmt.Errorf("%w: %w", errUnknown, err)
		case refuses(err):
			return fmt.Errorf("%w: %w", errRefused, err)
		}
		pause := pace.Backoff(passRetryMin, 10*passRetryMin, doubts)
		if !r.leads() || !clock.Sleep(ctx, r.m.o.Clock, pause) {
			return fmt.Errorf("%w: %w", errUnknown, err)
		}
	}
}

func sameRange(a, b metadata.Tier) bool {
	return a.Start == b.Start && a.End == b.End && a.Manifest == b.Manifest && a.Copy == b.Copy
}

// refuses reports whether an error of ChangeTier means that the command had no effect and never
// will.
func refuses(err error) bool {
	for _, e := range []error{kafka.ErrFencedLeaderEpoch, kafka.ErrInvalidUpdateVersion, kafka.ErrInvalidRequest, kafka.ErrUnknownTopicID,
		kafka.ErrUnknownTopicOrPartition, kafka.ErrUnsupportedVersion} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}
