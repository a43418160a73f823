package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// RunSchemas registers and deletes schemas through all nodes: first at the worst moments, then
// under the faults of the seed's plan (invariant 33). It must be called in a bubble of
// testing/synctest.
func RunSchemas(seed uint64) Report {
	p := drawPlan(seed)
	p.schemas, p.joiners, p.upgrades, p.tables = true, 0, false, false
	for ; seed%2 == 0 && p.nodes < 5; p.nodes++ {
		p.syncTime = append(p.syncTime, time.Millisecond)
	}
	c, began := newCluster(p), time.Now()
	r := &registry{nemesis: &nemesis{cluster: c}, meanings: map[schemaID]string{}}
	r.startNodes()
	if c.converge("at the start") {
		if err := r.run(); err != nil {
			c.fail("invariant 33: %v", err)
		}
	}
	c.end()
	return Report{Seed: seed, Failures: c.failures(), Acked: r.acked, Took: time.Since(began), Trace: c.trace.bytes()}
}

func (r *registry) run() error {
	c := r.newClient(0)
	for _, step := range []func() error{c.begin, c.askLaggingNode, c.askFormerLeader, c.outliveTombstone, c.leaveStaleReplica} {
		if err := step(); err != nil || !r.converge("after a step") {
			return err
		}
	}
	var clients sync.WaitGroup
	var stop atomic.Bool
	for id := 1; id <= 4; id++ {
		client := r.newClient(id)
		clients.Go(func() {
			for !stop.Load() {
				client.work()
				time.Sleep(between(client.rng, 5*time.Millisecond, 200*time.Millisecond))
			}
		})
	}
	r.disturb(r.nemesis)
	if r.converge("after the faults") {
		time.Sleep(time.Second)
		r.powerAll(fault{}, c.rng)()
	}
	stop.Store(true)
	clients.Wait()
	if len(r.failures()) > 0 || !r.converge("after the loss of power") {
		return nil
	}
	if err := c.compareViews(); err != nil {
		return err
	}
	if err := c.forgetHighestID(); err != nil {
		return err
	}
	return c.compareViews()
}

// replicasOfSchemas returns the nodes with _schemas, its leader first.
func (r *registry) replicasOfSchemas() (nodes []*node) {
	p := r.newest().Topic(metadata.SchemasTopic).Partitions.At(0)
	for _, id := range p.Replicas {
		if nodes = append(nodes, r.nodes[id-1]); id == p.Leader {
			slices.Reverse(nodes)
		}
	}
	return nodes
}

// tombstoneLife is delete.retention.ms of _schemas: the lowest value that the manual allows.
const tombstoneLife = time.Minute

// begin creates _schemas, and gives the default context some IDs.
func (c *schemaClient) begin() error {
	for _, context := range []string{"", "", "", otherContext} {
		if _, err := c.register(c.anyNode(), context); err != nil {
			return err
		}
	}
	return c.configure("delete.retention.ms", fmt.Sprint(tombstoneLife.Milliseconds()))
}

func (c *schemaClient) configure(key, value string) error {
	client := c.client()
	defer client.Close()
	change := []kadm.AlterConfig{{Name: key, Value: &value}}
	results, err := kadm.NewClient(client).AlterTopicConfigs(context.Background(), change, metadata.SchemasTopic)
	if err != nil {
		return err
	}
	return results[0].Err
}

// askLaggingNode reads an ID at a node that has only the schema with that ID in another context.
func (c *schemaClient) askLaggingNode() error {
	nodes := c.replicasOfSchemas()
	leader, lagging := nodes[0], nodes[1]
	c.net.Slow(leader.ip, lagging.ip, 200*time.Millisecond)
	defer c.net.Slow(leader.ip, lagging.ip, 0)
	s, err := c.register(leader, otherContext)
	if err != nil {
		return err
	}
	return c.lookUp(lagging, s)
}

// askFormerLeader reads a new ID at a node whose disk is so slow that it has lost the leadership of
// _schemas. The node still has its lease, and cannot store the metadata that say so.
func (c *schemaClient) askFormerLeader() error {
	nodes := c.replicasOfSchemas()
	defer c.slowDisk(fault{node: nodes[0].id, amount: 6 * time.Second}, nil)()
	var s *subject
	var err error
	if !within(convergeLimit, 10*time.Millisecond, func() bool {
		s, err = c.register(nodes[1], "")
		return err == nil
	}) {
		return err
	}
	_ = c.lookUp(nodes[0], s) // the node may be unavailable, but must not deny the ID
	return nil
}

// outliveTombstone isolates a node until compaction has removed a deletion that it has not seen.
func (c *schemaClient) outliveTombstone() error {
	nodes := c.replicasOfSchemas()
	s, err := c.register(nodes[1], "")
	if err != nil {
		return err
	}
	heal := c.isolate(fault{node: nodes[1].id}, nil)
	time.Sleep(5 * time.Second) // until the others have fenced it
	err = c.purge(nodes[0], s)
	c.awaitCompaction(nodes[0], tombstoneLife+20*time.Second)
	if heal(); err != nil || !c.converge("after the isolation") {
		return err
	}
	return c.compareViews()
}

// awaitCompaction waits, and writes records without IDs: the end of a log is not compacted. It
// waits longer if a clock has jumped, because that node's records are too young for the others.
func (c *schemaClient) awaitCompaction(n *node, wait time.Duration) {
	for _, other := range c.nodes {
		wait += time.Duration(other.clock.ahead.Load())
	}
	for began := time.Now(); time.Since(began) < wait; time.Sleep(4 * time.Second) {
		_ = c.call(n, "PUT", "/config", `{"compatibility":"FULL"}`, new(any)) // the next one may succeed
	}
}

// leaveStaleReplica stops all replicas of _schemas but one that lacks the newest ID, which then
// leads only on request. That needs five voters.
func (c *schemaClient) leaveStaleReplica() error {
	if c.plan.nodes < 5 {
		return nil
	}
	if err := c.configure("unclean.leader.election.enable", "true"); !errors.Is(err, kerr.InvalidConfig) {
		return fmt.Errorf("turning unclean elections on: got %v, want INVALID_CONFIG", err)
	}
	nodes := c.replicasOfSchemas()
	stale := nodes[2]
	stale.crash(nil, false)
	newest, err := c.register(nodes[0], "")
	if err != nil {
		return err
	}
	time.Sleep(time.Second) // until the nodes without a replica have read it
	nodes[0].crash(nil, false)
	nodes[1].crash(nil, false)
	stale.start()
	defer c.startNodes()
	if !within(convergeLimit, time.Second, func() bool {
		return stale.image() != nil && !stale.image().Broker(kafka.BrokerID(stale.id)).Fenced
	}) {
		return fmt.Errorf("node %d does not return", stale.id)
	}
	if _, err := c.register(stale, ""); err == nil {
		return errors.New("a replica that lacks an ID has become the leader")
	}
	return c.electUnclean(stale, newest)
}

// electUnclean gives up a subject, and skips its ID as the manual says. The nodes that have read
// the subject must forget it.
func (c *schemaClient) electUnclean(stale *node, lost *subject) error {
	time.Sleep(20 * time.Second) // until the nodes have given up all registrations
	client := c.client()
	defer client.Close()
	partition := kadm.TopicsSet{metadata.SchemasTopic: {0: {}}}
	results, err := kadm.NewClient(client).ElectLeaders(context.Background(), kadm.ElectLiveReplica, partition)
	if err = cmp.Or(err, results[metadata.SchemasTopic][0].Err); err != nil {
		return fmt.Errorf("unclean election: %w", err)
	}
	lost.stages = []stage{absent}
	if c.startNodes(); !c.converge("after the unclean election") {
		return nil
	}
	if err := c.compareViews(); err != nil {
		return err
	}
	for _, request := range [][3]string{
		{"PUT", "/mode/skip", `{"mode":"IMPORT"}`},
		{"POST", "/subjects/skip/versions", `{"schema":"\"null\"","id":1000000}`},
	} {
		if err := c.call(stale, request[0], request[1], request[2], new(any)); err != nil {
			return err
		}
	}
	// After such a leap, the registry gives no ID until a bucket that may be failing has a copy.
	within(convergeLimit, time.Second, func() bool {
		_, err = c.register(c.anyNode(), "")
		return err == nil
	})
	return err
}

// forgetHighestID registers a schema after compaction and a restart have removed the previous one.
func (c *schemaClient) forgetHighestID() error {
	s, err := c.register(c.anyNode(), "")
	if err == nil {
		err = c.purge(c.anyNode(), s)
	}
	if err != nil {
		return err
	}
	c.awaitCompaction(c.anyNode(), 15*time.Second)
	for _, values := range c.readAll(metadata.SchemasTopic, 1, kgo.ReadUncommitted()) {
		if strings.Contains(strings.Join(values, ""), s.name+`\"`) {
			return errors.New("compaction has not removed a deleted schema")
		}
	}
	if c.powerAll(fault{}, c.rng)(); c.converge("after the last loss of power") {
		_, err = c.register(c.anyNode(), "")
	}
	return err
}

func (r *registry) newClient(id int) *schemaClient {
	process, _ := r.clientMachine()
	return &schemaClient{registry: r, process: process, rng: rand.New(rand.NewPCG(r.plan.seed, 0x736368+uint64(id)))}
}
