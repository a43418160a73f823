package tier

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/format"
)

// After an election that may have lost records, the leader first compares its log with what the
// bucket has of the earlier one: the tier, and the packs that continue it. If the log lacks some of
// that, the leader keeps the earlier log restorable (metadata.CutOff). Only then does it change the
// tier, or release the packs.
//
// Suppose that a copy has the offsets 0 to 499, packs have 500 to 999, and the new leader has
// nothing. The kept log shares the copy's objects, which therefore outlive the copy's replacement.
// It gets new objects for the rest, because packs last only an hour.

// joinWithin is the time in which elections in further partitions of a topic are added to the same
// entry, so that one restore undoes the loss of a node.
const joinWithin = time.Hour

// unsettledLoss returns the epoch of a partition's last lossy election, or 0 if a leader is known
// to have dealt with it, or deletions are final.
func unsettledLoss(img *metadata.Image, id kafka.TopicPartition) kafka.LeaderEpoch {
	p := img.Partition(id)
	if p == nil || !img.KeepsCutOffs() {
		return 0
	}
	election, topic, tier := p.LastLoss(), img.TopicByID(id.Topic), img.TierOf(id)
	if election <= 0 || !img.Uploads(topic) || topic.Loading() {
		return 0
	}
	settled := tier.LeaderEpoch
	if epochs := tier.Epochs.All(); len(epochs) > 0 { // DeleteRecords changes such a tier outside a pass
		settled = epochs[len(epochs)-1].Epoch
	}
	if settled >= election || img.KeptLoss(id) >= election {
		return 0
	}
	return election
}

// AwaitsCutOff reports whether this node has yet to save what an election may have cut off a
// partition that it leads.
func (m *Manager) AwaitsCutOff(id kafka.TopicPartition) bool {
	election := unsettledLoss(m.o.Metadata.Image(), id)
	m.mu.Lock()
	defer m.mu.Unlock()
	t := m.mu.tasks[id]
	return election > 0 && (t == nil || t.compared.Load() < int32(election))
}

// AwaitCutOffs returns once a topic's leaders have saved what elections have cut off.
func (m *Manager) AwaitCutOffs(ctx context.Context, topic *metadata.Topic) error {
	if err := m.o.Metadata.Barrier(ctx); err != nil {
		return err
	}
	err := eachLeader(topic, func(id kafka.TopicPartition) error {
		if unsettledLoss(m.o.Metadata.Image(), id) == 0 {
			return nil
		}
		return m.FlushPartition(ctx, id)
	})
	if err != nil {
		return err
	}
	return m.o.Metadata.Barrier(ctx)
}

// keepCutOff keeps the log from before the last election restorable, if this log lacks some of it.
func (r *pass) keepCutOff(ctx context.Context, t *task) error {
	election := unsettledLoss(r.m.o.Metadata.Image(), r.id)
	if int32(election) <= t.compared.Load() {
		return nil
	}
	k := &cutOff{m: r.m, id: r.id, epoch: r.epoch, copies: r.copies, election: election}
	err := k.find(ctx)
	if err == nil && k.lost(r) {
		err = k.save(ctx)
	}
	if err != nil {
		return fmt.Errorf("save the records that an election has cut off: %w", err)
	}
	t.compared.Store(int32(election))
	return nil
}

// cutOff is the bucket's version of a log before an election, or at the end of its backup.
type cutOff struct {
	m        *Manager
	id       kafka.TopicPartition
	epoch    kafka.LeaderEpoch // the partition's present one
	copies   bool              // see pass.copies
	election kafka.LeaderEpoch // the log was written before this epoch
	ended    kafka.TopicID     // the entry of an ended backup; zero after an election

	restore  Restore
	uploaded *restoring // the part in segment objects
	packed   packedLog  // the rest
}

// find sets k.uploaded and k.packed.
func (k *cutOff) find(ctx context.Context) (err error) {
	topic := k.m.o.Metadata.Image().TopicByID(k.id.Topic)
	if topic == nil {
		return errNotLeader
	}
	entries, err := k.m.entriesBefore(ctx, k.id, purpose{election: k.election, ended: k.ended})
	if err != nil {
		return err
	}
	k.restore = Restore{
		Fork:      Fork{Source: topic, Name: topic.Name, ID: cmp.Or(k.ended, k.chooseID()), Before: math.MaxInt64},
		Undeletes: true, Copy: k.copies,
	}
	to := kafka.TopicPartition{Topic: k.restore.ID, Partition: k.id.Partition}
	p := &restoring{forkedPartition: &forkedPartition{m: k.m, f: &k.restore.Fork, from: k.id, to: to}}
	if p.Restored, _, err = p.findRestorable(ctx, &k.restore); isLost(err) {
		p.Restored, err = Restored{}, nil
	}
	if err != nil {
		return err
	}
	from, current := p.Tier.End, k.m.o.Metadata.Image().TierOf(k.id)
	if p.Tier.Empty() || current.Empty() { // the next records may have been deleted without an upload
		from = firstPacked(entries, max(from, current.End))
	}
	if p.Tier.Empty() || from > p.Tier.End {
		p.Tier, p.manifest, p.fillers = metadata.Tier{Start: from, End: from}, &format.Manifest{}, nil
	}
	k.uploaded, k.packed = p, packedLog{m: k.m, parts: continuation(entries, from), start: from}
	return k.packed.readEnd(ctx, k.uploadedEpoch())
}

// uploadedEpoch returns the leader epoch of the last record in segment objects.
func (k *cutOff) uploadedEpoch() kafka.LeaderEpoch {
	objects := k.uploaded.manifest.Objects
	if len(objects) == 0 {
		return kafka.NoLeaderEpoch
	}
	return objects[len(objects)-1].Epochs.EpochForOffset(k.uploaded.Tier.End - 1)
}

// lost reports whether the leader's log lacks the last record of the earlier one.
func (k *cutOff) lost(r *pass) bool {
	last := k.packed.last
	switch {
	case last.Offset == k.uploaded.Tier.Start, last.Offset <= r.p.LocalStart():
		return false
	case last.Offset > r.p.LogEnd():
		return true
	}
	return r.log.EpochForOffset(last.Offset-1) != last.Epoch
}

// chooseID returns the ID of the entry for this partition. The leaders of a topic's other
// partitions choose the same one.
func (k *cutOff) chooseID() (id kafka.TopicID) {
	img, now := k.m.o.Metadata.Image(), wall.Confirmed(k.m.o.Clock)
	for n := 0; ; n++ {
		sum := sha256.Sum256(fmt.Append(k.id.Topic[:], "cut off ", n))
		copy(id[:], sum[:])
		id[0] &= 0x7f // as with kafka.NewTopicID, its text does not begin with a dash
		d := img.Dropped(id)
		joins := d.Restorable != nil && !d.Restorable.HasRecordsOf(k.id.Partition) && now.Sub(d.Since) < joinWithin
		if joins || !img.HasDroppedTier(id) {
			return id
		}
	}
}

// save writes the objects and the manifest of the earlier log, and commits them.
func (k *cutOff) save(ctx context.Context) error {
	p := k.uploaded
	shared := p.Tier.End
	if p.Tier.Empty() {
		shared = 0
	}
	if err := k.writePacked(ctx); err != nil {
		return err
	}
	tier := metadata.Tier{LeaderEpoch: k.election, Copy: k.copies}
	switch {
	case p.Tier.Empty() && k.ended.IsZero():
		return nil
	case p.Tier.Empty(): // an ended backup waits for each partition
		return k.commit(ctx, &tier, 0)
	case !k.ended.IsZero():
		tier.LeaderEpoch = max(k.election, k.epoch) // the partition may be newer than the entry
	}
	tier.Start, tier.End = p.Tier.Start, p.Tier.End
	tier, err := p.write(ctx, tier, nil)
	if err != nil {
		return err
	}
	tier.Restorable = max(min(k.m.o.Metadata.Image().TierOf(k.id).Start, tier.End)-tier.Start, 0)
	tier.Start += tier.Restorable
	if err := k.commit(ctx, &tier, shared); err != nil || !k.ended.IsZero() {
		return err
	}
	k.m.log.Warn("an election has cut off records that the bucket has; chronik topic restore brings them back",
		"topic", k.restore.Name, "partition", k.id.Partition, "end", int64(tier.End), "id", k.restore.ID)
	return nil
}

// writePacked adds objects with the records of k.packed to k.uploaded.
func (k *cutOff) writePacked(ctx context.Context) error {
	p := k.uploaded
	if err := k.saveEntry(ctx); err != nil {
		return err
	}
	if err := p.useFillers(ctx, false); err != nil {
		return err
	}
	for run, err := range k.packed.runs(ctx, k.uploadedEpoch()) {
		if err != nil {
			return err
		}
		o, err := k.write(ctx, run)
		if err != nil {
			return err
		}
		p.manifest.Objects, p.Tier.End = append(p.manifest.Objects, o), o.End
	}
	return nil
}

// saveEntry precedes the entry's objects, or a crash would leave some that no purge finds. The
// entry must also be in a backup, or a restore of the cluster would take them for a new topic.
func (k *cutOff) saveEntry(ctx context.Context) error {
	if !k.ended.IsZero() { // it was created with the change of the setting
		return k.m.saveSettings(ctx, k.id.Topic)
	}
	if err := k.commit(ctx, nil, 0); err != nil {
		return err
	}
	return k.m.Saved(ctx)
}

// write creates an object of the kept log. Its footer names the source, so that it is loaded like
// the shared objects.
func (k *cutOff) write(ctx context.Context, run *packedRun) (format.Object, error) {
	img := k.m.o.Metadata.Image()
	purged := !k.ended.IsZero() && img.Dropped(k.ended).Restorable == nil
	if p := img.Partition(k.id); p == nil || p.LeaderEpoch != k.epoch || purged {
		return format.Object{}, errNotLeader
	}
	w, err := format.NewWriter(run, format.Range{Partition: k.id, Start: run.start, End: run.end(), Bytes: run.bytes})
	if err == nil {
		err = k.m.Pace(ctx, w.Size())
	}
	if err != nil {
		return format.Object{}, err
	}
	key := format.NewSegmentKey(img.BucketDirectory(), k.uploaded.to, run.start, run.end(), k.election)
	err = k.m.o.Bucket.Create(ctx, key, w, w.Size())
	return w.Object(key), err
}

// commit returns once this node's metadata have the change, which keeps the shared objects from
// deletion. The next pass repeats a failed one.
func (k *cutOff) commit(ctx context.Context, tier *metadata.Tier, shared kafka.Offset) error {
	if err := k.m.o.Backups.Confirm(ctx); err != nil {
		return err
	}
	change := &metadata.CutOff{Partition: k.id, LeaderEpoch: k.epoch, Tier: tier, SharedEnd: shared}
	if err := k.m.o.Metadata.KeepTopic(ctx, metadata.KeepTopic{ID: k.restore.ID, CutOff: change}); err != nil {
		return err
	}
	return k.m.o.Metadata.Barrier(ctx)
}

// sweepUnshared lists the partition's objects once a fork or a kept log has stopped sharing them.
func (r *pass) sweepUnshared() {
	shares := len(r.m.o.Metadata.Image().SharesOf(r.id))
	if shares < r.shares {
		r.sweepAt = r.m.now()
	}
	r.shares = shares
}

// isCutOff reports whether an object is of a copy that has ended, or was uploaded before an
// election that may have lost records. No leader can commit it any more.
func (r *pass) isCutOff(name format.Name) bool {
	p := r.m.o.Metadata.Image().Partition(r.id)
	return p != nil && r.tier().Copy && (name.Epoch < p.LastLoss() || !r.copies && !r.tiered)
}
