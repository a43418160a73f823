package restore

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/carryover"
	"chronik/internal/remote/history"
	"chronik/internal/remote/ownership"
)

// Follower reads the backups of a followed cluster, and makes this cluster's metadata match them.
// It is not safe for concurrent use.
type Follower struct {
	// Keeps reports whether a user keeps the credentials that were set in this cluster, instead of
	// getting the followed cluster's.
	Keeps func(user string) bool
	// Static is the node's configuration without dynamic keys; nil for the defaults.
	Static *config.Config
	Clock  clock.Clock
	// Cut has the transactions that are completely in the bucket. Read applies transactional offset
	// commits only of those, and none if Cut is nil. A change takes effect at the next Read.
	Cut *backup.Cut

	store     metadata.Store
	chain     *ownership.Chain
	from      *source // nil before the first Read
	found     *Found  // objects that are newer than the backup; nil until a promotion has searched for them
	reports   backup.ReportReader
	copied    int64                             // the number of the last backup whose metadata were copied completely
	copiedAt  compat.Level                      // this cluster's level at that time
	committed map[backup.Text][sha256.Size]byte // for each group, a hash of what Groups last returned
	awaited   map[kafka.TopicPartition]awaited
	// lacks is the function of that name, except in tests.
	lacks func(context.Context, bucket.Bucket, string, kafka.TopicPartition, metadata.Tier, kafka.Offset) (string, error)
}

// NewFollower returns a Follower of the cluster that uses the given directory in the bucket.
func NewFollower(store metadata.Store, b bucket.Bucket, directory string) *Follower {
	return &Follower{Clock: clock.System{}, store: store, chain: ownership.NewChain(b, directory), lacks: lacks,
		committed: map[backup.Text][sha256.Size]byte{}, Keeps: func(string) bool { return false }}
}

// Directory returns the directory that is followed.
func (f *Follower) Directory() string { return f.chain.Directory }

// Entry describes the last backup that was read; nil if there is none.
func (f *Follower) Entry() *ownership.Entry {
	if f.from == nil {
		return nil
	}
	return f.from.entry
}

// Saved describes the backup whose metadata Image returns. It must not be called before Read.
func (f *Follower) Saved() *ownership.Entry { return f.from.saved }

// Image returns the metadata of the last backup that was read. It must not be called before Read.
func (f *Follower) Image() *metadata.Image { return f.from.img }

// Read reads the newest backup and each node's newest report, if they have changed.
func (f *Follower) Read(ctx context.Context) error {
	newest, err := f.chain.Latest(ctx, f.Entry())
	if err != nil {
		return err
	}
	if f.from != nil && newest.Number < f.from.entry.Number { // this is a copy of the bucket, and it lags behind
		newest = f.from.entry
	}
	from := f.from
	if from == nil || from.entry.Number != newest.Number {
		// While the followed cluster is being restored, its own backups are incomplete, so read the
		// one that it is restored from.
		if from, err = readBackup(ctx, f.chain, cmp.Or(newest.Restoring, newest.Number)); err != nil {
			return err
		}
		from.entry = newest
		if from.retention == nil && f.from != nil { // a node of an older release has become the controller
			from.retention = f.from.retention
		}
	}
	all, err := f.reports.Read(ctx, f.chain.Bucket, f.chain.Directory)
	if err != nil {
		return err
	}
	next := *from
	next.limited, next.cut = true, f.Cut
	next.damagedReports = f.reports.Damaged
	next.report(all)
	if err := f.find(ctx, &next); err != nil {
		return err
	}
	next.extend(f.found)
	f.from = &next
	return nil
}

// Copy makes this cluster's metadata match the last backup that was read, and returns the items
// that could not be copied. It does nothing if that backup was copied before.
func (f *Follower) Copy(ctx context.Context) (failed []string, err error) {
	if level := f.store.Image().Level(); level != f.copiedAt {
		f.copied, f.copiedAt = 0, level
	}
	if f.from == nil || f.copied == f.from.entry.Number || f.from.entry.Cluster == f.store.Image().ClusterID() && f.from.entry.Restoring == 0 {
		return nil, nil
	}
	// This standby may have copied the backup before it was damaged. An earlier one undoes that.
	if img := f.store.Image(); f.from.damaged != "" && !img.Restores() && ownership.HasTiers(img) {
		return []string{"the newest metadata: " + f.from.damaged + " is damaged"}, nil
	}
	c := &copier{
		store: Gate{f.store, f.stillFollows}, from: f.from, result: &Result{},
		follows: !f.store.Image().Restores(), keeps: f.Keeps, static: f.Static,
	}
	if err := f.holdBack(ctx, c); err != nil {
		return nil, err
	}
	for _, step := range []func(context.Context) error{
		c.config, c.access, c.topics, c.links, c.droppedTiers, c.erasures, c.producerIDs,
	} {
		if err := step(ctx); err != nil {
			return c.result.Failed, err
		}
	}
	if len(c.result.Failed) == 0 && !f.Awaits() {
		f.copied = f.from.entry.Number
	}
	return c.result.Failed, nil
}

// errPromoted stops a slow node that is still copying after another node has promoted the cluster.
var errPromoted = errors.New("this cluster is no longer a standby of the other cluster")

// stillFollows prevents copies after a promotion, which would undo the changes that clients have
// made since. It is called after a change was computed: if the cluster still follows now, it also
// followed during the computation.
func (f *Follower) stillFollows(string) error {
	if f.store.Image().Follows() != f.chain.Directory {
		return errPromoted
	}
	return nil
}

// Log returns the followed cluster's last report of a partition, and its time in milliseconds
// since 1970. ok is false if there is no such report. It must not be called before Read.
func (f *Follower) Log(id kafka.TopicPartition) (l backup.Log, written int64, ok bool) {
	at := place{id.Topic.Hex(), id.Partition}
	l, ok = f.from.known.logs[at]
	return l, f.from.times[at], ok && l.End > l.Start
}

// Groups returns the groups whose offsets have changed since the last call, limited to topics that
// were copied from the followed cluster. end returns a partition's end in this cluster. An offset
// beyond that end is lowered to the end, and dated a millisecond earlier, so that the true offset
// wins once its records have arrived. A group that was deleted is returned without offsets. Forget
// makes Groups return a group again. Groups must not be called before Read.
func (f *Follower) Groups(end func(kafka.TopicPartition) (kafka.Offset, bool)) []backup.Group {
	lower := func(id kafka.TopicPartition, o *backup.Offset) bool {
		last, ok := end(id)
		if o.Offset > last {
			o.Offset, o.Committed = last, o.Committed-1
		}
		return ok
	}
	img := f.store.Image()
	all := f.from.groups(img, lower)
	all = append(all, f.deleted(all)...)
	sieve := &metadata.Sieve{Level: img.Level()}
	for i := range all {
		all[i] = all[i].Through(sieve)
		if !f.awaitsLeader(img, all[i].ID, end) {
			all[i].Until = f.from.knownUntil(all[i].ID)
		}
	}
	return slices.DeleteFunc(all, func(g backup.Group) bool {
		state := sha256.Sum256(fmt.Append(nil, g.Offsets, g.Shares, g.HadMembers, g.Until > 0))
		same := f.committed[g.ID] == state
		f.committed[g.ID] = state
		return same
	})
}

// deleted returns an empty group for each one that was copied, and is not among the sorted groups.
func (f *Follower) deleted(groups []backup.Group) (gone []backup.Group) {
	byID := func(g backup.Group, id backup.Text) int { return cmp.Compare(g.ID, id) }
	for id := range f.committed {
		if _, found := slices.BinarySearchFunc(groups, id, byID); !found {
			gone = append(gone, backup.Group{ID: id})
		}
	}
	slices.SortFunc(gone, func(a, b backup.Group) int { return byID(a, b.ID) })
	return gone
}

// awaitsLeader reports whether Groups omits an offset of a group only because the end of its
// partition is not known at the moment.
func (f *Follower) awaitsLeader(
	img *metadata.Image, group backup.Text, end func(kafka.TopicPartition) (kafka.Offset, bool),
) bool {
	return slices.ContainsFunc(f.from.known.offsets[group], func(o backup.Offset) bool {
		topic := img.Topic(o.Topic)
		if topic == nil {
			return false
		}
		_, known := end(topic.TopicPartition(o.Partition))
		return !known
	})
}

// Damaged returns an error message for each damaged report. The offsets of the groups in these
// reports are unknown.
func (f *Follower) Damaged() []string { return f.reports.Damaged }

// Repeat makes the next call of Groups return all groups, not only the changed ones.
func (f *Follower) Repeat() { clear(f.committed) }

// Forget makes the next call of Groups return this group, even if it has not changed, or the
// followed cluster no longer has it.
func (f *Follower) Forget(group backup.Text) { f.committed[group] = [sha256.Size]byte{} }

// Recall notes that this cluster has a copy of a group, which Groups must return if it is deleted.
func (f *Follower) Recall(group backup.Text) {
	if _, known := f.committed[group]; !known {
		f.Forget(group)
	}
}

// TakeOver makes this cluster the owner of the directory. It fails if the followed cluster has
// written a backup since the last Read. Until Finish, a restore from the directory still uses the
// followed cluster's last backup.
func (f *Follower) TakeOver(ctx context.Context, now int64) error {
	last, img := f.from.entry, f.store.Image()
	next := ownership.Entry{Number: last.Number + 1, Cluster: img.ClusterID(), Owners: append(slices.Clone(last.Owners), img.ClusterID()), Written: now,
		Restoring: cmp.Or(last.Restoring, last.Number)}
	return f.add(ctx, next)
}

// Outcome is the state that a promotion has reached.
type Outcome struct {
	Logs    map[kafka.TopicPartition]backup.Log // the logs of this cluster
	Aborted []string                            // see Result.Aborted
	Kept    KeptLogs
	// Skipped are the offsets in Logs that lack the replaced cluster's records. The list is known
	// to be complete only for the partitions in Watched: a node forgets it when it restarts.
	Skipped map[kafka.TopicPartition]history.Ranges
	Watched map[kafka.TopicPartition]bool
	// Partial are the topics with transactions that may be committed in only some partitions.
	Partial []string
	// Decided is the time before which all acknowledged transactions are complete, in milliseconds
	// since 1970; nil if the replaced cluster has not published __transaction_state.
	Decided  *int64
	Failed   []string
	Finished int64 // milliseconds since 1970
}

// Finish saves the result of the promotion or restore, and the metadata of this cluster, which owns
// the directory.
func (f *Follower) Finish(ctx context.Context, done Outcome) error {
	last := f.from.entry
	if last.Restoring == 0 {
		return nil // an earlier attempt succeeded
	}
	from := *f.from
	if err := from.readPacks(ctx, f.chain); err != nil {
		return err
	}
	if err := from.readChosen(ctx, f.chain, f.store.Image().ClusterID()); err != nil {
		return err
	}
	from.offline = f.Cut.OfflineLogs()
	if f.store.Image().Restores() && len(done.Watched) < len(done.Logs) {
		if err := from.surveyUnwatched(ctx, f, done); err != nil {
			return err
		}
	}
	to := target{
		img: f.store.Image(), static: f.Static,
		logs: done.Logs, skipped: done.Skipped, watched: done.Watched, kept: done.Kept,
	}
	r := from.result(f.chain.Directory, to)
	if len(r.Doubtful) > 0 && from.inPacks == nil { // the older packs say who has written those records
		err := from.surveyPacks(ctx, f.chain, Copied{Cut: f.Cut}, f.Clock.Now(), surveysAtOnce(f.Static))
		if err != nil {
			return err
		}
		r = from.result(f.chain.Directory, to)
	}
	if err := (&copier{store: f.store, from: f.from, result: r}).superUsers(ctx); err != nil {
		return err
	}
	r.Failed, r.Finished = slices.Concat(r.Failed, done.Failed), done.Finished
	r.Aborted = lists.Set(done.Aborted)
	from.accountTransactions(r, done)
	if !f.store.Image().Has(compat.MissingObjects) {
		r.Missing = nil
	}
	if err := writeResult(ctx, f.chain, f.store.Image().ClusterID(), r); err != nil {
		return err
	}
	return f.add(ctx, ownership.Entry{Number: last.Number + 1, Cluster: last.Cluster, Owners: last.Owners, Written: done.Finished})
}

func (f *Follower) add(ctx context.Context, e ownership.Entry) error {
	e.Settings = carryover.Of(cmp.Or(f.Static, config.Default()))
	written, err := f.chain.Add(ctx, e, f.store.Image())
	if err == nil && (written.Cluster != e.Cluster || written.Written != e.Written) {
		err = fmt.Errorf("backup %d was written by cluster %s meanwhile", e.Number, written.Cluster)
	}
	return err
}

// A replicated bucket receives objects in any order, so a backup may arrive before the objects that
// it lists. A standby's partition keeps its old uploaded range (tier) until they have arrived.
// Otherwise it would delete its local copy of these records, and a promotion would not report them
// as lost.

const (
	// arrivalMax is the time after which an object that has not arrived in a replicated bucket
	// counts as lost, so that it does not hold up later ones forever.
	arrivalMax = time.Hour
	// arrivalUsual is the time for which a missing object is not reported as a problem.
	arrivalUsual = time.Minute
	// arrivalChecks is the number of partitions that are checked at a time.
	arrivalChecks = 32
)

// awaited is a partition's oldest uploaded range (tier), from the followed cluster's backups, whose
// objects have not all arrived in the bucket.
type awaited struct {
	tier  *metadata.Tier
	since time.Time
}

// Awaits reports whether the last Copy left out uploads whose objects have not arrived.
func (f *Follower) Awaits() bool { return len(f.awaited) > 0 }

// holdBack finds the partitions that cannot get the uploaded range (tier) of the newest backup yet,
// because its objects have not all arrived.
func (f *Follower) holdBack(ctx context.Context, c *copier) error {
	img, now := f.store.Image(), f.Clock.Now()
	if img.Restores() {
		return nil
	}
	c.held = map[kafka.TopicPartition]*metadata.Tier{}
	if f.from.entry.Cluster == img.ClusterID() {
		f.holdAll(c, img)
		return nil
	}
	waiting := map[kafka.TopicPartition]awaited{}
	var mu sync.Mutex
	checks, ctx := errgroup.WithContext(ctx)
	checks.SetLimit(arrivalChecks)
	for topic := range f.from.topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			own := img.Partition(id)
			if own == nil || p.Tier.Empty() || own.Tier != nil && own.Tier.Manifest == p.Tier.Manifest {
				continue
			}
			checks.Go(contain.Func(func() error {
				key, usable, a, err := f.check(ctx, id, own.Tier, awaited{p.Tier, now})
				if key == "" || err != nil {
					return err
				}
				mu.Lock()
				defer mu.Unlock()
				c.held[id], waiting[id] = usable, a
				if now.Sub(a.since) > arrivalUsual {
					c.result.Failed = append(c.result.Failed,
						fmt.Sprintf("newest uploads of %s/%d: %s has not arrived in the bucket", topic.Name, p.Index, key))
				}
				return nil
			}))
		}
	}
	if err := checks.Wait(); err != nil {
		return err
	}
	slices.Sort(c.result.Failed)
	f.awaited = waiting
	return nil
}

// holdAll freezes the partitions' uploaded ranges (tiers) once this cluster has taken over the
// directory, because the promotion ends transactions based on them. A tier may still grow by the
// objects found at the takeover, but only if all earlier objects have arrived.
func (f *Follower) holdAll(c *copier, img *metadata.Image) {
	f.awaited = nil
	found := f.from.continued()
	for topic := range f.from.topics() {
		for p := range topic.Partitions.All() {
			id := topic.TopicPartition(p.Index)
			own := img.Partition(id)
			if own == nil || own.Tier == nil && p.Tier.Empty() || found[id] && img.TierOf(id).End < p.Tier.End {
				continue
			}
			if c.held[id] = nil; !p.Tier.Empty() && (own.Tier == nil || own.Tier.End < p.Tier.End) {
				c.result.Failed = append(c.result.Failed, fmt.Sprintf("newest uploads of %s/%d: an object has not arrived in the bucket", topic.Name, p.Index))
			}
		}
	}
}

// check returns the key of an object that a partition's newest uploaded range (tier) needs and the
// bucket lacks; empty if that tier can be used. Otherwise usable is an earlier tier that is
// complete by now, or nil, and next is the tier to wait for. Waiting only for the newest tier would
// not work: under steady uploads it may never be complete.
func (f *Follower) check(
	ctx context.Context, id kafka.TopicPartition, own *metadata.Tier, newest awaited,
) (key string, usable *metadata.Tier, next awaited, err error) {
	var from kafka.Offset
	if own != nil {
		from = own.End
	}
	if key, err = f.lacks(ctx, f.chain.Bucket, f.chain.Directory, id, *newest.tier, from); key == "" || err != nil {
		return "", nil, next, err
	}
	earlier, waits := f.awaited[id]
	switch {
	case !waits || earlier.tier.Equal(own):
		return key, nil, newest, nil
	case newest.since.Sub(earlier.since) > arrivalMax && f.store.Image().Promotes() == "":
		return "", nil, next, nil
	case earlier.tier.Equal(newest.tier):
		return key, nil, earlier, nil
	}
	if lacking, err := f.lacks(ctx, f.chain.Bucket, f.chain.Directory, id, *earlier.tier, from); lacking != "" || err != nil {
		return key, nil, earlier, err
	}
	return key, earlier.tier, newest, nil
}
