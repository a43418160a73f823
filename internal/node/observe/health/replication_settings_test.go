package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/http/api"
)

// emptyCluster has the given voters, and no broker yet.
func emptyCluster(t *testing.T, voters ...kafka.BrokerID) *cluster {
	c := &cluster{t: t, Facts: Facts{Now: time.Unix(10, 0), Image: metadata.Empty(), Config: config.Default()}}
	c.Cluster = api.ClusterView{Node: 1, Controller: 1, Voters: voters}
	return c
}

func (c *cluster) register(ids ...int32) {
	for _, id := range ids {
		c.apply("ready", &pb.Record{Kind: &pb.Record_BrokerRegistered{BrokerRegistered: &pb.BrokerRegistered{
			Id: id, Incarnation: make([]byte, 16), Directory: make([]byte, 16),
		}}})
	}
}

func (c *cluster) create(name string, replicas ...int32) {
	p := &pb.Partition{Replicas: replicas, Isr: replicas, LeaderPlusOne: replicas[0] + 1}
	c.apply("created", &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{
		Name: name, Id: fmt.Appendf(nil, "%16s", name), Partitions: []*pb.Partition{p},
	}}})
}

func (c *cluster) set(resource metadata.ResourceType, name, key, value string) {
	c.apply("set", &pb.Record{Kind: &pb.Record_ConfigChanged{ConfigChanged: &pb.ConfigChanged{
		ResourceType: int32(resource), ResourceName: name, Set: []*pb.ConfigEntry{{Key: key, Value: value}},
	}}})
}

func (c *cluster) problemsOf(kind string) []api.HealthProblem {
	return lists.Filter(c.Check(c.Facts).Problems, func(p api.HealthProblem) bool { return p.Kind == kind })
}

// wantFactors checks the keys that the problems blame.
func (c *cluster) wantFactors(keys ...string) {
	c.t.Helper()
	got := lists.Map(c.problemsOf("replication_factor"), func(p api.HealthProblem) string {
		key, _, _ := strings.Cut(p.Why, ".replication.factor")
		return key
	})
	if !slices.Equal(got, keys) {
		c.t.Errorf("the problems name %q, want %q", got, keys)
	}
}

func TestFactorsAboveTheNumberOfNodes(t *testing.T) {
	c := emptyCluster(t, 1)
	c.Internal = config.InternalReplicas{Offsets: -1, Transactions: -1, Default: -1}
	c.wantFactors()
	c.register(1)
	c.wantFactors()
	c.Internal.Offsets, c.Internal.Transactions = 3, 2
	c.wantFactors("offsets.topic", "transaction.state.log")
	c.register(2)
	c.wantFactors("offsets.topic")
	c.Internal = config.InternalReplicas{Default: 3}
	c.wantFactors("default", "default", "default")
	c.create(kafka.OffsetsTopic, 1) // before the setting was changed
	c.wantFactors("default", "default")
	c.Reports = map[kafka.BrokerID]Report{1: {Factors: &config.InternalReplicas{Default: 2}}}
	c.wantFactors()
}

func TestFactorsWhileNodesStart(t *testing.T) {
	c := emptyCluster(t, 1, 2, 3)
	c.Internal.Offsets = 3
	c.wantFactors()
	c.register(1, 2)
	c.wantFactors()
	c.Now = c.Now.Add(time.Minute)
	c.wantFactors("offsets.topic")
	c.register(3)
	c.state("it restarts", &pb.BrokerFencing{Id: 3, Fenced: true})
	c.wantFactors()
}

func TestOneReplicaAfterGrowth(t *testing.T) {
	c := emptyCluster(t, 1)
	want := func(examples ...string) {
		t.Helper()
		var got []string
		for _, p := range c.problemsOf("partitions_with_one_replica") {
			got = append(got, p.Examples...)
		}
		if slices.Sort(got); !slices.Equal(got, examples) {
			t.Errorf("%q, want %q", got, examples)
		}
	}
	c.apply("raised", &pb.Record{Kind: &pb.Record_LevelRaised{LevelRaised: &pb.LevelRaised{Level: int32(compat.Newest)}}})
	c.register(1)
	c.create("early", 1)
	c.create("secret", 1)
	c.register(2)
	want()
	c.register(3)
	c.create("on-purpose", 1)
	want("early/0", "secret/0")
	c.register(1, 2, 3) // restarts are no growth
	c.register(3)
	c.Image, _ = metadata.DecodeSnapshot(c.Image.EncodeSnapshot())
	want("early/0", "secret/0")
	c.Visible = func(topic string) bool { return topic != "secret" }
	want("early/0")
	c.Internal.Default = 1
	want()
	c.Internal.Default = -1
	c.set(metadata.TopicResource, "early", metadata.MinInsyncReplicasKey, "1")
	want()
}

// The reason of its creation does not say why a partition lacks a replica.
func TestPartitionThatBeganUnderReplicated(t *testing.T) {
	c := emptyCluster(t, 1, 2, 3)
	c.register(1, 2, 3)
	c.apply("broker 3 is dead", &pb.Record{Kind: &pb.Record_BrokerFencing{BrokerFencing: &pb.BrokerFencing{Id: 3,
		Fenced: true}}})
	c.apply("auto-creation", &pb.Record{Kind: &pb.Record_TopicCreated{TopicCreated: &pb.TopicCreated{
		Name: "t", Id: make([]byte, 16), Partitions: []*pb.Partition{{Replicas: []int32{1, 2, 3},
			Isr: []int32{1, 2}, LeaderPlusOne: 2}},
	}}})
	if got := partitionProblems(c.Image, c.builder()); len(got) != 1 || got[0].Why != "broker 3 is dead" {
		t.Errorf("%+v", got)
	}
}

func TestForgottenThrottle(t *testing.T) {
	c := emptyCluster(t, 1, 2, 3)
	want := func(after time.Duration, reported bool) {
		t.Helper()
		c.Now = time.Unix(int64(c.Image.Offset()), 0).Add(after)
		if got := c.problemsOf("replication_throttled"); (len(got) > 0) != reported {
			t.Errorf("after %v: %+v", after, got)
		}
	}
	const rate = "follower.replication.throttled.rate"
	c.register(1, 2, 3)
	c.create("orders", 1, 2, 3)
	c.set(metadata.BrokerResource, "", rate, "1000")
	c.change("3 lags", "orders", 0, 1, 1, 2)
	want(time.Hour, false) // the topic lists no replica
	c.set(metadata.TopicResource, "orders", "follower.replication.throttled.replicas", "*")
	want(time.Second, false)
	want(time.Minute, true)
	c.state("3 is dead", &pb.BrokerFencing{Id: 3, Fenced: true})
	want(time.Hour, false)
	c.state("3 is back", &pb.BrokerFencing{Id: 3})
	want(time.Second, false)
	c.set(metadata.BrokerResource, "", rate, "500000000")
	want(5*time.Minute, false)
	want(time.Hour, true)
	c.change("3 has caught up", "orders", 0, 1, 1, 2, 3)
	want(time.Hour, false)
}
