package broker_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

func wantOK(t *testing.T, what string, code int16) {
	t.Helper()
	if err := kerr.ErrorForCode(code); err != nil {
		t.Errorf("%s: %v", what, err)
	}
}

func metadataOf(topic string, create bool) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	one := kmsg.NewMetadataRequestTopic()
	one.Topic = &topic
	req.Topics = append(req.Topics, one)
	req.AllowAutoTopicCreation = create
	return req
}

// A topic created at one node can be used at once at any other, without retriable errors.
func TestClusterTopicIsVisibleEverywhere(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		client := c.Client()
		var slowest time.Duration
		for i := range 30 {
			a, topic := i%3+1, fmt.Sprintf("made-%d", i)
			var leader int32
			began := time.Now()
			if i%2 == 0 {
				created := nodetest.Ask[*kmsg.CreateTopicsResponse](t, client, a, nodetest.CreateRequest(topic, 1)).Topics[0]
				wantOK(t, "create at "+fmt.Sprint(a), created.ErrorCode)
				if created.ReplicationFactor != 3 {
					t.Errorf("replication factor %d, want 3", created.ReplicationFactor)
				}
			}
			described := nodetest.Ask[*kmsg.MetadataResponse](t, client, a, metadataOf(topic, true)).Topics[0]
			wantOK(t, "metadata", described.ErrorCode)
			wantOK(t, "partition", described.Partitions[0].ErrorCode)
			leader = described.Partitions[0].Leader
			for node := 1; node <= 3 && i%3 == 0; node++ { // for the other topics, the leader's first request is the produce
				elsewhere := nodetest.Ask[*kmsg.MetadataResponse](t, client, node, metadataOf(topic, false)).Topics[0]
				wantOK(t, fmt.Sprintf("metadata at %d", node), elsewhere.ErrorCode)
				if elsewhere.Partitions[0].Leader != leader {
					t.Errorf("the leader is %d according to node %d, and %d according to node %d", elsewhere.Partitions[0].Leader, node, leader, a)
				}
			}
			produced := nodetest.Ask[*kmsg.ProduceResponse](t, client, int(leader), nodetest.ProduceOnce(topic, described.TopicID, "v")).Topics[0].Partitions[0]
			wantOK(t, fmt.Sprintf("first produce to %s (created at node %d, led by %d)", topic, a, leader), produced.ErrorCode)
			slowest = max(slowest, time.Since(began))
			remove := kmsg.NewPtrDeleteTopicsRequest()
			one := kmsg.NewDeleteTopicsRequestTopic()
			one.Topic = &topic
			remove.Topics = append(remove.Topics, one)
			remove.TopicNames = []string{topic}
			wantOK(t, "delete", nodetest.Ask[*kmsg.DeleteTopicsResponse](t, client, (a+1)%3+1, remove).Topics[0].ErrorCode)
			again := nodetest.Ask[*kmsg.CreateTopicsResponse](t, client, a, nodetest.CreateRequest(topic, 1)).Topics[0]
			wantOK(t, "create again at a node that may lag behind the deletion", again.ErrorCode)
		}
		t.Logf("longest time from creation to the first acknowledged record: %v", slowest)
	})
}

// All nodes name the same coordinator, committed offsets survive its stop, and producer IDs are
// unique.
func TestClusterGroupsAndProducerIDs(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "offsets.topic.num.partitions=6")
		client := c.Client()
		adm := kadm.NewClient(client)
		nodetest.CreateReplicated(t, adm, "jobs")
		coordinator := int32(-1)
		find := func(node int) int32 {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.CoordinatorKeys = []string{"workers"}
			resp := nodetest.Ask[*kmsg.FindCoordinatorResponse](t, client, node, req).Coordinators[0]
			wantOK(t, fmt.Sprintf("find coordinator at %d", node), resp.ErrorCode)
			return resp.NodeID
		}
		for node := 1; node <= 3; node++ {
			id := find(node)
			if coordinator >= 0 && id != coordinator {
				t.Errorf("the coordinator is %d according to node %d, and %d according to others", id, node, coordinator)
			}
			coordinator = id
		}
		offsetsTopic := c.Nodes[0].Controller.Image().Topic(kafka.OffsetsTopic)
		if p := offsetsTopic.Partitions.At(0); len(p.Replicas) != 3 {
			t.Errorf("replicas of __consumer_offsets: %v, want 3", p.Replicas)
		}
		for i := range 20 {
			offsets := kadm.Offsets{}
			offsets.AddOffset("jobs", 0, int64(i), -1)
			if err := adm.CommitAllOffsets(t.Context(), "workers", offsets); err != nil {
				t.Fatalf("commit %d: %v", i, err)
			}
		}
		c.AwaitFullISR(kafka.OffsetsTopic)
		c.Stop(int(coordinator) - 1)
		survivors := c.Client()
		adm = kadm.NewClient(survivors)
		fetched, err := adm.FetchOffsets(testkit.Context(t, time.Minute), "workers")
		if err != nil {
			t.Fatal(err)
		}
		if o, ok := fetched.Lookup("jobs", 0); !ok || o.At != 19 {
			t.Errorf("offsets after the coordinator was stopped: %+v", fetched)
		}
		seen := map[int64]int{}
		for node := 1; node <= 3; node++ {
			if node == int(coordinator) {
				continue
			}
			for range 3 {
				resp := nodetest.Ask[*kmsg.InitProducerIDResponse](t, survivors, node, kmsg.NewPtrInitProducerIDRequest())
				wantOK(t, "producer ID", resp.ErrorCode)
				if other := seen[resp.ProducerID]; other != 0 {
					t.Errorf("producer ID %d was allocated by node %d and by node %d", resp.ProducerID, other, node)
				}
				seen[resp.ProducerID] = node
			}
		}
		c.Start(int(coordinator) - 1)
		c.AwaitFullISR(kafka.OffsetsTopic)
	})
}

// Administrative requests work at every node, not only at the controller.
func TestClusterAdministration(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		client := c.Client()
		adm := kadm.NewClient(client)
		nodetest.CreateReplicated(t, adm, "events")
		c.AwaitFullISR("events")
		for node := 1; node <= 3; node++ {
			configs := kmsg.NewPtrDescribeConfigsRequest()
			configs.Resources = append(configs.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: "events", ConfigNames: []string{"min.insync.replicas"}})
			got := nodetest.Ask[*kmsg.DescribeConfigsResponse](t, client, node, configs).Resources[0]
			wantOK(t, "describe configs", got.ErrorCode)
			if *got.Configs[0].Value != "2" {
				t.Errorf("min.insync.replicas is %s with three brokers, want 2", *got.Configs[0].Value)
			}
			alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
			value := fmt.Sprint(1000 + node)
			alter.Resources = append(alter.Resources, kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "events",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: &value}}})
			wantOK(t, "alter configs", nodetest.Ask[*kmsg.IncrementalAlterConfigsResponse](t, client, node, alter).Resources[0].ErrorCode)

			partitions := kmsg.NewPtrCreatePartitionsRequest()
			partitions.Topics = append(partitions.Topics, kmsg.CreatePartitionsRequestTopic{Topic: "events", Count: int32(3 + node)})
			wantOK(t, "create partitions", nodetest.Ask[*kmsg.CreatePartitionsResponse](t, client, node, partitions).Topics[0].ErrorCode)

			p := c.Nodes[0].Controller.Image().Topic("events").Partitions.At(0)
			elect := kmsg.NewPtrElectLeadersRequest()
			elect.Topics = append(elect.Topics, kmsg.ElectLeadersRequestTopic{Topic: "events", Partitions: []int32{0}})
			if got := nodetest.Ask[*kmsg.ElectLeadersResponse](t, client, node, elect).Topics[0].Partitions[0]; got.ErrorCode != kerr.ElectionNotNeeded.Code {
				t.Errorf("elect: %v, leader %d of %v", kerr.ErrorForCode(got.ErrorCode), p.Leader, p.Replicas)
			}
			other := kmsg.NewPtrDescribeConfigsRequest()
			other.Resources = append(other.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: fmt.Sprint(node%3 + 1)})
			if got := nodetest.Ask[*kmsg.DescribeConfigsResponse](t, client, node, other).Resources[0]; got.ErrorCode != kerr.InvalidRequest.Code {
				t.Errorf("configuration of another broker: %v", kerr.ErrorForCode(got.ErrorCode))
			}
		}
		value, all := "123456", kmsg.NewPtrIncrementalAlterConfigsRequest()
		all.Resources = append(all.Resources, kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "log.retention.ms", Value: &value}}})
		wantOK(t, "alter configs of all brokers", nodetest.Ask[*kmsg.IncrementalAlterConfigsResponse](t, client, 2, all).Resources[0].ErrorCode)
		for _, n := range c.Nodes {
			testkit.Eventually(t, "the configuration of all brokers is applied", func() bool {
				return n.Live.Load().Topic.RetentionMillis == 123456
			})
		}
		nodetest.ImagesEqual(t, c)
	})
}

// fetches counts the Fetch requests that a client sends to each node.
type fetches struct {
	mu sync.Mutex
	to map[int32]int
}

func (f *fetches) OnBrokerWrite(meta kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == 1 {
		f.mu.Lock()
		f.to[meta.NodeID]++
		f.mu.Unlock()
	}
}

// A consumer reads new records from the replica in its rack (KIP-392).
func TestClusterFetchFromSameRack(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "rack=rNODE")
		client := c.Client()
		adm := kadm.NewClient(client)
		if _, err := adm.CreateTopic(testkit.Context(t, time.Minute), 1, 3, nil, "events"); err != nil {
			t.Fatal(err)
		}
		c.AwaitFullISR("events")
		leader := int32(c.Nodes[0].Controller.Image().Topic("events").Partitions.At(0).Leader)
		near := leader%3 + 1
		nodetest.ProduceAll(t, client, "events", 0, 50)
		seen := &fetches{to: map[int32]int{}}
		consumer := c.Client(kgo.ConsumeTopics("events"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.Rack(fmt.Sprintf("r%d", near)),
			kgo.FetchMaxWait(200*time.Millisecond), kgo.WithHooks(seen))
		nodetest.ConsumeSet(t, consumer, 50)
		for i := range 5 {
			nodetest.ProduceAll(t, client, "events", 50+20*i, 70+20*i)
			nodetest.ConsumeSet(t, consumer, 20)
		}
		seen.mu.Lock()
		if seen.to[near] < 5 || seen.to[leader] > seen.to[near] {
			t.Errorf("fetches by node: %v; the leader is node %d, the consumer is in the rack of node %d", seen.to, leader, near)
		}
		seen.mu.Unlock()
		c.Stop(int(near) - 1)
		nodetest.ProduceAll(t, client, "events", 150, 160)
		c.Start(int(near) - 1) // franz-go waits for this node; the Java client would return to the leader
		nodetest.ConsumeSet(t, consumer, 10)
	})
}
