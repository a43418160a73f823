package tier

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/format"
	"chronik/internal/remote/ownership"
	"chronik/internal/storage/store"
)

// Metadata is the part of metadata.Store that the manager uses.
type Metadata interface {
	Image() *metadata.Image
	Controller() kafka.BrokerID
	Barrier(ctx context.Context) error
	ChangeTier(ctx context.Context, cmd metadata.ChangeTier) error
	ForgetTier(ctx context.Context, id kafka.TopicID) error
	KeepTopic(ctx context.Context, cmd metadata.KeepTopic) error
}

// Partition is a partition of which this node has a replica.
type Partition interface {
	ID() kafka.TopicPartition
	Topic() string
	Config() *config.Topic
	Leader() (id kafka.BrokerID, epoch kafka.LeaderEpoch, led bool)
	// LastStable returns the last stable offset, or an error if this node does not lead in the
	// epoch.
	LastStable(epoch kafka.LeaderEpoch) (kafka.Offset, error)
	LocalStart() kafka.Offset
	// HighestStart returns the highest offset at which any replica's local files begin, as far as
	// this node knows.
	HighestStart() kafka.Offset
	LogEnd() kafka.Offset
	Log() (store.Reader, error)
	// Intact returns an error while the replica is damaged, so that its log may be wrong.
	Intact() error
	// AwaitsReplacement reports whether the replica keeps records because their object is lost.
	AwaitsReplacement() bool
	// Seal closes the active segment, and returns the offset at which the next one begins.
	Seal() (kafka.Offset, error)
	// Mark is like Seal for uploads, but keeps the segment open; see log.Log.Mark.
	Mark(uploaded kafka.Offset) (kafka.Offset, error)
	// DeferCompaction keeps this node from compacting the log for d. Each call overrides the
	// previous one.
	DeferCompaction(d time.Duration)
	// CloseFor refuses records for the duration d, except those of the allowed producers. Closed is
	// true meanwhile.
	CloseFor(attempt uint64, d time.Duration, allowed []kafka.ProducerID)
	Closed() bool
	// Appending reports whether an append is running.
	Appending() bool
	// ScrubIfCorrupt searches the log for damage if err comes from a read that has found damage.
	ScrubIfCorrupt(err error)
}

// ManagerOptions configures a Manager.
type ManagerOptions struct {
	Bucket     bucket.Bucket
	Metadata   Metadata
	Partitions iter.Seq[Partition] // at least the partitions that this node leads
	Broker     kafka.BrokerID
	Config     *config.Live
	Backups    Backups
	Disk       Disk
	Short      func(kafka.BrokerID) bool // whether a broker's disk is short of space; may be nil
	Shares     Shares
	Peers      peer.Endpoint  // nil on a node without a cluster listener
	Codecs     *record.Codecs // the node's; may be nil
	Clock      clock.Clock
	Logger     *slog.Logger
	// TableEnd returns the first offset that retention must keep for a table, and for how long
	// after the records have expired, or 0 for no limit. It may be nil.
	TableEnd func(kafka.TopicPartition) (kafka.Offset, time.Duration)
	// Skipped returns the offsets of a partition's objects that a restore has not used. It may be
	// nil.
	Skipped func(context.Context, kafka.TopicPartition) ([]metadata.OffsetRange, error)
}

const (
	// checkInterval is the time between two checks for closed segments.
	checkInterval = time.Second
	// passRetryMin is the first pause after a failure. It doubles up to
	// remote.log.manager.task.interval.ms.
	passRetryMin = time.Second
	// uploadAgeMax is the age after which an uploaded object is no longer committed. A sweep can
	// therefore assume that a much older object without a manifest is abandoned.
	uploadAgeMax = 12 * time.Hour
	// abandonedAge is the age at which an object that no manifest lists is deleted.
	abandonedAge = 24 * time.Hour
	// sweepInterval is the time between two listings of a partition's objects.
	sweepInterval = 24 * time.Hour
	// sweepSpread is the time over which the first listings are distributed after a node has become
	// the leader of many partitions.
	sweepSpread = time.Hour
	// supersededAge is the time for which a manifest stays after another one has replaced it,
	// because other nodes may be about to read it.
	supersededAge = 5 * time.Minute
)

// Manager uploads closed segments of the partitions that this node leads, and removes expired
// objects from the bucket. On the controller's node it also removes the objects of deleted topics.
//
// One goroutine looks for work, and a limited number of workers do it. A worker makes one pass over
// a partition, which uploads at most one segment, and then takes the next partition in the queue.
type Manager struct {
	o         ManagerOptions
	loader    Loader // set by Run
	log       *slog.Logger
	manifests *manifests
	limiter   pace.Limiter
	stats     counters
	traffic   traffic
	moved     movement // of any partition
	quiet     clock.LogLimit[string]
	writers   writers

	uploading   atomic.Int32              // the number of segments being uploaded
	urgentUntil atomic.Int64              // until when uploads get the higher rate limit, in nanoseconds since 1970
	publishing  atomic.Pointer[time.Time] // when publishing began to work; nil while it does not
	// The numbers of the last backup.Cut that has begun, and of the last one written; see BeginCut.
	cutBegun, cutWritten atomic.Int64
	published            atomic.Pointer[map[kafka.TopicPartition]coverage.Packs] // see Published

	searching chans.Semaphore                   // its holder searches the packs, and owns searched
	searched  map[kafka.TopicPartition]searched // see entriesBefore

	mu struct {
		contain.Mutex
		tasks    map[kafka.TopicPartition]*task
		queue    []*task
		workers  int
		dropping coverage.Backlog // the objects of deleted topics
		losses   map[string]loss  // by key; see audit.go
		surveyed map[metadata.ErasureID]finding
	}

	running service.Group
}

// counters are the parts of Stats that only grow.
type counters struct {
	objects, bytes, failures, lost, deleted atomic.Int64
}

// task is the work for one partition that this node leads. Manager.mu guards it, except for
// progress.
type task struct {
	p        Partition
	epoch    kafka.LeaderEpoch
	queued   bool         // in the queue or running
	seen     bool         // this node led the partition at the last call of schedule
	flush    bool         // somebody waits for an upload
	doubted  atomic.Bool  // a flush has found that the bucket lacks an object
	flushing bool         // the running pass began because of a flush
	start    kafka.Offset // last seen log start; tracked only while deleted records stay restorable
	status   Status
	waiting  time.Time // the result of waitingSince after the last pass
	// The number of calls of Manager.erase, and how many of them are fulfilled.
	erasuresAsked, erasuresDone atomic.Int64
	// compared is the epoch of the last election that keepCutOff has dealt with.
	compared atomic.Int32
	audited  atomic.Int64               // the offset at which the next Audit continues
	search   atomic.Pointer[lossSearch] // the one that a flush waits for; or nil
	unerased atomic.Pointer[error]      // why replaceErased has failed; or nil
	// current is progress.fresh, once the objects of earlier copies are deleted.
	current atomic.Int64

	retryAt  time.Time
	failures int // consecutive failures
	progress     // owned by the goroutine that runs the task; guarded by Manager.mu while the task is not queued
}

// progress is the state that a task keeps between passes.
type progress struct {
	// idleEnd is the log end at which the last pass found nothing to upload; NoOffset if work
	// remains.
	idleEnd   kafka.Offset
	checkAt   time.Time // when to apply retention next
	sealAt    time.Time // when sealForSpace may close a small segment next
	sealPause time.Duration
	sweepAt   time.Time // when to list the partition's objects next, to find leftovers
	moved     movement  // anybody may read it
	reuploads reuploads
	replacing replacing
	// fresh is an offset of the metadata at which the log's copy had no removed records.
	fresh metadata.Offset
	// epochsRead is true if the manifests have no more leader epochs than the tier (epochs.go).
	epochsRead bool
	// head caches the first unexpired object. Its MaxTimestamp is the result of pass.lastTime.
	head    format.Object
	written *written     // an object that is uploaded but not committed yet
	stamp   int64        // the time in the last manifest; it always rises, so that no two manifests are equal
	retired []superseded // ascending by time
	// mergeDay is the number of the day on which mergeDaily was last called; 0 before that.
	mergeDay int64
	// writeFailed is true if the last upload has failed. The next one then absorbs no objects.
	writeFailed bool
	// lostSince is when the bucket was first seen to lack a manifest; zero if no manifest is
	// missing.
	lostSince time.Time
	// All transactions below inCut are in a written backup.Cut. If awaitedCut is not 0, those below
	// nextCut will be in the cut with that number.
	inCut, nextCut kafka.Offset
	awaitedCut     int64
	awaitedSince   time.Time
	pinning        pinning

	kind    [2]bool  // the topic's RemoteStorage and Copied settings, as of the last pass
	checked bool     // the log's copy was compared with the log and the bucket since the last listing
	rewrite *rewrite // nil unless the log's copy in the bucket is being replaced
	// inherited is the log end when this node became the leader. A rewrite of the log's copy must
	// reach it; see plan.
	inherited kafka.Offset
	stale     staleness
	emptied   [16]byte // the last manifest that sweepEmptied has seen

	notes  []format.Note // the deletions that can be undone, ascending by start; see keep.go
	listed bool          // notes includes those that earlier leaders wrote
	shares int           // the number of forks that shared the objects at the last look
}

// NewManager returns a manager that handles the calls of other nodes, and uploads nothing before
// Run.
func NewManager(o ManagerOptions) *Manager {
	m := &Manager{o: o, log: o.Logger, manifests: newManifests(o.Bucket), searching: make(chans.Semaphore, 1)}
	m.mu.tasks = map[kafka.TopicPartition]*task{}
	m.mu.losses = map[string]loss{}
	m.mu.surveyed = map[metadata.ErasureID]finding{}
	m.writers.running = map[metadata.Offset]int{}
	if o.Peers != nil {
		flushRPC.Handle(o.Peers, m.answerFlush)
		closeRPC.Handle(o.Peers, m.answerClose)
		writesRPC.Handle(o.Peers, m.answerWrites)
	}
	return m
}

// Run uploads and expires the partitions' records until ctx ends. The next leader repeats
// interrupted uploads.
func (m *Manager) Run(ctx context.Context, loader Loader) {
	m.loader = loader
	m.running.Go(m.watch)
	m.running.Go(m.dropTopics)
	m.running.Go(m.surveyErasures)
	m.running.Run(ctx)
}

// watch looks for work at each checkInterval.
func (m *Manager) watch(ctx context.Context) {
	t := m.o.Clock.NewTicker(checkInterval)
	defer t.Stop()
	for {
		select {
		case <-t.C():
			m.schedule()
		case <-ctx.Done():
			return
		}
	}
}

func (m *Manager) fenced() error { return m.o.Backups.Fenced() }

// saved reports whether the newest backup of the metadata has everything up to an offset.
func (m *Manager) saved(at metadata.Offset) bool { return m.o.Backups.Deletable() >= at }

func (m *Manager) now() time.Time { return m.o.Clock.Now() }

// abandoned returns the time before which an unused object is not part of a running upload. In a
// bucket that is a directory, this node's own clock dates the objects.
func (m *Manager) abandoned() time.Time {
	return wall.Confirmed(m.o.Clock).Add(-abandonedAge - wall.Behind(m.o.Clock))
}

// schedule queues the partitions that have something to do.
func (m *Manager) schedule() {
	img, now := m.o.Metadata.Image(), m.now()
	m.traffic.measure(now, m.o.Disk.Written())
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.mu.tasks {
		t.seen = false
	}
	var due []*task
	for p := range m.o.Partitions {
		if t := m.taskLocked(img, p, now); t != nil && !t.queued && m.due(t, now) {
			due = append(due, t)
		}
	}
	for id, t := range m.mu.tasks {
		if !t.seen && !t.queued {
			delete(m.mu.tasks, id)
		}
	}
	slices.SortFunc(due, func(a, b *task) int { return cmp.Or(a.checkAt.Compare(b.checkAt), a.p.ID().Compare(b.p.ID())) })
	for _, t := range due {
		m.enqueueLocked(t)
	}
}

// taskLocked returns the task of a partition; nil if this node does not lead it or the partition
// has no tier.
func (m *Manager) taskLocked(img *metadata.Image, p Partition, now time.Time) *task {
	_, epoch, led := p.Leader()
	if !led {
		return nil
	}
	id := p.ID()
	if c := p.Config(); !c.RemoteStorage && !c.Copied {
		if meta := img.Partition(id); meta == nil || meta.Tier == nil && img.EndingBackup(id) == nil {
			return nil
		}
	}
	t := m.mu.tasks[id]
	if t == nil || t.epoch != epoch && !t.queued {
		t = &task{p: p, epoch: epoch, progress: progress{idleEnd: kafka.NoOffset, inherited: p.LogEnd(), sweepAt: now.Add(spread(id, sweepSpread))}}
		m.mu.tasks[id] = t
	}
	t.seen = true
	if p.Config().Undoable && !t.queued { // record a deletion soon (keep.go): that time counts as the time of the deletion
		if start := logStart(img.TierOf(id), p); start != t.start {
			t.start, t.checkAt = start, time.Time{}
		}
	}
	return t
}

// spread returns a pseudo-random duration below limit that is fixed for the partition.
func spread(id kafka.TopicPartition, limit time.Duration) time.Duration {
	n := uint64(id.Partition)
	for _, b := range id.Topic {
		n = n*1099511628211 + uint64(b)
	}
	return time.Duration(n % uint64(limit))
}

func (m *Manager) due(t *task, now time.Time) bool {
	if now.Before(t.retryAt) && !t.flush {
		return false
	}
	if !now.Before(t.sealAt) && m.lacksSpace(t.p) || t.reuploads.due(t.p, now) {
		return true
	}
	return t.flush || t.idleEnd != t.p.LogEnd() || !now.Before(t.checkAt) || !now.Before(t.sweepAt) || t.kind != kindOf(t.p.Config()) ||
		len(t.retired) > 0 && t.retired[0].due(m, now)
}

func kindOf(c *config.Topic) [2]bool { return [2]bool{c.RemoteStorage, c.Copied} }

// enqueueLocked queues a task and starts another goroutine if necessary.
func (m *Manager) enqueueLocked(t *task) {
	t.queued = true
	m.mu.queue = append(m.mu.queue, t)
	if m.mu.workers < m.o.Config.Load().RemoteCopiers && m.running.Go(m.work) {
		m.mu.workers++
	}
}

func (m *Manager) work(ctx context.Context) {
	for {
		m.mu.Lock()
		if len(m.mu.queue) == 0 || ctx.Err() != nil || m.mu.workers > m.o.Config.Load().RemoteCopiers {
			m.mu.workers--
			m.mu.Unlock()
			return
		}
		t := m.mu.queue[0]
		m.mu.queue = m.mu.queue[1:]
		t.flushing, t.flush = t.flush, false
		m.mu.Unlock()
		more, err := m.pass(ctx, t)
		m.mu.Lock()
		t.queued = false
		m.finishLocked(ctx, t, err)
		if t.flush || more {
			m.enqueueLocked(t)
		}
		m.mu.Unlock()
	}
}

// finishLocked records the result of a pass.
func (m *Manager) finishLocked(ctx context.Context, t *task, err error) {
	if m.o.Metadata.Image().Partition(t.p.ID()) == nil { // the topic was deleted during the pass
		err = nil
	}
	now, before := m.now(), t.status.Err
	t.status.Err = err
	t.waiting = t.waitingSince()
	if err == nil || ctx.Err() != nil {
		t.failures, t.retryAt, t.status.Since = 0, time.Time{}, time.Time{}
		return
	}
	if t.failures == 0 {
		t.status.Since = now
	}
	// Scrub only once: if the first scrub finds no damage, a second would not either.
	if !errors.Is(before, kafka.ErrCorruptMessage) {
		t.p.ScrubIfCorrupt(err)
	}
	pause := pace.Backoff(passRetryMin, m.o.Config.Load().RemoteTaskInterval, t.failures)
	t.failures++
	t.retryAt = now.Add(pause/2 + spread(t.p.ID(), max(pause/2, 1)))
	if t.failures == 1 && (errors.Is(err, ownership.ErrNotCompared) || errors.Is(err, kafka.ErrUnknownTopicID)) {
		return // the node has just started, or is about to learn of the deletion
	}
	m.stats.failures.Add(1)
	kind := t.p.ID().String()
	if e := (*bucket.Error)(nil); errors.As(err, &e) {
		kind = e.Op + e.Kind.Error() // one message for all partitions
	}
	if suppressed, ok := m.quiet.Allow(kind, now); ok {
		m.log.Warn("cannot move a partition's segments to the bucket; retrying", "topic", t.p.Topic(), "partition", t.p.ID().Partition, "error", err,
			"since", t.status.Since, "suppressed", suppressed)
	}
}

// TierRetention is the replica.TierRetention of a node, with or without a bucket. It tells replicas
// whether they must keep uploaded records on their disks, and deletes uploaded records for them.
type TierRetention struct {
	Broker   kafka.BrokerID
	Metadata Metadata

	holds    atomic.Bool
	released func()
}

// Hold sets whether followers keep their local copies of records that the leader has already
// removed from its disk after an upload.
func (k *TierRetention) Hold(hold bool) {
	if k.holds.Swap(hold) && !hold {
		k.released()
	}
}

// Holds implements replica.TierRetention.
func (k *TierRetention) Holds() bool { return k.holds.Load() }

// OnRelease implements replica.TierRetention. Call it before Hold.
func (k *TierRetention) OnRelease(f func()) { k.released = f }

// DeleteBelow implements replica.TierRetention.
func (k *TierRetention) DeleteBelow(ctx context.Context, l replica.RemoteLog, epoch kafka.LeaderEpoch, start kafka.Offset) error {
	changed := *l.Tier
	changed.Start = min(start, l.Tier.End)
	err := k.Metadata.ChangeTier(ctx, metadata.ChangeTier{
		Partition: l.Partition, LeaderEpoch: epoch, Base: l.Tier.Manifest, Tier: changed,
		Reason: "records deleted by a client",
	})
	switch {
	case errors.Is(err, kafka.ErrFencedLeaderEpoch):
		return kafka.ErrNotLeaderOrFollower.With("%v", err)
	case errors.Is(err, kafka.ErrInvalidUpdateVersion): // an upload was committed meanwhile
		return nil
	}
	return err
}

// Unreadable implements replica.TierRetention.
func (k *TierRetention) Unreadable(l replica.RemoteLog, localStart kafka.Offset) error {
	return kafka.ErrKafkaStorageError.With("the records of %s-%d below offset %d are in a bucket, "+
		"but broker %d has none; set its key bucket", l.Topic, l.Partition.Partition, localStart, k.Broker)
}
