//go:build integration && linux

package compare

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// fetchBacklog lets a new consumer read 3 million orders from the page cache.
func fetchBacklog(s *side) round {
	topic := s.primedTopic().Topic
	backlog := scaled(3_000_000)
	s.must(s.produceOrders(s.client(), topic, backlog))
	return func() result {
		client, err := s.connect(kgo.ConsumeTopics(topic))
		s.must(err)
		defer client.Close()
		return s.timed(func() int {
			s.must(s.consume(client, partitions+backlog, nil))
			return partitions + backlog
		})
	}
}

// fanOut sends 200 records a second, which each of 100 consumers reads. The rate is fixed, so only
// the CPU time can differ.
func fanOut(s *side) round {
	return func() result {
		defer s.closeClients() // or their fetches would go on during the other product's round
		topic := s.primedTopic().Topic
		producer := s.client(inTurn...)
		var consumers []*kgo.Client
		for range scaled(100) {
			consumers = append(consumers, s.client(kgo.ConsumeTopics(topic)))
		}
		s.must(together(len(consumers), func(i int) error { return s.consume(consumers[i], partitions, nil) }))
		const interval = 5 * time.Millisecond
		n := int(*roundTime / interval)
		return s.timed(func() int {
			s.must(together(len(consumers)+1, func(i int) error {
				if i < len(consumers) {
					return s.consume(consumers[i], n, nil)
				}
				return s.produceSteadily(producer, topic, n, time.Now(), interval)
			}))
			return n * len(consumers)
		})
	}
}

// produceSteadily sends n orders on a schedule, whatever the broker does. Each has the time at
// which it was due as its key.
func (s *side) produceSteadily(client *kgo.Client, topic string, n int, start time.Time, interval time.Duration) error {
	_, err := s.produce(client, func(i int) *kgo.Record {
		if i == n {
			return nil
		}
		due := time.Duration(i) * interval
		time.Sleep(time.Until(start.Add(due)))
		r := order(topic, i)
		r.Key = []byte(due.String())
		return r
	})
	return err
}

// shortLivedConsumers joins a new group, reads, commits and leaves, again and again.
func shortLivedConsumers(s *side) round {
	topic := s.primedTopic().Topic
	return func() result {
		var group string
		r := s.repeat(func() error {
			group = newName()
			client, err := s.connect(kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group))
			if err != nil {
				return err
			}
			defer client.Close()
			return errors.Join(s.consume(client, partitions, nil), client.CommitUncommittedOffsets(s.ctx))
		})
		s.checkCommitted(group, topic, 1)
		return r
	}
}

// latencyAfterBulkLoad loads 2.6 GB into another topic, syncs the disk and deletes that topic. It
// then measures end-to-end latency for 8 s, while the broker gets rid of the files.
func latencyAfterBulkLoad(s *side) round {
	latency := func(millis int) result {
		defer s.closeClients()
		return s.latency(partitions, 2000, inTurn...)(max(time.Second, time.Duration(scaled(millis))*time.Millisecond))
	}
	latency(4000) // warms up
	return func() result {
		// Some machines drop their page cache periodically. Rounds must not fall in step with that.
		time.Sleep(rand.N(time.Duration(scaled(10_000)) * time.Millisecond))
		bulk := s.createTopic(partitions)
		s.load(bulk, scaled(2600/partitions))
		syscall.Sync()
		freed := s.sizeOf(s.brokers[0], bulk)
		s.deleteTopic(bulk)
		s.topics = s.topics[:len(s.topics)-1]
		r := latency(8000)
		s.clear()
		if s.name == chronikName { // Apache Kafka has freed the files during the round
			settle(freed)
		}
		return r
	}
}

// steadyLatency measures end-to-end latency at 20,000 records/s, which go to the partitions in turn
// with a linger of 1 ms.
func steadyLatency(partitions int) func(*side) round {
	return func(s *side) round {
		run := s.latency(scaled(partitions), 20_000,
			kgo.ProducerLinger(time.Millisecond), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
		return func() result { return run(*roundTime) }
	}
}

// latency connects a producer and a consumer to a new topic. The function that it returns measures
// the time from when a record is due until the consumer has it.
func (s *side) latency(partitions, perSecond int, producerOpts ...kgo.Opt) func(time.Duration) result {
	topic := s.createTopic(partitions).Topic
	producer := s.client(producerOpts...)
	consumer := s.client(kgo.ConsumeTopics(topic))
	s.must(s.produceOrders(producer, topic, partitions))
	s.must(s.consume(consumer, partitions, nil))
	interval := time.Second / time.Duration(perSecond)
	return func(duration time.Duration) result {
		return s.timeRecords(producer, consumer, topic, int(duration/interval), interval)
	}
}

func (s *side) timeRecords(producer, consumer *kgo.Client, topic string, n int, interval time.Duration) result {
	var latencies []time.Duration
	start := time.Now()
	received := func(r *kgo.Record) {
		if due, err := time.ParseDuration(string(r.Key)); err == nil {
			latencies = append(latencies, time.Since(start)-due)
		}
	}
	r := s.timed(func() int {
		s.must(together(2, func(i int) error {
			if i == 0 {
				return s.consume(consumer, n, received)
			}
			return s.produceSteadily(producer, topic, n, start, interval)
		}))
		return n
	})
	if len(latencies) != n {
		s.must(fmt.Errorf("%d of %d records have their key", len(latencies), n))
	}
	slices.Sort(latencies)
	r.p50 = latencies[n/2]
	r.p99 = latencies[n*99/100]
	return r
}
