package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/coordinator"
	"chronik/internal/remote/bucket"
)

// Options configure a Service.
type Options struct {
	NodeID kafka.BrokerID
	Store  metadata.Store
	Bucket bucket.Bucket
	Config *config.Live
	Peers  peer.Endpoint // nil on a node without a cluster listener
	// Static is the node's configuration without dynamic keys; nil for the defaults.
	Static *config.Config
	// Report returns the state of the partitions that this node leads and of the groups that it
	// coordinates. The result is false while the node is cut off from the cluster.
	Report func(ctx context.Context) (Local, bool)
	// Commit stores the offsets of a group without members, on any node.
	Commit func(ctx context.Context, g Group) error
	// Published returns, by partition, the offset ranges in a cluster's packs, the objects with its
	// newest records (package publish). It is nil if packs are not used.
	Published func(ctx context.Context, directory, cluster string) (map[kafka.TopicPartition][]Packed, error)
	// SchemaConflicts counts the versions in a copy of a schema registry that contradict this
	// cluster's; nil without a registry.
	SchemaConflicts func(ctx context.Context, records []coordinator.Record) (int, error)
	// Find compares the objects in the bucket with a backup; nil to trust the backup.
	Find Finder
	// HasUpload reports whether the bucket has a partition's last upload according to t; if nil,
	// all uploads count as present.
	HasUpload func(ctx context.Context, directory string, id kafka.TopicPartition, t metadata.Tier) (bool, error)
	// Shared returns an error unless a majority of the metadata quorum's voters use this node's
	// bucket; if nil, the bucket counts as shared.
	Shared func() error
	// Unclean is true if the previous process on this data directory did not shut down cleanly.
	Unclean bool
	// Differed is true if the last check before this start found a metadata backup from another
	// history: one written by a copy of this cluster's disks, or by the original. SetDiffered
	// persists it, because later changes of the metadata can hide the evidence.
	Differed    bool
	SetDiffered func(bool) error
	// Changed is called when the result of Proven or Problem may have changed. It may be nil.
	Changed func()
	Clock   clock.Clock
	Logger  *slog.Logger
}

// Service saves the metadata and the state of the node in the bucket at an interval, and restores a
// cluster if the metadata ask for it.
type Service struct {
	o  Options
	mu struct {
		sync.Mutex
		directory string // the directory that the following fields describe; empty for none
		learned   int64  // when these fields were read, in milliseconds since 1970
		failed    error  // the error of the last attempt
		failing   int64  // when attempts began to fail, in milliseconds since 1970
		last      *Entry // the newest backup; nil if there is none
		confirmed int64  // when Confirm last read the bucket, in milliseconds since 1970
		history   history
		checked   time.Time // when the last complete check began
	}
	checking       clock.Slot    // held during Service.check, which would overwrite concurrent changes of mu.history
	differed       bool          // see Options; guarded by checking
	changed, renew chan struct{} // wake Run and keepClaim
	urgent         atomic.Int64  // metadata offset that the next claim on the directory (claim.go) must include soon
	unclaimed      atomic.Bool   // objects were written since the last claim on the directory
	writing        clock.Slot    // guards the following fields
	reported       reported
	contested      int64    // number of the last claim by a copy of this cluster for which contest raised the leader epochs
	wrote          struct { // the last backup that this node has written
		at   time.Time
		took time.Duration
	}
}

// ErrFenced means that another cluster has taken over the directory in the bucket.
var ErrFenced = errors.New("another cluster was restored from this one and owns its directory in the bucket")

var (
	errOwnerUnknown = errors.New("it is not known which cluster owns the directory in the bucket")
	// errRestoring blocks writes and deletions during a restore. Otherwise the objects that a
	// restored topic shares with a fork could be deleted before the fork is restored.
	errRestoring = errors.New("the cluster is being restored from the bucket")
)

const (
	// knownFor is the minimum time for which the result of an ownership check stays valid. A
	// cluster that could not reach the bucket for longer may have lost the directory.
	knownFor = 5 * time.Minute
	// retryPause is the longest pause after a failure.
	retryPause = 5 * time.Second
	// If a backup takes longer than slowBackup, backups are spaced out to take at most a tenth of
	// the time.
	slowBackup = 100 * time.Millisecond
	// takeOverPause is how long an unfinished restore keeps other clusters out of the directory in
	// the bucket. After that, another cluster may take it over.
	takeOverPause = 5 * time.Minute
)

// New returns a Service; Run starts it.
func New(o Options) *Service {
	slot := func() chan struct{} { return make(chan struct{}, 1) }
	return &Service{o: o, changed: slot(), renew: slot(), differed: o.Differed}
}

// Fenced returns an error if this cluster must neither write to its directory in the bucket nor
// delete objects there.
func (s *Service) Fenced() error {
	directory, unshared := s.o.Store.Image().BucketDirectory(), s.shared()
	s.mu.Lock()
	defer s.mu.Unlock()
	age := time.Duration(s.o.Clock.Now().UnixMilli()-s.mu.learned) * time.Millisecond
	stale := age.Abs() > max(knownFor, 2*s.o.Config.Load().BackupInterval) // negative if the clock was set back
	if s.mu.directory != directory || s.mu.history.directory != directory || stale {
		if s.mu.failed != nil {
			return fmt.Errorf("%w: %w", errOwnerUnknown, s.mu.failed)
		}
		return errOwnerUnknown
	}
	if err := s.lostLocked(); err != nil {
		return err
	}
	if s.restoringLocked() {
		return errRestoring
	}
	return cmp.Or(s.mu.history.err, unshared)
}

// restoringLocked reports whether the cluster that owns the bucket directory is being restored.
func (s *Service) restoringLocked() bool { return s.mu.last != nil && s.mu.last.Restoring != 0 }

// ownedLocked returns ErrFenced if another cluster owns the directory.
func (s *Service) ownedLocked() error {
	if last := s.mu.last; last != nil && last.Owner() != s.o.Store.Image().ClusterID() {
		return fmt.Errorf("%w: cluster %s", ErrFenced, last.Owner())
	}
	return nil
}

// lostLocked is like ownedLocked, but returns ErrFenced only if this cluster once owned the
// directory. A cluster that has yet to take it over gets errRestoring, and keeps accepting records.
func (s *Service) lostLocked() error {
	err := s.ownedLocked()
	if err != nil && !slices.Contains(s.mu.last.Owners, s.o.Store.Image().ClusterID()) {
		return errRestoring
	}
	if err != nil {
		return fmt.Errorf("%w. %s", err, replacedAdvice)
	}
	return nil
}

// Saved returns the offset of the metadata in this cluster's newest backup, as far as this node
// knows; 0 if there is none.
func (s *Service) Saved() metadata.Offset {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.history.saved()
}

// Failure returns the error of the last attempt to save or restore, and since when attempts have
// failed. Losing a race with another node of the cluster is not a failure.
func (s *Service) Failure() (since time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.failed == nil || errors.Is(s.mu.failed, errOvertaken) {
		return since, nil
	}
	return time.UnixMilli(s.mu.failing), s.mu.failed
}

// Run works until ctx ends.
func (s *Service) Run(ctx context.Context) {
	cursor := s.o.Store.Subscribe("backup", s.o.Store.Image().Offset())
	uploads := s.o.Store.Subscribe("claim", s.o.Store.Image().Offset())
	var watch sync.WaitGroup
	defer watch.Wait()
	watch.Go(func() { WatchDirectory(ctx, cursor, s.changed) })
	topics := s.o.Store.Subscribe("backup of topics", s.o.Store.Image().Offset())
	watch.Go(func() { s.watchTopics(ctx, topics, s.changed) })
	watch.Go(func() { s.watchUploads(ctx, uploads) })
	watch.Go(func() { s.keepClaim(ctx) })
	for ctx.Err() == nil && s.writing.TakeOrEnd(ctx) == nil {
		err := s.step(ctx)
		s.note(ctx, err)
		pause := s.interval()
		if err != nil && !errors.Is(err, ErrFenced) || s.reported.postponed {
			pause = min(pause, retryPause)
		}
		s.writing.Free()
		pace.SleepOrWake(ctx, s.o.Clock, pause, s.changed)
	}
}

// WatchDirectory signals changed whenever the cluster-wide broker settings change, since they
// include the directory in the bucket.
func WatchDirectory(ctx context.Context, cursor *metadata.Cursor, changed chan<- struct{}) {
	for batch := range cursor.Batches(ctx) {
		if slices.ContainsFunc(batch.Events, func(event metadata.Event) bool {
			e, ok := event.(metadata.ConfigChanged)
			return ok && e.Resource.Type == metadata.BrokerResource && e.Resource.Name == ""
		}) {
			chans.Signal(changed)
		}
	}
}

// note records the result of a step. It logs each new error once, and logs when the errors end.
func (s *Service) note(ctx context.Context, err error) {
	s.mu.Lock()
	before := s.mu.failed
	s.mu.failed = err
	if before == nil {
		s.mu.failing = s.o.Clock.Now().UnixMilli()
	}
	s.mu.Unlock()
	switch {
	case ctx.Err() != nil, needsOperator(err): // announce logs the errors that need an operator
	case err != nil && before != nil && before.Error() == err.Error():
	case err != nil && errors.Is(s.Problem(), ErrFenced):
		s.o.Logger.Error("this cluster is fenced from the bucket", "error", err)
	case err != nil:
		s.o.Logger.Warn("backup or restore failed; trying again", "error", err)
	case before != nil:
		s.o.Logger.Info("backups work again")
	}
}

func (s *Service) step(ctx context.Context) error {
	img := s.o.Store.Image()
	if img.Level() < metadata.TierLevel {
		return nil
	}
	c := &chain{s.o.Bucket, img.BucketDirectory()}
	last, owned, err := s.newest(ctx, c)
	if err != nil {
		return err
	}
	if owned != nil && slices.Contains(last.Owners, img.ClusterID()) {
		return fmt.Errorf("%w. %s", owned, replacedAdvice)
	}
	if owned == nil && (last == nil || last.Restoring == 0) && img.Follows() == "" {
		// Not a failure: Custody calls Wake once the nodes have checked that they share one bucket.
		if err := s.Fenced(); errors.Is(err, errNotCompared) {
			return nil
		} else if err != nil {
			return err
		}
	}
	if s.o.Store.Controller() == s.o.NodeID && img.Follows() == "" {
		if s.backupOnly() && s.Saved() < img.Offset() { // another node may have written the next backup
			if err := s.Confirm(ctx); err != nil {
				return err
			}
			last = s.known(c.directory)
		}
		if err := s.lead(ctx, c, last); err != nil {
			return err
		}
	}
	if err := s.enable(ctx); err != nil {
		return err
	}
	if s.Fenced() != nil { // the controller has not taken over the directory yet, or still needs the reports of the original cluster
		return nil
	}
	return s.report(ctx, c.directory)
}

// learn notes the newest backup in a directory. It returns ErrFenced if another cluster owns the
// directory.
func (s *Service) learn(directory string, last *Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.learnLocked(directory, last)
	return s.ownedLocked()
}

func (s *Service) learnLocked(directory string, last *Entry) {
	s.mu.directory, s.mu.learned = directory, s.o.Clock.Now().UnixMilli()
	s.mu.last = last
}

// lead does the controller's part: it takes over the directory of another cluster, restores from
// it, and saves the metadata.
func (s *Service) lead(ctx context.Context, c *chain, last *Entry) error {
	img := s.o.Store.Image()
	next := Entry{Number: 1, Cluster: img.ClusterID(), Owners: []string{img.ClusterID()}, Written: s.o.Clock.Now().UnixMilli()}
	if last != nil {
		next.Number, next.Owners, next.Restoring = last.Number+1, last.Owners, last.Restoring
		if last.Owner() != img.ClusterID() {
			next.Owners = append(slices.Clone(last.Owners), img.ClusterID())
			late, err := restored(ctx, c, img)
			if err != nil {
				return err
			}
			if late {
				s.o.Logger.Warn("ignoring a backup of the replaced cluster that arrived late",
					"directory", c.directory, "backup", last.Number, "cluster", last.Owner())
				next.Restoring = 0
				return s.add(ctx, c, next)
			}
			next.Restoring = cmp.Or(last.Restoring, last.Number) // the backups of an unfinished restore are not complete
			if err := s.takeOver(ctx, c, last, next); err != nil {
				return err
			}
			next.Number++
		}
	}
	if next.Restoring != 0 && img.Level() >= metadata.RestoreLevel {
		return s.beginRestore(ctx, c)
	}
	if next.Restoring != 0 {
		if err := s.restore(ctx, c, next.Restoring); err != nil {
			return fmt.Errorf("restore backup %d of %s: %w", next.Restoring, c.directory, err)
		}
		next.Restoring, next.Written = 0, s.o.Clock.Now().UnixMilli()
	} else if last != nil && s.Saved() >= img.Offset() || s.wrote.took > slowBackup && s.o.Clock.Now().Sub(s.wrote.at) < 10*s.wrote.took {
		return nil
	} else if err := s.claimForBackup(ctx, c); err != nil {
		return err
	}
	began := s.o.Clock.Now()
	err := s.add(ctx, c, next)
	s.wrote.at = s.o.Clock.Now()
	s.wrote.took = s.wrote.at.Sub(began)
	return err
}

// restored reports whether this cluster has already completed a restore in the directory: its
// metadata list uploaded records (tiers), and the bucket has the restore's Result. A newest backup
// from another cluster must then have arrived late in a replicated bucket, and restoring it would
// undo all later changes. Tiers alone prove nothing, because an unfinished restore may have created
// some.
func restored(ctx context.Context, c *chain, img *metadata.Image) (bool, error) {
	if !hasTiers(img) {
		return false, nil
	}
	_, err := c.bucket.Stat(ctx, resultKey(c.directory, img.ClusterID()))
	if errors.Is(err, bucket.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

func hasTiers(img *metadata.Image) bool {
	for topic := range img.Topics() {
		for p := range topic.Partitions.All() {
			if p.Tier != nil {
				return true
			}
		}
	}
	return false
}

// takeOver makes this cluster the owner of the bucket directory by writing a backup with the entry
// next. If another new cluster was faster, this cluster switches back to its own directory, so that
// a retry does not take the directory from the winner.
func (s *Service) takeOver(ctx context.Context, c *chain, last *Entry, next Entry) error {
	var err error
	if last.Restoring != 0 && next.Written-last.Written < takeOverPause.Milliseconds() {
		err = fmt.Errorf("%w: cluster %s is being restored from it; if that has failed, try again in %v", ErrFenced, last.Owner(), takeOverPause)
	} else {
		err = s.add(ctx, c, next)
	}
	if !errors.Is(err, ErrFenced) {
		return err
	}
	s.o.Logger.Warn("this cluster cannot be restored", "directory", c.directory, "error", err)
	back := metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource}, Values: map[string]*string{metadata.BucketDirectoryKey: nil},
		Reason: "another cluster owns the directory"}
	if e := s.o.Store.SetConfig(ctx, back, false); e != nil {
		return fmt.Errorf("%w; reset %s: %w", err, metadata.BucketDirectoryKey, e)
	}
	return err
}

// add writes the next backup. It fails if another cluster has written a backup with that number.
func (s *Service) add(ctx context.Context, c *chain, e Entry) error {
	e.Retention = retentionOf(s.o.Config.Load())
	img := s.o.Store.Image()
	if h := s.history(); h.claim != nil && h.claimed == img.Offset() {
		e.Claim = h.claim.ID
	}
	written, err := c.add(ctx, e, img)
	if err != nil {
		return err
	}
	if err := s.added(ctx, c, written, written.Written == e.Written && written.Offset == img.Offset()); err != nil {
		return err
	}
	if written.Written != e.Written { // another node of this cluster was faster
		return fmt.Errorf("backup %d: %w", e.Number, errOvertaken)
	}
	if written.Number%pruneEvery != 0 {
		return nil
	}
	return c.prune(ctx, written.Number, cmp.Or(written.Restoring, written.Number))
}

// enable copies backup.enable and backup.keep.ms from this node's configuration file to the
// metadata, unless they are set there. Only the metadata count, so that all nodes, and a restore,
// agree on which topics are copied and how long deletions are kept.
func (s *Service) enable(ctx context.Context) error {
	img, all := s.o.Store.Image(), metadata.Resource{Type: metadata.BrokerResource}
	if s.o.Static == nil || img.Level() < metadata.BackupLevel || img.Follows() != "" {
		return nil
	}
	values := map[string]*string{}
	if _, set := img.Config(all)[metadata.BackupKey]; !set && s.o.Static.Backup {
		values[metadata.BackupKey] = new("true")
	}
	if _, set := img.Config(all)[metadata.KeepKey]; !set && s.o.Static.BackupKeep > 0 {
		values[metadata.KeepKey] = new(strconv.FormatInt(s.o.Static.BackupKeep.Milliseconds(), 10))
	}
	if len(values) == 0 || s.Fenced() != nil {
		return nil
	}
	return s.o.Store.SetConfig(ctx, metadata.SetConfig{Resource: all, Base: img.Offset(), Values: values,
		Reason: "set in the configuration of node " + strconv.Itoa(int(s.o.NodeID))}, false)
}

const (
	// topicsDelay postpones the backup after a change of a topic, so that it includes related
	// changes and the topic's first records.
	topicsDelay = time.Second
	// topicsPause is the minimum time between two backups that changes of topics trigger.
	topicsPause = 5 * time.Second
)

// watchTopics requests a backup soon after a topic was created or configured. Only backups have a
// topic's configuration, and a restore would not even know of a new topic that has no objects.
func (s *Service) watchTopics(ctx context.Context, cursor *metadata.Cursor, changed chan<- struct{}) {
	var last time.Time
	var signaled metadata.Offset
	for batch := range cursor.Batches(ctx) {
		if batch.Image.Offset() <= signaled || batch.Image.Follows() != "" || !slices.ContainsFunc(batch.Events, definesTopic) {
			continue
		}
		clock.Sleep(ctx, s.o.Clock, max(topicsDelay, topicsPause-s.o.Clock.Now().Sub(last).Abs()))
		last, signaled = s.o.Clock.Now(), s.o.Store.Image().Offset()
		chans.Signal(changed)
	}
}

func definesTopic(event metadata.Event) bool {
	switch e := event.(type) {
	case metadata.PartitionAssigned: // a partition of a new topic, or one added to an existing topic
		return e.Partition.PartitionEpoch == 0
	case metadata.ConfigChanged:
		return e.Resource.Type == metadata.TopicResource
	}
	return false
}
