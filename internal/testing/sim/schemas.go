package sim

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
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
	"chronik/internal/testing/sim/simnet"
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
	c := newCluster(p)
	r := &registry{nemesis: &nemesis{cluster: c}, meanings: map[schemaID]string{}}
	r.startNodes()
	if c.converge("at the start") {
		if err := r.run(); err != nil {
			c.fail("invariant 33: %v", err)
		}
	}
	c.end()
	return Report{Acked: r.acked}.of(c)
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

// awaitCompaction waits for compaction of _schemas. Meanwhile it writes records that use no schema
// ID, because the end of a log is never compacted. It waits longer if a node's clock has jumped
// ahead, since that node's records look newer to the others.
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

// electUnclean runs an unclean election that loses a subject. Nodes that have read the subject must
// forget it, and no other schema may get its ID.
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
	c.noteHarm("an unclean election has lost a schema")
	if c.startNodes(); !c.converge("after the unclean election") {
		return nil
	}
	if err := c.compareViews(); err != nil {
		return err
	}
	// After its jump in IDs, the registry assigns none until it has saved a copy in the bucket,
	// which may be failing.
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

const (
	schemasPort  = 8081
	otherContext = ":.other:"
)

// registry records what clients have done to, and read from, the schema registry during a run.
type registry struct {
	*nemesis
	history  sync.Mutex
	subjects []*subject
	meanings map[schemaID]string // the text that an ID has had in any response
	acked    int                 // changes
}

type schemaID struct {
	context string
	id      int
}

// stage is a part of a subject's life.
type stage string

const (
	absent  stage = "absent"
	present stage = "present"
	hidden  stage = "deleted softly"
)

// subject has one schema, which no other subject has. Only its client changes it, and not after a
// request with an unknown outcome, which may take effect at any later time.
type subject struct {
	context, name string
	id            int     // 0 unless its registration was acknowledged
	stages        []stage // in which it may be
}

func (s *subject) text() string { return fmt.Sprintf(`{"type":"fixed","name":%q,"size":1}`, s.name) }

// see records that a response returned this schema text for this ID.
func (r *registry) see(id schemaID, text string) {
	r.history.Lock()
	defer r.history.Unlock()
	if old, ok := r.meanings[id]; ok && old != text {
		r.fail("invariant 33: the ID %s%d has two meanings: %s and %s", id.context, id.id, old, text)
	}
	r.meanings[id] = text
}

// schemaClient uses the REST API without retries.
type schemaClient struct {
	*registry
	process *simnet.Process
	rng     *rand.Rand
	own     []*subject // those that are known to be present or hidden
}

func (c *schemaClient) anyNode() *node { return c.nodes[c.rng.IntN(len(c.nodes))] }

// work makes one change, and reads an ID.
func (c *schemaClient) work() {
	if len(c.own) == 0 || c.rng.IntN(2) == 0 {
		if s, err := c.register(c.anyNode(), []string{"", "", otherContext}[c.rng.IntN(3)]); err == nil {
			c.own = append(c.own, s)
		}
	} else if s := c.recent(); c.delete(c.anyNode(), s) != nil || s.stages[0] == absent {
		c.own = slices.DeleteFunc(c.own, func(o *subject) bool { return o == s })
	}
	if len(c.own) > 0 {
		_ = c.lookUp(c.anyNode(), c.recent()) // reports a wrong response itself
	}
}

func (c *schemaClient) recent() *subject { return c.own[max(0, len(c.own)-1-c.rng.IntN(3))] }

func (c *schemaClient) register(n *node, context string) (*subject, error) {
	c.history.Lock()
	s := &subject{context: context, name: fmt.Sprint("s", len(c.subjects)), stages: []stage{absent}}
	c.subjects = append(c.subjects, s)
	c.history.Unlock()
	var got struct{ ID int }
	err := c.change(s, present, func() error {
		return c.call(n, "POST", "/subjects/"+context+s.name+"/versions", fmt.Sprintf(`{"schema":%q}`, s.text()), &got)
	})
	if s.id = got.ID; err == nil {
		c.see(schemaID{context, s.id}, s.text())
	}
	return s, err
}

// delete deletes a subject or its version: softly, or if that has happened, permanently.
func (c *schemaClient) delete(n *node, s *subject) error {
	path, next := "/subjects/"+s.context+s.name+[]string{"", "/versions/1"}[c.rng.IntN(2)], hidden
	if s.stages[0] == hidden {
		path, next = path+"?permanent=true", absent
	}
	return c.change(s, next, func() error { return c.call(n, "DELETE", path, "", new(any)) })
}

func (c *schemaClient) purge(n *node, s *subject) error {
	if err := c.delete(n, s); err != nil {
		return err
	}
	return c.delete(n, s)
}

func (c *schemaClient) change(s *subject, next stage, request func() error) error {
	s.stages = append(s.stages, next)
	if err := request(); err != nil {
		return err
	}
	s.stages = []stage{next}
	c.history.Lock()
	defer c.history.Unlock()
	c.acked++
	return nil
}

// lookUp fetches a schema by ID without naming its context, like a deserializer.
func (c *schemaClient) lookUp(n *node, s *subject) error {
	var got struct{ Schema string }
	err := c.call(n, "GET", fmt.Sprintf("/schemas/ids/%d?subject=%s", s.id, s.name), "", &got)
	if err == nil {
		c.see(schemaID{s.context, s.id}, got.Schema)
	}
	return err
}

// compareViews checks that all nodes have the same schemas, and that these fit the history.
func (c *schemaClient) compareViews() error {
	type version struct {
		Subject, Schema string
		ID              int
		Deleted         bool
	}
	var first []version
	for _, n := range c.nodes {
		// Wait until the node is in sync: before it reconnects to the leader, it may return
		// outdated schemas.
		within(convergeLimit, 100*time.Millisecond, func() bool { return n.image() != nil && n.running().broker.InSync() == nil })
		var got []version
		var err error
		if !within(convergeLimit, time.Second, func() bool {
			err = c.call(n, "GET", "/schemas?deleted=true&subjectPrefix=:*:", "", &got)
			return err == nil
		}) {
			return fmt.Errorf("node %d does not list its schemas: %w", n.id, err)
		}
		if n.id == 1 {
			first = got
		} else if !slices.Equal(got, first) {
			return fmt.Errorf("nodes 1 and %d have different schemas, %d and %d", n.id, len(first), len(got))
		}
	}
	found := map[string]version{}
	for _, v := range first {
		found[v.Subject] = v
	}
	for _, s := range c.subjects {
		v, exists := found[s.context+s.name]
		is := absent
		if exists {
			is = map[bool]stage{false: present, true: hidden}[v.Deleted]
			c.see(schemaID{s.context, v.ID}, v.Schema)
		}
		if !slices.Contains(s.stages, is) || exists && (v.Schema != s.text() || s.id != 0 && v.ID != s.id) {
			return fmt.Errorf("subject %s is %s (%+v), want one of %q with the ID %d", s.name, is, v, s.stages, s.id)
		}
	}
	return nil
}

// call sends a request on a new connection. All requests are valid, so a refusal is a violation;
// after any other error the outcome is unknown.
func (c *schemaClient) call(n *node, method, path, body string, result any) error {
	status, text, err := exchangeHTTP(c.process, fmt.Sprintf("%s:%d", n.ip, schemasPort), method, path, body, 5*time.Second,
		http.Header{"Confluent-Accept-Unknown-Properties": {"true"}})
	c.trace.note("n%d: %s %s: %d %.200s %v", n.id, method, path, status, text, err)
	switch {
	case err != nil:
		return err
	case status == http.StatusOK:
		return json.Unmarshal(text, result)
	case status < http.StatusInternalServerError:
		c.fail("invariant 33: node %d refuses %s %s: %s", n.id, method, path, text)
	}
	return errors.New(string(text))
}
