//go:build integration && linux

package compare

import (
	"flag"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	roundTime = flag.Duration("round", 1500*time.Millisecond, "the duration of a round of an everyday workload")
	warmUp    = flag.Duration("warm", 150*time.Second, "the most that Apache Kafka warms up, for all everyday workloads together")
)

const (
	partitions = 6
	// warmShare is the JIT compilers' part of the CPU time below which Apache Kafka is warm.
	warmShare = 0.05
)

// workload is a row of the everyday table.
type workload struct {
	name    string
	measure measure
	// prepare creates what all rounds share, and returns the function that runs a round.
	prepare func(*side) round
	rivals  rivals
}

// longRounds names the row whose rounds take too long to warm up with. Its prepare does that.
const longRounds = "p99 after a bulk load is deleted"

type round func() result

var records = perSecond("records")

// Metadata comes before the rows that create internal topics, which differ between the products.
func workloads(java *javaProducer) []workload {
	return []workload{
		{"produce, uncompressed", records, produceWith(kgo.NoCompression()), alsoWithFsync},
		{"produce, lz4", records, produceWith(kgo.Lz4Compression()), asItComes},
		{"produce, zstd", records, produceWith(kgo.ZstdCompression()), asItComes},
		{"produce, gzip", records, produceWith(kgo.GzipCompression()), asItComes},
		{"produce, snappy", records, produceWith(kgo.SnappyCompression()), asItComes},
		{"produce, TLS", records, produceSecurely, asItComes},
		{"produce, 64 partitions", records, produceWidely(), alsoWithFsync},
		{"produce, 64 partitions, `sync=background`", records, produceWidely("sync=background"), asItComes},
		{"Java's producer", records, java.with("none"), alsoWithFsync},
		{"Java's producer, lz4", records, java.with("lz4"), asItComes},
		{"one waiting producer", records, waitingProducer(), alsoWithFsync},
		{"one waiting producer, `sync=background`", records, waitingProducer("sync=background"), asItComes},
		{"median latency", p50Millis, steadyLatency(partitions), alsoWithFsync},
		{"median latency, 100 partitions", p50Millis, steadyLatency(100), asItComes},
		{"fetch a backlog", records, fetchBacklog, asItComes},
		{"fan-out to 100 consumers", records, fanOut, asItComes},
		{"metadata", perSecond("requests"), metadata, asItComes},
		{"offsets by timestamp", perSecond("requests"), offsetsByTimestamp, asItComes},
		{"transactions, 1 producer", perSecond("commits"), transactions(1), asItComes},
		{"transactions, 16 producers", perSecond("commits"), transactions(16), alsoWithFsync},
		{"offset commits, 1 group", perSecond("commits"), offsetCommits(1), alsoWithFsync},
		{"offset commits, 16 groups", perSecond("commits"), offsetCommits(16), asItComes},
		{"short-lived producers", perSecond("clients"), shortLivedProducers, asItComes},
		{"short-lived consumers", perSecond("clients"), shortLivedConsumers, asItComes},
		{longRounds, p99Millis, latencyAfterBulkLoad, alsoWithFsync},
	}
}

// TestEveryday uses the same brokers for all rows, so that Apache Kafka's code stays compiled.
func TestEveryday(t *testing.T) { measureWorkloads(t, 1, workloads(&javaProducer{t: t})) }

// TestThreeNodes gives each topic three replicas.
func TestThreeNodes(t *testing.T) {
	measureWorkloads(t, 3, []workload{
		{"produce, 64 partitions", records, produceWidely(), asItComes},
		{"median latency", p50Millis, steadyLatency(16), asItComes},
		{"p99 latency", p99Millis, steadyLatency(16), asItComes},
	})
}

func measureWorkloads(t *testing.T, nodes int, all []workload) {
	rows := selected(t, all, func(w workload) string { return w.name })
	brokers := startLineup(t, nodes)
	var tables []*table
	for _, binary := range brokers.binaries {
		table := newTable("CPU, µs each", time.Microsecond)
		tables = append(tables, table)
		defer table.print()
		defer fmt.Printf("\n%s\n", binary)
	}
	warmUpLeft := *warmUp
	for i, w := range rows {
		t.Run(w.name, func(t *testing.T) {
			kafka, builds := brokers.entrants(t)
			limit := warmUpLeft / time.Duration(len(rows)-i)
			if i == 0 { // all rows need the code that the first one has compiled
				limit = min(4*limit, warmUpLeft)
			}
			if w.name == longRounds {
				limit = 0
			}
			var took time.Duration
			kafka.run, took = kafka.prepareWarm(w, limit)
			warmUpLeft -= took
			for _, b := range builds {
				b.run = w.prepare(b.side)
			}
			for b, c := range alternate(w.measure, kafka, w.rivals, builds) {
				tables[b].add(w.name, w.measure, c)
			}
			clearAll(kafka, builds)
		})
	}
}

// prepareWarm prepares a workload and warms it up. It starts over with new topics after each
// gigabyte, so that a long warm-up does not fill the disk.
func (s *side) prepareWarm(w workload, limit time.Duration) (run round, took time.Duration) {
	run = w.prepare(s)
	var freed int64
	took = warm(func() result {
		r := run()
		if s.stored() > int64(scaled(1<<30)) {
			freed = s.clear()
			run = w.prepare(s)
		}
		return r
	}, limit)
	settle(freed)
	return run, took
}

// warm runs rounds until the JIT compilers are nearly idle or the limit is over, and returns how
// long that took.
func warm(run round, limit time.Duration) time.Duration {
	began := time.Now()
	for time.Since(began) < limit {
		if run().compilingShare() < warmShare {
			break
		}
	}
	return time.Since(began)
}

// primedTopic returns a topic with one record in each partition, so that its files exist.
func (s *side) primedTopic(settings ...string) kadm.CreateTopicResponse {
	topic := s.createTopic(partitions, settings...)
	s.must(s.produceOrders(s.client(inTurn...), topic.Topic, partitions))
	return topic
}

// inTurn makes a producer send each record at once, and to the next partition.
var inTurn = []kgo.Opt{kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.RoundRobinPartitioner())}

// repeat runs each step in a goroutine of its own for a round, after a first call that connects.
// So the steps run len(steps) times more often than the result says.
func (s *side) repeat(steps ...func() error) result {
	s.must(together(len(steps), func(i int) error { return steps[i]() }))
	return s.timed(func() int {
		var done atomic.Int64
		end := time.Now().Add(*roundTime)
		s.must(together(len(steps), func(i int) error {
			for time.Now().Before(end) {
				if err := steps[i](); err != nil {
					return err
				}
				done.Add(1)
			}
			return nil
		}))
		return int(done.Load())
	})
}
