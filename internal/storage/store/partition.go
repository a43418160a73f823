package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/storage/log"
	"chronik/internal/storage/reclaim"
	"chronik/internal/storage/wal"
)

// Partition is the storage of one partition. Its log is opened when it is first needed; until then
// its state comes from the checkpoint.
type Partition struct {
	s      *Store
	id     kafka.TopicPartition
	synced bool // guarded by opening: this process has synced the files since the recovery
	stream wal.Stream
	bypass atomic.Pointer[bypass] // nil until the topic has sync=background

	appending appendLock        // orders appends; held during the write
	head      *[]byte           // guarded by appending: buffer for a WAL record's first fields; nil while idle
	fence     kafka.LeaderEpoch // guarded by appending: a leader's appends of older epochs are rejected
	uncut     kafka.LeaderEpoch // guarded by appending: no batch of this epoch or a later one was truncated
	unlogged  *unloggedSlot     // guarded by appending: its slot in the file "unlogged"; nil until sync=interval needs one
	changing  clock.Slot        // held during a truncation, reset, change of log start or deletion; taken before appending
	opening   clock.Slot

	log            atomic.Pointer[log.Log]
	config         atomic.Pointer[config.Topic] // shared with other partitions
	logEnd         atomic.Int64
	durable        atomic.Int64
	inWAL          atomic.Int64 // end of the appends that the WAL has made durable; see Backlogged
	logStart       atomic.Int64
	highWatermark  atomic.Int64 // the high watermark; retention, DeleteRecords and zero-copy reads stay below it
	dirty          atomic.Bool
	deleting       atomic.Bool
	configured     atomic.Bool                     // config holds the topic's configuration, not the defaults
	role           atomic.Uint32                   // see role.go
	lazy           atomic.Bool                     // the topic has sync=interval
	lazyListed     atomic.Bool                     // the file "bypass" says so
	keepFailure    atomic.Pointer[KeepFailure]     // nil unless the last call of Keep has failed
	segment        atomic.Pointer[log.SegmentFile] // last segment appended to
	written        atomic.Int64                    // bytes appended by this process
	sinceSnapshot  atomic.Int64                    // bytes appended since the last snapshot of the producers
	sinceWriteBack atomic.Int64                    // bytes appended since the partition was last queued for writeBackLoop
	sinceCacheDrop atomic.Int64                    // bytes replicated since the partition was last queued for dropCache
	fetched        atomic.Bool                     // the partition was read since the last dropCache
	aside          atomic.Bool                     // damaged files of the partition were moved to damaged/; see setAside
	onDurable      atomic.Pointer[func(end kafka.Offset)]
	onDamaged      atomic.Pointer[func()]
	onScrubbed     atomic.Pointer[func(pace func(bytes int64) error)]
	scrubbed       atomic.Int64                   // time of the last complete scrub, nanoseconds since 1970; 0 if there was none
	failure        atomic.Pointer[failure]        // nil unless the last scrub or opening has failed
	rereadAt       atomic.Int64                   // when damaged ranges may be read again, nanoseconds since 1970
	checkpointed   atomic.Pointer[log.Checkpoint] // the log's state in the last durable checkpoint

	reclaim reclaim.State

	late *plan // guarded by opening: WAL records that recovery postponed; nil if there are none
	// closedBytes caches the size of the segments until the log is opened, because each scrape of
	// the metrics asks for it. It is 0 if unknown, and changes only under opening.
	closedBytes atomic.Int64

	mu struct {
		sync.Mutex
		// The state until the log is opened; afterwards the log has the current state.
		state      partitionState
		changeFrom wal.LSN        // a lower bound on the LSN of a logged change that is not applied yet, or 0
		pending    *pendingReplay // nil unless the partition is pending; see recover_pending.go
	}
}

// partitionState is the state of a partition in the checkpoint.
type partitionState struct {
	created wal.LSN // LSN of the creation: older records belong to an earlier partition with the same ID
	synced  log.Checkpoint
	epoch   kafka.EpochOffset // the last leader epoch
	// rebased means that synced comes from a WAL record, not from the checkpoint. Only the log's
	// files know the leader epoch of that state.
	rebased bool
}

// newState returns the state of a new partition. The LSN of the creation serves as the first value
// of its generation, which counts truncations and resets. That exceeds every generation of an
// earlier partition with the same ID, because each increment took a WAL record. So if a power loss
// brings back the earlier partition's files, the log recognizes them as stale.
func newState(created wal.LSN) partitionState {
	return partitionState{
		created: created, synced: log.Checkpoint{Generation: uint64(created)},
		epoch: kafka.EpochOffset{Epoch: kafka.NoLeaderEpoch},
	}
}

func (s *Store) newPartition(id kafka.TopicPartition, st partitionState) *Partition {
	p := &Partition{
		s: s, id: id,
		fence: kafka.NoLeaderEpoch,
	}
	p.mu.state = st
	unknown := s.o.Config.Topic
	unknown.KeepsAll = true // delete nothing yet: the topic may retain records that the defaults would delete
	p.config.Store(s.configs.Of(unknown))
	p.logEnd.Store(int64(st.synced.EndOffset))
	p.durable.Store(int64(st.synced.EndOffset))
	p.logStart.Store(int64(st.synced.LogStart))
	p.stream.OnDurable = func(end int64) {
		p.inWAL.Store(end)
		p.advance(end)
	}
	return p
}

// ID returns the topic ID and the partition number.
func (p *Partition) ID() kafka.TopicPartition { return p.id }

func (p *Partition) name() string {
	if p.s.o.Name != nil {
		if n := p.s.o.Name(p.id.Topic); n != "" {
			return fmt.Sprintf("%s-%d", n, p.id.Partition)
		}
	}
	return p.id.String()
}

// LogStart returns the first offset that can be read.
func (p *Partition) LogStart() kafka.Offset { return kafka.Offset(p.logStart.Load()) }

// LogEnd returns the offset of the next record.
func (p *Partition) LogEnd() kafka.Offset { return kafka.Offset(p.logEnd.Load()) }

// DurableEnd returns the offset below which everything is on the disk; without sync=commit, in the
// page cache.
func (p *Partition) DurableEnd() kafka.Offset { return kafka.Offset(p.durable.Load()) }

// Backlogged reports whether records below end wait for a busy WAL, although sync=interval lets
// them count as durable. Records that only wait for the end of the interval are no backlog.
func (p *Partition) Backlogged(end kafka.Offset) bool {
	return p.lazy.Load() && p.inWAL.Load() < int64(end) && p.s.wal.Busy()
}

// OnDurable sets the function that receives each new durable end. It is called once per group
// commit on the WAL's completion path, where it must not block or call the store; without
// sync=commit also from within Append. Set it before the first append.
func (p *Partition) OnDurable(f func(end kafka.Offset)) { p.onDurable.Store(&f) }

// OnDamaged sets the function that is called when damage was found, or the partition has become
// unreadable. It must not block or call the store.
func (p *Partition) OnDamaged(f func()) { p.onDamaged.Store(&f) }

// OnScrubbed sets the function that the background scrub calls after it has verified the partition.
// The function must call pace before each read, and return if pace fails.
func (p *Partition) OnScrubbed(f func(pace func(bytes int64) error)) { p.onScrubbed.Store(&f) }

// Scrubbed returns when the checksums of all records were last verified; zero if not since the
// start.
func (p *Partition) Scrubbed() time.Time {
	if t := p.scrubbed.Load(); t != 0 {
		return time.Unix(0, t)
	}
	return time.Time{}
}

// MarkDamaged marks the offsets in [first, end) as damaged although their checksums are valid,
// because other replicas have different records there.
func (p *Partition) MarkDamaged(first, end kafka.Offset, reason string) error {
	l, err := p.opened()
	if err != nil {
		return storageError(err)
	}
	d, added, err := l.MarkDamaged(first, end, reason)
	if added {
		p.damaged(d)
	}
	return err
}

// Mend overwrites a damaged range with the batches of another replica; see [log.Log.Mend].
func (p *Partition) Mend(d log.Damage, batches []byte) error {
	l, err := p.opened()
	if err == nil {
		err = l.Mend(d, batches)
		p.s.failIfSync(err)
	}
	return err
}

// Damaged returns the known damaged ranges, if the log is open. Ranges below the log's start matter
// only to compaction, which reads whole segments.
func (p *Partition) Damaged() []log.Damage {
	l := p.log.Load()
	if l == nil {
		return nil
	}
	return slices.DeleteFunc(l.Damaged(), func(d log.Damage) bool { return d.End <= l.LogStart() && !p.topic().CleanupPolicy.Compact })
}

// advance is called on the WAL's completion path: everything below end is durable.
func (p *Partition) advance(end int64) {
	p.assertDurable(kafka.Offset(end))
	for {
		old := p.durable.Load()
		if end <= old {
			return
		}
		if p.durable.CompareAndSwap(old, end) {
			break
		}
	}
	if f := p.onDurable.Load(); f != nil {
		(*f)(kafka.Offset(end))
	}
}

// SetHighWatermark sets the offset that limits retention, DeleteRecords and zero-copy reads.
func (p *Partition) SetHighWatermark(offset kafka.Offset) {
	p.highWatermark.Store(int64(offset))
	if l := p.log.Load(); l != nil {
		l.OnHighWatermark(offset)
	}
}

func (p *Partition) reconfigure(c config.Topic) {
	p.setLazy(c.Sync == config.SyncInterval)
	if c.Sync == config.SyncBackground {
		p.bypass.CompareAndSwap(nil, new(bypass))
	}
	shared := p.s.configs.Of(c)
	if old := p.topic(); old != shared && p.configured.Load() {
		p.s.reclaim.Retention.Reconfigure(p.reclaimable(), old, shared, func() { p.config.Store(shared) })
	} else {
		p.config.Store(shared)
	}
	p.reviewBypass()
	if !p.configured.Swap(true) {
		p.expireProducers() // of a log that recovery has opened
	}
	if l := p.log.Load(); l != nil {
		l.Reconfigure(p.logConfig(shared))
	}
}

// logConfig keeps __transaction_state from buffering appends in memory. If the process ends and its
// WAL is lost, the page cache then still proves the outcome of each transaction.
func (p *Partition) logConfig(c *config.Topic) log.Config {
	l := p.s.logConfig(c)
	if name := p.s.o.Name; name != nil && name(p.id.Topic) == kafka.TransactionStateTopic {
		l.TailAfter = 0
	}
	return l
}

func (s *Store) logConfig(c *config.Topic) log.Config {
	segmentMillis := c.SegmentMillis
	if c.CleanupPolicy.Compact { // only closed segments can be compacted (KIP-354)
		segmentMillis = min(segmentMillis, c.MaxCompactionLagMillis)
	}
	l := log.Config{
		SegmentBytes: int64(c.SegmentBytes), SegmentMillis: segmentMillis,
		IndexIntervalBytes: int64(c.IndexIntervalBytes), VerifyTransactions: s.o.Config.Transactions.Verify, Gaps: gapsOf(c),
	}
	// Records that are acknowledged before their sync must be in the page cache, so they must not
	// be buffered in memory.
	if c.Sync == config.SyncCommit {
		l.TailAfter = max(s.o.TailAfter, 0)
	}
	millis, bytes := c.RetentionMillis, c.RetentionBytes
	if c.RemoteStorage {
		millis, bytes = c.LocalRetention()
	}
	if c.CleanupPolicy.Delete && millis >= 0 {
		l.RollMillis = max(millis/retentionParts, s.retentionInterval().Milliseconds(), 1)
	}
	if c.CleanupPolicy.Delete && bytes >= 0 {
		l.RollBytes = max(bytes/retentionParts, rollBytesMin)
	}
	return l
}

func (p *Partition) lockAppend()   { p.appending.lock() }
func (p *Partition) unlockAppend() { p.appending.unlock() }

func (p *Partition) lockChange(ctx context.Context) error { return p.changing.TakeOrEnd(ctx) }
func (p *Partition) unlockChange()                        { p.changing.Free() }

// usable returns an error if the partition accepts nothing more.
func (p *Partition) usable() error {
	if p.deleting.Load() {
		return kafka.ErrUnknownTopicOrPartition.With("partition %s was deleted", p.name())
	}
	return p.s.failed()
}

// opened returns the partition's log, and opens it if necessary.
func (p *Partition) opened() (*log.Log, error) {
	if l := p.log.Load(); l != nil {
		return l, nil
	}
	p.opening.Take()
	defer p.opening.Free()
	if l := p.log.Load(); l != nil {
		return l, nil
	}
	if err := p.usable(); err != nil {
		return nil, err
	}
	l, err := p.openCurrent()
	if err != nil {
		switch {
		case p.late == nil:
			p.s.failIfSync(err)
		case !vfs.Temporary(err): // even after a failed sync, the WAL has the records
			p.markPendingAfter(err)
		}
		p.noteFailure(err, !passes(err))
		return nil, err
	}
	p.use(l)
	return l, nil
}

// use publishes a log that has just been opened. The caller holds the slot p.opening.
func (p *Partition) use(l *log.Log) {
	l.OnHighWatermark(kafka.Offset(p.highWatermark.Load()))
	p.endFailure(p.failure.Load())
	p.log.Store(l)
	p.late = nil
	p.mu.Lock()
	p.mu.pending = nil
	p.mu.Unlock()
	// Apply the updates again: before the log was stored above, other goroutines could neither
	// update it nor see its damage.
	l.OnHighWatermark(kafka.Offset(p.highWatermark.Load()))
	l.Reconfigure(p.logConfig(p.topic()))
	p.expireProducers()
	if f := p.onDamaged.Load(); f != nil && len(l.Damaged()) > 0 {
		(*f)()
	}
}

// openCurrent opens the log at its end. The caller holds the slot p.opening.
func (p *Partition) openCurrent() (*log.Log, error) {
	p.mu.Lock()
	st := p.mu.state
	p.mu.Unlock()
	var l *log.Log
	var err error
	if p.late != nil {
		l, err = p.late.open(st.epoch)
	} else {
		l, err = p.openLog(&st, false)
	}
	if err == nil {
		err = p.finishRecovery(l)
	}
	if err == nil && p.late != nil && p.late.pending { // in a checkpoint, a failed sync would stop the node
		_, err = l.Sync()
	}
	if err != nil && l != nil {
		_ = l.Close()
	}
	return l, err
}

// openLog opens the log at a synced state. rewrites says that the caller will write all later bytes
// again.
func (p *Partition) openLog(st *partitionState, rewrites bool) (*log.Log, error) {
	l, err := p.openFiles(st, rewrites)
	if err != nil {
		return nil, fmt.Errorf("open partition %s: %w", p.name(), err)
	}
	// An epoch without records may be recorded only in the checkpoint, so add it. Earlier epochs
	// are in the log's own history, and later ones in the WAL.
	l.RecallEpoch(st.epoch)
	return l, p.addEpoch(l, st.epoch)
}

// addEpoch starts an epoch at the log's end, unless the log already has that epoch or a later one.
func (p *Partition) addEpoch(l *log.Log, e kafka.EpochOffset) error {
	if e.Epoch <= l.Epoch().Epoch || e.Offset != l.LogEnd() {
		return nil
	}
	if err := l.StartEpoch(e.Epoch, e.Offset); err != nil {
		return fmt.Errorf("open partition %s: epoch %d at offset %d: %w", p.name(), e.Epoch, e.Offset, err)
	}
	return nil
}

// openFiles opens the log. If damage prevents that, openFiles moves the files to damaged/, and all
// records count as missing.
func (p *Partition) openFiles(st *partitionState, rewrites bool) (*log.Log, error) {
	o := log.Options{
		FS: p.s.o.FS, Dir: p.s.partitionDir(p.id), Partition: p.id, Name: p.name(), Config: p.logConfig(p.topic()),
		Clock: p.s.o.Clock, Logger: p.s.o.Logger, Files: p.s.files, Codecs: p.s.o.Codecs,
		Checkpoint: &st.synced, Found: p.damaged, LostBetween: p.s.o.LostBetween, Producers: p.s.producers.Budget,
		ListsSegments: p.s.listsSegments, KeepsHistory: p.s.keepsHistory, SyncsSoon: p.inBacklog,
		// Without synced bytes, the files may be left over from a failed append.
		Unclean: p.s.unclean && !p.synced || st.synced.Position == 0, Rewrites: rewrites,
		UsesRecentSnapshot: true,
	}
	if last := st.epoch.Epoch; last != kafka.NoLeaderEpoch && !st.rebased {
		o.LastEpoch = &last
	}
	l, err := log.Open(o)
	if vfs.Unreadable(err) { // try again: a single error does not prove damage
		l, err = log.Open(o)
	}
	if !errors.As(err, new(*log.Corruption)) && !vfs.Unreadable(err) || p.deleting.Load() {
		return l, err
	}
	if aside := p.setAside(err); aside != nil {
		return nil, errors.Join(err, aside)
	}
	return log.Open(o)
}

func (p *Partition) removeFiles() error {
	if err := p.assertDeleted(); err != nil {
		return err
	}
	p.opening.Take() // wait for a goroutine that is opening the log
	l := p.log.Load()
	p.opening.Free()
	aside := p.DropAside() // delete the files in damaged/ too; continue if that fails
	if l != nil {
		return errors.Join(aside, l.Delete())
	}
	return errors.Join(aside, p.s.files.RemoveAll(p.s.partitionDir(p.id)))
}

// topic returns the topic's configuration, which must not be modified.
func (p *Partition) topic() *config.Topic { return p.config.Load() }
