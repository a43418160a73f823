package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/restore"
)

// promotePoll is the longest pause between two polls of the bucket while the cluster is being
// promoted.
const promotePoll = 200 * time.Millisecond

// arrivalPolls is how long a promotion waits for objects that are on their way to a replicated
// bucket, as a multiple of Options.Poll: by default a minute.
const arrivalPolls = 12

// promote replaces the followed cluster by this cluster. Each step is derived from the bucket and
// the metadata:
//
//  1. This cluster becomes the owner of the directory, which fences the other cluster. Its tiers
//     get the objects that follow the tiers of the last backup (restore.Find).
//  2. The leaders list the packs once more, append all records, and end open transactions
//     (records.go, transactions.go).
//  3. Records that the other cluster has deleted after its last backup are deleted here, too.
//  4. The result and a complete backup are written.
//  5. The cluster stops following: all partitions begin new leader epochs, and accept writes.
//
// Afterwards the cluster uploads the records that it took from packs (see saver).
func (l *leader) promote(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) error {
	s, replaces := l.s, img.Promotes()
	switch owner := l.from.Entry().Owner(); {
	case owner == img.ClusterID():
	case img.Restores() && owner != replaces:
		// The directory's owner is not the cluster being restored: a backup of another lost cluster
		// has arrived late, in a replicated bucket.
		refused := fmt.Sprintf("this cluster was not restored: the directory %s belongs to cluster %s by now; "+
			"move the data directories of the nodes aside, and begin again", img.Follows(), owner)
		if refused != l.refused {
			s.o.Logger.Error("the restore has failed: another cluster now owns the directory in the bucket", "directory", img.Follows(), "owner", owner)
		}
		l.refused = refused
		return nil
	case owner != replaces:
		l.refused = fmt.Sprintf("this cluster was not promoted: the directory %s belongs to cluster %s by now, not to %s", img.Follows(), owner, replaces)
		s.o.Logger.Error("the promotion is refused: another cluster now owns the directory in the bucket", "directory", img.Follows(), "owner", owner, "replaces", replaces)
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
		l.repeatGroups()
		return errAgain
	}
	if !l.listed {
		if err := l.from.ChoosePacks(ctx, img); err != nil {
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
// raises the start of each partition's uploaded range (tier) to the log start that the cluster last
// published. Deleted records beyond a tier are removed by the leader once the tier is empty; done
// is false until then.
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
			tier.Restorable = tier.Start - meta.Tier.RestorableStart()
		}
		err := l.s.o.Store.MirrorPartitions(ctx, metadata.MirrorPartitions{Topic: id.Topic, Reason: "records deleted in the replaced cluster",
			Partitions: []metadata.MirrorPartition{{Index: id.Partition, Tier: &tier}}})
		if err != nil {
			return false, fmt.Errorf("delete records of %s: %w", id, err)
		}
	}
	return done, nil
}

// damagedPacks returns a warning for each pack (format.Pack) that could not be read. A node's
// newest pack may be the only evidence of how many records there were.
func damagedPacks(nodes []*NodeStatus) (failed []string) {
	for _, n := range nodes {
		for _, key := range n.Damaged {
			failed = append(failed, key+restore.DamagedSuffix)
		}
	}
	return lists.Set(failed)
}

// finish saves the result, and the first complete backup of this cluster.
func (l *leader) finish(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) error {
	done := restore.Outcome{
		Logs: map[kafka.TopicPartition]backup.Log{}, Failed: slices.Concat(l.failed, damagedPacks(nodes)),
		Finished: l.s.o.Clock.Now().UnixMilli(),
	}
	done.Skipped = map[kafka.TopicPartition]history.Ranges{}
	done.Watched = map[kafka.TopicPartition]bool{}
	for id, p := range leaders(nodes) {
		if p.Watched {
			done.Watched[id] = true
		}
		done.Logs[id] = backup.Log{
			LeaderEpoch: p.LeaderEpoch, Start: max(p.Start, p.LocalStart), End: p.End, Lineage: p.Lineage,
		}
	}
	done.Aborted = abortedIn(nodes)
	done.Kept = keptLogs(nodes)
	for _, n := range nodes {
		done.Partial = append(done.Partial, n.Partial...)
		for _, o := range n.Skipped {
			id := kafka.TopicPartition{Topic: ownership.ParseTopicID(o.Topic), Partition: o.Partition}
			done.Skipped[id] = done.Skipped[id].With(o.From, o.To)
		}
		if n.Decided != nil && (done.Decided == nil || *n.Decided < *done.Decided) {
			done.Decided = n.Decided
		}
	}
	if err := l.inheritProducers(ctx); err != nil {
		done.Failed = append(done.Failed, fmt.Sprintf("transactional IDs: %v; restart their producers, so that older instances are fenced", err))
	}
	return l.from.Finish(ctx, done)
}

// abortedIn returns the topics in which committed transactions were aborted. The nodes infer them
// from the cut. That is wrong for a topic that has kept commits beyond the cut, unless it has got
// abort markers too.
func abortedIn(nodes []*NodeStatus) []string {
	var inferred, kept, marked []string
	for _, n := range nodes {
		inferred = append(inferred, n.Aborted...)
		kept = append(kept, n.BeyondCut...)
		marked = append(marked, n.Marked...)
	}
	return slices.DeleteFunc(inferred, func(topic string) bool { return slices.Contains(kept, topic) && !slices.Contains(marked, topic) })
}

// inheritMax limits how long a promotion waits for the transaction coordinators.
const inheritMax = 30 * time.Second

// inheritProducers gives the transactional IDs the owners that they have in the promotion's cut.
func (l *leader) inheritProducers(ctx context.Context) error {
	if l.from.Cut == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, inheritMax)
	defer cancel()
	for {
		err := l.s.o.Transactions.Inherit(ctx, l.from.Cut.Producers)
		if err == nil || !clock.Sleep(ctx, l.s.o.Clock, promotePoll) {
			return err
		}
	}
}

const (
	// takenOver names the work of the saver, the uploads after a promotion, in logs and status
	// messages.
	takenOver = "records that were taken over"
	// savesAtOnce is the number of partitions that are flushed at a time.
	savesAtOnce = 32
	// saveLimit ends an attempt to save the records that came from the replaced cluster's packs.
	// The next attempt continues the work.
	saveLimit = 10 * time.Minute
)

// saver runs on the controller's node after a promotion. It uploads the records that came from the
// replaced cluster's packs, and saves the groups' offsets, so that those packs can be deleted.
// Clients do not wait for it.
type saver struct {
	s    *Service
	done string // the directory in which nothing is left to save
}

func (v *saver) poll(ctx context.Context, img *metadata.Image) error {
	o, directory := &v.s.o, img.BucketDirectory()
	if img.Follows() != "" || directory == img.ClusterID() || directory == v.done || o.Store.Controller() != o.NodeID ||
		errors.Is(o.Backups.Fenced(), ownership.ErrFenced) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, saveLimit)
	defer cancel()
	result, unsaved, err := restore.Takeover(ctx, o.Bucket, directory, img.ClusterID())
	if err != nil || result == nil {
		return err
	}
	if unsaved {
		if err := v.save(ctx, img, result); err != nil {
			return err
		}
		o.Logger.Info("the records of the replaced cluster are saved in the bucket", "directory", directory)
	}
	if err := restore.EmptyFirstDirectory(ctx, o.Bucket, img); err != nil {
		return fmt.Errorf("erase the topics that were purged before the restore: %w", err)
	}
	v.done = directory
	return nil
}

func (v *saver) save(ctx context.Context, img *metadata.Image, result *restore.Result) error {
	o := &v.s.o
	if err := o.Backups.SaveAll(ctx); err != nil { // save the groups' offsets now; they need not wait for the upload of the records
		return err
	}
	ends := restore.LogEnds(result.Ends)
	flushes, flushing := errgroup.WithContext(ctx)
	flushes.SetLimit(savesAtOnce)
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			end := img.TierOf(id).End
			if !img.Uploads(topic) || result.Ends != nil && end >= ends[id] {
				continue
			}
			flushes.Go(func() error {
				if err := o.Uploads.FlushPartition(flushing, id); err != nil {
					return fmt.Errorf("upload %s/%d: %w", topic.Name, id.Partition, err)
				}
				return nil
			})
		}
	}
	if err := flushes.Wait(); err != nil {
		return err
	}
	if err := o.Backups.SaveAll(ctx); err != nil {
		return err
	}
	return restore.MarkSaved(ctx, o.Bucket, img.BucketDirectory(), img.ClusterID(), o.Clock.Now().UnixMilli())
}
