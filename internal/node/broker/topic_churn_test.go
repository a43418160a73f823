package broker_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// Many clients request metadata of the same new topics at once, at all nodes. Each response has all
// topics with leaders, and the topic IDs are the same everywhere.
func TestClusterConcurrentCreation(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "num.partitions=3", "broker.lease.ms=600000")
		const clients, topics = 24, 30
		var mu sync.Mutex
		ids := map[string][16]byte{}
		var wait sync.WaitGroup
		for i := range clients {
			addrs, _ := c.Nodes[i%3].Serves()
			wait.Go(func() {
				raw := &rawClient{t: t, addr: addrs[0]}
				defer raw.close()
				req := kmsg.NewPtrMetadataRequest()
				req.SetVersion(12)
				req.AllowAutoTopicCreation = true
				for _, j := range rand.New(rand.NewPCG(uint64(i), 1)).Perm(topics) {
					topic := kmsg.NewMetadataRequestTopic()
					topic.Topic = kmsg.StringPtr(fmt.Sprintf("storm-%d", j))
					req.Topics = append(req.Topics, topic)
				}
				resp, err := raw.request(req)
				if err != nil {
					t.Error(err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				for _, topic := range resp.(*kmsg.MetadataResponse).Topics {
					name := *topic.Topic
					if topic.ErrorCode != 0 || len(topic.Partitions) != 3 {
						t.Errorf("client %d, %s: error %d, %d partitions", i, name, topic.ErrorCode, len(topic.Partitions))
					}
					for _, p := range topic.Partitions {
						if p.ErrorCode != 0 || p.Leader < 1 {
							t.Errorf("client %d, %s/%d: error %d, leader %d", i, name, p.Partition, p.ErrorCode, p.Leader)
						}
					}
					if known, ok := ids[name]; ok && known != topic.TopicID {
						t.Errorf("%s was created twice", name)
					}
					ids[name] = topic.TopicID
				}
			})
		}
		wait.Wait()
		if len(ids) != topics {
			t.Errorf("%d topics, want %d", len(ids), topics)
		}
	})
}

// A topic is deleted and created again under the same name, repeatedly, while clients produce to it
// and consume it. Each new topic starts empty and keeps the records acknowledged since.
func TestClusterTopicDeletedUnderLoad(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "broker.lease.ms=600000")
		admin := c.Client()
		defer admin.Close()
		adm := kadm.NewClient(admin)
		var stop atomic.Bool
		var load sync.WaitGroup
		for i := range 4 {
			load.Go(func() {
				for n := 0; !stop.Load(); n++ { // a new client after each deletion: franz-go does not continue with another topic ID
					func() {
						cl := c.Client(kgo.DefaultProduceTopic("t"), kgo.RecordDeliveryTimeout(time.Second), kgo.UnknownTopicRetries(0), kgo.DisableIdempotentWrite(),
							kgo.ConsumeTopics("t"), kgo.FetchMaxWait(50*time.Millisecond))
						defer cl.Close()
						for range 50 {
							if stop.Load() || cl.ProduceSync(t.Context(), kgo.StringRecord(fmt.Sprint("load ", i, n))).FirstErr() != nil {
								return
							}
						}
					}()
				}
			})
		}
		defer load.Wait()
		defer stop.Store(true)
		for round := range 8 {
			created, err := adm.CreateTopic(testkit.Context(t, time.Minute), 4, 3, nil, "t")
			if err != nil {
				t.Fatalf("round %d: create: %v", round, err)
			}
			// A node that lags would respond with the previous topic ID, and franz-go fails its
			// records when the ID changes.
			testkit.Eventually(t, "every node has the new topic", func() bool {
				for _, n := range c.Nodes {
					if topic := n.Controller.Image().Topic("t"); topic == nil || [16]byte(topic.ID) != [16]byte(created.ID) {
						return false
					}
				}
				return true
			})
			producer := c.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(5*time.Minute))
			want := fmt.Sprint("round ", round)
			r, err := producer.ProduceSync(testkit.Context(t, time.Minute), &kgo.Record{Topic: "t", Partition: 3, Value: []byte(want)}).First()
			producer.Close()
			if err != nil {
				t.Fatalf("round %d: produce to the new topic: %v", round, err)
			}
			if r.Offset > 4000 { // more than the other clients can have produced since the creation
				t.Errorf("round %d: offset %d in a new topic", round, r.Offset)
			}
			reader := c.Client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {3: kgo.NewOffset().At(r.Offset)}}))
			fetches := reader.PollFetches(testkit.Context(t, time.Minute))
			reader.Close()
			if err := fetches.Err0(); err != nil || fetches.NumRecords() == 0 {
				t.Fatalf("round %d: consume topic %s: %v", round, created.ID, err)
			}
			if got := string(fetches.Records()[0].Value); got != want {
				t.Fatalf("round %d: consumed %q, want %q", round, got, want)
			}
			for { // no client allows automatic creation
				if _, err := adm.DeleteTopic(testkit.Context(t, time.Minute), "t"); err == nil || errors.Is(err, kerr.UnknownTopicOrPartition) {
					break
				} else if !kerr.IsRetriable(err) {
					t.Fatalf("round %d: delete: %v", round, err)
				}
			}
		}
	})
}
