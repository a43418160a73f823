package search

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/storage/space"
	"chronik/internal/storage/store"
	"chronik/internal/views/search/index"
)

// Log is a partition's log. *[replica.Partition] implements it and documents the methods.
type Log interface {
	Snapshot(epoch kafka.LeaderEpoch) (replica.Snapshot, error)
	Fetch(replica.FetchRequest) (replica.FetchResult, error)
	OffsetForTimestamp(ctx context.Context, timestamp int64, isolation replica.Isolation, epoch kafka.LeaderEpoch) (kafka.TimestampOffset, error)
	EndOffsetForEpoch(ctx context.Context, asked, current kafka.LeaderEpoch) (kafka.EpochOffset, error)
	Log() (store.Reader, error)
	LogStart() kafka.Offset
}

// Options configure a Service.
type Options struct {
	Node kafka.BrokerID
	// Leader returns the leader of a partition, NoLeader if there is none; exists is false if the
	// topic was deleted.
	Leader func(kafka.TopicPartition) (leader kafka.BrokerID, exists bool)
	Config *config.Live
	Memory memory.Limit // a memory limit lowers the limits of searches, results and index files
	// Log returns the log of a partition of which this node has a replica.
	Log func(kafka.TopicPartition) (Log, error)
	// Indexed returns the partitions of which this node has a replica and whose topics have an
	// index.
	Indexed func() []kafka.TopicPartition
	// Image returns the metadata, for the erased offsets; nil if there are none.
	Image func() *metadata.Image
	// Peers is nil on a node without peers.
	Peers  peer.Endpoint
	FS     vfs.FS
	Dir    string // the index's directory, which only this service may use
	Codecs *record.Codecs
	Clock  clock.Clock
	Logger *slog.Logger
	// CPU is the budget that the node's background jobs share. If it is nil, the service creates
	// its own.
	CPU *pace.CPU
	// Written returns the number of records in all logs of this node; a large record counts as
	// several. While the number grows quickly, indexes are built slowly, and searches use only half
	// of the processors.
	Written func() int64
	// DiskFull reports whether the disk is nearly full. Then no index is built.
	DiskFull func() bool
	// Registry has the schemas of records; nil for none. If it is set, RegistryState and TopicName
	// are required.
	Registry      Registry
	RegistryState func() RegistryState
	TopicName     func(kafka.TopicID) string
}

// Service searches partitions and builds their indexes.
type Service struct {
	resultBytes int // the constant resultBytes, lowered to fit the memory limit
	tableBytes  int // the memory for the rows of a pass
	blocksMax   int // index.BlocksMax, lowered to fit the memory limit
	o           Options
	readers     chan *reader    // free log readers with their buffers; the capacity limits concurrent scans
	spares      chan *reader    // more free readers, which use the other processors while the node is idle
	searches    chans.Semaphore // limits the searches that this node coordinates to searchesMax
	folders     struct {
		contain.Mutex
		byID map[kafka.TopicPartition]*folder
	}
	codec   *serde.Codec // only for schemas named by GUID, whose meaning never changes
	outages outages
	stats   counters
	// unindexedMin is the size in bytes at which the records at the end of a log get an index. A
	// smaller tail is quick to read without one.
	unindexedMin int
	callBytes    int // limits the records in an answer, because connections between nodes also carry heartbeats
	callTime     time.Duration

	splitting *schema.Memory // see split.go

	listed atomic.Pointer[listsApplied] // see erase_listed.go
	// removals counts the calls of EraseRemoved, and how many of them are served.
	removals struct{ asked, served atomic.Uint64 }

	stopped chan struct{} // closed when Run returns
}

// searchesMax is the maximum number of searches that a node coordinates at the same time.
const searchesMax = 16

// New returns a service. It answers searches at once; Run builds indexes.
func New(o Options) *Service {
	if o.CPU == nil {
		o.CPU = pace.NewCPU(o.Clock)
	}
	limit := o.Memory
	s := &Service{o: o, unindexedMin: 1 << 20, callBytes: 2 << 20, callTime: time.Second, searches: make(chans.Semaphore, limit.Count(searchesMax, 2))}
	s.resultBytes, s.blocksMax = int(limit.Scale(resultBytes)), limit.Count(index.BlocksMax, index.BlocksMax/4)
	s.tableBytes = s.resultBytes / 8 * 3
	processors := runtime.GOMAXPROCS(0)
	if limit.Small() { // use fewer readers, since each keeps a batch in memory
		processors = min(processors, limit.Count(16, 1))
	}
	s.readers = make(chan *reader, max(1, processors/2))
	s.spares = make(chan *reader, processors-cap(s.readers))
	for _, readers := range []chan *reader{s.readers, s.spares} {
		for range cap(readers) {
			readers <- &reader{codecs: o.Codecs}
		}
	}
	s.folders.byID = map[kafka.TopicPartition]*folder{}
	s.outages.byID = map[kafka.TopicPartition]outage{}
	s.splitting = schema.NewMemory(limit)
	s.stopped = make(chan struct{})
	s.codec = serde.NewCodec(o.Registry, o.Clock, buildRetry)
	if o.Peers != nil {
		searchRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, r *Request) (*Answer, error) {
			return s.answer(ctx, r)
		})
	}
	return s
}

// admit takes one of the node's slots for searches, until leave is called. The returned context
// also ends when the service stops.
func (s *Service) admit(ctx context.Context) (_ context.Context, leave func(), _ error) {
	if !s.searches.TryAcquire() {
		return nil, nil, fmt.Errorf("%w (the limit is %d)", ErrBusy, cap(s.searches))
	}
	s.stats.searches.Add(1)
	s.stats.running.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-s.stopped:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel()
		s.stats.running.Add(-1)
		s.searches.Release()
	}, nil
}

type counters struct {
	searches, running                       atomic.Int64
	records, bytes, damaged, unindexed, own atomic.Int64
}

// Stats are counters since the start of the node, and the state of the index.
type Stats struct {
	Searches  int64 // searches received by this node
	Running   int64
	Records   int64 // records indexed
	Bytes     int64 // bytes of indexed record batches
	Damaged   int64 // index files that were deleted and rebuilt
	Unindexed int64 // records of partitions led by this node that have no index yet
	Size      int64 // the size of the index on this node's disk, in bytes
}

// Stats returns the current counters.
func (s *Service) Stats() Stats {
	c := &s.stats
	return Stats{Searches: c.searches.Load(), Running: c.running.Load(), Records: c.records.Load(), Bytes: c.bytes.Load(), Damaged: c.damaged.Load(),
		Unindexed: c.unindexed.Load(), Size: c.own.Load()}
}

// recordBytes weighs large records in Options.Written: this many written bytes count as one more
// record.
const recordBytes = 1000

// OnReplicas returns o with the functions that describe the partitions and the disk of this node.
func (o Options) OnReplicas(replicas *replica.Manager, disk *store.Store, image func() *metadata.Image) Options {
	o.Image = image
	o.DiskFull = func() bool { return disk.DiskFull() || disk.Refuses(space.Deferred) }
	o.Written = func() (records int64) {
		for _, p := range replicas.Partitions() {
			records += int64(p.HighWatermark())
		}
		return records + disk.Written()/recordBytes
	}
	o.Leader = func(id kafka.TopicPartition) (kafka.BrokerID, bool) {
		if p := image().Partition(id); p != nil {
			return p.Leader, true
		}
		return kafka.NoLeader, false
	}
	o.Log = func(id kafka.TopicPartition) (Log, error) {
		p, err := replicas.Partition(id)
		if err != nil {
			return nil, err
		}
		return replicaLog{p, image}, nil
	}
	o.RegistryState = func() RegistryState {
		if schemas.Exists(image()) {
			return RegistryInUse
		}
		return RegistryEmpty
	}
	o.TopicName = func(id kafka.TopicID) string {
		if t := image().TopicByID(id); t != nil {
			return t.Name
		}
		return ""
	}
	o.Indexed = func() (all []kafka.TopicPartition) {
		for _, p := range replicas.Partitions() {
			if p.Config().Search && !strings.HasPrefix(p.Topic(), "__") {
				all = append(all, p.ID())
			}
		}
		return all
	}
	return o
}

// replicaLog is the log of a replica.
type replicaLog struct {
	*replica.Partition
	image func() *metadata.Image
}

// LogStart also counts the records in the bucket of which a replica that is starting does not know
// yet. Their index would not be built again.
func (l replicaLog) LogStart() kafka.Offset {
	start := l.Partition.LogStart()
	if p := l.image().Partition(l.ID()); p != nil && !p.Tier.Served().Empty() {
		return min(start, p.Tier.Start)
	}
	return start
}
