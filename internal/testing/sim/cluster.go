package sim

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/vfstest"
)

// cluster is a run: machines, network, clients and results.
type cluster struct {
	plan   *plan
	site   int // 1 for a second cluster
	net    *simnet.Network
	nodes  []*node
	trace  *trace
	bucket *buckettest.Mem // nil if the plan needs none
	// compacted are the compacted partitions. Replicas compact independently, so only the last
	// record of each key must be equal.
	compacted map[string]bool
	tiered    map[string]bool             // partitions whose old segments may exist only in the bucket
	trimmedID string                      // the partition of trimmedTopic
	replicas  map[string][]kafka.BrokerID // by partition, at the end
	facts     calmFacts

	background sync.WaitGroup // goroutines started by later
	over       atomic.Bool    // the run has ended
	behaviours sync.Map       // that have occurred
	clients    atomic.Int32   // number of the last client machine
	mu         struct {
		sync.Mutex
		failures []string
		slowest  time.Duration // the longest time to converge
	}
}

func newCluster(p *plan) *cluster {
	c := &cluster{plan: p, trace: newTrace(), compacted: map[string]bool{}, tiered: map[string]bool{}, replicas: map[string][]kafka.BrokerID{}}
	c.trace.alarm = func(line string) { c.fail("a log message shows a violation: %s", line) }
	c.net = simnet.New(simnet.Options{
		Seed: p.seed, DelayMin: p.delayMin, DelayMax: p.delayMax, SlowOneIn: p.slowOneIn, SlowMax: p.slowMax,
	})
	c.trace.nets = []*simnet.Network{c.net}
	if p.tiered || p.tables {
		c.bucket = buckettest.NewMem(clock.System{}, p.seed)
		c.bucket.SetFaults(buckettest.Faults{SlowDown: 0.1, Timeout: 0.05, TimeoutAfter: time.Second, Lost: 0.1, Half: 0.05, DelayMax: 50 * time.Millisecond})
	} else if p.zones() { // each fault keeps the records from the bucket for seconds
		c.bucket = buckettest.NewMem(clock.System{}, p.seed)
		c.bucket.SetFaults(buckettest.Faults{SlowDown: 0.01, Timeout: 0.01, TimeoutAfter: 5 * time.Second, Lost: 0.01, DelayMax: 100 * time.Millisecond})
	}
	c.addNodes()
	return c
}

// another returns one more cluster on the same network and bucket. clients is the number of client
// machines already in use.
func (c *cluster) another(p *plan, site, clients int) *cluster {
	other := &cluster{plan: p, site: site, net: c.net, trace: c.trace, bucket: c.bucket}
	other.clients.Store(int32(clients))
	other.addNodes()
	return other
}

// hurried are settings that make sessions expire, and logs be compacted and scrubbed, within a run.
var hurried = []string{
	"group.min.session.timeout.ms=1000",
	"group.consumer.min.session.timeout.ms=1000", "group.consumer.session.timeout.ms=3000",
	"group.consumer.min.heartbeat.interval.ms=100", "group.consumer.heartbeat.interval.ms=400",
	"log.cleaner.backoff.ms=200", "log.cleaner.min.cleanable.ratio=0.01",
	"log.cleaner.min.compaction.lag.ms=2000", "log.cleaner.max.compaction.lag.ms=3000",
	"log.cleaner.delete.retention.ms=5000", "log.scrub.interval.ms=1000",
}

func (c *cluster) addNodes() {
	p := c.plan
	var voters []string
	for id := 1; id <= p.nodes-p.joiners; id++ {
		voters = append(voters, fmt.Sprintf("%d@%s:%d", id, c.nodeHost(id), clusterPort))
	}
	for id := 1; id <= p.nodes; id++ {
		member := []string{"cluster.voters=" + strings.Join(voters, ",")}
		if id > len(voters) {
			member = []string{
				fmt.Sprintf("cluster.join=%s:%d", c.nodeIP(id-len(voters)), clusterPort),
				fmt.Sprintf("cluster.listen=%s:%d", c.nodeIP(id), clusterPort),
			}
		}
		if !p.unhurried {
			member = append(member, hurried...)
		}
		if p.walDirs && id%2 == 1 {
			member = append(member, "wal.dir=/wal")
		}
		if p.schemas {
			member = append(member, fmt.Sprintf("schemas=%s:%d", c.nodeIP(id), schemasPort))
		}
		if rack := p.rack(id); rack != "" {
			member = append(member, "broker.rack="+rack)
		}
		if p.zones() {
			member = append(member, p.zoneKeys()...)
		}
		if p.changes {
			member = append(member, "http.changes=on")
		}
		cfg, err := config.Load(config.Sources{Set: slices.Concat([]string{
			"data=" + dataDir, fmt.Sprintf("node.id=%d", id),
			fmt.Sprintf("kafka=%s:%d", c.nodeIP(id), kafkaPort), fmt.Sprintf("http=%s:%d", c.nodeIP(id), httpPort),
			"wal.file.bytes=1048576", "wal.max.bytes=8388608", "metadata.wal.file.bytes=1048576", "checkpoint.bytes=1048576",
			"offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=2", "disk.free.min.bytes=1048576",
		}, member, p.set)})
		if err != nil { // no fault can cause it
			panic(fmt.Sprintf("configuration of node %d: %v", id, err))
		}
		g := newGate()
		n := &node{cluster: c, id: id, ip: c.nodeIP(id), cfg: cfg, gate: g, clock: &nodeClock{gate: g, settable: p.wallClocks}, turn: make(chan struct{}, 1), disk: vfstest.NewMem(0)}
		n.absent.Store(id > len(voters))
		n.old.Store(p.upgrades)
		n.turn <- struct{}{}
		c.nodes = append(c.nodes, n)
	}
}

// clientsMax is the maximum number of clients of a run.
const clientsMax = 64

func (c *cluster) nodeIP(id int) string { return fmt.Sprintf("10.0.%d.%d", 10*c.site, id) }

func clientIP(id int) string { return fmt.Sprintf("10.0.1.%d", id) }

// fail records a violated invariant.
func (c *cluster) fail(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	c.trace.note("VIOLATION: %s", text)
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.failures) < 20 {
		c.mu.failures = append(c.mu.failures, text)
	}
}

func (c *cluster) failures() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.failures
}

// newest returns the newest image of all nodes, nil if no node serves.
func (c *cluster) newest() (newest *metadata.Image) {
	for _, n := range c.nodes {
		if image := n.image(); image != nil && (newest == nil || image.Offset() > newest.Offset()) {
			newest = image
		}
	}
	return newest
}

// within calls done, with pauses, until it returns true or the limit has passed.
func within(limit, pause time.Duration, done func() bool) bool {
	for began := time.Now(); !done(); time.Sleep(pause) {
		if time.Since(began) > limit {
			return false
		}
	}
	return true
}

// each calls do for all nodes at once.
func (c *cluster) each(do func(n *node)) {
	var all sync.WaitGroup
	for _, n := range c.nodes {
		all.Go(func() { do(n) })
	}
	all.Wait()
}

func (c *cluster) startNodes() { c.each((*node).start) }
func (c *cluster) killNodes()  { c.each(func(n *node) { n.crash(nil, false) }) }

// stopNodes stops all nodes for good, so that their disks can be compared.
func (c *cluster) stopNodes() {
	c.checkCalm()
	c.each(func(n *node) { n.stop(20 * time.Second) })
}

// healAll ends all faults and starts all nodes.
func (c *cluster) healAll() {
	c.trace.note("all faults end")
	c.net.HealAll()
	c.each(func(n *node) {
		n.gate.set(false)
		n.roomAgain()
		if inc := n.running(); inc != nil {
			inc.faults.Clear()
		}
		n.start()
	})
}

// end ends the run. After a failure, nodes may still be running.
func (c *cluster) end() {
	c.checkCalm()
	c.over.Store(true)
	c.killNodes()
	c.background.Wait()
}

// later runs f after d, unless the run has ended.
func (c *cluster) later(d time.Duration, f func()) {
	c.background.Go(func() {
		time.Sleep(d)
		if !c.over.Load() {
			f()
		}
	})
}

// clientMachine returns a machine for one client, and the client's name.
func (c *cluster) clientMachine() (*simnet.Process, string) {
	id := int(c.clients.Add(1))
	return c.net.Host(clientIP(id)).Boot(), fmt.Sprintf("client-%d", id)
}

// client creates a Kafka client on its own machine.
func (c *cluster) client(opts ...kgo.Opt) *kgo.Client {
	process, name := c.clientMachine()
	return c.clientOn(process, name, opts...)
}

// clientOn creates a Kafka client in a process.
func (c *cluster) clientOn(process *simnet.Process, name string, opts ...kgo.Opt) *kgo.Client {
	seeds := lists.Map(c.nodes, func(n *node) string { return fmt.Sprintf("%s:%d", n.ip, kafkaPort) })
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(seeds...), kgo.ClientID(name),
		dialer(process, time.Second),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.MetadataMaxAge(5 * time.Second),
		kgo.RetryBackoffFn(func(tries int) time.Duration { return min(time.Duration(tries)*50*time.Millisecond, time.Second) }),
		kgo.RequestTimeoutOverhead(3 * time.Second), kgo.RetryTimeout(10 * time.Second),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	}, opts...)...)
	if err != nil { // NewClient only validates the options, so no fault can cause it
		panic(fmt.Sprintf("options of %s: %v", name, err))
	}
	return client
}

// dialer makes a client connect from a process, with a timeout.
func dialer(process *simnet.Process, timeout time.Duration) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return process.Dial(ctx, network, address)
	})
}

// fromStart makes a client consume the partitions of a topic from offset 0.
func fromStart(topic string, partitions int) kgo.Opt {
	starts := map[int32]kgo.Offset{}
	for p := range int32(partitions) {
		starts[p] = kgo.NewOffset().At(0)
	}
	return kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts})
}

// traceMax bounds the trace in bytes; later lines are dropped.
const traceMax = 64 << 20

// trace contains the events of a run in order.
type trace struct {
	nets  []*simnet.Network
	mu    sync.Mutex
	began time.Time
	buf   bytes.Buffer
	alarm func(line string) // called with log lines that match alarms
}

const replicasDiffer = "replicas have different committed records"

// alarms are log messages that mean a violated invariant, with the file that logs each message.
var alarms = map[string]string{
	"rejected truncation of committed records": "../../cluster/replica/removal.go", // invariant 6
	replicasDiffer:  "../../cluster/replica/compare.go", // invariant 5
	contain.Message: "../../base/contain/contain.go",
}

func newTrace() *trace { return &trace{began: time.Now()} }

func (t *trace) line(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.buf.Len() < traceMax {
		fmt.Fprintf(&t.buf, "%12.6f %s\n", time.Since(t.began).Seconds(), text)
	}
}

func (t *trace) note(format string, args ...any) { t.line(fmt.Sprintf(format, args...)) }

// bytes returns the lines so far, and a digest of the traffic.
func (t *trace) bytes() []byte {
	var traffic uint64
	for _, n := range t.nets {
		traffic += n.Digest()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return fmt.Appendf(bytes.Clone(t.buf.Bytes()), "digest of the network's bytes: %016x\n", traffic)
}

// handler writes a node's log to the trace.
func (t *trace) handler(who string) slog.Handler {
	return slog.NewTextHandler(lineWriter{t, who}, &slog.HandlerOptions{
		Level: slog.LevelInfo,
		ReplaceAttr: func(groups []string, a slog.Attr) slog.Attr {
			if len(groups) == 0 && a.Key == slog.TimeKey {
				return slog.Attr{}
			}
			return a
		},
	})
}

type lineWriter struct {
	trace *trace
	who   string
}

func (w lineWriter) Write(b []byte) (int, error) {
	line := w.who + " " + string(bytes.TrimSpace(b))
	w.trace.line(line)
	for alarm := range alarms {
		if strings.Contains(line, alarm) {
			w.trace.alarm(line)
		}
	}
	return len(b), nil
}
