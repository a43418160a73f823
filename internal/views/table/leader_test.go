package table

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// backlog returns a cluster whose partitions each have n records, of which a read returns 100 after
// the partition's delay.
func backlog(t *testing.T, n int, delays ...time.Duration) *history {
	h := &history{bucket: buckettest.NewMem(clock.System{}, 1)}
	h.cluster = newCluster(t, h.bucket, len(delays), map[string]string{"chronik.table.interval.ms": "3600000"})
	h.mu.delays = map[int32]time.Duration{}
	for p, delay := range delays {
		h.mu.delays[int32(p)] = delay
		for range n {
			h.n++
			h.produce(p, json1(`{"id":%d}`, h.n))
		}
	}
	return h
}

// committed returns the next offset of each partition in the table.
func (h *history) committed(t *testing.T) map[int32]kafka.Offset {
	t.Helper()
	last, err := iceberg.Load(testkit.Context(t, time.Hour), h.bucket, h.directory())
	if err != nil {
		t.Fatal(err)
	}
	next, err := decodeOffsets(last.Meta.Properties[offsetsProperty])
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// TestSlowBacklog: a backlog that fits into one file, but takes longer to read than a commit may,
// gets into the table in parts, from all partitions.
func TestSlowBacklog(t *testing.T) {
	for name, c := range map[string]struct {
		processors int // they decide how many partitions are read at once
		delay      time.Duration
	}{
		"several reads in a share":   {1, 4 * time.Second},
		"a read longer than a share": {1, 15 * time.Second},
		"all partitions at once":     {16, 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(c.processors))
			bubble(t, func(t *testing.T) {
				h := backlog(t, 3000, c.delay, c.delay, c.delay)
				s := h.start(1)
				defer h.kill(1)
				time.Sleep(collectMax)
				if next := h.committed(t); min(next[0], next[1], next[2]) == 0 {
					t.Fatalf("the table ends at %v", next)
				}
				if status := s.Statuses()[0]; status.Error != "" || status.LagRecords <= 0 {
					t.Errorf("status %+v", status)
				}
				time.Sleep(40 * time.Minute)
				h.check(t)
			})
		})
	}
}

// TestWaitsAreNoWork: a node with one processor pauses three times as long as it has worked, but
// not as long as it has waited for the bucket.
func TestWaitsAreNoWork(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	bubble(t, func(t *testing.T) {
		h := backlog(t, 100, 50*time.Second)
		h.start(1)
		defer h.kill(1)
		time.Sleep(collectMax)
		h.check(t)
	})
}

// TestStalledPartition: a partition whose records do not arrive is reported, and the others of its
// leader continue.
func TestStalledPartition(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := backlog(t, 1000, 1000*time.Hour, time.Second)
		s := h.start(1)
		defer h.kill(1)
		time.Sleep(30 * time.Minute)
		if next := h.committed(t); next[0] != 0 || next[1] != 1000 {
			t.Errorf("the table ends at %v", next)
		}
		if status := s.Statuses()[0]; !strings.Contains(status.Error, "partition 0: the bucket has not delivered offset 0") {
			t.Errorf("status %+v", status)
		}
	})
}

// TestRecordBeyondTheMemoryLimit: a record that would end the node stops only its partition.
func TestRecordBeyondTheMemoryLimit(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := backlog(t, 3, 0, 0)
		h.memory = 128 << 20
		h.mu.logs[0][1].Value = make([]byte, 5<<20)
		s := h.start(1)
		defer h.kill(1)
		time.Sleep(2 * time.Hour)
		if next := h.committed(t); next[0] != 1 || next[1] != 3 {
			t.Errorf("the table ends at %v", next)
		}
		if status := s.Statuses()[0]; !strings.Contains(status.Error, "partition 0: the record at offset 1 has 5 MiB") {
			t.Errorf("status %+v", status)
		}
	})
}

// TestSlowAbortedRecords: if the time of a file ends within aborted records, the next one does not
// wait for the interval.
func TestSlowAbortedRecords(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := backlog(t, 3000, 4*time.Second)
		for i := range 2999 {
			h.mu.logs[0][i].Sequence = aborted
		}
		h.start(1)
		defer h.kill(1)
		time.Sleep(30 * time.Minute)
		if next := h.committed(t); next[0] != 3000 {
			t.Errorf("the table ends at %v", next)
		}
	})
}

// TestManyColdPartitions: time slices that are shorter than a read are no failure.
func TestManyColdPartitions(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := backlog(t, 1, slices.Repeat([]time.Duration{2 * time.Second}, 120)...)
		s := h.start(1)
		defer h.kill(1)
		for range 1200 {
			time.Sleep(time.Second)
			for _, status := range s.Statuses() {
				if status.Error != "" {
					t.Fatal(status.Error)
				}
			}
		}
		h.check(t)
	})
}

// TestManyBacklogs: a node has the requests of many tables with a backlog at the same time, again
// and again, and answers each with a file, well before its coordinator gives up. With one
// processor, the pauses of the CPU budget are longest.
func TestManyBacklogs(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for _, partitions := range []int{1, 32} {
		bubble(t, func(t *testing.T) {
			h := backlog(t, 10_000/partitions, slices.Repeat([]time.Duration{time.Second}, partitions)...)
			s := New(Options{NodeID: 1, Metadata: h.meta, Bucket: h.bucket, Log: &nodeLog{h.cluster, 1}, Clock: clock.System{}})
			spans := make([]span, partitions)
			for i := range spans {
				spans[i].Partition = int32(i)
			}
			var tables sync.WaitGroup
			for i := range 20 {
				tables.Go(func() {
					for range 3 {
						ctx, cancel := context.WithTimeout(t.Context(), collectMax*9/10)
						a, err := s.build(ctx, &request{Topic: topicID.Hex(), Directory: fmt.Sprint("table", i), Schema: schema.First(), Final: true, Partitions: spans})
						cancel()
						if err != nil || a.File == nil {
							t.Errorf("table %d of %d partitions: %+v, %v", i, partitions, a, err)
						}
					}
				})
			}
			tables.Wait()
		})
	}
}
