//go:build integration && linux

package compare

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"chronik/internal/cli/bench/steady"
	"chronik/test/lib/node"
)

var (
	wideTime = flag.Duration("partitions-round", 2*time.Second, "how long producers send in TestPartitions")
	plotFile = flag.String("plot", ".run/partitions.svg", "the plot of TestPartitions, from the root of the repository")
)

// connectionCounts has few and many producers. Apache Kafka handles one request of a connection at
// a time, so it needs many to run its fsyncs in parallel.
var connectionCounts = []int{2, 32}

// shape is a topic, and the size of the batches that go to each of its partitions in turn.
type shape struct{ batchKB, partitions int }

var shapes = []shape{{16, 16}, {16, 100}, {16, 300}, {16, 1000}, {2, 16}, {2, 100}, {2, 1000}}

func (s shape) String() string { return fmt.Sprintf("%d KB to %d partitions", s.batchKB, s.partitions) }

// cell is a row of the table, and a point of each system in the plot.
type cell struct {
	shape
	connections int
	comparison
}

var throughput = measure{unit: "MB/s", of: func(r result) float64 { return float64(r.bytes) / 1e6 / r.took.Seconds() }}

// inBackground are the shapes that chronik also runs with sync=background, in the same rounds.
var inBackground = []shape{{16, 100}, {16, 1000}, {2, 100}}

// TestPartitions measures how throughput depends on the number of partitions.
func TestPartitions(t *testing.T) {
	rows := selected(t, shapes, shape.String)
	brokers := startLineup(t, 1)
	brokers.warmUpWide(t)
	n := len(brokers.builds)
	cells := make([][]cell, 2*n) // of each build, and then of each with sync=background
	for _, row := range rows {
		t.Run(row.String(), func(t *testing.T) {
			kafka, builds := brokers.entrants(t)
			if slices.Contains(inBackground, row) {
				_, again := brokers.entrants(t)
				builds = append(builds, again...)
			}
			var connections int
			for i, e := range append([]*entrant{kafka}, builds...) {
				var settings []string
				if i > n {
					settings = []string{"sync=background"}
				}
				load := e.newWideLoad(row, settings)
				e.run = func() result { return load.run(connections, *wideTime) }
			}
			for _, connections = range connectionCounts {
				t.Logf("%d connections", connections)
				for b, c := range alternate(throughput, kafka, alsoWithFsync, builds) {
					cells[b] = append(cells[b], cell{row, connections, c})
				}
			}
			clearAll(kafka, builds)
		})
	}
	for b, binary := range brokers.binaries {
		fmt.Printf("\n%s\n\nMedians of %d rounds of %v:\n\n%s\nWith sync=background:\n\n%s\n",
			binary, *rounds, *wideTime, partitionsTable(cells[b]), partitionsTable(cells[n+b]))
	}
	if !t.Failed() && len(cells[0]) > 0 {
		savePlot(t, plotPartitions(cells[0]))
	}
}

// warmUpWide lets Apache Kafka compile the code for wide requests.
func (l *lineup) warmUpWide(t *testing.T) {
	t.Run("warm up", func(t *testing.T) {
		kafka, _ := l.entrants(t)
		w := workload{prepare: func(s *side) round {
			load := s.newWideLoad(shape{batchKB: 2, partitions: 100}, nil)
			return func() result { return load.run(connectionCounts[0], *wideTime) }
		}}
		kafka.run, _ = kafka.prepareWarm(w, *warmUp/3)
		kafka.runWithFsync()
		clearAll(kafka, nil)
	})
}

func savePlot(t *testing.T, svg []byte) {
	path := *plotFile
	if !filepath.IsAbs(path) {
		path = filepath.Join(node.Root(t), path)
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, svg, 0o644)); err != nil {
		t.Fatal(err)
	}
	fmt.Println("The plot is", path)
}

func partitionsTable(cells []cell) string {
	synced := func(r result) float64 { return float64(r.bytes) / 1e6 / (r.took + r.syncing).Seconds() }
	cpu := func(r result) float64 { return r.cpu.Seconds() / (float64(r.bytes) / 1e9) }
	amplification := func(r result) float64 { return float64(r.written) / float64(r.bytes) }
	text := tableHead("batch", "partitions", "connections", "MB/s", "speed ratio", "MB/s once synced", "CPU, s/GB",
		"bytes written per byte", "Kafka's JIT, %")
	for _, c := range cells {
		text += tableRow(fmt.Sprint(c.batchKB, " KB"), whole(c.partitions), whole(c.connections),
			c.figures(throughput.of), c.ratios(throughput.of), c.figures(synced), c.figures(cpu),
			c.figures(amplification), fmt.Sprintf("%.0f", 100*median(c.comparison[1], result.compilingShare)))
	}
	return text
}

// whole formats a count with up to three significant digits.
func whole(n int) string {
	if n < 100 {
		return fmt.Sprint(n)
	}
	return figure(float64(n))
}

// wideLoad is a topic with its producers and a consumer, which last for all rounds.
type wideLoad struct {
	*side
	producers []*wideProducer
	consumer  *wideConsumer
}

// newWideLoad returns after a short round, so that the partitions have their files.
func (s *side) newWideLoad(of shape, settings []string) *wideLoad {
	partitions := scaled(of.partitions)
	topic := s.createTopic(partitions, settings...).Topic
	l := &wideLoad{side: s, consumer: newWideConsumer(topic, partitions)}
	most := slices.Max(connectionCounts)
	for i := range most {
		// The first two producers start half the topic apart, and the others in between.
		first := (i%2*most + i) * partitions / (2 * most)
		l.producers = append(l.producers, s.newWideProducer(topic, partitions, first, of.batchKB*1000/valueBytes))
	}
	l.run(most, *wideTime/10)
	return l
}

// run measures until the consumer has all records that were sent within the duration. It then syncs
// the disk, so that the result also shows what the page cache has hidden.
func (l *wideLoad) run(connections int, duration time.Duration) result {
	var want atomic.Int64
	want.Store(l.consumer.records.Load())
	bytesBefore := l.consumer.bytes.Load()
	writtenBefore := l.written()
	conn := l.dial()
	conn.in = fetchBuffer()
	ended := make(chan error, 1)
	go func() { ended <- l.consumer.follow(conn) }()
	r := l.timed(func() int {
		end := time.Now().Add(duration)
		l.must(together(connections, func(i int) error {
			records, err := l.producers[i].produceUntil(end)
			want.Add(int64(records))
			return err
		}))
		for l.consumer.records.Load() < want.Load() && len(ended) == 0 {
			time.Sleep(time.Millisecond)
		}
		return 1 // the table counts bytes
	})
	l.must(conn.Close())
	if err := <-ended; !errors.Is(err, net.ErrClosed) {
		l.must(err)
	}
	if got := l.consumer.records.Load(); got != want.Load() {
		l.must(fmt.Errorf("%d records were consumed, but %d acknowledged", got, want.Load()))
	}
	began := time.Now()
	syscall.Sync()
	r.syncing = time.Since(began)
	r.bytes = l.consumer.bytes.Load() - bytesBefore
	r.written = l.written() - writtenBefore
	return r
}

// written returns the bytes that all programs have written to the brokers' disk.
func (s *side) written() int64 {
	written, err := steady.WrittenTo(os.TempDir())
	s.must(err)
	return written.Bytes
}
