package tier

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/storage/store"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/peertest"
	"chronik/internal/testing/testkit"
)

// world is a cluster with one partition, for histories: real logs, managers and decisions of the
// controller, and a bucket that fails. It runs in a bubble of synctest, so the minutes and days of
// its clock cost nothing.
type world struct {
	*clustertest.Partition
	t          testing.TB
	rng        *rand.Rand
	bucket     *buckettest.Mem
	faults     buckettest.Faults
	controller *testController
	topic      atomic.Pointer[config.Topic]
	next       atomic.Pointer[config.Topic] // replaces topic while a pass opens the log
	live       *config.Live
	nodes      []*testNode
	id         kafka.TopicPartition
	backup     atomic.Pointer[metadata.Image] // the newest one of the metadata; nil: always the current ones
	traffic    atomic.Int64                   // bytes per second that producers write to each node, to any topic
	began      time.Time
	full       atomic.Bool // the disks
	promoted   atomic.Bool // another cluster has the directory in the bucket

	connected  bool                   // managers that start can call each other
	confirming atomic.Pointer[func()] // runs during the next call of Confirm
}

const nodes = 3

func newWorld(t testing.TB, seed uint64) *world { return newWorldOf(t, seed, 500, 850, 1200) }

// newWorldOf returns a world whose nodes take the sizes of their segments in turn.
func newWorldOf(t testing.TB, seed uint64, segmentBytes ...int64) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 1)), bucket: buckettest.NewMem(clock.System{}, seed), id: kafka.TopicPartition{Topic: kafka.TopicID{1}}}
	w.began = time.Now()
	c := config.Default()
	c.RemoteCopiers, c.RemoteTaskInterval = 2, 10*time.Second
	w.live = config.NewLive(c)
	topic := c.Topic
	topic.RemoteStorage, topic.RetentionMillis, topic.RetentionBytes, topic.RemoteDeleteOnDisable = true, -1, -1, true
	w.topic.Store(&topic)
	w.controller = &testController{rng: rand.New(rand.NewPCG(seed, 2)), Metadata: clustertest.NewMetadata(metadata.Empty())}
	tiered := map[string]string{metadata.RemoteStorageKey: "true"}
	w.controller.Apply(clustertest.Formed("cluster", 4),
		clustertest.Created("orders", w.id.Topic, tiered, clustertest.InSync(1, 0, 1, 2)...))
	w.Partition = clustertest.NewPartition(t, w.id, w.controller.Nodes(nodes), segmentBytes...)
	for _, r := range w.Replicas {
		n := &testNode{Replica: r, w: w, stable: kafka.NoOffset, clock: clock.System{}}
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

// Deletable returns the offset of the newest backup.
func (w *world) Deletable() metadata.Offset {
	if img := w.backup.Load(); img != nil {
		return img.Offset()
	}
	return math.MaxInt64
}

// SaveUpTo writes a backup, unless the current metadata always count as saved.
func (w *world) SaveUpTo(context.Context, metadata.Offset) error {
	if w.backup.Load() != nil {
		w.backup.Store(w.controller.Image())
	}
	return nil
}

func (w *world) SaveFlushed(ctx context.Context) error { return w.SaveUpTo(ctx, 0) }
func (w *world) Barred() error                         { return w.Fenced() }
func (w *world) DiskFull() bool                        { return w.full.Load() }

func (w *world) Confirm(context.Context) error {
	if meanwhile := w.confirming.Swap(nil); meanwhile != nil {
		(*meanwhile)()
	}
	return w.Fenced()
}

func (w *world) Held(_ kafka.TopicPartition, end kafka.Offset) kafka.Offset { return end }

func (w *world) Written() int64 {
	return int64(time.Since(w.began).Seconds() * float64(w.traffic.Load()))
}

var errPromoted = errors.New("another cluster was promoted")

func (w *world) Fenced() error {
	if w.promoted.Load() {
		return errPromoted
	}
	return nil
}

// leader returns the leader according to the controller.
func (w *world) leader() *testNode { return w.nodes[w.Leader().Broker] }

// register registers the brokers, so that the controller can place new topics.
func (w *world) register() {
	for _, n := range w.nodes {
		w.controller.Apply(clustertest.Registered(metadata.Broker{ID: n.Broker}))
	}
}

// tier returns the tier according to the controller.
func (w *world) tier() metadata.Tier {
	if t := w.controller.Image().Partition(w.id).Tier; t != nil {
		return *t
	}
	return metadata.Tier{}
}

// produce appends records to the leader, and replicates all but the last ones of them.
func (w *world) produce(n, uncommitted int) {
	for range n {
		w.Append(fmt.Append(nil, w.rng.Uint64()))
	}
	w.replicate(w.Leader().LogEnd() - kafka.Offset(uncommitted))
}

// replicate commits the leader's records up to an offset.
func (w *world) replicate(end kafka.Offset) {
	w.Commit(end)
	for _, n := range w.nodes {
		n.mu.Lock()
		n.stable = w.CommittedEnd()
		n.mu.Unlock()
	}
}

// elect makes a node the leader of a new epoch, also if it leads already, as after a restart. The
// others lose what was not committed.
func (w *world) elect(n *testNode) {
	w.Elect(n.Broker)
	if w.rng.IntN(2) == 0 { // otherwise the old leader does not know it yet
		w.refresh()
	} else {
		n.Learn()
	}
}

func (w *world) refresh() {
	for _, n := range w.nodes {
		n.Learn()
	}
}

// deleteLocally applies local retention: the leader deletes up to the end of the tier, the others
// follow it, as far as they know the tier.
func (w *world) deleteLocally() {
	leader := w.leader()
	leader.Learn()
	tier := w.tier()
	if tier.Empty() || !w.topic.Load().RemoteStorage {
		return
	}
	leader.setStart(min(tier.End, leader.LogEnd()))
	for _, n := range w.nodes {
		if t := n.Image().Partition(w.id).Tier; !t.Empty() {
			n.setStart(min(t.End, leader.Local.LogStart(), n.LogEnd()))
		}
	}
}

// testNode is a broker with its manager, and the replica of the partition.
type testNode struct {
	damaged atomic.Bool
	*clustertest.Replica
	w        *world
	manager  *Manager
	stop     func()
	endpoint atomic.Pointer[peertest.Endpoint]
	clock    clock.Clock  // of the manager
	full     atomic.Bool  // no segment can be closed
	scrubs   atomic.Int32 // after reads of damaged records

	mu     sync.Mutex
	stable kafka.Offset
}

func (n *testNode) start() {
	var peers peer.Endpoint
	if n.w.connected {
		e := &peertest.Endpoint{Send: func(ctx context.Context, to kafka.BrokerID, m peer.Method, body []byte) ([]byte, error) {
			return n.w.nodes[to].endpoint.Load().Receive(ctx, n.Broker, m, body)
		}}
		defer n.endpoint.Store(e)
		peers = e
	}
	n.manager = NewManager(ManagerOptions{Bucket: n.w.bucket, Metadata: n, Broker: n.Broker, Config: n.w.live, Clock: n.clock,
		Backups: n.w, Disk: n.w, Shares: n.w, Peers: peers,
		Logger: slog.New(slog.NewTextHandler(io.Discard, nil)), Partitions: func(yield func(Partition) bool) { yield(n) }})
	m := n.manager
	n.stop = testkit.Run(n.w.t, func(ctx context.Context) { m.Run(ctx, nil) }) // no topic is being restored
}

func (n *testNode) restart() {
	n.stop()
	n.start()
}

func (n *testNode) setStart(offset kafka.Offset) {
	if err := n.Local.SetLogStart(offset); err != nil {
		n.w.t.Fatal(err)
	}
	if _, err := n.Local.DropBelowLogStart(); err != nil {
		n.w.t.Fatal(err)
	}
}

func (n *testNode) Config() *config.Topic    { return n.w.topic.Load() }
func (n *testNode) LocalStart() kafka.Offset { return n.Local.LogStart() }
func (n *testNode) HighestStart() (start kafka.Offset) {
	for _, n := range n.w.nodes {
		start = max(start, n.Local.LogStart())
	}
	return start
}

func (n *testNode) Log() (store.Reader, error) {
	if c := n.w.next.Load(); c != nil {
		n.w.topic.Store(c)
	}
	return n.Local, nil
}

func (n *testNode) DeferCompaction(time.Duration)                      {}
func (n *testNode) CloseFor(uint64, time.Duration, []kafka.ProducerID) {}
func (n *testNode) AwaitsReplacement() bool                            { return false }
func (n *testNode) Appending() bool                                    { return false }
func (n *testNode) Closed() bool                                       { return false }

func (n *testNode) Seal() (kafka.Offset, error) {
	if n.full.Load() {
		return 0, syscall.ENOSPC
	}
	return n.LogEnd(), n.Local.Roll()
}

func (n *testNode) Mark(uploaded kafka.Offset) (kafka.Offset, error) {
	return n.LogEnd(), n.Local.Mark(uploaded)
}

func (n *testNode) Intact() error {
	if n.damaged.Load() {
		return kafka.ErrKafkaStorageError.With("damaged")
	}
	return nil
}

func (n *testNode) ScrubIfCorrupt(err error) {
	if errors.Is(err, kafka.ErrCorruptMessage) {
		n.scrubs.Add(1)
	}
}

func (n *testNode) Barrier(context.Context) error {
	n.Learn()
	return nil
}

func (n *testNode) LastStable(epoch kafka.LeaderEpoch) (kafka.Offset, error) {
	if _, current, led := n.Leader(); !led || current != epoch {
		return 0, kafka.ErrNotLeaderOrFollower
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stable, nil
}

func (n *testNode) ChangeTier(ctx context.Context, cmd metadata.ChangeTier) error {
	return n.change(ctx, cmd)
}

func (n *testNode) KeepTopic(ctx context.Context, cmd metadata.KeepTopic) error {
	return n.change(ctx, cmd)
}

func (n *testNode) ForgetTier(ctx context.Context, id kafka.TopicID) error {
	return n.change(ctx, decide.ForgetTier{ID: id})
}

// change runs a command. Its outcome may remain unknown: it was run and the answer was lost, it was
// not run, or it will be.
func (n *testNode) change(ctx context.Context, cmd any) error {
	c := n.w.controller
	select {
	case <-time.After(time.Duration(c.random(0, 300)) * time.Millisecond):
	case <-ctx.Done():
		return kafka.ErrRequestTimedOut
	}
	if c.fails() {
		switch c.random(0, 3) {
		case 0:
			_ = c.Execute(cmd)
		case 1:
			time.AfterFunc(time.Duration(c.random(0, 60))*time.Second, func() { _ = c.Execute(cmd) })
		}
		return kafka.ErrRequestTimedOut
	}
	err := c.Execute(cmd)
	n.Learn()
	return err
}

// testController is the metadata, and the chance that the outcome of a command remains unknown.
type testController struct {
	*clustertest.Metadata
	mu     sync.Mutex
	rng    *rand.Rand
	unsure float64 // the share of commands whose outcome remains unknown
}

func (c *testController) random(from, to int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return from + c.rng.IntN(to-from)
}

func (c *testController) fails() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rng.Float64() < c.unsure
}

func (c *testController) setUnsure(share float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unsure = share
}
