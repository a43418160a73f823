package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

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

// Run runs a seed. It must be called in a bubble of testing/synctest.
func Run(seed uint64) Report {
	p := drawPlan(seed)
	c := newCluster(p)
	for _, f := range p.faults {
		c.trace.note("plan: %s", f)
	}
	began := time.Now()
	w := newWorkload(c)
	m := &nemesis{cluster: c}
	c.phases(w, m)
	c.end()
	return Report{
		Seed: seed, Failures: c.failures(), Acked: int(w.acked.Load()), Took: time.Since(began), Slowest: c.mu.slowest,
		Plan: m.digest(), Trace: c.trace.bytes(),
	}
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
	if !w.startTransactions() || !w.startLoose() || !w.startTrimmed() {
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
	w.checkTables()
	time.Sleep(time.Second) // for the deletion of replicas that moved away
	if len(c.failures()) > 0 || !c.converge("at the end") {
		return
	}
	if c.plan.publishes {
		time.Sleep(5 * time.Second)
	}
	last := c.nodes[0].running()
	c.notePartitions(last.broker.Image(), c.nodes[0].cfg)
	m.each(func(n *node) { n.stop(20 * time.Second) })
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

// createTopic creates a topic with three replicas. After an error it fails the run and returns
// false.
func (c *cluster) createTopic(name string, partitions int, configs map[string]*string) (id kadm.TopicID, ok bool) {
	client := c.client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	resp, err := kadm.NewClient(client).CreateTopic(ctx, int32(partitions), 3, configs, name)
	if err != nil {
		c.fail("create topic %s: %v", name, err)
	}
	return resp.ID, err == nil
}

func (w *workload) producerClient(more ...kgo.Opt) *kgo.Client {
	return w.client(append(more, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.UnknownTopicRetries(100))...)
}

func produceOne(ctx context.Context, client *kgo.Client, p partition, value string) (int64, error) {
	r, err := client.ProduceSync(ctx, &kgo.Record{Topic: p.topic, Partition: p.number, Value: []byte(value)}).First()
	if err != nil {
		return 0, fmt.Errorf("produce: %w", err)
	}
	return r.Offset, nil
}
