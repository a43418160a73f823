//go:build integration && linux

package compare

import (
	"flag"
	"fmt"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/test/node"
)

var (
	roundTime = flag.Duration("round", 1500*time.Millisecond, "the duration of a round of an everyday workload")
	warmUp    = flag.Duration("warm", 150*time.Second, "the most that Apache Kafka warms up, for all everyday workloads together")
	earlier   = flag.String("earlier", "", "another binary of chronik, to measure in the same everyday rounds")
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
}

type round func() result

var records = perSecond("records")

// Metadata comes before the rows that create internal topics, which differ between the products.
func workloads(java *javaProducer) []workload {
	return []workload{
		{"produce, uncompressed", records, produceWith(kgo.NoCompression())},
		{"produce, lz4", records, produceWith(kgo.Lz4Compression())},
		{"produce, zstd", records, produceWith(kgo.ZstdCompression())},
		{"produce, gzip", records, produceWith(kgo.GzipCompression())},
		{"produce, snappy", records, produceWith(kgo.SnappyCompression())},
		{"produce, TLS", records, produceSecurely},
		{"Java's producer", records, java.with("none")},
		{"Java's producer, lz4", records, java.with("lz4")},
		{"one waiting producer", records, waitingProducer()},
		{"one waiting producer, `sync=background`", records, waitingProducer("sync=background")},
		{"fetch a backlog", records, fetchBacklog},
		{"fan-out to 100 consumers", records, fanOut},
		{"metadata", perSecond("requests"), metadata},
		{"offsets by timestamp", perSecond("requests"), offsetsByTimestamp},
		{"transactions, 1 producer", perSecond("commits"), transactions(1)},
		{"transactions, 16 producers", perSecond("commits"), transactions(16)},
		{"offset commits, 1 group", perSecond("commits"), offsetCommits(1)},
		{"offset commits, 16 groups", perSecond("commits"), offsetCommits(16)},
		{"short-lived producers", perSecond("clients"), shortLivedProducers},
		{"short-lived consumers", perSecond("clients"), shortLivedConsumers},
		{"p99 after a bulk load is deleted", p99Millis, latencyAfterBulkLoad},
	}
}

// build is one node of a binary of chronik, with its table and the row that is being measured.
type build struct {
	binary  string
	product *product
	table   *table
	side    *side
	round   round
	results []result
}

func startBuild(t *testing.T, binary string) *build {
	t.Setenv("CHRONIK_BIN", binary)
	b := &build{binary: binary, product: startChronik(t, 1, noJoinDelay)}
	b.table = newTable("CPU, µs each", time.Microsecond)
	t.Cleanup(func() {
		fmt.Printf("\n%s\n", binary)
		b.table.print()
	})
	return b
}

// TestEveryday uses the same brokers for all rows, so that Apache Kafka's code stays compiled.
func TestEveryday(t *testing.T) {
	rows := selected(t, workloads(&javaProducer{t: t}), func(w workload) string { return w.name })
	kafka := startKafka(t, 1, noJoinDelay)
	builds := []*build{startBuild(t, node.Binary(t))}
	if *earlier != "" {
		builds = append(builds, startBuild(t, *earlier))
	}
	warmUpLeft := *warmUp
	for i, w := range rows {
		t.Run(w.name, func(t *testing.T) {
			theirs := newSide(t, kafka)
			limit := warmUpLeft / time.Duration(len(rows)-i)
			if i == 0 { // all rows need the code that the first one has compiled
				limit = min(4*limit, warmUpLeft)
			}
			if w.measure.lowWins { // the row with latency warms up in prepare, because its rounds are long
				limit = 0
			}
			theirRound, took := theirs.prepareWarm(w, limit)
			warmUpLeft -= took
			for _, b := range builds {
				b.side = newSide(t, b.product)
				b.round = w.prepare(b.side)
				b.results = nil
			}
			var theirResults []result
			for n := range *rounds {
				theirResults = append(theirResults, theirRound())
				for turn := range builds {
					b := builds[(n+turn)%len(builds)] // none always follows Kafka
					syscall.Sync()                    // or Kafka's records would be written during chronik's fsyncs
					b.results = append(b.results, b.round())
					t.Logf("round %d of %s: %s / %s %s", n+1, b.binary,
						figure(w.measure.of(b.results[n])), figure(w.measure.of(theirResults[n])), w.measure.unit)
				}
			}
			freed := theirs.clear()
			for _, b := range builds {
				b.table.add(w.name, w.measure, b.results, theirResults)
				freed += b.side.clear()
			}
			settle(freed)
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
