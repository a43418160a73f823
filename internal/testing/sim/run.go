package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/buckettest"
)

// Report is the result of a run.
type Report struct {
	Seed     uint64
	Failures []string      // violated invariants
	Acked    int           // records
	Kills    int           // killed nodes; Run does not count them
	Took     time.Duration // of fake time
	Slowest  time.Duration // convergence after faults healed
	Measured string        // other results, if the scenario has any
	Plan     uint64        // covers the plan and the injected faults; only Run sets it
	Trace    []byte        // ends with a digest of all bytes on the network
}

// of fills in the fields of r that all scenarios share. If a run has several clusters, they use the
// first one's trace.
func (r Report) of(clusters ...*cluster) Report {
	first := clusters[0]
	r.Seed, r.Took, r.Trace = first.plan.seed, time.Since(first.trace.began), first.trace.bytes()
	for _, c := range clusters {
		r.Failures = append(r.Failures, c.failures()...)
	}
	return r
}

// Run runs a seed. It must be called in a bubble of testing/synctest.
func Run(seed uint64) Report {
	p := drawPlan(seed)
	p.walDirs = seed%4 >= 2 && !p.upgrades
	c := newCluster(p)
	for _, f := range p.faults {
		c.trace.note("plan: %s", f)
	}
	w := newWorkload(c)
	m := &nemesis{cluster: c}
	c.phases(w, m)
	c.end()
	return Report{Acked: int(w.acked.Load()), Slowest: c.mu.slowest, Plan: m.digest()}.of(c)
}

// powerLosses is the number of power losses of all nodes at the end of a run. Each loss interrupts
// different work.
const powerLosses = 5

// phases runs the safety phase, the end of all faults, the power losses and the final checks.
func (c *cluster) phases(w *workload, m *nemesis) {
	m.startNodes()
	if !c.converge("at the start") || !c.createMainTopic() || !w.createCompacted() {
		w.cancel()
		return
	}
	images := newImageWatch(c)
	done := make(chan struct{})
	c.background.Go(func() { images.watch(done) })
	defer close(done)
	w.start()
	if !w.startTransactions() || !w.startLoose() || !w.startTrimmed() || !w.startPipelined() {
		w.cancel()
		return
	}
	g := w.startGroups()
	c.disturb(m)
	close(w.calm)
	c.converge("after the faults")
	time.Sleep(time.Second)
	if c.plan.corrupts { // wait for the scrub to find and repair the damage
		time.Sleep(15 * time.Second)
		c.converge("after the scrub")
	}
	rng := rand.New(rand.NewPCG(c.plan.seed, 77))
	for range powerLosses {
		time.Sleep(between(rng, 100*time.Millisecond, 700*time.Millisecond))
		c.trace.note("all nodes lose power under load")
		m.powerAll(fault{}, rng)()
		if !c.converge("after the loss of power") {
			break
		}
	}
	w.stop(time.Minute)
	g.settle()
	g.check()
	if len(c.failures()) > 0 {
		return
	}
	w.checkLog()
	if b := c.bucket; b != nil {
		c.trace.note("the bucket was called: %d create, %d read, %d delete", b.Calls("create"), b.Calls("read"), b.Calls("delete"))
		if b.Calls("create") == 0 || b.Calls("read") == 0 {
			c.fail("nothing was written to the bucket, or read from it")
		}
	}
	images.checkStalls(w.history)
	w.checkMetadata()
	w.checkCompacted()
	w.checkTransactions()
	w.checkLoose()
	w.checkTrimmed()
	w.checkPipelined()
	w.checkTables()
	// Replicas that moved away are deleted meanwhile. The members' sessions expire too, which must
	// not write to the offsets topic while its replicas stop one after the other.
	time.Sleep(memberSession + time.Second)
	if len(c.failures()) > 0 || !c.converge("at the end") {
		return
	}
	if c.plan.publishes {
		time.Sleep(5 * time.Second)
	}
	last := c.nodes[0].running()
	c.notePartitions(last.broker.Image(), c.nodes[0].cfg)
	c.stopNodes()
	c.notePartitions(last.broker.Image(), c.nodes[0].cfg) // replicas may have been added meanwhile
	c.checkDisks()
	c.checkFolds()
	c.checkPacks(last.broker.Image())
}

// disturb runs the faults and the operator's changes, and ends the faults.
func (c *cluster) disturb(m *nemesis) {
	operated := c.operate()
	m.run()
	m.healAll()
	operated()
	if c.bucket != nil {
		c.bucket.SetFaults(buckettest.Faults{})
	}
}

func (c *cluster) createMainTopic() bool {
	_, ok := c.createTopic(topic, c.plan.partitions, c.plan.remote(c.plan.tiered))
	return ok
}

// remote returns the configuration of a topic whose records go to the bucket: segments of half a
// second, if it is tiered, and a table.
func (p *plan) remote(tiered bool) map[string]*string {
	config := map[string]*string{}
	if tiered {
		config["remote.storage.enable"], config["local.retention.ms"] = new("true"), new("2000")
	}
	if tiered && p.followed { // idle segments, too
		config["segment.ms"] = new("1000")
	}
	if p.tables {
		config["chronik.table"], config["chronik.table.interval.ms"], config["chronik.table.value"] = new("iceberg"), new("1000"), new("bytes")
	}
	return config
}

// createTopic creates a topic with up to three replicas. After an error it fails the run and
// returns false.
func (c *cluster) createTopic(name string, partitions int, configs map[string]*string) (id kadm.TopicID, ok bool) {
	client := c.client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	resp, err := kadm.NewClient(client).CreateTopic(ctx, int32(partitions), int16(min(3, c.plan.nodes)), configs, name)
	if err != nil {
		c.fail("create topic %s: %v", name, err)
	}
	return resp.ID, err == nil
}

func (w *workload) producerClient(more ...kgo.Opt) *kgo.Client {
	client := w.client(append(more, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.UnknownTopicRetries(100))...)
	if w.abandoned.Err() == nil { // the checks that follow need clients of their own
		context.AfterFunc(w.abandoned, client.Close)
	}
	return client
}

func produceOne(ctx context.Context, client *kgo.Client, p partition, value string) (int64, error) {
	r, err := client.ProduceSync(ctx, &kgo.Record{Topic: p.topic, Partition: p.number, Value: []byte(value)}).First()
	if err != nil {
		return 0, fmt.Errorf("produce: %w", err)
	}
	return r.Offset, nil
}

// plan contains everything that a seed determines before the run.
type plan struct {
	seed     uint64
	nodes    int
	joiners  int             // the last nodes are added with cluster.join during the faults
	upgrades bool            // the nodes begin with an older release
	highest  compat.Level    // the highest level of nodes that do not run the older release; 0 for the newest
	set      []string        // configuration of every node
	racks    []string        // by node; nil unless the scenario chooses them
	syncTime []time.Duration // duration of an fsync by node

	delayMin, delayMax time.Duration // of a message
	slowOneIn          uint64
	slowMax            time.Duration

	partitions int
	producers  int
	groups     []groupKind
	duration   time.Duration // of the safety phase
	faults     []fault
	corrupts   bool // one of the faults flips a bit
	trims      bool // a client deletes records up to the middle of batches, and moves their partition
	tiered     bool // old segments of the main topic go to a bucket, which fails now and then
	publishes  bool // new records go to the bucket, too
	tables     bool // the topics of producers and of transactions are also tables in the bucket
	schemas    bool // all nodes serve the schema registry
	changes    bool // all nodes accept changes over HTTP
	unhurried  bool // the nodes have the product's default timings
	named      bool // the voters know each other by host names
	walDirs    bool // the nodes with odd IDs have a wal.dir
	direct     bool // replication uses the network, whatever the seed
	wallClocks bool // the nodes' wall clocks can be set
	uptimes    bool // the nodes know their uptime, so a restart does not hide a clock step
	evenDisks  bool // all stores write in the same way, and so reserve the same space
	followed   bool // another cluster follows: transactions write to a tiered topic, too
}

// fault is an injected fault.
type fault struct {
	at, lasts time.Duration
	kind      faultKind
	node      int // the affected node, from 1
	other     int // the second node, if any
	amount    time.Duration
}

func (f fault) String() string {
	return fmt.Sprintf("%v +%v %s n%d n%d %v", f.at, f.lasts, f.kind, f.node, f.other, f.amount)
}

// drawPlan returns the plan of a seed.
func drawPlan(seed uint64) *plan {
	rng := rand.New(rand.NewPCG(seed, 0x706c616e))
	p := &plan{seed: seed, nodes: 3, duration: 20 * time.Second, partitions: 1 + rng.IntN(4), producers: 2 + rng.IntN(2)}
	if rng.IntN(3) == 0 {
		p.nodes = 5
	}
	if seed%6 == 5 {
		p.nodes, p.joiners, p.upgrades = 5, 2, true
	}
	for range p.nodes {
		p.syncTime = append(p.syncTime, []time.Duration{100 * time.Microsecond, 2 * time.Millisecond, 10 * time.Millisecond}[rng.IntN(3)])
	}
	p.delayMin, p.delayMax = 20*time.Microsecond, 300*time.Microsecond
	if rng.IntN(3) == 0 {
		p.delayMin, p.delayMax = time.Millisecond, 5*time.Millisecond
	}
	if rng.IntN(4) == 0 {
		p.slowOneIn, p.slowMax = 200, 300*time.Millisecond
	}
	if rng.IntN(4) == 0 { // followers leave the in-sync set sooner
		p.set = append(p.set, "replica.lag.time.max.ms=2000")
	}
	if seed%2 == 0 || p.joiners > 0 { // replicas also move automatically
		p.set = append(p.set, "rebalance.delay.ms=1000", "rebalance.lost.ms=3000")
	}
	lost := false // a disk, or a part of one, was lost; tolerated once per run
	for at := between(rng, 0, 2*time.Second); at < p.duration; at += between(rng, 300*time.Millisecond, 5*time.Second) {
		f := fault{at: at, kind: drawKind(rng), node: 1 + rng.IntN(p.nodes), lasts: between(rng, 0, 6*time.Second)}
		f.other = 1 + (f.node+rng.IntN(p.nodes-1))%p.nodes
		f.amount = between(rng, 20*time.Millisecond, 2*time.Second)
		if f.kind == faultJump || f.kind == faultStall {
			f.amount = between(rng, time.Second, 30*time.Second)
		}
		if f.kind == faultWipe || f.kind == faultCorrupt {
			if lost {
				f.kind = faultKill
			}
			lost = true
		}
		if f.kind == faultCorrupt {
			p.corrupts = true
			p.set = append(p.set, "log.scrub.interval.ms=2000")
		}
		p.faults = append(p.faults, f)
	}
	if seed%3 == 1 {
		p.tiered = true
		p.set = append(p.set, "bucket=file:///bucket", "log.retention.check.interval.ms=500", "remote.log.manager.task.interval.ms=2000")
	}
	p.tables, p.trims = seed%6 == 4, seed%2 == 1
	if seed%6 == 1 {
		p.publishes = true
		p.set = append(p.set, "region.publish.interval.ms=1000")
	}
	p.addRackFault()
	p.groups = []groupKind{classicGroup, consumerGroup, migratingGroup}
	return p
}

func between(rng *rand.Rand, low, high time.Duration) time.Duration {
	return low + time.Duration(rng.Int64N(int64(high-low)))
}

// drawKind draws a fault by weight.
func drawKind(rng *rand.Rand) faultKind {
	total := 0
	for _, k := range faultKinds {
		total += k.weight
	}
	pick := rng.IntN(total)
	for i, k := range faultKinds {
		if pick -= k.weight; pick < 0 {
			return faultKind(i)
		}
	}
	panic("sim: weights do not add up")
}

// oldLevel is the highest level of the release from which runs upgrade.
const oldLevel = compat.Floor

// operate adds nodes and upgrades the cluster during the faults, as the plan says. The caller calls
// wait after the faults have ended.
func (c *cluster) operate() (wait func()) {
	var operators sync.WaitGroup
	rng := rand.New(rand.NewPCG(c.plan.seed, 0x6f7073))
	for _, n := range c.nodes[len(c.nodes)-c.plan.joiners:] {
		at := between(rng, 0, c.plan.duration/2)
		operators.Go(func() {
			time.Sleep(at)
			c.trace.note("operator: n%d joins", n.id)
			n.absent.Store(false)
			n.start()
		})
	}
	if c.plan.upgrades {
		operators.Go(func() { c.upgrade(rng) })
	}
	if c.plan.zones() {
		operators.Go(c.switchWay)
	}
	return operators.Wait
}

// upgrade restarts one node after the other with this release. It tries to raise the level after
// each restart, which must not succeed too early: a node that then joins or returns with the older
// release is refused until its turn.
func (c *cluster) upgrade(rng *rand.Rand) {
	client := c.client()
	defer client.Close()
	if image := c.nodes[0].image(); image != nil && image.Level() != oldLevel {
		c.fail("the cluster of an older release has level %d", image.Level())
	}
	for _, i := range rng.Perm(len(c.nodes)) {
		time.Sleep(between(rng, 0, c.plan.duration/time.Duration(len(c.nodes))))
		n := c.nodes[i]
		c.trace.note("operator: n%d is upgraded", n.id)
		if n.old.Store(false); n.running() != nil {
			n.stop(10 * time.Second)
			n.start()
		}
		_ = c.raiseLevel(client) // imageWatch checks the result
	}
	if !within(c.plan.duration+convergeLimit, 300*time.Millisecond, func() bool { return c.raiseLevel(client) == nil }) {
		c.fail("the level does not rise although all nodes are upgraded")
	}
}

func (c *cluster) raiseLevel(client *kgo.Client) error {
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{{Feature: kafkaapi.LevelFeature, MaxVersionLevel: int16(compat.Newest), UpgradeType: 1}}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	c.trace.note("operator: raise the level: %v", err)
	return err
}
