package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/record"
)

// outage is the cost of the failure of one of three nodes, on fake time without other load.
type outage struct {
	// cluster is the longest time from the failure to an acknowledgement with acks=all, over all
	// partitions and all live nodes as source of metadata.
	cluster time.Duration
	// misled is the last time, from the failure, at which a live node returned the failed node as a
	// leader.
	misled time.Duration
	// clients is the longest time for a record of a franz-go producer: cluster plus the client's
	// timeouts.
	clients time.Duration
}

// failovers are the measured faults with the limits of their cost.
var failovers = []struct {
	kind faultKind
	// cluster bounds outage.cluster. An ended process is fenced at once. A silent process keeps its
	// lease of 2 s. If the node was also the controller, an election comes first: up to 2 s, and
	// 150 ms more if the votes are split. Up to 1.1 s of the lease may remain, the controller
	// notices its end within a tick of 100 ms, and clients ask every 20 ms.
	cluster time.Duration
	// misled bounds outage.misled: the time in which a live node notices the failure.
	misled time.Duration
	// clients bounds outage.clients: cluster or the request timeout of 2 s, whichever is longer,
	// plus up to six connection attempts of 250 ms each. 0 means not checked: a paused machine
	// still accepts connections, so each attempt takes a request timeout.
	clients time.Duration
}{
	{faultKill, 250 * time.Millisecond, 50 * time.Millisecond, time.Second},
	{faultTerminate, 250 * time.Millisecond, 50 * time.Millisecond, time.Second},
	{faultPower, 3400 * time.Millisecond, time.Second, 5 * time.Second},
	{faultPause, 3400 * time.Millisecond, time.Second, 0},
	{faultIsolate, 3400 * time.Millisecond, time.Second, 5 * time.Second},
	{faultIsolateAll, 3400 * time.Millisecond, time.Second, 5 * time.Second},
}

// producersEach is the number of producers per partition. Each producer requests metadata from the
// nodes in its own order, which franz-go derives from the time at which the client is created.
const producersEach = 8

// RunFailover makes a node fail and return while producers send single records to each of six
// partitions, and bounds the cost. Time is fake, so only the protocol's waits count. Any 18 seeds
// in a row have each fault on each node. It must be called in a bubble of testing/synctest.
func RunFailover(seed uint64) Report {
	p := &plan{seed: seed, nodes: 3, partitions: 6, syncTime: slices.Repeat([]time.Duration{200 * time.Microsecond}, 3),
		delayMin: 50 * time.Microsecond, delayMax: 200 * time.Microsecond}
	limits, id := failovers[seed/3%uint64(len(failovers))], 1+int(seed%3)
	if limits.cluster += p.bucketTime(); limits.clients > 0 {
		limits.clients += p.bucketTime()
	}
	if limits.kind == faultTerminate {
		limits.misled += p.bucketTime()
	}
	var out outage
	c := newCluster(p)
	m := &nemesis{cluster: c}
	m.startNodes()
	if c.converge("at the start") && c.createMainTopic() && c.converge("with its topic") {
		m.measure(fault{kind: limits.kind, node: id, lasts: 8 * time.Second}, &out)
	}
	c.end()
	what := fmt.Sprintf("%s of node %d", limits.kind, id)
	if out.cluster > limits.cluster {
		c.fail("%s: records accepted after %v, limit %v", what, out.cluster, limits.cluster)
	}
	if out.misled > limits.misled {
		c.fail("%s: returned as leader after %v, limit %v", what, out.misled, limits.misled)
	}
	if limits.clients > 0 && out.clients > limits.clients {
		c.fail("%s: producer waited %v, limit %v", what, out.clients, limits.clients)
	}
	measured := fmt.Sprintf("%s: cluster %v, misled %v, clients %v", what,
		out.cluster.Round(time.Millisecond), out.misled.Round(time.Millisecond), out.clients.Round(time.Millisecond))
	return Report{Measured: measured}.of(c)
}

func (m *nemesis) measure(f fault, out *outage) {
	ctx, stop := context.WithCancel(context.Background())
	var producers, askers sync.WaitGroup
	var mu sync.Mutex
	for i := range m.plan.partitions * producersEach {
		producers.Go(func() {
			time.Sleep(time.Duration(i) * time.Microsecond)
			took := m.produceOn(ctx, partition{topic, int32(i % m.plan.partitions)})
			mu.Lock()
			out.clients = max(out.clients, took)
			mu.Unlock()
		})
	}
	time.Sleep(2 * time.Second)
	m.trace.note("nemesis: %s n%d for %v", f.kind, f.node, f.lasts)
	failed := time.Now()
	for _, n := range m.nodes {
		for p := range int32(m.plan.partitions) {
			if n.id == f.node {
				continue
			}
			process, name := m.clientMachine()
			askers.Go(func() {
				a := newCaller(m.cluster, process, name)
				misled := a.produceVia(n.id, f.node, p)
				mu.Lock()
				out.cluster = max(out.cluster, time.Since(failed))
				if !misled.IsZero() {
					out.misled = max(out.misled, misled.Sub(failed))
				}
				mu.Unlock()
			})
		}
	}
	m.inject(f, rand.New(rand.NewPCG(m.plan.seed, 1)))
	askers.Wait()
	m.converge("after the fault")
	time.Sleep(3 * time.Second)
	stop()
	producers.Wait()
}

// produceVia requests a partition's leader from one node and sends the leader a record, until a
// record is acknowledged. It returns when the node last returned the failed node as leader; zero
// for never.
func (c *caller) produceVia(node, failed int, p int32) (misled time.Time) {
	defer c.close()
	for !c.over.Load() {
		leader, id, err := c.leaderOf(node, p)
		if leader == failed {
			misled = time.Now()
		} else if err == nil {
			b := record.NewBuilder()
			b.Add(time.Now().UnixMilli(), nil, []byte("asked"))
			if _, err = c.produce(leader, id, p, b.Build(), 5*time.Second); err == nil {
				return misled
			}
		}
		c.trace.note("partition %d, by node %d: leader %d, %v", p, node, leader, err)
		time.Sleep(20 * time.Millisecond)
	}
	return misled
}

// produceOn sends single records until ctx ends and returns the longest time that a record took.
func (m *nemesis) produceOn(ctx context.Context, p partition) (worst time.Duration) {
	process, name := m.clientMachine()
	client := m.clientOn(process, name, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProduceRequestTimeout(500*time.Millisecond), kgo.RequestTimeoutOverhead(1500*time.Millisecond),
		dialer(process, 250*time.Millisecond))
	defer client.Close()
	for i := 0; ctx.Err() == nil; i++ {
		began := time.Now()
		if _, err := produceOne(context.Background(), client, p, fmt.Sprint(i)); err != nil {
			m.fail("record %d of %s: %v", i, p, err)
		}
		if took := time.Since(began); took > worst {
			worst = took
			if took > 100*time.Millisecond {
				m.trace.note("record %d of %s took %v", i, p, took)
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	return worst
}
