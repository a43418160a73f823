package transit

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/pace"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replication"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
)

const (
	// requestMax is the time after which an upload or a download counts as failed.
	requestMax = 2 * time.Second
	// bothMax limits an upload and its download together, and with that the producers' pause.
	bothMax = 2500 * time.Millisecond
	// After a failure the network is used for pauseMin, and twice as long after each further one.
	pauseMin, pauseMax = 2 * time.Second, time.Minute
)

var (
	errNoBucket = errors.New("the node has no bucket: set its key bucket")
	errStopping = errors.New("the node is stopping")
	errClosed   = errors.New("the connection was closed")
)

// Options configure a [Relay].
type Options struct {
	NodeID kafka.BrokerID
	Image  func() *metadata.Image
	Bucket bucket.Bucket // nil if the node has none; all frames then take the network
	// Sweep makes Run look for objects that an earlier process has left.
	Sweep bool
	// MinBytes is the size of the smallest parcel that takes the bucket; 128 KiB if it is 0. An
	// upload needs twice as much for all followers together, or it costs more than their traffic.
	MinBytes int
	Memory   memory.Limit
	Clock    clock.Clock
	Logger   *slog.Logger
}

// Relay implements [replication.Relay] with a bucket.
type Relay struct {
	o       Options
	process string          // random, so that no key is used twice
	ctx     context.Context // ends when Run does
	stop    context.CancelFunc
	stats   counters
	dirty   chan struct{} // tells Run that there are objects to delete

	mu struct {
		sync.Mutex
		open      *object // takes new batches; may be nil
		closing   *object // takes only frames whose batches it already has; may be nil
		uploading int64   // bytes of the objects after open whose parcels are not ready
		lastSize  int     // of the last object, as the capacity of the next one
		number    uint64  // of the last object

		uploads     trouble
		probing     bool
		stopping    error // set by Bypass
		undeletable error // why the bucket refuses deletions
		logged      error // the last reason for the network that was logged
		fallback    Fallback
		downloads   map[kafka.BrokerID]*trouble // by leader

		written []string // keys that are not deleted yet
		sweep   bool     // the bucket may have objects that no process will delete
	}
	room *sync.Cond // senders wait here for the limits on memory
}

var _ replication.Relay = (*Relay)(nil)

// trouble counts consecutive failures.
type trouble struct {
	err      error // the last one; nil if the bucket can be used
	failures int
	until    time.Time // when to try again
}

func (t *trouble) add(now time.Time, err error) {
	t.err, t.until = err, now.Add(pace.Backoff(pauseMin, pauseMax, t.failures))
	t.failures++
}

// New returns a relay. It deletes objects only while Run runs.
func New(o Options) *Relay {
	o.MinBytes = cmp.Or(o.MinBytes, 128<<10)
	r := &Relay{o: o, process: rand.Text()[:12], dirty: make(chan struct{}, 1)}
	r.ctx, r.stop = context.WithCancel(context.Background())
	r.room = sync.NewCond(&r.mu.Mutex)
	r.mu.downloads = map[kafka.BrokerID]*trouble{}
	return r
}

// Carries implements [replication.Relay]. Internal topics stay on the network, because every
// commit of an offset and every step of a transaction waits for them.
func (r *Relay) Carries(id kafka.TopicID, follower kafka.BrokerID) bool {
	img := r.o.Image()
	topic, from, to := img.TopicByID(id), img.Broker(r.o.NodeID), img.Broker(follower)
	if topic == nil || topic.Internal || from == nil || to == nil {
		return false
	}
	return from.Rack != "" && to.Rack != "" && from.Rack != to.Rack
}

// TooSlow implements [replication.Relay].
func (r *Relay) TooSlow(waited time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.uploads.err == nil {
		r.mu.uploads.add(r.o.Clock.Now(), fmt.Errorf("the bucket or a follower is slower than the producers: records have waited for %v", waited))
	}
}

// Bypass sends the frames that wait for an upload, and all later ones, over the network. A node
// calls it before it hands over its partitions.
func (r *Relay) Bypass() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.stopping = errStopping; r.mu.open != nil {
		r.closeLocked()
	}
}

// prefix begins the keys of all nodes of the cluster.
func (r *Relay) prefix() string { return format.TransitPrefix(r.o.Image().ClusterID()) }

// within runs a request with a time limit. It does not wait for a request that ignores its context,
// such as a write to a file system that hangs.
func (r *Relay) within(ctx context.Context, d time.Duration, request func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- request(ctx) }()
	limit := r.o.Clock.NewTimer(d)
	defer limit.Stop()
	select {
	case err := <-result:
		return err
	case <-limit.C():
		return fmt.Errorf("the bucket did not answer within %v", d)
	case <-ctx.Done():
		return ctx.Err()
	}
}
