package standby

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

// promotePoll is the longest pause between two polls of the bucket while the cluster is being
// promoted.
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
// Afterwards the cluster uploads the records that it took from packs (see saver).
func (l *leader) promote(ctx context.Context, img *metadata.Image, nodes []*NodeStatus) error {
	s, replaces := l.s, img.Promotes()
	switch owner := l.from.Entry().Owner(); {
	case owner == img.ClusterID():
	case img.Restores() && owner != replaces:
		// The directory's owner is not the cluster being restored: a backup of another lost cluster
		// has arrived late, in a replicated bucket.
		refused := fmt.Sprintf("this cluster was not restored: the directory %s belongs to cluster %s by now; begin with empty nodes", img.Follows(), owner)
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

// damagedPacks returns a warning for each pack (format.Pack) that could not be read. A node's
// newest pack may be the only evidence of how many records there were.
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

// finalPacks lists the packs (format.Pack) and the cut (backup.Cut) that a promotion uses. The
// controller's node stores the list in the bucket once, and all nodes read it from there.
//
// The replaced cluster may keep publishing until it notices the takeover. If each node listed the
// packs itself, node 1 might see cut 41 and abort a transaction, while node 2 sees cut 42 a second
// later and commits it in another partition.
type finalPacks struct {
	Version int         `json:"version"`
	Packs   []finalPack `json:"packs"` // in the order of their times
	// Inherited is set if the replaced cluster had itself taken these packs over from an earlier
	// owner.
	Inherited *inherited `json:"inherited,omitempty"`
	// Cut selects which transactions to commit, among those whose markers carry a record.Decision;
	// nil selects none. Damaged lists the keys of newer cuts that could not be read.
	Cut     *backup.Cut `json:"cut,omitempty"`
	Damaged []string    `json:"damaged,omitempty"`

	listing *published // the packs without Inherited; kept until the list is written
}

type finalPack struct {
	Key  string `json:"key"`
	Size int64  `json:"size"`
}

// inherited describes the packs (format.Pack) of the cluster that owned the directory before the
// replaced one.
type inherited struct {
	// Transactions is the hexadecimal topic ID of that owner's __transaction_state.
	Transactions string `json:"transactions"`
	// Ends are the offsets at which the replaced cluster began to write its own records; nil if it
	// took over all records in the packs.
	Ends []backup.Log `json:"ends"`
	ends map[place]kafka.Offset
}

const (
	finalVersion  = 1
	finalBytesMax = 256 << 20
)

// errNotListed means that the controller's node has not chosen the packs for the promotion yet; see
// finalPacks.
var errNotListed = errors.New("the controller's node has not listed the last packs of the replaced cluster yet")

// choosePacks stores the list of packs for the promotion (finalPacks), unless that was done before.
// This cluster must already own the directory.
func (s *Service) choosePacks(ctx context.Context, directory, cluster string) error {
	key := backup.FinalPacksKey(directory, cluster)
	if _, err := s.o.Bucket.Stat(ctx, key); !errors.Is(err, bucket.ErrNotFound) {
		return err
	}
	own, err := backup.ReadOwnership(ctx, s.o.Bucket, directory)
	if err != nil {
		return err
	}
	final, err := packsOf(ctx, s.o.Bucket, directory, own.Source, s.o.Store.Image().Level() >= backup.SaveLevel)
	if err != nil {
		return err
	}
	if final.Inherited == nil {
		if final.Cut, final.Damaged, err = final.listing.newestCut(ctx, s.o.Bucket, nil, s.o.Clock.Now()); err != nil {
			return err
		}
	}
	content, err := json.Marshal(final)
	if err != nil {
		return err
	}
	return bucket.Ensure(ctx, s.o.Bucket, key, content)
}

// packsOf returns the packs with a cluster's newest records. If inherit is set, and the cluster has
// neither published packs nor uploaded the records from its own promotion, these are its
// predecessor's packs.
func packsOf(ctx context.Context, b bucket.Bucket, directory, cluster string, inherit bool) (*finalPacks, error) {
	all, err := listPublished(ctx, b, directory, cluster)
	if err != nil {
		return nil, err
	}
	packs, final := all.packs, &finalPacks{Version: finalVersion, Packs: []finalPack{}, listing: all}
	if len(packs) == 0 && inherit && cluster != directory {
		if packs, err = final.inherit(ctx, b, directory, cluster); err != nil {
			return nil, err
		}
	}
	for _, o := range packs {
		final.Packs = append(final.Packs, finalPack{o.Key, o.Size})
	}
	return final, nil
}

// inherit returns the predecessor's packs that a cluster took over and still needs. If there are
// any, it sets f.Inherited, and f.Cut to the cut of that promotion.
func (f *finalPacks) inherit(ctx context.Context, b bucket.Bucket, directory, cluster string) ([]format.PackObject, error) {
	result, unsaved, err := backup.Takeover(ctx, b, directory, cluster)
	// Without Ends, a result that lists lost records does not show which records the cluster took
	// over.
	if err != nil || !unsaved || result.Ends == nil && len(result.Lost) > 0 {
		return nil, err
	}
	final, err := readFinal(ctx, b, directory, cluster)
	if errors.Is(err, errNotListed) || err == nil && len(final.objects()) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	used := map[string]bool{}
	for _, p := range final.Packs {
		used[p.Key] = true
	}
	packs, err := format.ListPacks(ctx, b, directory, final.objects()[0].Cluster)
	if err != nil {
		return nil, err
	}
	from := cmp.Or(final.Inherited, &inherited{})
	if final.Inherited == nil {
		if from.Transactions, err = backup.TransactionsOf(ctx, b, directory, result.Backup); err != nil {
			return nil, err
		}
	}
	from.Ends, f.Inherited, f.Cut = result.Ends, from, final.Cut
	return slices.DeleteFunc(packs, func(o format.PackObject) bool { return !used[o.Key] }), nil
}

// limit removes from a pack the records that the replaced cluster did not take: that cluster may
// have other records at these offsets. in may be nil.
func (in *inherited) limit(p *format.Pack) {
	if in == nil || in.Ends == nil {
		return
	}
	if in.ends == nil {
		in.ends = logEnds(in.Ends)
	}
	beyond := func(id kafka.TopicPartition, end kafka.Offset) bool {
		return id.Topic.Hex() != in.Transactions && end > in.ends[place{id.Topic.Hex(), id.Partition}]
	}
	p.Entries = slices.DeleteFunc(p.Entries, func(e format.PackEntry) bool { return beyond(e.Partition, e.End) })
	for i := range p.Ends {
		if e := &p.Ends[i]; beyond(e.Partition, e.End) {
			e.End = in.ends[place{e.Partition.Topic.Hex(), e.Partition.Partition}]
			e.Start = min(e.Start, e.End)
		}
	}
}

// readFinal returns the packs that choosePacks has listed.
func readFinal(ctx context.Context, b bucket.Bucket, directory, cluster string) (*finalPacks, error) {
	key := backup.FinalPacksKey(directory, cluster)
	content, err := bucket.ReadAll(ctx, b, key, finalBytesMax)
	if errors.Is(err, bucket.ErrNotFound) {
		return nil, errNotListed
	}
	if err != nil {
		return nil, err
	}
	final := &finalPacks{}
	if err = json.Unmarshal(content, final); err == nil && final.Version != finalVersion {
		err = fmt.Errorf("format version %d is not supported; this release reads version %d", final.Version, finalVersion)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return final, nil
}

func (f *finalPacks) objects() []format.PackObject {
	packs := make([]format.PackObject, 0, len(f.Packs))
	for _, p := range f.Packs {
		if o, ok := format.ParsePackKey(p.Key); ok {
			o.Size = p.Size
			packs = append(packs, o)
		}
	}
	return packs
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
		errors.Is(o.Fenced(), backup.ErrFenced) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, saveLimit)
	defer cancel()
	result, unsaved, err := backup.Takeover(ctx, o.Bucket, directory, img.ClusterID())
	if err != nil || result == nil {
		return err
	}
	if unsaved {
		if err := v.save(ctx, img, result); err != nil {
			return err
		}
		o.Logger.Info("the records of the replaced cluster are saved in the bucket", "directory", directory)
	}
	v.done = directory
	return nil
}

func (v *saver) save(ctx context.Context, img *metadata.Image, result *backup.Result) error {
	o := &v.s.o
	if err := o.Save(ctx); err != nil { // save the groups' offsets now; they need not wait for the upload of the records
		return err
	}
	ends := logEnds(result.Ends)
	flushes, flushing := errgroup.WithContext(ctx)
	flushes.SetLimit(savesAtOnce)
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			end := img.TierOf(id).End
			if !img.Uploads(topic) || result.Ends != nil && end >= ends[place{id.Topic.Hex(), id.Partition}] {
				continue
			}
			flushes.Go(func() error {
				if err := o.Flush(flushing, id); err != nil {
					return fmt.Errorf("upload %s/%d: %w", topic.Name, id.Partition, err)
				}
				return nil
			})
		}
	}
	if err := flushes.Wait(); err != nil {
		return err
	}
	if err := o.Save(ctx); err != nil {
		return err
	}
	return backup.MarkSaved(ctx, o.Bucket, img.BucketDirectory(), img.ClusterID(), o.Clock.Now().UnixMilli())
}

// logEnds returns the end of each log, keyed by topic ID and partition.
func logEnds(logs []backup.Log) map[place]kafka.Offset {
	ends := make(map[place]kafka.Offset, len(logs))
	for _, l := range logs {
		ends[place{l.Topic, l.Partition}] = l.End
	}
	return ends
}
