//go:build integration && linux

package clients

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/testkit"
	"chronik/test/lib/node"
)

var dedupCosts = flag.Bool("dedup-costs", false, "measure the speed and memory of deduplication")

func skipCosts(t *testing.T) {
	if !*dedupCosts {
		t.Skip("make deduplication-costs")
	}
}

// event returns record number n, whose ID has the length of a UUID. Its value shrinks to about
// half.
func event(topic string, partition int32, n, valueBytes int) *kgo.Record {
	value, random := make([]byte, valueBytes), rand.New(rand.NewPCG(uint64(n), 0))
	for i := range valueBytes / 2 {
		value[i] = byte(random.Uint32())
	}
	return &kgo.Record{Topic: topic, Partition: partition, Key: fmt.Appendf(nil, "order-%d", n%1000), Value: value,
		Headers: []kgo.RecordHeader{{Key: "id", Value: fmt.Appendf(nil, "%036d", n)}}}
}

// fill produces count records, and returns the time that it took.
func fill(t *testing.T, c *kgo.Client, count int, next func(n int) *kgo.Record) time.Duration {
	var failed sync.Once
	done := func(_ *kgo.Record, err error) {
		if err != nil {
			failed.Do(func() { t.Error(err) })
		}
	}
	ctx, began := testkit.Context(t, 10*time.Minute), time.Now()
	for n := range count {
		c.Produce(ctx, next(n), done)
	}
	done(nil, c.Flush(ctx))
	return time.Since(began)
}

// cpuOf returns the processor time of a process so far.
func cpuOf(t *testing.T, pid int) time.Duration {
	_, rest, _ := strings.Cut(string(must(os.ReadFile(fmt.Sprint("/proc/", pid, "/stat")))(t)), ") ")
	fields := strings.Fields(rest)
	return time.Duration(must(strconv.Atoi(fields[11]))(t)+must(strconv.Atoi(fields[12]))(t)) * 10 * time.Millisecond
}

func medianOf(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}

// Records of 200 bytes that are all new, to one partition with and without the setting in turn.
func TestDedupCostsRate(t *testing.T) {
	skipCosts(t)
	const records, rounds = 300_000, 3
	n := node.New(t, t.TempDir())
	n.Start()
	admin := kadm.NewClient(client(t, n.Kafka))
	var events []*kgo.Record
	for i := range 50_000 { // five windows, so that each is new again
		events = append(events, event("", 0, i, 200))
	}
	for name, codec := range map[string]kgo.CompressionCodec{"none": kgo.NoCompression(), "lz4": kgo.Lz4Compression()} {
		var wall, cpu [2][]time.Duration
		for round := range 2 * rounds {
			topic, with := fmt.Sprint(name, "-", round), round%2
			must(admin.CreateTopic(t.Context(), 1, 1,
				map[string]*string{"chronik.dedup.header": new([]string{"", "id"}[with])}, topic))(t)
			c, before := client(t, n.Kafka, kgo.ProducerBatchCompression(codec)), cpuOf(t, n.Pid())
			wall[with] = append(wall[with], fill(t, c, records, func(i int) *kgo.Record {
				e := events[i%len(events)]
				return &kgo.Record{Topic: topic, Key: e.Key, Value: e.Value, Headers: e.Headers}
			}))
			cpu[with] = append(cpu[with], cpuOf(t, n.Pid())-before)
			if end, _ := must(admin.ListEndOffsets(t.Context(), topic))(t).Lookup(topic, 0); end.Offset != records {
				t.Fatalf("%s has %d records", topic, end.Offset)
			}
			must(admin.DeleteTopic(t.Context(), topic))(t)
		}
		t.Logf("%s: %.0f records/s without the setting, %.0f with it (%.2f); the node's CPU time for each: %v and %v",
			name,
			records/medianOf(wall[0]).Seconds(), records/medianOf(wall[1]).Seconds(),
			medianOf(wall[0]).Seconds()/medianOf(wall[1]).Seconds(), medianOf(cpu[0])/records, medianOf(cpu[1])/records)
	}
}

// The time from a leader's death until each of its 100 partitions has acknowledged a record.
func TestDedupCostsFailover(t *testing.T) {
	skipCosts(t)
	const topic, partitions, window = "events", 100, 10_000
	c := node.NewCluster(t, 3, "auto.leader.rebalance.enable=false")
	c.Start()
	writer := client(t, c.Bootstrap()[2], kgo.SeedBrokers(c.Bootstrap()...), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }))
	admin := kadm.NewClient(writer)
	create := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: -1, ReplicationFactor: -1}
	for p := range int32(partitions) {
		create.ReplicaAssignment = append(create.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{1, 2, 3}})
	}
	must((&kmsg.CreateTopicsRequest{TimeoutMillis: 60_000,
		Topics: []kmsg.CreateTopicsRequestTopic{create}}).RequestWith(t.Context(), writer))(t)
	fill(t, writer, partitions*window, func(n int) *kgo.Record { return event(topic, int32(n/window), n%window, 200) })
	for _, header := range []string{"", "id"} {
		change := []kadm.AlterConfig{{Name: "chronik.dedup.header", Value: &header}}
		must(admin.AlterTopicConfigs(t.Context(), change, topic))(t)
		c.Eventually("node 1 leads, and all replicas are in sync", func(ctx context.Context) error {
			_, _ = admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil) // the metadata show the result
			m, err := c.Member(1).Metadata(ctx, topic)
			for _, p := range m.Topics[topic].Partitions {
				if p.Leader != 1 || len(p.ISR) < 3 {
					return errors.New("not yet")
				}
			}
			return err
		})
		before := c.EndOffsets(writer, topic)
		c.Member(1).Kill()
		took := fill(t, writer, partitions,
			func(p int) *kgo.Record { return event(topic, int32(p), 5+len(header), 200) })
		stored := int64(0)
		for p, end := range c.EndOffsets(writer, topic) {
			stored += end - before[p]
		}
		t.Logf("chronik.dedup.header=%q: %v; %d of %d repetitions of the oldest records were stored", header, took,
			stored, partitions)
		c.Member(1).Start()
	}
}

// A window of a million records, while it fills and when it is loaded again.
func TestDedupCostsMillion(t *testing.T) {
	skipCosts(t)
	const topic, window = "events", 1_000_000
	n := node.New(t, t.TempDir())
	n.Start()
	writer := client(t, n.Kafka, kgo.ProducerBatchCompression(kgo.NoCompression()))
	admin := kadm.NewClient(writer)
	config := map[string]*string{"chronik.dedup.header": new("id"), "chronik.dedup.records": new(fmt.Sprint(window))}
	must(admin.CreateTopic(t.Context(), 1, 1, config, topic))(t)
	next := func(n int) *kgo.Record { return event(topic, 0, n, 200) }
	fill(t, writer, window, next)
	t.Log(node.Shell(t, `curl -s "$1/metrics" | grep '^chronik_dedup_memory_bytes'`, n.HTTP))
	n.Restart()
	writer = client(t, n.Kafka, kgo.ProducerBatchCompression(kgo.NoCompression()))
	before := cpuOf(t, n.Pid())
	first := fill(t, writer, 1, func(int) *kgo.Record { return next(window - 1) })
	t.Logf("after a restart, the first acknowledgement takes %v, and %v of CPU time", first, cpuOf(t, n.Pid())-before)
	c := client(t, n.Kafka)
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(time.Second) {
		if strings.Contains(node.Shell(t, `curl -s "$1/metrics" | grep '^chronik_dedup_window_offsets'`, n.HTTP),
			" 1e+06") {
			break
		}
	}
	fill(t, c, window, next)
	if end, _ := must(admin.ListEndOffsets(t.Context(), topic))(t).Lookup(topic, 0); end.Offset != window {
		t.Errorf("after all records were sent again, the topic has %d", end.Offset)
	}
}
