//go:build integration

package everyday

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Confluent's client for Go is librdkafka under another name.
func pausedDiskUnderGo(l *lab) {
	c := l.start(1)
	c.run("topic create events -p 8")
	work := load{
		Topic: "events", Producers: 8, Partitions: eightPartitions, Size: 1000, PerSecond: 30,
		Settings: map[string]string{"client.software.name": "confluent-kafka-go", "client.software.version": "2.16.0"},
	}
	l.progress(c.produce(work, func() {
		end := c.slowSyncs(time.Minute)
		time.Sleep(40 * time.Second)
		end()
		time.Sleep(10 * time.Second)
	}))
	c.order("events")
}

// One of two static members gets a release with another topic, and the rollout stops there.
func canaryWithNewTopic(l *lab) {
	c := l.start(1)
	c.run("topic create orders refunds -p 2")
	c.write("refunds", 1, 10)
	join := func(instance string, topics ...string) *kgo.Client {
		member := c.client(kgo.ConsumerGroup("billing"), kgo.InstanceID(instance), kgo.ConsumeTopics(topics...),
			kgo.Balancers(kgo.RangeBalancer()), kgo.SessionTimeout(15*time.Second))
		c.Eventually(instance+" joins", func(context.Context) error {
			if _, generation := member.GroupMetadata(); generation < 0 {
				return errors.New("it has no generation")
			}
			return nil
		})
		return member
	}
	join("a", "orders")
	canary := join("b", "orders")
	time.Sleep(5 * time.Second) // for the assignment
	canary.Close()
	ctx, cancel := context.WithTimeout(l.context(), 40*time.Second)
	defer cancel()
	l.holds("the new topic is read", join("b", "orders", "refunds").PollFetches(ctx).NumRecords() > 0)
}

// Each batch takes ten seconds of the quota.
func producersShareQuota(l *lab) {
	c := l.start(1)
	c.run("topic create events -p 8")
	c.run("quota set producer_byte_rate=50000 --client app")
	work := load{
		Topic: "events", Producers: 8, Partitions: eightPartitions, Size: 500_000,
		Settings: map[string]string{"client.id": "app"},
	}
	c.produce(work, func() {
		time.Sleep(100 * time.Second)
		l.rate("stored records", c.stored("events"))
		c.run("quota set producer_byte_rate=1000000000 --client app")
	})
}

// The idle consumers wait for their turns too, but must not cost the busy one its rate.
func consumersShareQuota(l *lab) {
	c := l.start(1)
	c.run("topic create busy idle -p 1")
	for range 100 {
		c.write("busy", 1, 100_000)
	}
	c.run("quota set consumer_byte_rate=100000 --client app")
	ctx, cancel := context.WithTimeout(l.context(), 40*time.Second)
	defer cancel()
	for range 40 {
		c.client(kgo.ClientID("app"), kgo.ConsumeTopics("idle"), kgo.FetchMaxWait(500*time.Millisecond))
	}
	busy, read := c.client(kgo.ClientID("app"), kgo.ConsumeTopics("busy")), 0
	for ctx.Err() == nil {
		read += busy.PollFetches(ctx).NumRecords()
	}
	l.rate("records of the busy consumer", read)
}

// Consoles and exporters ask a small node for the settings of all topics, beside producers.
func toolsDescribeAllTopics(l *lab) {
	c := l.start(1, "memory.limit.bytes=512MiB")
	c.run("topic create events -p 8")
	var topics []string
	for i := range 1000 {
		topics = append(topics, fmt.Sprint("topic-", i))
	}
	for part := range slices.Chunk(topics, 100) {
		_, err := kadm.NewClient(c.client()).CreateTopics(l.context(), 1, 1, nil, part...)
		l.must(err)
	}
	var failed atomic.Int32
	work := load{Topic: "events", Producers: 2, Partitions: eightPartitions, Size: 1000, PerSecond: 100}
	l.progress(c.produce(work, func() {
		var tools sync.WaitGroup
		began := time.Now()
		for range 16 {
			admin := kadm.NewClient(c.client())
			tools.Go(func() {
				for range 3 {
					described, err := admin.DescribeTopicConfigs(l.context(), topics...)
					if err != nil || len(described) != len(topics) {
						failed.Add(1)
					}
				}
			})
		}
		tools.Wait()
		l.wait("time of the tools", time.Since(began))
	}))
	l.harm("failed descriptions", int(failed.Load()))
}
