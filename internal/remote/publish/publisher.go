package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/storage/store"
)

// Metadata is the part of metadata.Store that a Publisher uses.
type Metadata interface {
	Image() *metadata.Image
	Controller() kafka.BrokerID
	Barrier(context.Context) error
}

// Partition is a partition of which this node has a replica. *replica.Partition implements it.
type Partition interface {
	ID() kafka.TopicPartition
	Topic() string
	Config() *config.Topic
	Leader() (id kafka.BrokerID, epoch kafka.LeaderEpoch, led bool)
	Bounds(epoch kafka.LeaderEpoch) (replica.Snapshot, error)
	LastStable(epoch kafka.LeaderEpoch) (kafka.Offset, error)
	LogEnd() kafka.Offset
	Log() (store.Reader, error)
	// Intact returns an error while the replica is damaged, so that its log may be wrong.
	Intact() error
	// AwaitsReplacement reports whether the replica keeps records because their object is lost.
	AwaitsReplacement() bool
}

// Backups is the part of backup.Service that a Publisher uses.
type Backups interface {
	// Fenced returns an error if this cluster must not write to its directory: ownership.ErrFenced
	// if another cluster owns the directory.
	Fenced() error
	// Confirm reads from the bucket whether this cluster owns its directory.
	Confirm(ctx context.Context) error
	// Deletable returns the metadata offset of the newest backup, or 0 while nothing in the bucket
	// may be deleted.
	Deletable() metadata.Offset
	// SaveUpTo returns once a metadata backup includes an offset.
	SaveUpTo(context.Context, metadata.Offset) error
	// SaveMetadata returns once a backup includes this node's current metadata.
	SaveMetadata(context.Context) error
}

// Refusal makes the node refuse records for tiered topics with an error. With nil, the node accepts
// them again.
type Refusal interface {
	Set(error)
}

// Uploads is the part of tier.Manager that a Publisher uses.
type Uploads interface {
	// Upload closes a partition's active segment, so that its records are uploaded soon.
	Upload(id kafka.TopicPartition) error
	// Pace waits until n more bytes may be written to the bucket.
	Pace(ctx context.Context, n int64) error
	// Obstacle returns why the uploads of a topic keep failing; nil if they do not.
	Obstacle(kafka.TopicID) error
	// AwaitsCutOff reports whether the leader has yet to save what an election may have cut off.
	AwaitsCutOff(kafka.TopicPartition) bool
	// CheckCopy returns the key of an object that a log's copy has lost, and starts its repair.
	CheckCopy(context.Context, kafka.TopicPartition, metadata.Tier) (missing string, err error)
	// Audit looks for some objects of a tiered partition.
	Audit(context.Context, kafka.TopicPartition)
	// Losses describes the objects that audits and verifications have found lost, by topic.
	Losses(context.Context) map[string]string
	// BeginWrites makes erasures wait for a round that may have begun before them.
	BeginWrites() (end func())

	// The following methods keep uploads from overtaking packs and cuts; see package coverage.

	Publishes(works bool)
	Published(map[kafka.TopicPartition]coverage.Packs)
	BeginCut() (written func())
}

// Options configures a Publisher.
type Options struct {
	Bucket       bucket.Bucket
	Metadata     Metadata
	Backups      Backups
	Uploads      Uploads
	Partitions   iter.Seq[Partition] // at least the partitions that this node leads
	Broker       kafka.BrokerID
	Config       *config.Live
	Codecs       *record.Codecs // the node's; may be nil
	Refusal      Refusal
	Transactions Transactions
	Groups       Groups
	Peers        peer.Endpoint // nil on a node without peers
	Clock        clock.Clock
	Logger       *slog.Logger
}

const (
	// pollInterval is the longest delay before a new publish interval takes effect.
	pollInterval = time.Second
	// retryPause is the longest pause after a failure.
	retryPause = 10 * time.Second
)

// Publisher publishes the partitions that this node leads.
type Publisher struct {
	o        Options
	log      *slog.Logger
	quiet    clock.LogLimit[string]
	began    time.Time
	wake     chan struct{} // starts a round of publishing early when a backup.Cut needs one
	wakeCuts chan struct{} // starts a cut early when a node stops

	awaited atomic.Pointer[[]kafka.TopicPartition] // the partitions of the last AwaitAll; a backup has them all
	overdue atomic.Pointer[string]                 // why offsets have waited in AwaitAll for too long; or nil
	needed  neededPartition                        // used only by the goroutine of runCuts

	// Used only by the goroutine of Run.
	place place // the directory and cluster that the following fields belong to
	last  int64 // time of this node's newest pack; 0 if there is none
	// current is when this node's knowledge of its packs was last certain. Later, packs may have
	// been deleted because uploads were off; see outdated.
	current   time.Time
	empty     bool             // the newest pack has no records, so it can be deleted once a newer pack states the same ends
	ends      []format.PackEnd // the partition ends in the newest pack, sorted by partition
	over      []string         // keys of packs without records that newer packs replace
	groups    []*group
	writers   []*format.PackWriter // not in use; they keep their memory
	slow      bool                 // the last full pack took longer than slowPack
	resumed   metadata.Offset      // the metadata offset at which this node began to publish; 0 while it does not
	refused   bool
	backlogs  []*progress            // the partitions that wait for progress.backlogEnd
	unchanged int                    // rounds in a row that had nothing new to publish; see idle
	published []kafka.TopicPartition // the partitions that the last round published; see outcome

	// The state of deletions, also used only by the goroutine of Run.
	cleaned     time.Time // the last attempt
	cleanFailed error     // its error
	releasedAt  time.Time // when the leaders were last asked to release packs
	sweepAt     time.Time
	orphans     map[string]*orphan // by the key prefix of their writer

	audit audit

	mu struct {
		sync.Mutex
		partitions map[kafka.TopicPartition]*progress // changed only by the goroutine of Run
		confirmed  time.Time                          // records from before this time are published; zero if not known
		active     bool                               // this node publishes
		failed     error                              // the error of the last attempt
		failing    time.Time                          // when attempts began to fail
		refusal    error                              // why this node refuses records for tiered topics; nil if it accepts them
		packs      int64
		bytes      int64
		asked      []chan<- outcome // steps of cuts that wait for the next round
		cutsAsked  []chan<- error   // stopping nodes that wait for the next cut
		cut        cutState
		backlog    coverage.Backlog
	}
}

// place is the directory and cluster ID in the keys of packs.
type place struct{ directory, cluster string }

// New returns a Publisher; Run starts it.
func New(o Options) *Publisher {
	r := &Publisher{o: o, log: o.Logger, began: o.Clock.Now(), orphans: map[string]*orphan{}}
	r.mu.partitions, r.mu.cut.until, r.wake = map[kafka.TopicPartition]*progress{}, r.began, make(chan struct{}, 1)
	r.wakeCuts = make(chan struct{}, 1)
	if o.Peers != nil {
		stepRPC.Handle(o.Peers, r.take)
	}
	return r
}

// Run works until ctx ends.
func (r *Publisher) Run(ctx context.Context) {
	var cuts sync.WaitGroup
	defer cuts.Wait()
	cuts.Go(func() { r.runCuts(ctx) })
	var next time.Time
	for before := time.Duration(-1); ctx.Err() == nil; {
		interval, now := r.interval(), r.now()
		if interval != before {
			before, next = interval, now
		}
		if asked := r.takeAsked(now); !now.Before(next) || len(asked) > 0 || r.backlogsCopied() {
			r.published = nil
			err := r.round(ctx, interval > 0)
			for _, done := range asked {
				done <- outcome{r.published, r.last, err}
			}
			r.note(ctx, interval > 0, err)
			r.noteBacklog(err)
			r.o.Uploads.Publishes(err == nil || interval == 0)
			pause := interval
			if len(asked) > 0 { // the next cut asks again after an interval
				pause += interval / 2
			}
			if interval == 0 {
				pause = cleanPause
			}
			if err != nil && !errors.Is(err, ownership.ErrFenced) {
				pause = min(pause, retryPause)
			}
			next = now.Add(pause)
		}
		pace.SleepOrWake(ctx, r.o.Clock, min(next.Sub(r.now()), pollInterval), r.wake) // wake up regularly, because the configured interval may change
	}
}

// takeAsked removes and returns the requests, made for a backup.Cut, that wait for the next round
// of publishing.
func (r *Publisher) takeAsked(now time.Time) (asked []chan<- outcome) {
	cuts := r.cuts()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !cuts {
		r.mu.cut.until, r.mu.cut.any = now, false
	}
	asked, r.mu.asked = r.mu.asked, nil
	return asked
}

// interval returns the publish interval, the time between two packs; 0 if this node does not
// publish.
func (r *Publisher) interval() time.Duration {
	img := r.o.Metadata.Image()
	if img.Follows() != "" {
		return 0
	}
	return img.PublishInterval(r.o.Config.Load().RegionPublishInterval)
}

func (r *Publisher) now() time.Time { return r.o.Clock.Now() }

// round does the work that is due. While publish is false, it only deletes packs that are not
// needed.
func (r *Publisher) round(ctx context.Context, publish bool) error {
	img := r.o.Metadata.Image()
	if img.Follows() != "" {
		return nil
	}
	if err := r.owns(ctx, publish); err != nil {
		return err
	}
	if err := r.begin(ctx, place{img.BucketDirectory(), img.ClusterID()}); err != nil {
		return fmt.Errorf("read the packs of this node: %w", err)
	}
	if publish {
		began := r.now()
		r.resumed = cmp.Or(r.resumed, img.Offset())
		r.follow(img, began)
		r.trace(img)
		if err := r.recheckFormer(ctx, img); err != nil {
			return fmt.Errorf("check the packs of partitions that this node has led: %w", err)
		}
		if err := r.resolve(ctx, img); err != nil {
			return fmt.Errorf("find where to continue: %w", err)
		}
		r.tellUploads()
		complete := true
		if !r.idle() {
			var err error
			if complete, err = r.publishAll(ctx, began); err != nil {
				return err
			}
		}
		r.published = r.completed(img)
		r.confirm(began, complete)
	} else {
		r.resumed = 0
		r.forgetCopies(img)
	}
	r.clean(ctx, publish)
	return nil
}

// publishAll writes the packs of a round, and then checks that this cluster still owns the
// directory. Only then do the packs count as published.
func (r *Publisher) publishAll(ctx context.Context, began time.Time) (complete bool, err error) {
	unchanged := r.unchanged
	r.unchanged = 0
	if complete, err = r.publish(ctx, began); err != nil {
		return false, err
	}
	err = r.o.Backups.Confirm(ctx)
	r.fence(true, err)
	if err != nil {
		return false, fmt.Errorf("confirm that this cluster owns its directory: %w", err)
	}
	r.deleteOver(ctx)
	r.tellUploads()
	if complete {
		r.unchanged = unchanged + 1
	}
	return complete, nil
}

// confirm notes that the records of r.published are in the bucket up to a time.
func (r *Publisher) confirm(began time.Time, complete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range r.published {
		x := r.mu.partitions[id]
		x.confirmed, x.confirmedEnd = began, x.end
	}
	if complete {
		r.mu.confirmed = began
	}
}

// Check makes the node refuse records right from its startup if another cluster owns the directory.
// Call it before clients connect.
func (r *Publisher) Check(ctx context.Context) {
	if r.interval() > 0 {
		_ = r.owns(ctx, true) // Run checks again
	}
}

// owns returns an error if this cluster must not write to its directory.
func (r *Publisher) owns(ctx context.Context, publish bool) error {
	err := r.o.Backups.Fenced()
	if publish && err != nil && !errors.Is(err, ownership.ErrFenced) { // the last confirmation from the bucket is too old
		if err = r.o.Backups.Confirm(ctx); err == nil {
			err = r.o.Backups.Fenced()
		}
	}
	r.fence(publish, err)
	return err
}

// fence refuses records while another cluster owns the directory and this cluster is configured to
// publish. If the owner is not known, the last known owner counts.
func (r *Publisher) fence(publish bool, err error) {
	fenced := publish && errors.Is(err, ownership.ErrFenced)
	if fenced == r.refused || !fenced && publish && err != nil {
		return
	}
	r.refused = fenced
	var refusal error
	if fenced {
		advice := "`chronik region publish off` (region.publish.interval.ms=0)"
		if r.o.Metadata.Image().BacksUp() {
			advice = "`chronik backup off` and " + advice
		}
		refusal = kafka.ErrPolicyViolation.With("%v. To accept records here as well, run %s", err, advice)
		r.log.Error("refusing records for topics with remote storage", "error", refusal)
	} else {
		r.log.Warn("accepting records for topics with remote storage again")
	}
	r.o.Refusal.Set(refusal)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.refusal = refusal
}

// note stores the result of a round for Status, and logs failures at a limited rate.
func (r *Publisher) note(ctx context.Context, publish bool, err error) {
	if ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	before := r.mu.failed
	if before == nil || !r.mu.active {
		r.mu.failing = r.now()
	}
	r.mu.failed, r.mu.active = err, publish
	r.mu.Unlock()
	switch {
	case errors.Is(err, ownership.ErrFenced): // fence logs this error
	case errors.Is(err, ownership.ErrRestoring): // a restore begins or ends
	case errors.Is(err, ownership.ErrNotCompared) && r.now().Sub(r.began) < retryPause: // the nodes are starting
	case err != nil && !publish:
		r.log.Debug("cannot delete packs", "error", err)
	case err != nil:
		if suppressed, ok := r.quiet.Allow("round", r.now()); ok {
			r.log.Warn("cannot publish records for the backup or a second region; retrying", "error", err, "suppressed", suppressed)
		}
	case before != nil && publish:
		r.log.Info("publishing records for the backup or a second region works again")
	}
}
