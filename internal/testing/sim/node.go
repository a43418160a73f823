package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replication"
	"chronik/internal/node/broker"
	"chronik/internal/remote/bucket"
	"chronik/internal/storage/store"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

const (
	kafkaPort, clusterPort = 9092, 9291
	httpPort               = 9644
	dataDir                = "/data"
	// closeLimit is how long a process may take to end after its disk and network are gone.
	closeLimit = time.Minute
)

// node is a machine: a disk, a host in the network, a clock, and the running process, if any.
type node struct {
	cluster *cluster
	id      int
	ip      string
	cfg     *config.Config
	bucket  bucket.Bucket // replaces the cluster's bucket; nil to keep it
	device  *device       // nil for a disk without a limit
	gate    *gate
	clock   *nodeClock
	absent  atomic.Bool // the node has not been added yet
	old     atomic.Bool // the node runs an older release
	// unresolved is a host that the node cannot connect to, as with an old address in DNS.
	unresolved atomic.Pointer[string]
	lookups    atomic.Pointer[lookupFault] // nil while DNS works

	turn      chan struct{}               // holds one token, which is needed to start or end processes; a mutex would stop fake time
	disk      *vfstest.Mem                // of the running process, or else of the next one; guarded by turn
	starts    int                         // guarded by turn
	exits     []error                     // of the processes that have failed; guarded by turn
	damagedAt int                         // the value of starts when files were last damaged; guarded by turn
	run       atomic.Pointer[incarnation] // nil if none runs
}

// incarnation is one process of a node.
type incarnation struct {
	node    *node
	number  int
	disk    *vfstest.Mem
	faults  *vfstest.Fault
	process *simnet.Process
	broker  *broker.Broker
	cancel  context.CancelFunc
	started chan struct{} // closed when Start has returned
	err     error         // of Start; valid after started
}

func (inc *incarnation) String() string {
	return fmt.Sprintf("%c%d.%d", "nrstuvwxyz"[inc.node.cluster.site], inc.node.id, inc.number)
}

func (n *node) lock() (unlock func()) {
	<-n.turn
	return func() { n.turn <- struct{}{} }
}

// start starts a process unless one is running.
func (n *node) start() {
	defer n.lock()()
	if n.running() != nil || n.absent.Load() || n.cluster.over.Load() {
		return
	}
	n.starts++
	inc := &incarnation{node: n, number: n.starts, disk: n.disk, started: make(chan struct{})}
	inc.process = n.cluster.net.Host(n.ip).Boot()
	slow := vfstest.NewFault(n.disk, clock.System{})
	slow.Add(vfstest.Rule{Op: vfstest.OpSync | vfstest.OpSyncDir, Delay: n.cluster.plan.syncTime[n.id-1]})
	inc.faults = vfstest.NewFault(slow, clock.System{})
	gated := vfstest.NewFault(inc.faults, clock.System{})
	gated.Add(vfstest.Rule{Hook: func(vfstest.Operation, string) { n.gate.wait() }})
	var disk vfs.FS = gated
	if n.device != nil {
		disk = deviceFS{gated, n.device}
	}
	s := sockets{n.gate, inc.process, &n.unresolved}
	deps := broker.Deps{
		FS: disk, Clock: n.clock, Version: "sim", Listen: s.listen, Dial: s.dial, Lookup: n.lookup,
		Logger: slog.New(n.cluster.trace.handler(inc.String())), Fatal: inc.fatal,
		AdjustStore:   func(o *store.Options) { n.cluster.plan.adjustStore(o, inc.number) },
		RelayMinBytes: 200, // the workloads are small
	}
	deps.Streams = replication.Limits{Lanes: 1 + (int(n.id)+inc.number)%3, LaneBytes: 20 << 10}
	if deps.Highest = n.cluster.plan.highest; n.old.Load() {
		deps.Highest = oldLevel
	}
	if n.cluster.plan.uptimes {
		deps.Uptime = func() time.Duration { return time.Since(n.cluster.trace.began) }
	}
	if n.bucket != nil {
		deps.Bucket = n.bucket
	} else if b := n.cluster.bucket; b != nil {
		deps.Bucket = b
	}
	inc.broker = broker.New(n.cfg, deps)
	ctx, cancel := context.WithCancel(context.Background())
	inc.cancel = cancel
	n.run.Store(inc)
	n.cluster.trace.note("%s starts", inc)
	go func() {
		defer close(inc.started)
		if inc.err = inc.broker.Start(ctx); inc.err != nil {
			n.cluster.trace.note("%s: start: %v", inc, inc.err)
			n.cluster.later(0, func() { inc.exit(inc.err) })
		} else {
			n.cluster.trace.note("%s serves", inc)
		}
	}()
}

// fatal is the node's handler of fatal errors: the process exits, and a supervisor restarts it.
func (inc *incarnation) fatal(err error) {
	inc.node.cluster.trace.note("%s: fatal: %v", inc, err)
	inc.node.cluster.later(0, func() { inc.exit(err) })
}

func (inc *incarnation) exit(err error) {
	n := inc.node
	unlock := n.lock()
	if n.running() == inc {
		n.exits = append(n.exits, err)
		n.crashLocked(nil, false)
		n.cluster.later(time.Second, n.start)
	}
	unlock()
}

func (n *node) running() *incarnation { return n.run.Load() }

// crash kills the process. With power the machine loses power, and rng selects the unsynced writes
// that are lost. It returns when all goroutines of the process have ended.
func (n *node) crash(rng *rand.Rand, power bool) {
	defer n.lock()()
	n.crashLocked(rng, power)
}

func (n *node) crashLocked(rng *rand.Rand, power bool) {
	inc := n.run.Swap(nil)
	if inc == nil {
		if power {
			n.cluster.trace.note("n%d loses power while it is down", n.id)
			n.disk = n.disk.PowerLoss(rng)
		}
		return
	}
	if power {
		n.cluster.trace.note("%s loses power", inc)
		n.disk = inc.disk.PowerLoss(rng)
		inc.process.PowerOff()
	} else {
		n.cluster.trace.note("%s is killed", inc)
		n.disk = inc.disk.Kill()
		inc.process.Kill()
	}
	inc.end(0)
}

// stop ends the process as SIGTERM does.
func (n *node) stop(limit time.Duration) {
	defer n.lock()()
	inc := n.running()
	if inc == nil {
		return
	}
	n.cluster.trace.note("%s receives SIGTERM", inc)
	inc.end(limit)
	n.run.Store(nil)
	n.disk = inc.disk.Kill()
	inc.process.Kill()
}

func (n *node) replaceDisk() {
	defer n.lock()()
	n.crashLocked(nil, false)
	n.disk = vfstest.NewMem(0)
}

// segmentsOn returns the segment files that are not empty.
func segmentsOn(disk *vfstest.Mem) (segments []string) {
	dirs, _ := disk.ReadDir(path.Join(dataDir, "partitions"))
	for _, dir := range dirs {
		names, _ := disk.ReadDir(path.Join(dataDir, "partitions", dir))
		for _, name := range names {
			file := path.Join(dataDir, "partitions", dir, name)
			if info, err := disk.Stat(file); err == nil && info.Size > 0 && strings.HasSuffix(name, ".log") {
				segments = append(segments, file)
			}
		}
	}
	return segments
}

// corrupt flips a bit in a random segment.
func (n *node) corrupt(rng *rand.Rand) {
	defer n.lock()()
	disk := n.disk
	segments := segmentsOn(disk)
	if len(segments) == 0 {
		return
	}
	file := segments[rng.IntN(len(segments))]
	info, _ := disk.Stat(file)
	at := rng.Int64N(info.Size)
	n.cluster.noteHarm("n%d: a bit of %s was flipped", n.id, file)
	n.cluster.trace.note("n%d: flipped a bit in byte %d of %d of %s: %v", n.id, at, info.Size, file, disk.Corrupt(file, at, 1<<rng.IntN(8)))
}

func (n *node) roomAgain() {
	defer n.lock()()
	n.disk.SetCapacity(0)
}

// end waits until the incarnation's goroutines have ended. Its disk and network may be gone
// already.
func (inc *incarnation) end(limit time.Duration) {
	n := inc.node
	n.gate.set(false)
	inc.faults.Clear()
	inc.cancel()
	stuck := time.AfterFunc(closeLimit, func() {
		n.cluster.fail("%s: goroutines still run %v after the process ended", inc, closeLimit)
	})
	<-inc.started
	if inc.err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		err := inc.broker.Close(ctx)
		cancel()
		if err != nil && limit > 0 {
			n.cluster.trace.note("%s: close: %v", inc, err)
		}
	}
	stuck.Stop()
	n.cluster.trace.note("%s has ended", inc)
}

// image returns the node's metadata image, nil while it does not serve.
func (n *node) image() *metadata.Image {
	inc := n.running()
	if inc == nil {
		return nil
	}
	select {
	case <-inc.started:
		if inc.err == nil {
			return inc.broker.Image()
		}
	default:
	}
	return nil
}

// nodeClock is a node's clock: fake time plus its jumps. Its timers wait while the node is paused.
type nodeClock struct {
	gate  *gate
	ahead atomic.Int64 // a time.Duration
	// If the clock is settable, its wall time is wrong by this time.Duration.
	settable bool
	wrongBy  atomic.Int64
}

var _ clock.Clock = (*nodeClock)(nil)

func (c *nodeClock) Now() time.Time {
	now := time.Now().Add(time.Duration(c.ahead.Load()))
	if c.settable {
		return testkit.WithWallError(now, time.Duration(c.wrongBy.Load()))
	}
	return now
}

// jump sets the clock forward, as after a suspended machine resumes.
func (c *nodeClock) jump(d time.Duration) { c.ahead.Add(int64(d)) }

func (c *nodeClock) AfterFunc(d time.Duration, f func()) clock.Timer {
	return c.timer(d, 0, nil, f)
}

func (c *nodeClock) NewTimer(d time.Duration) clock.Timer {
	return c.timer(d, 0, make(chan time.Time, 1), nil)
}

func (c *nodeClock) NewTicker(d time.Duration) clock.Ticker {
	return ticker{c.timer(d, d, make(chan time.Time, 1), nil)}
}

func (c *nodeClock) timer(d, again time.Duration, channel chan time.Time, f func()) *nodeTimer {
	t := &nodeTimer{clock: c, again: again, channel: channel, run: f}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.armLocked(d)
	return t
}

// nodeTimer is a timer or, if again is set, a ticker.
type nodeTimer struct {
	clock   *nodeClock
	again   time.Duration
	channel chan time.Time
	run     func()

	mu struct {
		sync.Mutex
		timer  *time.Timer
		round  int // incremented by Stop and Reset, so that an expiry that waits at the gate has no effect
		active bool
	}
}

func (t *nodeTimer) armLocked(d time.Duration) {
	t.mu.round++
	round := t.mu.round
	t.mu.active = true
	t.mu.timer = time.AfterFunc(d, func() { t.fire(round) })
}

func (t *nodeTimer) fire(round int) {
	t.clock.gate.wait()
	now := t.clock.Now()
	t.mu.Lock()
	if round != t.mu.round {
		t.mu.Unlock()
		return
	}
	t.mu.active = false
	select {
	case t.channel <- now:
	default:
	}
	if t.again > 0 {
		t.armLocked(t.again)
	}
	t.mu.Unlock()
	if t.run != nil {
		t.run()
	}
}

func (t *nodeTimer) C() <-chan time.Time { return t.channel }

func (t *nodeTimer) Stop() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.stopLocked()
}

func (t *nodeTimer) stopLocked() bool {
	was := t.mu.active
	t.mu.active = false
	t.mu.round++
	t.mu.timer.Stop()
	select {
	case <-t.channel:
	default:
	}
	return was
}

func (t *nodeTimer) Reset(d time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	was := t.stopLocked()
	t.armLocked(d)
	return was
}

type ticker struct{ *nodeTimer }

func (t ticker) Stop() { t.nodeTimer.Stop() }

// gate blocks a paused node: its disk, network and timers wait there. Code between two waits still
// runs, as in a process that is about to be stopped.
type gate struct {
	mu     sync.Mutex
	opened sync.Cond
	closed bool
}

func newGate() *gate {
	g := &gate{}
	g.opened.L = &g.mu
	return g
}

func (g *gate) set(closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = closed
	g.opened.Broadcast()
}

func (g *gate) wait() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.closed {
		g.opened.Wait()
	}
}

// sockets is a node's network. Calls wait while the node is paused.
type sockets struct {
	gate       *gate
	process    *simnet.Process
	unresolved *atomic.Pointer[string]
}

func (s sockets) listen(network, address string) (net.Listener, error) {
	l, err := s.process.Listen(network, address)
	if err != nil {
		return nil, err
	}
	return gatedListener{l, s.gate}, nil
}

func (s sockets) dial(ctx context.Context, network, address string) (net.Conn, error) {
	s.gate.wait()
	if host := s.unresolved.Load(); host != nil && strings.HasPrefix(address, *host+":") {
		return nil, &net.DNSError{Err: "no such host", Name: *host, IsNotFound: true}
	}
	c, err := s.process.Dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return gatedConn{c, s.gate}, nil
}

type gatedListener struct {
	net.Listener
	gate *gate
}

func (l gatedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	l.gate.wait()
	if err != nil {
		return nil, err
	}
	return gatedConn{c, l.gate}, nil
}

type gatedConn struct {
	net.Conn
	gate *gate
}

func (c gatedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.gate.wait()
	return n, err
}

func (c gatedConn) Write(b []byte) (int, error) {
	c.gate.wait()
	return c.Conn.Write(b)
}

// adjustStore varies the ways of the store by process. Every other one leaves the logs that it
// recovers closed. Every third writes whatever it can past the page cache, in two seconds of three.
func (p *plan) adjustStore(o *store.Options, process int) {
	o.RecoverySyncs = -(process % 2)
	turn := uint64(o.NodeID) + uint64(process)
	if p.evenDisks {
		turn = p.seed
	}
	if turn%3 == 0 {
		o.WriteBackBytes = 4 << 10
		o.SparesCache = func() bool { return time.Now().Unix()%3 > 0 }
	}
}
