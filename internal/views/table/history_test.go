package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// TestHistories moves leaders, kills nodes, runs a coordinator that does not know that it was
// replaced, and lets the bucket fail. Every version of the table must have each committed record
// below its offsets exactly once, and the last one all records.
func TestHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 12, 2) {
		bubble(t, func(t *testing.T) {
			h := &history{rng: rand.New(rand.NewPCG(seed, 0)), bucket: buckettest.NewMem(clock.System{}, seed)}
			h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": "5000"})
			h.run(t)
			if t.Failed() {
				t.Logf("seed %d", seed)
			}
		})
	}
}

type history struct {
	*cluster
	rng    *rand.Rand
	bucket *buckettest.Mem
	n      int
	value  func(n int) record.Record // replaces the usual values; may be nil
}

func (h *history) run(t *testing.T) {
	frozen := *h.cluster
	frozen.meta = clustertest.NewMetadata(h.meta.Image()) // broker 1 leads for ever
	frozen.isolated = errors.New("no controller")
	zombie := frozen.start(1)
	for id := range kafka.BrokerID(3) {
		h.start(id + 1)
	}
	for range 40 {
		id := kafka.BrokerID(1 + h.rng.IntN(3))
		switch h.rng.IntN(6) {
		case 0, 1:
			h.produceSome()
		case 2:
			h.lead(int32(h.rng.IntN(3)), id)
		case 3:
			h.kill(id)
		case 4:
			h.kill(id)
			h.start(id)
		case 5:
			h.bucket.SetFaults(h.faults())
		}
		time.Sleep(time.Duration(h.rng.Int64N(int64(15 * time.Second))))
	}
	h.bucket.SetFaults(buckettest.Faults{})
	for id := range kafka.BrokerID(3) {
		if h.mu.nodes[id+1] == nil {
			h.start(id + 1)
		}
	}
	time.Sleep(2 * time.Minute)
	for id := range kafka.BrokerID(3) {
		h.kill(id + 1)
	}
	zombie.stop()
	h.check(t)
}

func (h *history) faults() buckettest.Faults {
	f := buckettest.Faults{TimeoutAfter: 10 * time.Second, DelayMax: time.Duration(h.rng.Int64N(int64(4 * time.Second)))}
	switch h.rng.IntN(4) {
	case 0:
		f.Away = true
	case 1:
		f.SlowDown, f.Lost = 0.2, 0.3
	case 2:
		f.Timeout, f.Half = 0.2, 0.2
	}
	return f
}

// produceSome appends records whose values need ever more columns, and some that consumers do not
// get.
func (h *history) produceSome() {
	values := []string{`{"id":%d}`, `{"id":%d,"price":1.5}`, `{"id":%d,"price":"x"}`, `{"id":%d,"items":[{"sku":"a"},{"sku":"b"}]}`, `{"id":%d,"items":[{"qty":1}]}`, `text %d`}
	var records []record.Record
	for range 1 + h.rng.IntN(50) {
		h.n++
		r := json1(values[h.rng.IntN(len(values))], h.n)
		if h.value != nil {
			r = h.value(h.n)
		}
		r.Timestamp += int64(h.n)
		if h.rng.IntN(10) == 0 {
			r.Sequence = aborted
		}
		records = append(records, r)
	}
	h.produce(h.rng.IntN(3), records...)
}

func (h *history) check(t *testing.T) {
	ctx := testkit.Context(t, time.Hour)
	dir := h.directory()
	last, err := iceberg.Load(ctx, h.bucket, dir)
	if errors.Is(err, bucket.ErrNotFound) && h.n == 0 {
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]position{}
	for i := range last.Meta.Snapshots {
		rows := h.rows(ctx, t, last, &last.Meta.Snapshots[i], files)
		for p, log := range h.mu.logs {
			end := kafka.Offset(0)
			for o := range log {
				if rows[position{int32(p), kafka.Offset(o)}] > 0 {
					end = kafka.Offset(o) + 1
				}
			}
			if i == len(last.Meta.Snapshots)-1 {
				end = kafka.Offset(len(log))
			}
			for o := range end {
				want := 1
				if log[o].Sequence == aborted {
					want = 0
				}
				if got := rows[position{int32(p), o}]; got != want {
					t.Errorf("snapshot %d of %d has the record at offset %d of partition %d %d times, want %d", i+1, len(last.Meta.Snapshots), o, p, got, want)
				}
			}
		}
	}
	t.Logf("version %d: %d rows in %d files, %s columns", last.Version, last.Meta.Total("total-records"), last.Meta.Total("total-data-files"), fmt.Sprint(last.Meta.Schema().Leaves()))
}

type position struct {
	partition int32
	offset    kafka.Offset
}

// rows counts the rows of a snapshot by their position in the topic.
func (h *history) rows(ctx context.Context, t *testing.T, table *iceberg.Table, s *iceberg.Snapshot, read map[string][]position) map[position]int {
	files, err := table.Files(ctx, s)
	if err != nil {
		t.Fatal(err)
	}
	rows := map[position]int{}
	for _, f := range files {
		if _, ok := read[f.Path]; !ok {
			content, err := bucket.ReadAll(ctx, h.bucket, table.Key(f.Path), 1<<30)
			if err != nil {
				t.Fatal(err)
			}
			read[f.Path] = positions(t, content)
		}
		if int64(len(read[f.Path])) != f.Records {
			t.Errorf("%s has %d rows, its manifest says %d", f.Path, len(read[f.Path]), f.Records)
		}
		for _, p := range read[f.Path] {
			rows[p]++
		}
	}
	return rows
}

// positions returns the place of each row in the topic.
func positions(t *testing.T, content []byte) []position {
	var all []position
	for _, r := range readStamped(t, content) {
		all = append(all, r.position)
	}
	return all
}

type stamped struct {
	position
	timestamp int64 // milliseconds
}

func readStamped(t *testing.T, content []byte) []stamped {
	f, err := parquet.OpenFile(bytes.NewReader(content), int64(len(content)))
	if err != nil {
		t.Fatal(err)
	}
	partition, _ := f.Schema().Lookup("kafka", "partition")
	offset, _ := f.Schema().Lookup("kafka", "offset")
	timestamp, _ := f.Schema().Lookup("kafka", "timestamp")
	var all []stamped
	for _, group := range f.RowGroups() {
		rows := group.Rows()
		buffer := make([]parquet.Row, 64)
		for {
			n, err := rows.ReadRows(buffer)
			for _, row := range buffer[:n] {
				var p stamped
				for _, v := range row {
					switch v.Column() {
					case partition.ColumnIndex:
						p.partition = v.Int32()
					case offset.ColumnIndex:
						p.offset = kafka.Offset(v.Int64())
					case timestamp.ColumnIndex:
						p.timestamp = v.Int64() / 1000
					}
				}
				all = append(all, p)
			}
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		_ = rows.Close()
	}
	return all
}
