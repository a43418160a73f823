package latest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/zstd"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/datafile"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// bubble runs f with a simulated clock.
func bubble(t *testing.T, f func(*testing.T)) {
	parquet.Zstd = zstd.Codec{Level: zstd.DefaultLevel} // its decoders have channels, which another bubble cannot use
	synctest.Test(t, f)
}

// tables are the two tables of a topic.
type tables struct {
	t      testing.TB
	bucket bucket.Bucket
	first  *iceberg.Table
	ends   map[int32]kafka.Offset
	files  int

	fileBytes int64
	keysMax   int
	steps     int
}

func newTables(t testing.TB, b bucket.Bucket) *tables {
	return &tables{t: t, bucket: b, first: iceberg.Create(b, "first"), ends: map[int32]kafka.Offset{},
		fileBytes: iceberg.SmallBytes}
}

func (x *tables) must(err error) {
	x.t.Helper()
	if err != nil {
		x.t.Fatal(err)
	}
}

// change is a record in a partition.
type change struct {
	partition int32
	record.Record
}

// append commits a file to the first table, and sets the offsets of the changes.
func (x *tables) append(changes []change) {
	for i := range changes {
		changes[i].Offset = x.ends[changes[i].partition]
		x.ends[changes[i].partition]++
	}
	columns := x.first.Meta.Schema()
	for {
		w := datafile.NewWriter(columns, datafile.Format{Objects: true, Exact: true})
		for i := range changes {
			x.must(w.Add(changes[i].partition, &changes[i].Record))
		}
		if evolved := columns.Evolve(w.Misses()); evolved != columns {
			columns = evolved
			continue
		}
		var err error
		x.first, err = x.first.Append(x.t.Context(), x.store(w), iceberg.Change{Schema: columns})
		x.must(err)
		return
	}
}

func (x *tables) store(w *datafile.Writer) []iceberg.DataFile {
	f, err := w.Close()
	x.must(err)
	x.files++
	d, err := x.upload(x.t.Context(), fmt.Sprintf("first/data/%d.parquet", x.files), f)
	x.must(err)
	return []iceberg.DataFile{*d}
}

func (x *tables) upload(ctx context.Context, key string, f *datafile.File) (*iceberg.DataFile, error) {
	d := &iceberg.DataFile{Path: iceberg.Location(x.bucket, key), Records: f.Rows, Bytes: int64(len(f.Content))}
	for _, c := range f.Columns {
		if c.Upper != nil {
			d.UpperBounds = append(d.UpperBounds, iceberg.KeyedBytes{ID: int32(c.ID), Value: c.Upper})
		}
	}
	return d, bucket.Write(ctx, x.bucket, key, f.Content)
}

func (x *tables) content(t *iceberg.Table, f *iceberg.DataFile) []byte {
	content, err := bucket.ReadAll(x.t.Context(), x.bucket, t.Key(f.Path), 1<<30)
	x.must(err)
	return content
}

// merge combines some of the first table's files.
func (x *tables) merge(chosen func(*iceberg.DataFile) bool) {
	m, err := x.first.Containing(x.t.Context(), chosen)
	if x.must(err); m == nil {
		return
	}
	w := datafile.NewWriter(x.first.Meta.Schema(), datafile.Format{})
	for i := range m.Small {
		x.must(w.Copy(x.content(x.first, &m.Small[i]), nil))
	}
	x.first, err = x.first.Replace(x.t.Context(), m, x.store(w), iceberg.Change{})
	x.must(err)
}

// round brings the second table in a directory up to date.
func (x *tables) round(dir string) *iceberg.Table {
	second, err := iceberg.OpenDerived(x.t.Context(), x.bucket, dir)
	x.must(err)
	r := &Round{First: x.first, Second: second, KeysMax: x.keysMax, Host: Host{
		Bucket: x.bucket, FileBytes: x.fileBytes, Upload: x.upload,
		Step: func(ctx context.Context, work func(context.Context) error) error {
			x.steps++
			return work(ctx)
		},
		Reserve: func(context.Context, bool) (func(), error) { return func() {}, nil },
		Now:     func() (time.Time, error) { return time.UnixMilli(1), nil },
	}}
	if !r.Needed() {
		return second
	}
	second, err = r.Run(x.t.Context())
	x.must(err)
	return second
}

type place struct {
	Partition int32 `parquet:"partition"`
	Offset    int64 `parquet:"offset"`
}

// rows returns where the row of each key of a table is from.
func (x *tables) rows(t *iceberg.Table) map[string]place {
	type row struct {
		Kafka struct {
			place
			Key []byte `parquet:"key,optional"`
		} `parquet:"kafka"`
	}
	all := map[string]place{}
	x.must(t.EachFile(x.t.Context(), 0, func(f *iceberg.DataFile) {
		content := x.content(t, f)
		rows, err := parquet.Read[row](bytes.NewReader(content), int64(len(content)))
		x.must(err)
		for _, r := range rows {
			if _, twice := all[string(r.Kafka.Key)]; twice {
				x.t.Errorf("key %q has two rows", r.Kafka.Key)
			}
			all[string(r.Kafka.Key)] = r.Kafka.place
		}
	}))
	return all
}

// latestOf is the definition of the second table.
func latestOf(changes []change) (rows map[string]place, keyless int64) {
	last := map[string]map[int32]change{}
	for _, c := range changes {
		if c.Key == nil {
			keyless++
			continue
		}
		if last[string(c.Key)] == nil {
			last[string(c.Key)] = map[int32]change{}
		}
		last[string(c.Key)][c.partition] = c
	}
	rows = map[string]place{}
	for key, byPartition := range last {
		var best *change
		for _, c := range byPartition {
			if best == nil || cmp.Or(cmp.Compare(c.Timestamp, best.Timestamp), cmp.Compare(c.partition, best.partition)) > 0 {
				best = &c
			}
		}
		if best.Value != nil {
			rows[key] = place{best.partition, int64(best.Offset)}
		}
	}
	return rows, keyless
}

// randomChange returns a record of one of few keys. Some are in the wrong partition or out of time,
// and some values come close to a tombstone.
func randomChange(rng *rand.Rand, now int64, disorder int) change {
	k := rng.IntN(60)
	c := change{partition: int32(k % 3), Record: record.Record{Key: []byte(strings.Repeat("k", k)), Timestamp: now}}
	if k == 0 {
		c.Key = []byte{}
	}
	if rng.IntN(100) < disorder {
		c.partition = rng.Int32N(4)
	}
	if rng.IntN(100) < disorder {
		c.Timestamp = []int64{now - rng.Int64N(100), now + rng.Int64N(100), record.NoTimestamp, 1 << 60}[rng.IntN(4)]
	}
	values := []string{`{"n":1}`, `{"n":null}`, `{}`, ``, `text`, `{"a":{"b":1}}`, `{"a":{"b":null}}`, `{"l":[{"x":1},{"x":2}]}`, `{"l":[]}`}
	switch i := rng.IntN(len(values) + 4); {
	case i < len(values):
		c.Value = append([]byte{}, values[i]...)
	case i == len(values):
		c.Key = nil
	}
	return c
}

// After each round, the second table has exactly the latest rows, whatever the memory allows, and
// however the first table has merged its files. Building it again gives the same.
func TestRoundsGiveTheLatestRows(t *testing.T) {
	bubble(t, func(t *testing.T) {
		for seed := range testkit.Seeds(t, 12, 3) {
			rng := rand.New(rand.NewPCG(seed, 0))
			x := newTables(t, buckettest.NewMem(clock.System{}, seed))
			x.fileBytes, x.keysMax = []int64{1, 30_000, 1 << 20}[rng.IntN(3)], []int{10, 1000}[rng.IntN(2)]
			disorder := []int{2, 10, 50}[rng.IntN(3)]
			var all []change
			check := func(what string, second *iceberg.Table) {
				want, keyless := latestOf(all)
				if got := x.rows(second); !maps.Equal(got, want) || StateOf(second).Keyless != keyless {
					t.Fatalf("seed %d, %s, after %d records:\n%v, %d without a key; want\n%v, %d",
						seed, what, len(all), got, StateOf(second).Keyless, want, keyless)
				}
			}
			for range 20 {
				changes := make([]change, 1+rng.IntN(40))
				for i := range changes {
					changes[i] = randomChange(rng, int64(1000+(len(all)+i)/3), disorder)
				}
				x.append(changes)
				all = append(all, changes...)
				if rng.IntN(4) == 0 {
					x.merge(func(*iceberg.DataFile) bool { return rng.IntN(2) == 0 })
				}
				if rng.IntN(4) > 0 {
					check("in rounds", x.round("second"))
				}
			}
			check("built again", x.round("other"))
		}
	})
}

func numbered(from, to int, timestamp int64) (changes []change) {
	for i := from; i < to; i++ {
		changes = append(changes, change{int32(i % 3), record.Record{Timestamp: timestamp,
			Key: fmt.Append(nil, i), Value: fmt.Appendf(nil, `{"id":%d}`, i)}})
	}
	return changes
}

// A round reads neither the first table's past nor rewrites files without changes, also if a
// partition is idle and keys are deleted. Small files do not pile up.
func TestRoundsReadOnlyWhatIsNew(t *testing.T) {
	bubble(t, func(t *testing.T) {
		x := newTables(t, buckettest.NewMem(clock.System{}, 1))
		x.append([]change{{partition: 7, Record: record.Record{Key: []byte("idle"), Value: []byte("x")}}})
		for i := range 60 {
			changes := numbered(10*i, 10*i+10, int64(1000+i))
			changes[0].Value = nil
			x.append(changes)
			x.steps = 0
			second := x.round("second")
			files := second.Meta.Total("total-data-files")
			if x.steps > smallMax+3 || files >= smallMax {
				t.Fatalf("round %d took %d steps, and left %d files", i, x.steps, files)
			}
			if added := second.Meta.Total("added-records"); i > 0 && files > 1 && added != 9 {
				t.Fatalf("round %d wrote %d rows for 9 new keys", i, added)
			}
		}
	})
}

// Files with several row groups and pages are read in parts, and a dictionary of keys overflows.
func TestLargeFiles(t *testing.T) {
	bubble(t, func(t *testing.T) {
		x := newTables(t, buckettest.NewMem(clock.System{}, 1))
		rng := rand.New(rand.NewPCG(1, 0))
		var all []change
		for range 2 {
			changes := make([]change, 20_000)
			for i := range changes {
				key := rand.New(rand.NewPCG(rng.Uint64N(25_000), 0))
				c := change{int32(key.IntN(3)), record.Record{Timestamp: int64(len(all) + i - 5)}}
				for range 8 {
					c.Key = fmt.Appendf(c.Key, "%x", key.Uint64())
				}
				if rng.IntN(10) > 0 {
					c.Value = fmt.Appendf(nil, `{"pad":"%01000d"}`, i)
				}
				changes[i] = c
			}
			x.append(changes)
			all = append(all, changes...)
			second := x.round("second")
			if want, _ := latestOf(all); !maps.Equal(x.rows(second), want) {
				t.Fatalf("%d rows, which differ from the %d wanted", second.Meta.Total("total-records"), len(want))
			}
		}
		if x.round("second").Meta.Schema().LastID() <= schema.ValueID {
			t.Error("the second table lacks the column of the first")
		}
	})
}
