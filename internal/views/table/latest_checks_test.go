package table

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/views/table/iceberg"
)

// newKeyed returns a history of a topic with both tables. Its records have few keys, which are in
// any partition, and timestamps that sometimes go back.
func newKeyed(t *testing.T, seed uint64, interval string) *history {
	h := &history{rng: rand.New(rand.NewPCG(seed, 2)), bucket: buckettest.NewMem(clock.System{}, seed)}
	h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": interval, config.TableLatestKey: "true"})
	h.value = func(n int) record.Record {
		r := json1(`{"id":%d,"f%d":true}`, n, n/200)
		r.Key = fmt.Append(nil, h.rng.IntN(40))
		r.Timestamp -= h.rng.Int64N(20)
		if h.rng.IntN(4) == 0 {
			r.Value = nil
		}
		return r
	}
	return h
}

func keyed(key, value string) record.Record {
	r := json1("%s", value)
	if r.Key = []byte(key); value == "" {
		r.Value = nil
	}
	return r
}

func (c *cluster) configure(key, value string) {
	c.meta.Apply(clustertest.Configured("orders", map[string]string{key: value}))
}

func (c *cluster) addPartition() {
	c.mu.Lock()
	added := &pb.PartitionChanged{TopicId: topicID[:], Index: int32(len(c.mu.logs)), Whole: clustertest.InSync(1, 1)[0]}
	c.mu.logs, c.mu.wrote, c.mu.start = append(c.mu.logs, nil), append(c.mu.wrote, nil), append(c.mu.start, 0)
	c.mu.Unlock()
	c.meta.Apply(&pb.Record{Kind: &pb.Record_PartitionChanged{PartitionChanged: added}})
}

func (c *cluster) second() *iceberg.Table {
	c.t.Helper()
	last, err := iceberg.Load(c.t.Context(), c.bucket, LatestDirectory(c.directory()))
	if err != nil {
		c.t.Fatal(err)
	}
	return last
}

// latestRows returns where the row of each key of a second table's snapshot is from.
func (c *cluster) latestRows(t *iceberg.Table, s *iceberg.Snapshot) (map[string]position, error) {
	type row struct {
		Kafka struct {
			Partition int32  `parquet:"partition"`
			Offset    int64  `parquet:"offset"`
			Key       []byte `parquet:"key,optional"`
		} `parquet:"kafka"`
	}
	files, err := t.Files(c.t.Context(), s)
	if err != nil {
		return nil, err
	}
	all := map[string]position{}
	for _, f := range files {
		if !t.Holds(f.Path) {
			return nil, fmt.Errorf("%s is elsewhere", f.Path)
		}
		content, err := bucket.ReadAll(c.t.Context(), c.bucket, t.Key(f.Path), 1<<30)
		if err != nil {
			return nil, err
		}
		rows, err := parquet.Read[row](bytes.NewReader(content), int64(len(content)))
		if err != nil {
			return nil, err
		}
		for _, r := range rows {
			if _, twice := all[string(r.Kafka.Key)]; twice {
				return nil, fmt.Errorf("key %q has two rows", r.Kafka.Key)
			}
			all[string(r.Kafka.Key)] = position{r.Kafka.Partition, kafka.Offset(r.Kafka.Offset)}
		}
	}
	return all, nil
}

// latestRecords returns the latest record of each key below some offsets, or below the ends if they
// are nil.
func (c *cluster) latestRecords(below map[int32]kafka.Offset) map[string]position {
	c.mu.Lock()
	defer c.mu.Unlock()
	best := map[string]position{}
	at := func(p position) *record.Record { return &c.mu.logs[p.partition][p.offset] }
	for p, log := range c.mu.logs {
		if below != nil {
			log = log[:below[int32(p)]]
		}
		last := map[string]position{}
		for _, r := range log {
			if r.Sequence != aborted && r.Key != nil {
				last[string(r.Key)] = position{int32(p), r.Offset}
			}
		}
		for key, here := range last {
			if other, ok := best[key]; !ok || at(here).Timestamp >= at(other).Timestamp {
				best[key] = here
			}
		}
	}
	maps.DeleteFunc(best, func(_ string, p position) bool { return at(p).Value == nil })
	return best
}

// checkLatest compares the second table with the whole topic, or with the topic up to the table's
// offsets. Each snapshot that the table lists must be readable.
func (c *cluster) checkLatest(whole bool) {
	c.t.Helper()
	last := c.second()
	below, err := decodeOffsets(last.Meta.Properties[offsetsProperty])
	if whole {
		below = nil
	}
	got, err2 := c.latestRows(last, last.Meta.Snapshot())
	if want := c.latestRecords(below); cmp.Or(err, err2) != nil || !maps.Equal(got, want) {
		c.t.Errorf("version %d of the second table has %v (%v), want %v", last.Version, got, cmp.Or(err, err2), want)
	}
	if _, err := c.latestRows(last, &last.Meta.Snapshots[0]); err != nil {
		c.t.Errorf("the oldest snapshot of version %d: %v", last.Version, err)
	}
}

func (c *cluster) objects(dir string) (all []bucket.Object) {
	for o, err := range c.bucket.List(c.t.Context(), dir+"/", "") {
		if err != nil {
			c.t.Fatal(err)
		}
		all = append(all, o)
	}
	return all
}

// checkTidy checks that the second table's directory has only what its last version needs.
func (c *cluster) checkTidy() {
	c.t.Helper()
	last := c.second()
	const others = 4 // the version, the hint, the manifest list and the manifest
	if all := c.objects(LatestDirectory(c.directory())); len(all) > int(last.Meta.Total("total-data-files"))+others {
		c.t.Errorf("the idle table of version %d has these files: %v", last.Version, all)
	}
}
