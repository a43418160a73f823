//go:build integration

package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

// A cluster of the released build is upgraded node by node under load, back (-rounds times), and
// again. All acknowledged records exist once and in order, whatever the topics' policy, and so do
// committed offsets. All nodes have the same metadata and the same data.
func TestRollingUpgradeAndBack(t *testing.T) {
	t.Parallel()
	roll(t, lastRelease, *rounds)
}

// The first node of this build raises a cluster of 0.17.0 that was never raised.
func TestRollingUpgradeAtLevelOfOlderRelease(t *testing.T) {
	t.Parallel()
	for _, e := range neverRaised {
		t.Run(e.String(), func(t *testing.T) { roll(t, e, 1) })
	}
}

// roll upgrades a cluster of the era, and goes back for a number of rounds.
func roll(t *testing.T, e era, rounds int) {
	released, today := node.Release(t, e.commit), node.Binary(t)
	c := node.NewCluster(t, 3, "log.cleaner.backoff.ms=100", "log.retention.check.interval.ms=200")
	explain(t, c)
	e.start(t, c)
	u := beginUpgrade(t, c)
	var bins []string
	for range rounds {
		bins = append(bins, today, released)
	}
	for i, bin := range append(bins, today) {
		for _, m := range c.Members {
			t.Logf("round %d: node %d runs %s", i+1, m.ID, bin)
			if i%2 == 1 {
				m.Kill()
			} else if err := m.Stop(); err != nil {
				t.Fatalf("stop node %d: %v", m.ID, err)
			}
			u.load.await(t, 20)
			m.Bin = bin
			m.Start()
			inSync(t, c, u.topics...)
			u.load.await(t, 20)
			if i == 0 && m.ID == 1 {
				wantLevel(t, m, e.upgradedLevel())
				u.createMixed(t, m)
			}
		}
		u.check(t, c)
	}
	u.raise(t, c, e)
	u.end(t, c)
}

// upgrade is the load on a cluster while its nodes are replaced.
type upgrade struct {
	topics []string
	load   *producer
	groups []*franzGroup // one classic, one with the consumer protocol
	table  *table
	tabled sync.WaitGroup
	stop   context.CancelFunc
	kept   int
}

func beginUpgrade(t *testing.T, c *node.Cluster) *upgrade {
	t.Helper()
	u := &upgrade{topics: []string{"work", "table", "kept"}, table: &table{last: map[string]*kgo.Record{}}, kept: 50}
	admin := kadm.NewClient(client(t, c.Bootstrap()))
	set := func(v string) *string { return &v }
	// Not a static key: the released build applies those to every topic if its first retention
	// check coincides with its start.
	brief := []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "log.retention.ms", Value: set("1000")}}
	if res, err := admin.AlterBrokerConfigs(testkit.Context(t, time.Minute), brief); err != nil || res[0].Err != nil {
		t.Fatal(err, res)
	}
	for topic, config := range map[string]map[string]*string{
		"work":  {"retention.ms": set("-1")},
		"brief": nil,
		// Old records, small segments and a default retention of a second: only the topics' own
		// configuration keeps these records.
		"kept": {"retention.ms": set("-1"), "segment.ms": set("100")},
		"table": {"cleanup.policy": set("compact"), "segment.bytes": set("1048576"), "min.cleanable.dirty.ratio": set("0.01"),
			"delete.retention.ms": set("500"), "max.compaction.lag.ms": set("1000")},
	} {
		partitions := int32(1)
		if topic == "work" {
			partitions = workPartitions
		}
		if res, err := admin.CreateTopic(testkit.Context(t, time.Minute), partitions, 3, config, topic); err != nil || res.Err != nil {
			t.Fatal(topic, err, res.Err)
		}
	}
	ctx := testkit.Context(t, time.Minute)
	writer := client(t, c.Bootstrap())
	for i := range u.kept {
		r := &kgo.Record{Topic: "kept", Value: fmt.Appendf(nil, "kept %d", i), Timestamp: time.Now().Add(-time.Hour)}
		if err := writer.ProduceSync(ctx, r).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if i%10 == 0 {
			time.Sleep(110 * time.Millisecond) // start another segment
		}
	}
	if err := writer.ProduceSync(ctx, &kgo.Record{Topic: "brief", Timestamp: time.Now().Add(-time.Hour)}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	c.Eventually("the default retention applies", func(ctx context.Context) error {
		listed, err := admin.ListStartOffsets(ctx, "brief")
		if start, _ := listed.Lookup("brief", 0); err != nil || start.Offset != 1 {
			return fmt.Errorf("log start %d: %v", start.Offset, err)
		}
		return nil
	})
	offsets := kadm.Offsets{}
	offsets.Add(kadm.Offset{Topic: "kept", Partition: 0, At: 7, LeaderEpoch: -1, Metadata: "seven"})
	if err := admin.CommitAllOffsets(ctx, "settled", offsets); err != nil {
		t.Fatal(err)
	}
	u.load = newProducer(t, c.Bootstrap(), "work", workPartitions)
	u.groups = []*franzGroup{consumeInGroup(t, c.Bootstrap(), "work", 2),
		consumeInGroup(t, c.Bootstrap(), "work", 2, kgo.ConsumerGroup("consumer"), kgo.Balancers(kgo.RangeBalancer()), kgo.ServerSideBalancer())}
	tabling, stop := context.WithCancel(t.Context())
	u.stop = stop
	keyed := client(t, c.Bootstrap(), kgo.UnknownTopicRetries(-1))
	u.tabled.Go(func() {
		u.table.produce(tabling, keyed, "table")
		if err := keyed.Flush(context.Background()); err != nil {
			u.table.err = errors.Join(u.table.err, err)
		}
	})
	u.load.await(t, 100)
	return u
}

// createMixed creates a topic through the only node of this build. Its keys must apply on all
// nodes.
func (u *upgrade) createMixed(t *testing.T, m *node.Member) {
	t.Helper()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "mixed", 1, 3
	for _, key := range [][2]string{{"file.delete.delay.ms", "1000"}, {"retention.ms", "-1"}, {"segment.jitter.ms", "5"}} {
		c := kmsg.NewCreateTopicsRequestTopicConfig()
		c.Name, c.Value = key[0], &key[1]
		topic.Configs = append(topic.Configs, c)
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	writer := client(t, []string{m.Kafka})
	resp, err := writer.Broker(m.ID).Request(testkit.Context(t, time.Minute), req)
	if err != nil {
		t.Fatal(err)
	}
	if r := resp.(*kmsg.CreateTopicsResponse).Topics[0]; r.ErrorCode != 0 {
		t.Fatalf("create a topic in a mixed cluster: %v %s", kerr.ErrorForCode(r.ErrorCode), *r.ErrorMessage)
	}
	want := map[string]string{"retention.ms": "-1", "file.delete.delay.ms": "1000", "segment.jitter.ms": "5"}
	if got := ask[api.TopicDetail](t, m, "topics/mixed").Config; !maps.Equal(got, want) {
		t.Errorf("stored configuration: %v", got)
	}
	for i := range u.kept {
		r := &kgo.Record{Topic: "mixed", Value: fmt.Appendf(nil, "kept %d", i), Timestamp: time.Now().Add(-time.Hour)}
		if err := writer.ProduceSync(testkit.Context(t, time.Minute), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	u.topics = append(u.topics, "mixed")
}

// raise raises the cluster level under load. The released build then refuses to start on data that
// it could misread, and the attempt causes no loss.
func (u *upgrade) raise(t *testing.T, c *node.Cluster, e era) {
	t.Helper()
	released := node.Release(t, e.commit)
	m := c.Member(3)
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	command := func(args ...string) (string, error) {
		return clusterCommand(t, c, append([]string{"upgrade"}, args...)...)
	}
	m.Bin = released
	m.Start()
	if out, err := command(); err == nil || !strings.Contains(out, "node 3") && !strings.Contains(out, "broker 3") {
		t.Errorf("level raised although node 3 runs the released build: %v\n%s", err, out)
	}
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	m.Bin = c.Member(1).Bin
	m.Start()
	inSync(t, c, u.topics...)
	possible, present := fmt.Sprint("can be raised to level ", compat.Newest), fmt.Sprint("level ", e.upgradedLevel())
	if out, err := command("--dry-run"); err != nil || !strings.Contains(out, possible) ||
		!strings.Contains(out, present) {
		t.Errorf("dry run: %v\n%s", err, out)
	}
	if out, err := command(); err != nil || !strings.Contains(out, fmt.Sprintf("the cluster is at level %d", compat.Newest)) {
		t.Fatalf("upgrade: %v\n%s", err, out)
	}
	u.load.await(t, 20)
	jitter := "6"
	altered, err := kadm.NewClient(client(t, c.Bootstrap())).AlterTopicConfigs(testkit.Context(t, time.Minute), []kadm.AlterConfig{{Op: kadm.SetConfig, Name: "segment.jitter.ms", Value: &jitter}}, "mixed")
	if err != nil || altered[0].Err != nil {
		t.Errorf("key of level 1 refused at level %d: %v, %v", compat.Newest, err, altered)
	}
	c.Eventually("node 3 at the new level", func(context.Context) error {
		if at := ask[api.ClusterView](t, m, "cluster").Level; at != compat.Newest {
			return fmt.Errorf("level %d", at)
		}
		return nil
	})
	m.Kill()
	m.Bin = released
	m.Launch()
	if code, err := m.Wait(testkit.Context(t, time.Minute)); err != nil || code == 0 {
		t.Errorf("released build: exit code %d, %v", code, err)
	}
	m.Bin = c.Member(1).Bin
	m.Start()
	inSync(t, c, u.topics...)
}

// clusterCommand runs `chronik cluster` with node 1's binary and address.
func clusterCommand(t *testing.T, c *node.Cluster, args ...string) (string, error) {
	t.Helper()
	args = append([]string{"cluster", "--bootstrap", c.Member(1).Kafka}, args...)
	out, err := exec.CommandContext(testkit.Context(t, time.Minute), c.Member(1).Bin, args...).CombinedOutput()
	return string(out), err
}

// A node of the released build that was down while the level was raised finds nothing on its disk
// that stops it. The other nodes refuse it and log the reason, and it does no harm. If it never
// returns it can be unregistered.
func TestReleasedNodeIsRefused(t *testing.T) {
	t.Parallel()
	released, today := node.Release(t, node.Last), node.Binary(t)
	c := node.NewCluster(t, 3, "log.level=info")
	explain(t, c)
	m := c.Member(3)
	m.Bin = released // so the cluster is formed at its level
	c.Start()
	create(t, c, 1, "t")
	writer := client(t, c.Bootstrap())
	produce(t, writer, "t", 1, 10)
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	m.Bin = today
	m.Start()
	inSync(t, c, "t")
	if err := m.Stop(); err != nil {
		t.Fatal(err)
	}
	if out, err := clusterCommand(t, c, "upgrade"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	m.Bin = released
	m.Launch()
	name := fmt.Sprintf(" to %d)", node.LastLevel)
	for _, who := range []*node.Member{m, c.Member(1)} {
		c.Eventually(fmt.Sprintf("node %d logs why node 3 is refused", who.ID), func(context.Context) error {
			if !strings.Contains(who.Log(), fmt.Sprintf("%s, which cannot be part of a cluster at level %d", name, compat.Newest)) {
				return errors.New("not logged")
			}
			return nil
		})
	}
	m.Kill()
	m.Bin = today
	m.Start()
	inSync(t, c, "t")
	consume(t, c.Bootstrap(), "t", 10)

	if out, err := clusterCommand(t, c, "unregister", "3"); err == nil || !strings.Contains(out, "stop it first") {
		t.Errorf("unregistered a live node: %v\n%s", err, out)
	}
	m.Kill()
	c.Eventually("node 3 unregistered", func(context.Context) error {
		out, err := clusterCommand(t, c, "unregister", "3")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	if brokers := ask[api.ClusterView](t, c.Member(2), "cluster").Brokers; len(brokers) != 2 {
		t.Errorf("%d brokers remain", len(brokers))
	}
}

// check reads the data that must not change.
func (u *upgrade) check(t *testing.T, c *node.Cluster) {
	t.Helper()
	for _, topic := range []string{"kept", "mixed"} {
		if kept := consume(t, c.Bootstrap(), topic, u.kept); string(kept[len(kept)-1].Value) != fmt.Sprintf("kept %d", u.kept-1) {
			t.Errorf("the last record of %s is %q", topic, kept[len(kept)-1].Value)
		}
	}
	fetched, err := kadm.NewClient(client(t, c.Bootstrap())).FetchOffsets(testkit.Context(t, time.Minute), "settled")
	if at, ok := fetched.Lookup("kept", 0); err != nil || !ok || at.At != 7 || at.Metadata != "seven" {
		t.Errorf("committed offset: %+v, %v, %v", at, ok, err)
	}
}

func (u *upgrade) end(t *testing.T, c *node.Cluster) {
	t.Helper()
	u.stop()
	u.tabled.Wait()
	if u.table.err != nil {
		t.Error(u.table.err)
	}
	u.load.stop(t)
	u.load.verify(t, c)
	for _, g := range u.groups {
		g.verify(t, c, u.load)
	}
	t.Logf("%d records acknowledged during the upgrades", u.load.count.Load())
	got := map[string]*kgo.Record{}
	for _, r := range consumeAll(t, c, "table") {
		got[string(r.Key)] = r
	}
	if have, want := values(got), values(u.table.last); !maps.Equal(have, want) {
		t.Errorf("compacted topic: read %v\nacknowledged %v", have, want)
	}
	inSync(t, c, u.topics...)
	imagesEqual(t, c)
	c.Start()
	inSync(t, c, u.topics...)
	stopAndCompare(t, c, map[string]int{"work": -1, "kept": u.kept})
}
