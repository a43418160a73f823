//go:build integration && linux

package compare

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/bench"
)

// operation is a row of the second table. run starts the brokers that it needs.
type operation struct {
	name    string
	measure measure
	run     func(*testing.T, starter) result
}

var operations = []operation{
	{"rebalance 200 members", perSecond("rebalances"), rebalance},
	{"compact 1 GB", seconds, compact},
	{"refill a replica with 2 GB", seconds, refill},
	{"start after `kill -9`, 10 GB in 1,000 partitions", seconds, startAfterKill},
}

// TestOperations runs one product at a time, and removes its data before the next one starts.
func TestOperations(t *testing.T) {
	rows := selected(t, operations, func(o operation) string { return o.name })
	table := newTable("CPU, ms each", time.Millisecond)
	defer table.print()
	for _, o := range rows {
		var ours, theirs []result
		round := func(name string, start starter, results *[]result) {
			// The test's name is part of its directories, and a comma would split Kafka's log.dirs.
			t.Run(strings.ReplaceAll(o.name, ",", "")+"/"+name, func(t *testing.T) {
				r := o.run(t, start)
				t.Logf("%s %s", figure(o.measure.of(r)), o.measure.unit)
				*results = append(*results, r)
			})
		}
		for range *rounds {
			round(kafkaName, startKafka, &theirs)
			round(chronikName, startChronik, &ours)
		}
		if len(ours) == *rounds && len(theirs) == *rounds {
			table.add(o.name, o.measure, comparison{ours, theirs})
		}
	}
}

// refill empties the disk of a follower while no producer writes. The clock starts when the broker
// creates a partition's directory, which leaves out the start of Java, and stops when it is in
// every ISR. By then, chronik has synced the copy, and Apache Kafka has it in the page cache.
func refill(t *testing.T, start starter) result {
	s := newSide(t, start(t, 2))
	topic := s.createReplicatedTopic()
	s.load(topic, scaled(2000/partitions))
	s.awaitISR(topic.Topic, 2)
	syscall.Sync()
	follower := s.brokers[1]
	s.must(follower.Stop())
	s.awaitISR(topic.Topic, 1)
	s.must(follower.wipe())
	size := s.sizeOf(s.brokers[0], topic)
	settle(size)

	follower.Launch()
	s.eventually("begin to copy", func() error {
		s.checkRunning(follower)
		if dirs, err := filepath.Glob(follower.dirsOf(topic)); len(dirs) == 0 {
			return errors.Join(err, errors.New("no partition has a directory"))
		}
		return nil
	})
	r := s.timed(func() int {
		s.awaitISR(topic.Topic, 2)
		return 1
	})
	if copied := s.sizeOf(follower, topic); copied != size || size == 0 {
		s.must(fmt.Errorf("the follower has %d of %d bytes", copied, size))
	}
	return r
}

// createReplicatedTopic creates a topic whose partitions broker 1 leads, and broker 2 follows.
func (s *side) createReplicatedTopic() kadm.CreateTopicResponse {
	topic := kmsg.CreateTopicsRequestTopic{Topic: newName(), NumPartitions: -1, ReplicationFactor: -1}
	for p := range int32(partitions) {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment, kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{1, 2}})
	}
	// This is Apache Kafka's default, but not chronik's.
	topic.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "min.insync.replicas", Value: new("1")}}
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = append(request.Topics, topic)
	response, err := request.RequestWith(s.ctx, s.client())
	s.must(err)
	s.must(kerr.ErrorForCode(response.Topics[0].ErrorCode))
	s.awaitRecords(topic.Topic, partitions, 0)
	return kadm.CreateTopicResponse{Topic: topic.Topic, ID: response.Topics[0].TopicID, NumPartitions: partitions}
}

// awaitISR waits until the ISR of each partition has so many replicas, according to broker 1.
func (s *side) awaitISR(topic string, replicas int) {
	broker := s.client().SeedBrokers()[0]
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	s.eventually(fmt.Sprintf("%d replicas in sync", replicas), func() error {
		response, err := request.RequestWith(s.ctx, broker)
		if err != nil {
			return err
		}
		for _, p := range response.Topics[0].Partitions {
			if len(p.ISR) != replicas {
				return fmt.Errorf("partition %d has the ISR %v", p.Partition, p.ISR)
			}
		}
		return kerr.ErrorForCode(response.Topics[0].ErrorCode)
	})
}

func (s *side) checkRunning(b broker) {
	if syscall.Kill(b.Pid(), 0) != nil {
		s.must(errors.New("a broker has ended"))
	}
}

func (s *side) awaitListening(b broker) {
	s.eventually("listen", func() error {
		s.checkRunning(b)
		conn, err := net.Dial("tcp", b.addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// startAfterKill measures from the start of the process until each partition has acknowledged a
// record after those that it had. The data is synced before the kill, so that Apache Kafka need not
// write it during its recovery, and stays in the page cache.
func startAfterKill(t *testing.T, start starter) result {
	const batches = 10
	s := newSide(t, start(t, 1))
	topic := s.createTopic(scaled(1000))
	s.load(topic, batches)
	syscall.Sync()
	killed := s.brokers[0]
	killed.Kill()

	waiting := map[int32]bool{}
	for p := range topic.NumPartitions {
		waiting[p] = true
	}
	client := s.client(kgo.ProduceRequestTimeout(time.Minute))
	batch := buildBatch(1, nil)
	began := time.Now()
	killed.Launch()
	s.awaitListening(killed)
	s.eventually("append to all partitions", func() error {
		offsets, err := s.send(client, topic, batch, slices.Collect(maps.Keys(waiting))...)
		for p, offset := range offsets {
			if offset < batches*batchRecords {
				s.must(errors.New("a partition has lost records"))
			}
			delete(waiting, p)
		}
		return err
	})
	r := result{operations: 1, took: time.Since(began)}
	r.cpu, r.compiling = bench.CPUSince(s.pids(), 0, 0)
	return r
}
