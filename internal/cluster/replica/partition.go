package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/cluster/metadata"
)

// Partition is a partition of which this node has a replica. Its methods are safe for concurrent
// use.
//
// The state that changes with leadership is under mu, which is held only for assignments, never
// over I/O: the completion path of the store's log (onDurable) must not wait.
type Partition struct {
	id     kafka.TopicPartition
	topic  string
	disk   disk
	node   *node
	config atomic.Pointer[config.Topic]
	// tier is the part of the log in the bucket, as last applied; nil if there is none, or only a
	// backup copy.
	tier atomic.Pointer[metadata.Tier]

	// ordered is held over I/O. It orders changes of leadership and the changes that a leader
	// requests of this replica's log. A leader's own appends do not take the slot: the store
	// rejects appends of an old epoch.
	ordered   clock.Slot
	appending atomic.Int32 // number of running calls of Append
	// streamed is true while there are sessions, so that appends have to be reported to the
	// streams.
	streamed atomic.Bool
	damaged  atomic.Bool // the log has damaged or missing bytes; see setDamaged
	failing  atomic.Bool // the last append has failed; see noteAppend
	// settled lets idle partitions skip checkLag. It holds the sum of log start and log end at the
	// last checkLag that found nothing to do; once either offset moves, the sum differs. It may
	// also hold one of the constants unsettled and notLeading.
	settled      atomic.Int64
	changes      atomic.Uint64 // see Changes; written under mu
	emptyFetches atomic.Int64  // see CountEmptyFetch
	hiddenBelow  atomic.Int64  // a leader's files count as starting here or later; see repeatDeletion

	undated atomic.Pointer[kafka.Offset] // followers get no records from here on; see Feed.append
	loading atomic.Pointer[emptyStart]   // set by Feed.Load; nil if that was never called
	expired atomic.Pointer[Expired]      // records that were already past retention when produced; nil for none
	release atomic.Pointer[release]      // nil unless records were compared with the bucket
	hold    atomic.Pointer[objectHold]   // nil unless a deletion waits for an object
	audit   atomic.Pointer[audit]        // nil until first needed; see audited

	emptyRun atomic.Pointer[emptyRun]      // nil unless a fetch has passed one
	dedup    atomic.Pointer[deduplication] // nil until a client writes with Config().Dedup.Used

	mu guarded
}

// guarded is the state of a Partition that changes with leadership. The streams and the manager
// must learn of changes, but must not be called under the mutex. So a change only sets a flag, and
// Unlock reports it. This way no caller can forget to.
type guarded struct {
	sync.Mutex
	p *Partition

	// The changes that Unlock reports.
	changed  bool // there are records or a log start to send, or the sessions ended
	advanced bool // the high watermark of a led partition moved
	refilled bool // the log has regained all records that it had before the damage

	role        role         // see setRoleLocked
	goneErr     error        // the error for all requests in roleGone
	elected     time.Time    // when this node last began to lead the partition, in the epoch leadsSince
	resigned    time.Time    // when this node last stopped leading the partition
	promised    time.Time    // this follower does not lead before then; see vouch.go
	source      Source       // feeds the partition in leaderEpoch; nil if clients write it
	nextSource  Source       // the source that will feed the partition in the next leader epoch
	writeBlocks []writeBlock // refuse client records while the topic is being deleted; see CloseFor
	barred      error        // why clients must not add records, or nil; see Options.Barred
	leaderID    kafka.BrokerID
	leaderEpoch kafka.LeaderEpoch
	leadsSince  kafka.LeaderEpoch    // the first of the consecutive leader epochs in which this node leads
	starting    chan struct{}        // non-nil while this leader starts its next epoch; closed once it has started
	deposed     kafka.LeaderEpoch    // the newest leader epoch in the metadata; this node starts no older epoch
	meta        *metadata.Partition  // the partition's metadata, as last applied
	epoch       kafka.PartitionEpoch // the partition epoch of meta
	progress    progress
	sessions    []*session // at most one for each follower
	emptyStarts map[kafka.BrokerID]emptyStart
	proposal    *proposal    // the one outstanding change of the in-sync set
	notBefore   time.Time    // the earliest time of the next proposal
	sentStart   kafka.Offset // the log start that was last reported to the streams
	followed    followed
	refill      refill
	removing    bool     // the high watermark may not fit the log; see assertOffsetsLocked
	tierEnd     *tierEnd // the producer state that continueTier waits for; nil if it is not waiting
	// discards is the offset from which this leader removes its records when its next epoch begins;
	// NoOffset for none.
	discards   kafka.Offset
	unrecorded *unrecorded // nil if the metadata have all that this node has deleted as the leader
	// watermarkEpoch is the leader epoch in which the high watermark last moved.
	watermarkEpoch kafka.LeaderEpoch
	committed      waitQueue // requests that wait for the high watermark
	durable        waitQueue // requests that wait for this node's disk
	watchers       []chan<- struct{}
	sleepers       []Sleeper
	signalled      time.Time // when the watchers were last signalled, even if there were none
}

// Unlock releases the mutex and reports what changed.
func (m *guarded) Unlock() {
	changed, advanced, refilled := m.changed, m.advanced, m.refilled
	m.changed, m.advanced, m.refilled = false, false, false
	m.Mutex.Unlock()
	if !changed && !advanced && !refilled {
		return
	}
	p := m.p
	if refilled {
		p.endDamage(true)
	}
	if changed && p.streamed.Load() {
		p.node.streams.Changed(p)
	}
	if advanced && p.streamed.Load() {
		p.node.streams.Watermark(p)
	}
}

func newPartition(id kafka.TopicPartition, topic string, d disk, c config.Topic, n *node) *Partition {
	p := &Partition{id: id, topic: topic, disk: d, node: n}
	p.config.Store(n.configs.Of(c))
	p.mu.p = p
	p.mu.leaderID, p.mu.discards = kafka.NoLeader, kafka.NoOffset
	p.settled.Store(unsettled)
	p.mu.leaderEpoch, p.mu.deposed, p.mu.watermarkEpoch = kafka.NoLeaderEpoch, kafka.NoLeaderEpoch, kafka.NoLeaderEpoch
	p.mu.progress.local = n.broker
	p.mu.progress.lagMax = n.lagMax
	p.mu.progress.minInsync = int(c.MinInsyncReplicas)
	p.mu.progress.highWatermark = d.LogStart()
	d.OnDurable(p.onDurable)
	d.OnDamaged(p.onDamaged)
	d.SetDeleter(deleter{p})
	d.OnScrubbed(func(pace func(int64) error) { p.compare(n.background.ctx, pace) })
	if p.diskDamaged() { // never clear the flag here: onDamaged may have set it meanwhile
		p.setDamaged(true)
	}
	return p
}

// ID returns the partition's topic ID and number.
func (p *Partition) ID() kafka.TopicPartition { return p.id }

// Topic returns the topic's name.
func (p *Partition) Topic() string { return p.topic }

// Config returns the topic's current configuration, which must not be modified.
func (p *Partition) Config() *config.Topic { return p.config.Load() }

// HighWatermark returns the offset below which records are committed, as far as this node knows.
func (p *Partition) HighWatermark() kafka.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.progress.highWatermark
}

// KnownHighWatermark is like HighWatermark, but also reports whether the value is known. After a
// start of this node, it is unknown until the node has found out which of its records are
// committed.
func (p *Partition) KnownHighWatermark() (offset kafka.Offset, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	offset = p.mu.progress.highWatermark
	return offset, p.mu.watermarkEpoch != kafka.NoLeaderEpoch || offset >= p.disk.LogEnd()
}

// lastStable returns the offset below which records are committed and their transactions decided
// (KIP-98).
func (p *Partition) lastStable(highWatermark kafka.Offset) kafka.Offset {
	if first := p.disk.FirstUnstable(); first != kafka.NoOffset {
		return min(highWatermark, first)
	}
	return highWatermark
}

// Leader returns the leader and its epoch as last applied. led is true if this node leads and
// serves requests.
func (p *Partition) Leader() (id kafka.BrokerID, epoch kafka.LeaderEpoch, led bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.leaderID, p.mu.leaderEpoch, p.mu.role.leads()
}

// clientLag is how long producers may take to learn that this node no longer leads.
const clientLag = 5 * time.Second

// MayLead reports whether this node may have been elected without knowing it yet: it is in sync,
// and has not led recently. A producer that sends records to such a node has probably learned of
// the election first.
func (p *Partition) MayLead() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.mu.role.leads() && p.mu.progress.inISR(p.node.broker) && p.node.clock.Now().Sub(p.mu.resigned) > clientLag
}

// Snapshot returns the current offsets. It returns NOT_LEADER_OR_FOLLOWER if this node does not
// lead or may have been replaced, and the errors of KIP-320 if epoch is neither NoLeaderEpoch nor
// the current one.
func (p *Partition) Snapshot(epoch kafka.LeaderEpoch) (Snapshot, error) {
	s, _, err := p.snapshot(epoch)
	return s, err
}

// snapshot is like Snapshot, but also returns the start offset of the leader epoch.
func (p *Partition) snapshot(epoch kafka.LeaderEpoch) (Snapshot, kafka.Offset, error) {
	p.mu.Lock()
	err := p.checkLeaderLocked(epoch)
	if err == nil && !p.mayReadLocked() {
		err = p.leaseError()
	}
	if err == nil {
		err = p.checkLoadedLocked()
	}
	if err != nil {
		p.mu.Unlock()
		return Snapshot{}, 0, err
	}
	s := p.offsetsLocked()
	epochStart := p.mu.progress.epochStart
	p.mu.Unlock()
	s.LastStable = p.lastStable(s.HighWatermark)
	return s, epochStart, nil
}

// Bounds is like Snapshot, but without the lease check and without LastStable. It is for
// coordinators, which check the lease themselves when they answer without committing a record.
func (p *Partition) Bounds(epoch kafka.LeaderEpoch) (Snapshot, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.checkLeaderLocked(epoch); err != nil {
		return Snapshot{}, err
	}
	return p.offsetsLocked(), nil
}

// CheckCurrent returns NOT_LEADER_OR_FOLLOWER if this node has lost touch with the controller,
// and the ISR does not vouch for it.
func (p *Partition) CheckCurrent() error {
	if p.node.stale() && !p.Vouched() {
		return errStale
	}
	return nil
}

// offsetsLocked does not set LastStable, which may need the disk.
func (p *Partition) offsetsLocked() Snapshot {
	local := p.LocalStart() // read this before the range in the bucket; LogStart explains why
	return Snapshot{
		LogStart:      logStart(p.tier.Load(), local),
		LocalStart:    local,
		HighWatermark: p.mu.progress.highWatermark,
		LogEnd:        p.disk.LogEnd(),
		LeaderEpoch:   p.mu.leaderEpoch,
	}
}

func (p *Partition) leaseError() error {
	return kafka.ErrNotLeaderOrFollower.With("the lease of broker %d has expired: %s-%d may have another leader",
		p.node.broker, p.topic, p.id.Partition)
}

// checkLeaderLocked checks that this node leads in the client's epoch. Like Kafka, it compares the
// epochs first, because that error tells the client whether its own metadata or the broker's are
// stale.
func (p *Partition) checkLeaderLocked(epoch kafka.LeaderEpoch) error {
	if err := p.checkEpochLocked(epoch); err != nil {
		return err
	}
	if !p.mu.role.leads() {
		return kafka.ErrNotLeaderOrFollower
	}
	return nil
}

// checkEpochLocked compares the client's leader epoch with the current one.
func (p *Partition) checkEpochLocked(epoch kafka.LeaderEpoch) error {
	switch {
	case p.mu.role == roleGone:
		return p.mu.goneErr
	case epoch != kafka.NoLeaderEpoch && epoch < p.mu.leaderEpoch:
		return kafka.ErrFencedLeaderEpoch
	case epoch != kafka.NoLeaderEpoch && epoch > p.mu.leaderEpoch:
		return kafka.ErrUnknownLeaderEpoch
	}
	return nil
}

// onDurable is called by the store once per group commit, with the new durable end.
func (p *Partition) onDurable(end kafka.Offset) {
	p.mu.Lock()
	p.mu.progress.durable(p.node.broker, end)
	followed := p.mu.role == roleFollowing
	switch {
	case p.mu.role.leads():
		p.mu.durable.reached(end)
		p.advanceLocked()
	case followed:
		p.advanceFollowerLocked()
		p.checkRefillLocked()
	}
	p.mu.Unlock()
	if followed {
		p.node.streams.Durable(p)
	}
}

// advanceLocked moves the high watermark of a led partition as far as the in-sync replicas allow,
// and answers the requests that wait for it.
func (p *Partition) advanceLocked() {
	if p.mu.progress.advance() {
		p.assertCommittedLocked()
		p.advancedLocked()
	}
}

// advancedLocked announces a leader's new high watermark.
func (p *Partition) advancedLocked() {
	p.assertOffsetsLocked()
	highWatermark := p.mu.progress.highWatermark
	p.disk.SetHighWatermark(highWatermark)
	p.mu.watermarkEpoch = p.mu.leaderEpoch
	p.mu.committed.reached(highWatermark)
	p.mu.advanced = true
	p.signalLocked()
}

// describeLocked applies the replicas and the in-sync set of the metadata.
func (p *Partition) describeLocked(m *metadata.Partition) {
	p.mu.meta = m
	p.mu.epoch = m.PartitionEpoch
	p.mu.leaderID = m.Leader
	p.mu.progress.follows = m.Leader != p.node.broker
	p.settled.Store(unsettled)
	// Store this before SetTier: readers must know what the bucket has before local files are
	// deleted.
	p.tier.Store(m.Tier.Served())
	p.disk.SetTier(m.Tier.Served().Range())
	start, uploaded := m.Tier.Range()
	if m.Tier != nil && m.Tier.Copy && p.node.metadata.Image().Borrows(p.id) {
		uploaded = start
	}
	p.disk.SetCopyEnd(uploaded)
	p.mu.progress.assign(m.Replicas, m.Reassignment.Adding(), m.ISR)
	p.mu.progress.unconfirmed = m.HasELR()
	p.endRemovedSessionsLocked()
	p.wakeSleepersLocked()
	if pr := p.mu.proposal; pr != nil && m.PartitionEpoch > pr.command.Base {
		p.mu.proposal, p.mu.progress.proposed = nil, nil // the change was made, or has become impossible
	}
}

// Acks is the acknowledgement that a producer requests (the field acks of Produce).
type Acks int16

const (
	AcksNone   Acks = 0
	AcksLeader Acks = 1
	AcksAll    Acks = -1
)

// Origin identifies the source of an append.
type Origin = record.Origin

// AppendRequest is a request to append to a led partition.
type AppendRequest struct {
	// Batches are whole record batches (v2), one after the other. Append patches them in place
	// (base offset, leader epoch, append time) and does not keep them.
	Batches []byte
	Acks    Acks
	Origin  Origin // batches FromClient are fully checked, others are trusted
	Version int16  // the version of the Produce request
	Client  string // client ID, for messages
	// LeaderEpoch is the only epoch in which the append may happen, or NoLeaderEpoch for any. A
	// coordinator passes the one in which it loaded its state.
	LeaderEpoch kafka.LeaderEpoch
	// Order says whether the producer may have an earlier batch to resend.
	Order Order
	// Hold, if not nil, delays the sync and the replication until its Release.
	Hold *Hold
	// Inspector, if not nil, can refuse the records of a batch FromClient.
	Inspector record.Inspector
	// IfEnd, if not nil, is the only log end at which the append may happen. At any other, the
	// error is store.ErrEndMoved.
	IfEnd *kafka.Offset
	// ValidateOnly makes Append a dry run: it returns the error that the batches would get, and
	// appends nothing.
	ValidateOnly bool
	// Verbatim stores duplicates too, on a topic with chronik.dedup.header.
	Verbatim bool

	unique *uniqueAppend // nil unless the topic has or has had that setting
}

// Appended is the result of an append.
type Appended struct {
	BaseOffset  kafka.Offset
	EndOffset   kafka.Offset      // the offset after the last appended record
	LeaderEpoch kafka.LeaderEpoch // the epoch in which the records were appended
	AppendTime  int64             // milliseconds since 1970; -1 unless the topic uses LogAppendTime
	LogStart    kafka.Offset
	Duplicate   bool // an idempotent producer repeated a batch: the offsets are those of the original
	// Dropped are the records that deduplication has left out. The others have the offset
	// BaseOffset plus their index. If all were dropped, BaseOffset is NoOffset, and Duplicate is
	// set.
	Dropped dedup.Dropped
}

// Isolation limits what a fetch returns.
type Isolation int8

const (
	// ReadUncommitted reads up to the high watermark.
	ReadUncommitted Isolation = 0
	// ReadCommitted reads up to the last stable offset and returns the aborted transactions
	// (KIP-98).
	ReadCommitted Isolation = 1
	// ReadToEnd reads up to the log end, also uncommitted records. It is for the coordinators of
	// this node.
	ReadToEnd Isolation = 2
	// ReadOwnLog is like ReadToEnd, but a follower answers too. It is only for OffsetForTimestamp.
	ReadOwnLog Isolation = 3
)

// FetchRequest is a request for records of one partition.
type FetchRequest struct {
	From             kafka.Offset
	MaxBytes         int
	MinOneBatch      bool // return the first batch even if it is larger than MaxBytes
	Isolation        Isolation
	LeaderEpoch      kafka.LeaderEpoch // the client's current leader epoch (KIP-320), or NoLeaderEpoch
	LastFetchedEpoch kafka.LeaderEpoch // the epoch of the record before From (KIP-595), or NoLeaderEpoch
	AnyReplica       bool              // a follower may answer, up to its high watermark (KIP-392)
	InSync           bool              // but only from the ISR, to which leaders refer consumers
	SkipEmpty        bool              // leave out batches without records; see partition_fetch_empty.go
	Wake             chan<- struct{}   // signalled when a pending download from the bucket may have a result; see RemoteRead
	Backward         Backward          // zero for a reader that goes forwards

	probe bool // the result needs neither Behind nor Aborted, which take time for each later segment
}

// Snapshot holds a partition's offsets at one moment.
type Snapshot struct {
	LogStart      kafka.Offset // see Partition.LogStart
	LocalStart    kafka.Offset // see Partition.LocalStart
	LastStable    kafka.Offset
	HighWatermark kafka.Offset
	LogEnd        kafka.Offset
	LeaderEpoch   kafka.LeaderEpoch
}
