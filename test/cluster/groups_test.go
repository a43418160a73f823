//go:build integration

package cluster

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/testkit"
)

var rounds = flag.Int("rounds", 1, "how many times members and coordinators of groups are killed or frozen")

// lifetime bounds the run time of a group's clients.
func lifetime() time.Duration { return time.Duration(5+5**rounds) * time.Minute }

// Clients of four libraries form one classic group with a common assignor. They join, are killed,
// or are frozen for longer than their session, and lose their coordinator. No record is skipped. In
// the coordinator's log each partition has one owner per generation, and only owners commit.
func TestGroupOfAllClients(t *testing.T) {
	t.Parallel()
	c := started(t, "group.min.session.timeout.ms=1000")
	g := newClientGroup(t, c, "all-clients", "classic")
	g.live("kafka-python", "java", "confluent", "franz-go")
	g.refuseStale()
	g.end()
}

// The same with Java and franz-go under KIP-848. In addition, members keep consuming without
// interruption while another one joins and leaves.
func TestConsumerGroupOfClients(t *testing.T) {
	t.Parallel()
	c := started(t, "group.consumer.min.session.timeout.ms=1000", fmt.Sprintf("group.consumer.session.timeout.ms=%d", sessionTime().Milliseconds()),
		"group.consumer.min.heartbeat.interval.ms=100", "group.consumer.heartbeat.interval.ms=500")
	g := newClientGroup(t, c, "new-protocol", "consumer")
	g.live("java", "franz-go", "java")
	g.refuseStale()
	g.outlast()
	g.comeAndGo("franz-go")
	g.comeAndGo("java")
	g.end()
}

// outlast gives all members a long session, so that none is removed because it had to wait for the
// processor.
func (g *clientGroup) outlast() {
	g.t.Helper()
	req, resource, session := kmsg.NewPtrIncrementalAlterConfigsRequest(), kmsg.NewIncrementalAlterConfigsRequestResource(), kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeGroupConfig, g.name
	session.Name, session.Value = "consumer.session.timeout.ms", kmsg.StringPtr("60000")
	resource.Configs = append(resource.Configs, session)
	req.Resources = append(req.Resources, resource)
	resp, err := req.RequestWith(testkit.Context(g.t, time.Minute), client(g.t, g.cluster.Bootstrap()))
	if err != nil || resp.Resources[0].ErrorCode != 0 {
		g.t.Fatalf("change the session timeout of %s: %+v, %v", g.name, resp, err)
	}
}

// comeAndGo lets a member join and leave, and checks that the others keep their partitions.
func (g *clientGroup) comeAndGo(kind string) {
	g.t.Helper()
	g.progress("the start")
	others := g.alive()
	before := make([]map[int32]*spell, len(others))
	for i, m := range others {
		before[i] = m.begin()
	}
	kept := func(what string, all bool) {
		g.t.Helper()
		var longest time.Duration
		for i, m := range others {
			m.mu.Lock()
			for p, s := range before[i] {
				switch {
				case m.owned[p] == s:
					longest = max(longest, s.pause)
				case m.owned[p] != nil:
					g.t.Errorf("%s: partition %d was revoked from %s and assigned again", what, p, m.name)
				case all:
					g.t.Errorf("%s: partition %d was revoked from %s", what, p, m.name)
				}
			}
			m.mu.Unlock()
			before[i] = m.begin()
		}
		g.t.Logf("%s: longest pause in a partition that a member kept: %v", what, longest.Round(time.Millisecond))
	}
	m := g.join(kind)
	if m == nil { // not installed, logged by join
		return
	}
	g.progress(m.name + " joined")
	kept(m.name+" joined", false)
	m.stop(g.t)
	g.progress(m.name + " left")
	kept(m.name+" left", true)
}

// live kills and freezes members and kills coordinators.
func (g *clientGroup) live(kinds ...string) {
	g.t.Helper()
	for _, kind := range kinds {
		g.join(kind)
	}
	g.progress("all joined")
	g.join("franz-go")
	g.progress("one more joined")
	for round := range *rounds * 2 {
		living := g.alive()
		g.t.Logf("kill %s", living[round%len(living)].name)
		dead := living[round%len(living)]
		dead.kill()
		g.progress("a member was killed")
		g.join(dead.kind)
		g.progress("another member joined")

		living = g.alive()
		stopped := living[(round+1)%len(living)]
		node := coordinator(g.t, g.cluster, g.name)
		g.t.Logf("freeze %s; also kill the coordinator, node %d: %v", stopped.name, node.ID, round%2 == 1)
		stopped.freeze(g.t, true)
		if round%2 == 1 {
			node.Kill()
		}
		g.progress("a member was frozen")
		stopped.freeze(g.t, false)
		if round%2 == 1 {
			node.Start()
		}
		g.progress("the member continued")

		node = coordinator(g.t, g.cluster, g.name)
		g.t.Logf("kill the coordinator, node %d", node.ID)
		node.Kill()
		g.progress("the coordinator was killed")
		node.Start()
		g.progress("the coordinator restarted")
	}
}

// progress waits until the group has consumed all records acknowledged so far and about half a
// second's more.
func (g *clientGroup) progress(after string) {
	g.t.Helper()
	began := time.Now()
	target := g.work.ends()
	for p := range target {
		target[p] += 10
	}
	g.cluster.Eventually("the group consumes after "+after, func(context.Context) error {
		at := make([]int64, groupPartitions)
		for _, m := range g.members {
			m.mu.Lock()
			for _, s := range m.spells {
				at[s.partition] = max(at[s.partition], s.next)
			}
			m.mu.Unlock()
		}
		for p := range at {
			if at[p] < target[p] {
				return fmt.Errorf("partition %d was consumed up to offset %d of %d; %s", p, at[p], target[p], g.owners())
			}
		}
		if why := g.unassigned(); why != "" {
			return fmt.Errorf("%s; %s", why, g.owners())
		}
		return g.work.failed()
	})
	g.check()
	g.t.Logf("%s: all partitions consumed after %v; %s", after, time.Since(began).Round(100*time.Millisecond), g.owners())
}

// check fails if a member reported a violation.
func (g *clientGroup) check() {
	g.t.Helper()
	for _, m := range g.members {
		m.mu.Lock()
		if len(m.broken) > 0 {
			g.t.Errorf("%s: %d violations, the first: %s", m.name, len(m.broken), m.broken[0])
		}
		if !m.killed {
			m.check(g.t)
		}
		m.mu.Unlock()
	}
	if g.t.Failed() {
		g.t.FailNow()
	}
}

// unassigned returns a partition without exactly one owner, or a member without partitions; "" for
// none.
func (g *clientGroup) unassigned() string {
	owners := map[int32]string{}
	for _, m := range g.alive() {
		has := m.has()
		if len(has) == 0 {
			return m.name + " owns nothing"
		}
		for _, p := range has {
			if owners[p] != "" {
				return fmt.Sprintf("partition %d has the owners %s and %s", p, owners[p], m.name)
			}
			owners[p] = m.name
		}
	}
	if len(owners) < groupPartitions {
		return fmt.Sprintf("%d of %d partitions have an owner", len(owners), groupPartitions)
	}
	return ""
}

func (g *clientGroup) owners() string {
	var all []string
	for _, m := range g.alive() {
		all = append(all, fmt.Sprintf("%s owns %v", m.name, m.has()))
	}
	return strings.Join(all, ", ")
}

// refuseStale sends commits of earlier generations and epochs and of former members. All must be
// refused.
func (g *clientGroup) refuseStale() {
	g.t.Helper()
	state := g.readLog().Groups[g.name]
	admin := client(g.t, g.cluster.Bootstrap())
	gone, stale := 0, 0
	try := func(member string, epoch, partition int32, want *kerr.Error) {
		g.t.Helper()
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Group, req.MemberID, req.Generation = g.name, member, epoch
		topic := kmsg.NewOffsetCommitRequestTopic()
		topic.Topic, topic.TopicID = g.topic, g.work.topicID(g.t)
		row := kmsg.NewOffsetCommitRequestTopicPartition() // back to offset 0
		row.Partition = partition
		topic.Partitions = append(topic.Partitions, row)
		req.Topics = append(req.Topics, topic)
		resp, err := req.RequestWith(testkit.Context(g.t, time.Minute), admin)
		if err != nil {
			g.t.Fatal(err)
		}
		if code := resp.Topics[0].Partitions[0].ErrorCode; code != want.Code {
			g.t.Errorf("commit of member %s in generation %d: got %v, want %v; %s", member, epoch, kerr.ErrorForCode(code), want, describe(state))
		}
		if want == kerr.UnknownMemberID {
			gone++
		} else {
			stale++
		}
	}
	for generation, members := range state.Given {
		for id := range members {
			if _, ok := state.Members[id]; !ok {
				try(id, generation, 0, kerr.UnknownMemberID)
			} else if generation < state.Generation {
				try(id, generation, 0, kerr.IllegalGeneration)
			}
		}
	}
	for id := range state.Clients { // KIP-848
		a := state.Owned[id]
		if a == nil {
			try(id, 1, 0, kerr.UnknownMemberID)
			continue
		}
		for p := range int32(groupPartitions) {
			if !slices.Contains(a.Partitions, p) {
				try(id, a.Epoch-1, p, kerr.StaleMemberEpoch)
			}
		}
	}
	if gone == 0 || stale == 0 {
		g.t.Errorf("%d former members and %d stale identities", gone, stale)
	}
	g.t.Logf("%d classic generations; %d stale commits and %d commits of former members were refused", len(state.Given), stale, gone)
}

// end stops the producers, waits until the group has consumed and committed everything, ends the
// members and checks the coordinator's log.
func (g *clientGroup) end() {
	g.t.Helper()
	ends := g.work.stop(g.t)
	admin := kadm.NewClient(client(g.t, g.cluster.Bootstrap()))
	g.cluster.Eventually("all records consumed and committed", func(ctx context.Context) error {
		seen := make([][]bool, groupPartitions)
		for p := range seen {
			seen[p] = make([]bool, ends[p])
		}
		for _, m := range g.members {
			m.mu.Lock()
			for _, s := range m.spells {
				for at := max(s.first, 0); at < s.next && at < ends[s.partition]; at++ {
					seen[s.partition][at] = true
				}
			}
			m.mu.Unlock()
		}
		for p := range seen {
			if at := slices.Index(seen[p], false); at >= 0 {
				return fmt.Errorf("no member received offset %d of partition %d; %s", at, p, g.owners())
			}
		}
		committed, err := admin.FetchOffsets(ctx, g.name)
		for p, end := range ends {
			if o, _ := committed.Lookup(g.work.topic, int32(p)); err == nil && o.At != end { // members commit periodically
				err = fmt.Errorf("committed offset %d of partition %d, end offset %d", o.At, p, end)
			}
		}
		return err
	})
	g.check()
	for _, m := range g.alive() {
		m.stop(g.t)
	}
	log := g.readLog()
	for p, end := range ends {
		if at := log.Groups[g.name].Offsets[int32(p)]; at != end {
			g.t.Errorf("final committed offset %d of partition %d, end offset %d", at, p, end)
		}
	}
	again := int64(0)
	for _, m := range g.members {
		for _, s := range m.spells {
			again += s.next - s.first
		}
		g.t.Logf("%s: %d assignments, %d commits, %d refused", m.name, len(m.spells), m.said("committed"), m.said("refused"))
	}
	for _, end := range ends {
		again -= end
	}
	g.t.Logf("%d records, %d of them more than once", sum(ends), again)
}

func sum(of []int64) (n int64) {
	for _, v := range of {
		n += v
	}
	return n
}

// steady produces records at intervals and stores what was acknowledged.
type steady struct {
	topic   string
	client  *kgo.Client
	stopped chan struct{}
	ended   sync.WaitGroup
	mu      sync.Mutex
	end     []int64 // end offset of acknowledged records
	err     error
}

func newSteady(t *testing.T, addrs []string, topic string, partitions int) *steady {
	t.Helper()
	s := &steady{topic: topic, stopped: make(chan struct{}), end: make([]int64, partitions), client: client(t, addrs, kgo.ProducerLinger(0))}
	ctx, pace := testkit.Context(t, lifetime()), testkit.Stretch(50*time.Millisecond) // as fast as consumers can follow
	s.ended.Go(func() {
		for n := 0; ; n++ {
			select {
			case <-s.stopped:
				_ = s.client.Flush(ctx)
				return
			case <-time.After(pace):
			}
			for p := range int32(partitions) {
				s.client.Produce(ctx, &kgo.Record{Topic: topic, Partition: p, Value: fmt.Append(nil, n)}, s.acked)
			}
		}
	})
	return s
}

func (s *steady) acked(r *kgo.Record, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.err == nil {
		s.err = fmt.Errorf("produce to %s/%d: %w", r.Topic, r.Partition, err)
	}
	if err == nil {
		s.end[r.Partition] = max(s.end[r.Partition], r.Offset+1)
	}
}

func (s *steady) ends() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.end)
}

func (s *steady) failed() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

func (s *steady) stop(t *testing.T) []int64 {
	t.Helper()
	close(s.stopped)
	s.ended.Wait()
	if err := s.failed(); err != nil {
		t.Fatal(err)
	}
	return s.ends()
}

func (s *steady) topicID(t *testing.T) [16]byte {
	t.Helper()
	req := kmsg.NewPtrMetadataRequest()
	row := kmsg.NewMetadataRequestTopic()
	row.Topic = &s.topic
	req.Topics = append(req.Topics, row)
	resp, err := req.RequestWith(testkit.Context(t, time.Minute), s.client)
	if err != nil || len(resp.Topics) != 1 {
		t.Fatalf("metadata of %s: %v", s.topic, err)
	}
	return resp.Topics[0].TopicID
}
