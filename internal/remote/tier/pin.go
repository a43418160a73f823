package tier

import (
	"context"
	"slices"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/log"
)

// A segment with transactions is not uploaded until a cut (backup.Cut) includes them; see
// pass.ahead. On a full disk it could wait forever: a cut needs writes of markers, and the disk
// refuses them until uploads have freed space.
//
// So the leader then uploads the segment, but first pins the tier (metadata.Pin). Suppose that the
// tier ends at offset 100, and the segment from 100 to 200 has the commit marker of a transaction
// that is in no cut. This cluster's clients then read up to 200 from the bucket. But a restore
// takes the tier only up to 100, and the rest from packs, where it can replace the marker by one
// that aborts. The packs and the pinned manifest stay until the next cut has ended the pin.

// A cut (backup.Cut) is overdue after three publish intervals plus overdueCut, which is longer than
// a failover.
const overdueCut = 20 * time.Second

// pinning is what a leader knows about its partition's metadata.Pin, which keeps a restore from
// using the objects that were uploaded ahead of a cut.
type pinning struct {
	saved bool  // a backup of the metadata has the pin
	until int64 // the number of the cut that ends the pin (see BeginCut); 0 if it is not chosen yet
}

// starves reports whether a segment that waits for a backup.Cut must be uploaded anyway, under a
// metadata.Pin, to free disk space. That is never so for a topic without tiered storage, whose
// upload frees no space.
func (r *pass) starves(s log.Sealed) bool {
	every := r.interval()
	overdue := r.m.o.Metadata.Image().Cuts(every) && r.since(r.awaitedSince) >= 3*every+overdueCut
	return overdue && r.coverage().MayPin(s.End) && r.needsSpace()
}

// needsSpace reports whether the disk of a replica may be full. The followers count, because a node
// with a full disk gives up its leaderships, while markers may still wait for it. The metadata do
// not tell a full disk from a slow one, but a needless pin does no harm.
func (r *pass) needsSpace() bool {
	img := r.m.o.Metadata.Image()
	p := img.Partition(r.id)
	return r.m.o.Disk.DiskFull() || p != nil && slices.ContainsFunc(p.Replicas, func(id kafka.BrokerID) bool {
		b := img.Broker(id)
		return b != nil && b.Demoted
	})
}

// pin sets the partition's metadata.Pin, and returns once the newest backup of the metadata
// includes the pin. Only then may the object be written, because a restore also takes the objects
// that are newer than its backup.
func (r *pass) pin(ctx context.Context) error {
	r.pinning.until = r.m.cutBegun.Load() + 1
	if tier := r.tier(); !tier.Pin.Set {
		r.pinning.saved = false
		err := r.change(ctx, metadata.ChangeTier{Base: tier.Manifest, Tier: tier, Pin: true, Reason: "a disk is full, and segments wait for a cut"})
		if err != nil {
			return err
		}
		if !r.tier().Pin.Set { // change reports a refusal as success if the offsets are already as requested
			return errRefused
		}
		r.m.log.Warn("a disk is full or slow, so segments are uploaded before their transactions are published; a restore would read these records from the published objects instead",
			"topic", r.p.Topic(), "partition", r.id.Partition, "from", int64(tier.End))
	}
	if r.pinning.saved {
		return nil
	}
	err := r.m.o.Backups.SaveUpTo(ctx, r.m.o.Metadata.Image().Offset())
	r.pinning.saved = err == nil
	return err
}

// unpin removes the partition's metadata.Pin once a backup.Cut has all transactions of the uploaded
// objects, or no cut is to come. It then saves a backup: a restore from a backup with the pin would
// ignore the new objects, and if publishing is off, no pack has their records either.
func (r *pass) unpin(ctx context.Context) error {
	tier := r.tier()
	if !tier.Pin.Set {
		return nil
	}
	if r.pinning.until == 0 { // an earlier leader has set the pin
		r.pinning.until = r.m.cutBegun.Load() + 1
	}
	if r.uploads() && r.m.o.Metadata.Image().Cuts(r.interval()) && r.m.cutWritten.Load() < r.pinning.until {
		return nil
	}
	r.pinning.saved = false
	err := r.change(ctx, metadata.ChangeTier{Base: tier.Manifest, Tier: tier, Unpin: true, Reason: "the uploaded transactions are published"})
	if err != nil {
		return err
	}
	if tier.Pin.Manifest != tier.Manifest {
		r.retire(metadata.Tier{Manifest: tier.Pin.Manifest})
	}
	return r.m.o.Backups.SaveUpTo(ctx, r.m.o.Metadata.Image().Offset())
}

// awaitUnpinned returns once no partition of a topic has a metadata.Pin. Until then, a restore may
// abort transactions although they are uploaded.
func (m *Manager) awaitUnpinned(ctx context.Context, topic *metadata.Topic) error {
	if err := m.o.Metadata.Barrier(ctx); err != nil { // other nodes set the pins
		return err
	}
	for p := range topic.Partitions.All() {
		for m.o.Metadata.Image().TierOf(topic.TopicPartition(p.Index)).Pin.Set {
			if !clock.Sleep(ctx, m.o.Clock, flushPoll) {
				return kafka.ErrRequestTimedOut.With("%s-%d is uploaded, but not all nodes have published its transactions; see `chronik region status`",
					topic.Name, p.Index)
			}
		}
	}
	return nil
}
