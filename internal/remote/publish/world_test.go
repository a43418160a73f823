package publish

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/coverage"
	"chronik/internal/remote/ownership"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
)

// world is a cluster with a topic, for histories: real logs and publishers, and a bucket that
// fails. What the tier, the metadata and the backups do is simulated. It runs in a bubble of
// synctest, so the minutes and hours of its clock cost nothing.
type world struct {
	t       testing.TB
	rng     *rand.Rand
	bucket  *buckettest.Mem
	store   bucket.Bucket // what the publishers use: bucket, or a wrapper
	faults  buckettest.Faults
	live    *config.Live
	topic   atomic.Pointer[config.Topic]
	meta    *clustertest.Metadata
	saved   atomic.Pointer[metadata.Image] // in the newest backup
	owner   atomic.Pointer[string]         // of the directory
	nodes   []*testNode
	logs    [partitions]*clustertest.Partition
	times   [partitions][]time.Time // of the commit of each record
	elected [partitions]time.Time
	packs   map[string]*content // that were read
	cuts    *coordinator        // nil without cuts
	// compacted is the offset below which the logs count as compacted, with transactions.
	compacted atomic.Int64
	plain     bool         // the logs have no transactions
	byteTime  atomic.Int64 // the time that it takes to upload a byte
	padding   int          // bytes of each value
	queued    atomic.Bool  // segments are closed, but wait behind others for their upload
	segments  int64        // the size of a full segment
}

const (
	nodes      = 3
	partitions = 2
)

var topicID = kafka.TopicID{7}

func newWorld(t testing.TB, seed uint64, prepare ...func(*world)) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 1)), bucket: buckettest.NewMem(clock.System{}, seed), packs: map[string]*content{}}
	w.store = w.bucket
	w.segments = 16 << 20
	c := config.Default()
	c.RegionPublishInterval = 5 * time.Second
	w.live = config.NewLive(c)
	topic := c.Topic
	topic.RemoteStorage = true
	w.topic.Store(&topic)
	w.owner.Store(new("cluster"))
	w.meta = clustertest.NewMetadata(metadata.Empty())
	tiered := map[string]string{metadata.RemoteStorageKey: "true"}
	w.meta.Apply(clustertest.Formed("cluster", compat.Floor),
		clustertest.Created("orders", topicID, tiered, clustertest.InSync(partitions, 0, 1, 2)...))
	for _, f := range prepare {
		f(w)
	}
	w.saved.Store(w.meta.Image())
	brokers := w.meta.Nodes(nodes)
	for p := range int32(partitions) {
		w.logs[p] = clustertest.NewPartition(t, kafka.TopicPartition{Topic: topicID, Partition: p}, brokers, w.segments)
	}
	for i, broker := range brokers {
		n := &testNode{Node: broker, w: w}
		for p, l := range w.logs {
			n.replicas[p] = &testReplica{Replica: l.Replicas[i], n: n}
		}
		w.nodes = append(w.nodes, n)
		n.start()
	}
	return w
}

func (w *world) close() {
	for _, n := range w.nodes {
		n.stop()
	}
}

func (w *world) leader(p int) *testReplica { return w.nodes[w.logs[p].Leader().Broker].replicas[p] }

// elect begins a leader epoch. The others lose what was not committed, and may not know it yet.
func (w *world) elect(p int, n *testNode) {
	w.elected[p] = time.Now()
	w.logs[p].Elect(n.Broker)
	n.Learn()
	if w.rng.IntN(2) == 0 {
		w.refresh()
	}
}

func (w *world) refresh() {
	for _, n := range w.nodes {
		n.Learn()
	}
}

// produce appends records to the leader, and commits all but the last ones.
func (w *world) produce(p, n, uncommitted int) {
	for range n {
		w.logs[p].Append(fmt.Appendf(nil, "%d%*d", w.rng.Uint64(), w.padding, 0))
	}
	w.replicate(p, w.leader(p).LogEnd()-kafka.Offset(uncommitted))
}

func (w *world) replicate(p int, end kafka.Offset) {
	leader := w.leader(p)
	w.logs[p].Commit(end)
	for len(w.times[p]) < len(w.logs[p].Committed) {
		w.times[p] = append(w.times[p], time.Now())
	}
	for _, n := range w.nodes { // followers learn it later
		if n == leader.n || w.rng.IntN(2) == 0 {
			n.replicas[p].high.Store(int64(len(w.logs[p].Committed)))
		}
	}
}

// setTier changes the tier as uploads, expiry and DeleteRecords do.
func (w *world) setTier(p int, start, end kafka.Offset) {
	w.meta.Apply(&pb.Record{Kind: &pb.Record_TierChanged{TierChanged: &pb.TierChanged{TopicId: topicID[:], Index: int32(p), Tier: &pb.Tier{Start: int64(start), End: int64(end)}}}})
}

func (w *world) tier(p int) metadata.Tier {
	return w.meta.Image().TierOf(kafka.TopicPartition{Topic: topicID, Partition: int32(p)})
}

func (w *world) setFaults(f buckettest.Faults) {
	w.faults = f
	w.bucket.SetFaults(f)
}

// testNode is a broker with its publisher.
type testNode struct {
	*clustertest.Node
	w         *world
	replicas  [partitions]*testReplica
	publisher *Publisher
	cancel    context.CancelFunc
	done      sync.WaitGroup
	refusal   atomic.Pointer[error]
	fenced    atomic.Bool // as of the last look at the bucket
}

func (n *testNode) Deletable() metadata.Offset { return n.w.saved.Load().Offset() }

func (n *testNode) Fenced() error {
	if n.fenced.Load() {
		return ownership.ErrFenced
	}
	return nil
}

func (n *testNode) Confirm(ctx context.Context) error {
	for _, err := range n.w.bucket.List(ctx, "cluster/backups/", "") {
		if err != nil {
			return err
		}
	}
	n.fenced.Store(*n.w.owner.Load() != "cluster")
	return n.Fenced()
}

func (n *testNode) SaveUpTo(context.Context, metadata.Offset) error { return nil }
func (n *testNode) SaveMetadata(context.Context) error              { return nil }

func (n *testNode) Barrier(context.Context) error {
	n.Learn()
	return nil
}

func (n *testNode) Set(refusal error) {
	if refusal == nil {
		n.refusal.Store(nil)
	} else {
		n.refusal.Store(&refusal)
	}
}

func (n *testNode) start() {
	endpoint := n.w.cuts.endpoint(n)
	defer n.w.cuts.connect(n.Broker, endpoint)
	n.publisher = New(Options{
		Peers: endpoint, Transactions: n, Groups: n, Refusal: n,
		Bucket: n.w.store, Metadata: n, Backups: n, Broker: n.Broker, Config: n.w.live, Clock: clock.System{},
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
		Partitions: func(yield func(Partition) bool) {
			for _, r := range n.replicas {
				if !yield(r) {
					return
				}
			}
		},
		Uploads: n,
	})
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	p := n.publisher
	n.done.Go(func() { p.Run(ctx) })
}

func (n *testNode) Upload(id kafka.TopicPartition) error {
	if n.w.queued.Load() {
		return n.replicas[id.Partition].Local.Roll()
	}
	end := kafka.Offset(n.replicas[id.Partition].high.Load())
	if tier := n.w.tier(int(id.Partition)); tier.End < end {
		n.w.setTier(int(id.Partition), tier.Start, end)
		n.Learn()
	}
	return nil
}

func (n *testNode) Pace(_ context.Context, bytes int64) error {
	time.Sleep(time.Duration(bytes * n.w.byteTime.Load()))
	return nil
}

func (n *testNode) BeginCut() func() {
	c := n.w.cuts
	committed, _ := c.counts()
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.released = max(c.released, committed)
	}
}

func (n *testNode) BeginWrites() func()                               { return func() {} }
func (n *testNode) AwaitsCutOff(kafka.TopicPartition) bool            { return false }
func (n *testNode) Obstacle(kafka.TopicID) error                      { return nil }
func (n *testNode) Publishes(bool)                                    {}
func (n *testNode) Published(map[kafka.TopicPartition]coverage.Packs) {}

func (n *testNode) stop() {
	n.w.cuts.connect(n.Broker, nil)
	n.cancel()
	n.done.Wait()
}

// testReplica is a replica of a partition.
type testReplica struct {
	*clustertest.Replica
	n       *testNode
	high    atomic.Int64
	damaged atomic.Bool
}

func (r *testReplica) Config() *config.Topic { return r.n.w.topic.Load() }

func (r *testReplica) AwaitsReplacement() bool { return false }

func (r *testReplica) Bounds(epoch kafka.LeaderEpoch) (replica.Snapshot, error) {
	if _, current, led := r.Leader(); !led || current != epoch {
		return replica.Snapshot{}, kafka.ErrNotLeaderOrFollower
	}
	start := r.Local.LogStart()
	s := replica.Snapshot{LogStart: start, LocalStart: start, HighWatermark: kafka.Offset(r.high.Load()), LogEnd: r.LogEnd(), LeaderEpoch: epoch}
	if tier := r.Image().TierOf(r.ID()); tier.End > 0 {
		s.LogStart = tier.Start
	}
	return s, nil
}

func (r *testReplica) LastStable(epoch kafka.LeaderEpoch) (kafka.Offset, error) {
	s, err := r.Bounds(epoch)
	return s.HighWatermark, err
}

func (n *testNode) Audit(context.Context, kafka.TopicPartition) {}

func (n *testNode) Losses(context.Context) map[string]string { return map[string]string{} }

func (n *testNode) CheckCopy(context.Context, kafka.TopicPartition, metadata.Tier) (string, error) {
	return "", nil
}

func (r *testReplica) Intact() error {
	if r.damaged.Load() {
		return kafka.ErrKafkaStorageError.With("the replica is damaged")
	}
	return nil
}
