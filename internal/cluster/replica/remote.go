package replica

import (
	"context"
	"math"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A partition with tiered storage has two starts. LogStart is its first readable offset, and
// LocalStart the first offset in this node's files. The records in between are only in the tier,
// the part of the log in remote storage, which every replica can read. The metadata record the
// tier's offsets; only the Remote knows where its records are stored. Replication, compaction and
// repairs work only on the local files.

// Remote reads the records of tiers.
type Remote interface {
	// Read returns whole batches from an offset on. It does not wait: records that are not on this
	// node are downloaded in the background, even if nobody asks again, and the result is pending
	// until then. The result has no Snapshot.
	Read(RemoteRead) (FetchResult, error)
	// OffsetForTimestamp returns the first record in [from, limit) whose timestamp is at least
	// millis or, for TimestampMax, the record with the largest timestamp; false if there is none.
	// It waits for downloads.
	OffsetForTimestamp(ctx context.Context, l RemoteLog, millis int64, from, limit kafka.Offset) (kafka.TimestampOffset, bool, error)
	// EpochAt returns the leader epoch of an offset of the tier. It waits for downloads.
	EpochAt(ctx context.Context, l RemoteLog, offset kafka.Offset) (kafka.LeaderEpoch, error)
	// Epochs returns the leader epochs of the tier with the offsets of their first records there.
	// It waits for downloads.
	Epochs(ctx context.Context, l RemoteLog) ([]kafka.EpochOffset, error)
	// Producers returns a function that reads the producer state at the end of the tier; nil if the
	// log continues there without producer state. It does not wait.
	Producers(img *metadata.Image, l RemoteLog) ReadProducers
}

// Keeper decides when records in a tier may be deleted, both locally and in the tier. Every node
// has a Keeper, even one without a Remote.
type Keeper interface {
	// Holds reports whether followers must keep their local copies of tiered records. It does not
	// block.
	Holds() bool
	// OnRelease sets a function that is called whenever Holds has become false.
	OnRelease(func())
	// DeleteBelow commits a new start of l, at most its end. It has no effect, and returns nil, if
	// l has changed meanwhile.
	DeleteBelow(ctx context.Context, l RemoteLog, epoch kafka.LeaderEpoch, start kafka.Offset) error
	// Unreadable returns the error of a read below localStart on a node without a Remote.
	Unreadable(l RemoteLog, localStart kafka.Offset) error
}

// ReadProducers makes one attempt to read the state of the producers, without open transactions.
// After an error, the partition calls it again.
type ReadProducers func(context.Context) ([]byte, error)

// RemoteLog is the tier of a partition.
type RemoteLog struct {
	Partition kafka.TopicPartition
	Topic     string
	Tier      *metadata.Tier
}

// RemoteRead is a read from a tier.
type RemoteRead struct {
	RemoteLog
	From        kafka.Offset
	Limit       kafka.Offset // return only batches below it
	LocalStart  kafka.Offset // the files have the records from here on
	MaxBytes    int
	MinOneBatch bool            // return the first batch even if it is larger than MaxBytes
	Aborted     bool            // return the aborted transactions, too
	Wake        chan<- struct{} // signalled, without blocking, when a pending read may have a result; may be nil
}

// LogStart returns the first offset that can be read, here or in the tier.
func (p *Partition) LogStart() kafka.Offset {
	local := p.disk.LogStart() // read first: files are deleted after the tier has their records
	return logStart(p.tier.Load(), local)
}

// Tier returns the part of the log that a Remote reads, as last applied; nil if there is none.
func (p *Partition) Tier() *metadata.Tier { return p.tier.Load() }

// DeferCompaction keeps this node from compacting the log for d, while the log is copied.
func (p *Partition) DeferCompaction(d time.Duration) { p.disk.DeferCompaction(d) }

// RemoteLog returns the current tier in the form that the methods of Remote take.
func (p *Partition) RemoteLog() RemoteLog { return RemoteLog{p.id, p.topic, p.tier.Load()} }

// logStart returns the start of a log. The files may still have records below the start of the
// tier; those records count as deleted.
func logStart(t *metadata.Tier, local kafka.Offset) kafka.Offset {
	switch {
	case t == nil:
		return local
	case t.Empty():
		return max(t.End, local)
	}
	return t.Start
}

// fetchRemote reads records that are below the local start or damaged in the files.
func (p *Partition) fetchRemote(r FetchRequest, res FetchResult, limit kafka.Offset) (FetchResult, error) {
	t := p.tier.Load()
	if _, end := t.Range(); t.Empty() || r.From >= end {
		return FetchResult{}, kafka.ErrOffsetNotAvailable.With("%s-%d: offset %d is not in the files of broker %d, "+
			"and remote storage has none from %d on, as far as it knows",
			p.topic, p.id.Partition, r.From, p.node.broker, end)
	}
	remote, err := p.remote()
	if err != nil {
		return FetchResult{}, err
	}
	got, err := remote.Read(RemoteRead{
		RemoteLog: RemoteLog{p.id, p.topic, t}, From: r.From, Limit: limit, LocalStart: res.LocalStart,
		MaxBytes: r.MaxBytes, MinOneBatch: r.MinOneBatch, Aborted: r.Isolation == ReadCommitted, Wake: r.Wake,
	})
	if err != nil {
		return FetchResult{}, err
	}
	if got.Records.Len() == 0 && !got.Pending && !got.Full && got.Next > r.From { // a gap, which compaction has left: the next records are in the files
		r.From, r.LastFetchedEpoch = got.Next, kafka.NoLeaderEpoch
		return p.fetch(r)
	}
	got.Snapshot = res.Snapshot
	return got, nil
}

// remote returns the node's Remote, or an error if the node has none.
func (p *Partition) remote() (Remote, error) {
	if p.node.remote == nil {
		return nil, p.node.keeper.Unreadable(p.RemoteLog(), p.disk.LogStart())
	}
	return p.node.remote, nil
}

// remoteEpochs returns the leader epochs of the whole log: those of the tier, then those of the
// files.
func (p *Partition) remoteEpochs(ctx context.Context, s Snapshot, local []kafka.EpochOffset) ([]kafka.EpochOffset, error) {
	remote, err := p.remote()
	if err != nil {
		return nil, err
	}
	all, err := remote.Epochs(ctx, p.RemoteLog())
	if err != nil {
		return nil, kafka.ErrOffsetNotAvailable.With("%s-%d: cannot read the leader epochs below offset %d: %v", p.topic, p.id.Partition, s.LocalStart, err)
	}
	for _, e := range local {
		if n := len(all); n == 0 || e.Epoch > all[n-1].Epoch {
			all = append(all, e)
		}
	}
	return all, nil
}

// released is called when Keeper.Holds has become false. It lets followers delete their local
// copies of tiered records.
func (m *Manager) released() {
	for _, p := range m.all() {
		if !p.tier.Load().Empty() {
			m.node.background.add(p, jobLogStart)
		}
	}
}

// releasable returns the first offset that a follower must keep, even if its leader's files start
// later.
func (p *Partition) releasable() kafka.Offset {
	if t := p.tier.Load(); !t.Empty() && p.node.keeper != nil && p.node.keeper.Holds() {
		return t.Start
	}
	return math.MaxInt64
}
