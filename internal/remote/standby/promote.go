package standby

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
)

// promotePoll is the longest pause between two polls while the cluster is being promoted.
const promotePoll = 200 * time.Millisecond

// promote replaces the followed cluster by this cluster. Each step is derived from the bucket and
// the metadata:
//
//  1. This cluster becomes the owner of the directory, which fences the other cluster. Its tiers
//     get the objects that follow the tiers of the last backup (find.go).
//  2. The leaders list the packs once more, append all records, and end open transactions
//     (records.go, transactions.go).
//  3. Records that the other cluster has deleted after its last backup are deleted here, too.
//  4. The result and a complete backup are written.
//  5. The cluster stops following: all partitions begin new leader epochs, and accept writes.
//
// Afterwards the cluster uploads the records that it took from packs (save.go).
func (l *leader) promote(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) error {
	s, replaces := l.s, img.Promotes()
	switch owner := l.from.Entry().Owner(); {
	case owner == img.ClusterID():
	case img.Restores() && owner != replaces: // the owner is a lost cluster: one of its backups has arrived late, in a replicated bucket
		refused := fmt.Sprintf("this cluster was not restored: the directory %s belongs to cluster %s by now; begin with empty nodes", img.Follows(), owner)
		if refused != l.refused {
			s.o.Logger.Error("the restore has failed", "directory", img.Follows(), "owner", owner)
		}
		l.refused = refused
		return nil
	case owner != replaces:
		l.refused = fmt.Sprintf("this cluster was not promoted: the directory %s belongs to cluster %s by now, not to %s", img.Follows(), owner, replaces)
		s.o.Logger.Error("the promotion is refused", "directory", img.Follows(), "owner", owner, "replaces", replaces)
		return s.o.Store.SetConfig(ctx, metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource},
			Values: map[string]*string{metadata.PromoteKey: nil}, Reason: "another cluster owns the directory"}, false)
	case l.from.Awaits() && s.o.Clock.Now().Sub(l.asked) < arrivalPolls*s.o.Poll:
		return nil
	default:
		l.refused = ""
		s.o.Logger.Warn("replacing the followed cluster", "directory", img.Follows(), "cluster", owner)
		if err := l.from.TakeOver(ctx, s.o.Clock.Now().UnixMilli()); err != nil {
			return err
		}
		l.from.Repeat()
		return errAgain
	}
	if !l.listed {
		if err := s.choosePacks(ctx, img.Follows(), img.ClusterID()); err != nil {
			return err
		}
		l.listed = true
	}
	if open := incomplete(img, nodes); len(open) > 0 || !l.final {
		return nil
	}
	if done, err := l.keepDeletions(ctx, img, nodes); !done {
		return err
	}
	if err := l.finish(ctx, img, nodes); err != nil {
		return err
	}
	if err := s.o.Store.Promote(ctx, img.Follows()); err != nil {
		return err
	}
	s.o.Logger.Warn("this cluster has replaced the followed one, and accepts writes", "directory", img.Follows(), "replaced", replaces)
	return nil
}

// keepDeletions applies the deletions that the replaced cluster made after its last backup: it
// raises each tier's start to the log start in the packs. Deleted records beyond a tier are removed
// by the leader once the tier is empty; done is false until then.
func (l *leader) keepDeletions(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) (done bool, err error) {
	led := leaders(nodes)
	done = true
	for _, id := range slices.SortedFunc(maps.Keys(led), kafka.TopicPartition.Compare) {
		p, meta := led[id], img.Partition(id)
		if meta == nil || meta.Tier == nil {
			continue
		}
		done = done && (p.Start <= meta.Tier.End || p.Start <= p.LocalStart)
		if meta.Tier.Empty() || p.Start <= meta.Tier.Start {
			continue
		}
		tier := *meta.Tier
		if tier.Start = min(p.Start, tier.End); img.Keep() > 0 {
			tier.Kept = tier.Start - meta.Tier.KeptStart()
		}
		err := l.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{Topic: id.Topic, Reason: "records deleted in the replaced cluster",
			Partitions: []metadata.MirrorPartition{{Index: id.Partition, Tier: &tier}}})
		if err != nil {
			return false, fmt.Errorf("delete records of %s: %w", id, err)
		}
	}
	return done, nil
}

// damagedPacks returns a warning for each pack that could not be read. A node's newest pack may be
// the only evidence of how many records there were.
func damagedPacks(nodes []*NodeStatus) (failed []string) {
	for _, n := range nodes {
		for _, key := range n.Damaged {
			failed = append(failed, fmt.Sprintf("%s is damaged: more records may be lost than are known", key))
		}
	}
	slices.Sort(failed)
	return slices.Compact(failed)
}

// finish saves the result, and the first complete backup of this cluster.
func (l *leader) finish(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) error {
	packs, err := Published(ctx, l.s.o.Bucket, img.Follows(), l.from.Saved().Owner(), img.Level())
	if err != nil {
		return err
	}
	done := backup.Outcome{Logs: map[kafka.TopicPartition]backup.Log{}, Packs: packs, Failed: slices.Concat(l.failed, damagedPacks(nodes)),
		Finished: l.s.o.Clock.Now().UnixMilli()}
	for id, p := range leaders(nodes) {
		done.Logs[id] = backup.Log{LeaderEpoch: p.LeaderEpoch, Start: max(p.Start, p.LocalStart), End: p.End}
	}
	for _, n := range nodes {
		done.Aborted, done.Partial = append(done.Aborted, n.Aborted...), append(done.Partial, n.Partial...)
		if n.Decided != nil && (done.Decided == nil || *n.Decided < *done.Decided) {
			done.Decided = n.Decided
		}
	}
	return l.from.Finish(ctx, done)
}
