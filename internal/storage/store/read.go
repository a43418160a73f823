package store

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

// Reader is the read-only side of a partition's log. *log.Log implements it and documents the
// methods.
type Reader interface {
	ReadCopy(dst []byte, from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) (b []byte, next kafka.Offset, err error)
	ReadLarge(from kafka.Offset, maxBytes int, limit kafka.Offset) (log.Summed, error)
	OffsetForTimestamp(millis int64, limit kafka.Offset) (kafka.TimestampOffset, bool, error)
	MaxTimestamp() (kafka.TimestampOffset, bool, error)
	AbortedTransactions(from, to kafka.Offset) ([]log.AbortedTransaction, error)
	Remains(d log.Damage) ([]log.Remnant, error)
	ProducerStates() []log.ProducerState
	ProducerAges(batches []byte) log.ProducerAges
	HasProducer(id kafka.ProducerID) bool
	Skips(b record.Batch) (skips bool, last kafka.LeaderEpoch)
	Sequences(b record.Batch, epoch kafka.LeaderEpoch) log.Sequences
	CheckAhead(b record.Batch) error
	InTransaction(id kafka.ProducerID) bool
	HasMarkers() bool
	Size() int64
	SealedFrom(from kafka.Offset) (s log.Sealed, ok bool, err error)
	SizeFrom(offset kafka.Offset) int64
	SplitSize(offset kafka.Offset) (below, rest int64)
	ActiveSize() int64
	LastWritten(segment kafka.Offset) time.Time
	ActiveWritten() (at time.Time, ok bool)
	DropCached(segment kafka.Offset, from, to int64)
	ProducersAt(offset kafka.Offset) ([]byte, error)

	EndOffsetForEpoch(epoch kafka.LeaderEpoch) kafka.EpochOffset
	EpochForOffset(offset kafka.Offset) kafka.LeaderEpoch
	EpochsIn(from, to kafka.Offset) []kafka.EpochOffset
	EpochsRebuilt() bool
	ResetState() (log.ResetState, error)
	Rewound(base kafka.Offset) log.ResetState

	FirstDirty() kafka.Offset
	CompactedBelow() kafka.Offset
	EverCompactedBelow() kafka.Offset
	DeletesRemovedBelow() kafka.Offset
	Swaps() uint64
	Generation() uint64
	VerifyRange(from, to kafka.Offset) error
	Fingerprints(from, to kafka.Offset, n int) (all []log.Fingerprint, gaps bool, err error)
}

// Log returns the log for reading. It opens the log if necessary, so it may wait for the disk.
func (p *Partition) Log() (Reader, error) {
	l, err := p.opened()
	if err != nil {
		return nil, storageError(err) // do not return l: a nil pointer in an interface is not nil
	}
	return l, nil
}

// Read returns batches for sendfile; see log.Log.Read. limit must not exceed the high watermark,
// because records above it may be truncated.
func (p *Partition) Read(from kafka.Offset, maxBytes int, limit kafka.Offset, atLeastOne bool) (log.Slice, error) {
	l, err := p.opened()
	if err != nil {
		return log.Slice{}, storageError(err)
	}
	p.wasFetched()
	return l.Read(from, maxBytes, limit, atLeastOne)
}

// Epoch returns the last leader epoch and its start.
func (p *Partition) Epoch() kafka.EpochOffset {
	if l := p.log.Load(); l != nil {
		return l.Epoch()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.state.epoch
}

// LastRecordEpoch returns the leader epoch of the last record, or NoLeaderEpoch if the log is
// empty or does not open. It avoids opening the log, because ten thousand partitions start to
// follow, or are followed, when a node starts.
func (p *Partition) LastRecordEpoch() kafka.LeaderEpoch {
	end := p.LogEnd()
	if end == p.LogStart() {
		return kafka.NoLeaderEpoch
	}
	pending := p.pending() != nil // its epoch may be older than its records
	if last := p.Epoch(); last.Epoch != kafka.NoLeaderEpoch && last.Offset < end && !pending {
		return last.Epoch
	}
	if epoch, ok := p.closedEpoch(end); ok {
		return epoch
	}
	l, err := p.opened()
	if err != nil { // opened has reported it
		return kafka.NoLeaderEpoch
	}
	return l.EpochForOffset(end - 1)
}

// RecordEpochs returns the leader epochs that begin before the log's end, ascending. Like
// LastRecordEpoch, it avoids opening the log.
func (p *Partition) RecordEpochs() ([]kafka.EpochOffset, error) {
	end := p.LogEnd()
	if epochs := p.closedEpochs(end); len(epochs) > 0 {
		return epochs, nil
	}
	l, err := p.Log()
	if err != nil {
		return nil, err
	}
	return l.EpochsIn(0, end), nil
}

// closedEpochs reads the epoch file if the log is closed, and synced up to end.
func (p *Partition) closedEpochs(end kafka.Offset) []kafka.EpochOffset {
	p.opening.Take()
	defer p.opening.Free()
	p.mu.Lock()
	synced := p.mu.state.synced
	p.mu.Unlock()
	if p.late != nil || p.log.Load() != nil || synced.EndOffset != end {
		return nil
	}
	return log.RecordEpochs(p.s.o.FS, p.s.partitionDir(p.id), &synced)
}

// closedEpoch returns the leader epoch of the last record before end from the epoch file. ok is
// false if the log is open, or must be opened to find the epoch.
func (p *Partition) closedEpoch(end kafka.Offset) (epoch kafka.LeaderEpoch, ok bool) {
	p.opening.Take()
	defer p.opening.Free()
	p.mu.Lock()
	synced := p.mu.state.synced
	p.mu.Unlock()
	if p.late != nil {
		return p.late.lastRecord, !p.late.pending
	}
	if p.log.Load() != nil || synced.EndOffset != end {
		return kafka.NoLeaderEpoch, false
	}
	return log.LastRecordEpoch(p.s.o.FS, p.s.partitionDir(p.id), &synced)
}

// Bytes returns the size of the segments. It avoids opening the log, because the sizes of all
// partitions are asked for at once.
func (p *Partition) Bytes() (int64, error) {
	if l := p.log.Load(); l != nil {
		return l.Size(), nil
	}
	if bytes := p.closedBytes.Load(); bytes > 0 {
		return bytes, nil
	}
	p.opening.Take()
	defer p.opening.Free()
	if l := p.log.Load(); l != nil {
		return l.Size(), nil
	}
	return p.measureClosed()
}

// measureClosed is Bytes for a log that is not open. The caller holds the slot p.opening.
func (p *Partition) measureClosed() (int64, error) {
	p.mu.Lock()
	synced := p.mu.state.synced
	p.mu.Unlock()
	bytes, err := log.SizeOf(p.s.o.FS, p.s.partitionDir(p.id), &synced)
	if err != nil {
		return 0, storageError(err)
	}
	if p.late != nil {
		bytes += p.late.bytes
	}
	p.closedBytes.Store(bytes)
	return bytes, nil
}

// FirstUnstable returns the first offset of a transaction that is undecided, or was decided above
// the high watermark; NoOffset if there is none.
func (p *Partition) FirstUnstable() kafka.Offset {
	if p.LogEnd() == p.LogStart() {
		return kafka.NoOffset
	}
	l, err := p.opened()
	if err != nil { // opened has reported it; assume that no transaction is decided
		return p.LogStart()
	}
	return l.FirstUnstable()
}

// NoteRetry records that a producer's batch was refused temporarily; see log.Log.NoteRetry.
func (p *Partition) NoteRetry(id kafka.ProducerID) {
	if l, err := p.opened(); err == nil {
		l.NoteRetry(id)
	}
}

// BeginTransactionCheck starts to verify that a producer may begin a transaction here; see
// log.Log.BeginTransactionCheck.
func (p *Partition) BeginTransactionCheck(producer kafka.Producer, v2 bool) (*log.TransactionCheck, error) {
	l, err := p.opened()
	if err != nil {
		return nil, storageError(err)
	}
	return l.BeginTransactionCheck(producer, v2), nil
}

// EndTransactionCheck completes the check with the coordinator's answer.
func (p *Partition) EndTransactionCheck(c *log.TransactionCheck, agreed bool) {
	if l := p.log.Load(); l != nil {
		l.EndTransactionCheck(c, agreed)
	}
}

// The page cache of a node is for the partitions that it leads. A follower's log is written once
// and read only after its leader has failed, so its pages are dropped from the cache, except for
// the end, which consumers read after a failover. Followers' logs are most of what a replicated
// node writes. Dropping their pages also lets new writes reuse recently used memory, which is the
// cheapest to write to (decision-followers-and-the-page-cache.md).

// cacheQueue is the number of partitions that can wait for dropCache. A partition that does not fit
// is queued again by a later append.
const cacheQueue = 64

// replicated counts the bytes that a follower has appended. It queues the partition for dropCache
// each time they add up to a quarter of Config.FollowerCacheBytes.
func (p *Partition) replicated(n int64) {
	keep := p.s.o.Config.FollowerCacheBytes
	if keep < 0 || p.sinceCacheDrop.Add(n) < keep/4 {
		return
	}
	select {
	case p.s.cacheDrops <- p:
		p.sinceCacheDrop.Store(0)
	default:
	}
}

func (s *Store) cacheLoop() {
	for {
		select {
		case p := <-s.cacheDrops:
			p.dropCache()
		case <-s.stop:
			return
		}
	}
}

// dropCache drops a follower's cached pages. It keeps them if the topic is compacted, or if the
// partition was read since the last call, for example by consumers that fetch from followers
// (KIP-392).
func (p *Partition) dropCache() {
	if read := p.fetched.Swap(false); read || p.topic().CleanupPolicy.Compact ||
		!p.is(roleFollowing) || p.deleting.Load() {
		return
	}
	if l := p.log.Load(); l != nil {
		l.DropBehind(p.s.o.Config.FollowerCacheBytes)
	}
}

// wasFetched records a read.
func (p *Partition) wasFetched() {
	if !p.fetched.Load() {
		p.fetched.Store(true)
	}
}
