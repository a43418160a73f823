package table

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

// Each version of the second table equals the topic up to its offsets, while leaders move, nodes
// are killed, the bucket fails, and a replaced coordinator goes on writing and deleting.
func TestLatestHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 8, 2) {
		bubble(t, func(t *testing.T) {
			h := newKeyed(t, seed, "5000")
			h.produceSome()
			h.run(t) // takes less time than a replaced version is kept
			h.checkLatest(true)
			for v := h.second(); ; {
				below, _ := decodeOffsets(v.Meta.Properties[offsetsProperty])
				got, err := h.latestRows(v, v.Meta.Snapshot())
				if want := h.latestRecords(below); err != nil || !maps.Equal(got, want) {
					t.Fatalf("seed %d: version %d has %v (%v), want %v", seed, v.Version, got, err, want)
				}
				if v, err = v.Previous(t.Context()); err != nil {
					break
				}
			}
		})
	}
}

func TestLatestAfterLostRecords(t *testing.T) {
	for seed := range testkit.Seeds(t, 6, 2) {
		bubble(t, func(t *testing.T) {
			h := newKeyed(t, seed, "5000")
			for id := range kafka.BrokerID(3) {
				h.start(id + 1)
			}
			for range 10 {
				h.produceSome()
				time.Sleep(10 * time.Second)
				h.lose(int32(h.rng.IntN(3)), h.rng.IntN(30))
				h.produceSome()
				time.Sleep(time.Minute)
				h.checkLatest(true)
			}
		})
	}
}

// The first table's offsets go back without a change of its rows if the lost records were aborted.
func TestLatestAfterLostAbortedRecords(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "5000")
		h.produce(0, keyed("a", `{"n":1}`), record.Record{Sequence: aborted}, record.Record{Sequence: aborted},
			record.Record{Sequence: aborted})
		h.start(1)
		time.Sleep(time.Minute)
		h.lose(0, 3)
		h.produce(0, keyed("a", ""), keyed("b", `{"n":2}`), keyed("c", `{"n":3}`))
		time.Sleep(time.Minute)
		h.checkLatest(true)
	})
}

func TestLatestAfterAWidening(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "5000")
		h.produce(0, keyed("a", `{"price":4}`))
		h.start(1)
		time.Sleep(time.Minute)
		h.produce(1, keyed("b", `{"price":0.5}`))
		time.Sleep(10 * time.Minute)
		h.checkLatest(true)
		last := h.second()
		price := last.Meta.Schema().Columns()[0]
		var filled int64
		err := last.EachFile(t.Context(), 0, func(f *iceberg.DataFile) {
			for _, nulls := range f.NullCounts {
				if int(nulls.ID) == price.ID {
					filled += f.Records - nulls.Value
				}
			}
		})
		if err != nil || price.Name != "price" || price.TypeName() != "double" || filled != 2 {
			t.Errorf("the column %s is a %s with %d values (%v), want a double with 2", price.Name, price.TypeName(), filled, err)
		}
	})
}

func TestLatestInACopiedBucket(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "5000")
		h.produceSome()
		h.start(1)
		time.Sleep(time.Minute)
		h.kill(1)
		before := h.second()
		h.cluster.bucket = renamed{h.bucket, "memory:copy"}
		h.start(1)
		time.Sleep(time.Hour)
		h.checkLatest(true)
		h.checkTidy()
		if last := h.second(); last.Moved() || last.Meta.TableUUID != before.Meta.TableUUID {
			t.Errorf("the table is at %s, with the UUID %s instead of %s", last.Meta.Location, last.Meta.TableUUID, before.Meta.TableUUID)
		}
	})
}

// A replaced snapshot stays readable for 15 minutes, and its files are gone soon after.
func TestLatestKeepsFifteenMinutes(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "60000")
		h.start(1)
		minutes := 24 * 60
		if testing.Short() {
			minutes = 60
		}
		var versions []*iceberg.Table
		for i := range minutes {
			h.produce(0, keyed(fmt.Sprint(i%7), fmt.Sprintf(`{"n":%d}`, i)))
			time.Sleep(time.Minute + time.Millisecond)
			if versions = append(versions, h.second()); i > 15 && i%10 == 0 {
				old := versions[i-15] // replaced a little over 14 minutes ago
				if _, err := h.latestRows(old, old.Meta.Snapshot()); err != nil {
					t.Fatalf("after %d minutes: %v", i, err)
				}
			}
		}
		for _, o := range h.objects(LatestDirectory(h.directory())) {
			// A file stays current for up to 7 minutes here.
			if age := time.Since(o.Modified); age > (7+15+2)*time.Minute {
				t.Errorf("%s is %v old", o.Key, age)
			}
		}
		h.kill(1) // the next process knows nothing of the replaced files
		h.start(1)
		time.Sleep(35 * time.Minute)
		h.checkLatest(true)
		h.checkTidy()
		version := h.second().Version
		if time.Sleep(5 * time.Hour); h.second().Version != version {
			t.Error("an idle table gets new versions")
		}
	})
}

func TestLatestIsTurnedOnAndOff(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "5000")
		h.configure(config.TableLatestKey, "false")
		h.produceSome()
		n := h.start(1)
		time.Sleep(time.Minute)
		first := len(h.objects(h.directory()))
		for _, table := range []string{config.TableIceberg, "none"} {
			h.configure(config.TableLatestKey, "true")
			time.Sleep(time.Second)
			h.checkLatest(true)
			if s := n.Statuses()[0].Latest; s == nil || s.LagRecords != 0 || s.Complete.IsZero() || s.Rows != int64(len(h.latestRecords(nil))) {
				t.Errorf("the status is %+v", s)
			}
			h.configure(config.TableKey, table)
			time.Sleep(time.Hour)
			h.checkLatest(true) // a stopped table stays
			h.configure(config.TableLatestKey, "false")
			time.Sleep(time.Second)
			if left := h.objects(h.directory()); len(left) != first {
				t.Errorf("with chronik.table=%s, %d files are left of both tables, want the first one's %d", table, len(left), first)
			}
		}
	})
}

// A node whose metadata are from before the setting was turned on deletes nothing.
func TestLatestSurvivesOldMetadata(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "5000")
		h.configure(config.TableLatestKey, "false")
		frozen := *h.cluster
		frozen.meta, frozen.isolated = clustertest.NewMetadata(h.meta.Image()), errors.New("no controller")
		h.configure(config.TableLatestKey, "true")
		h.produceSome()
		h.start(1)
		time.Sleep(time.Minute)
		h.kill(1)
		frozen.start(1)
		time.Sleep(time.Hour)
		h.checkLatest(true)
	})
}

// The second table is built again if any of its files is lost or damaged, also while it is idle.
func TestLatestHealsItself(t *testing.T) {
	for _, kind := range []string{".parquet", "-m0.avro", "/snap-", ".json", "/"} {
		for _, idle := range []bool{false, true} {
			bubble(t, func(t *testing.T) {
				h := newKeyed(t, 1, "5000")
				h.produceSome()
				n := h.start(1)
				time.Sleep(time.Minute)
				for _, o := range h.objects(LatestDirectory(h.directory())) {
					if !strings.Contains(o.Key, kind) {
						continue
					}
					if idle {
						_ = h.bucket.Delete(t.Context(), o.Key) // the bucket has no faults
					} else {
						h.bucket.Corrupt(o.Key, o.Size-1, 0xff)
					}
				}
				if !idle {
					h.produceSome()
				}
				time.Sleep(2 * time.Hour)
				h.checkLatest(true)
				h.checkTidy()
				if s := n.Statuses()[0].Latest; s.Error != "" || t.Failed() {
					t.Fatalf("%s, idle %v: %+v", kind, idle, s)
				}
			})
		}
	}
}

// slowLatest delays or fails the reads of data files.
type slowLatest struct {
	bucket.Bucket
	delay time.Duration
	until time.Time // the reads fail
}

func (b slowLatest) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	if strings.HasSuffix(key, ".parquet") && time.Now().Before(b.until) {
		return 0, &bucket.Error{Op: "read", Key: key, Kind: bucket.ErrUnavailable, Err: errors.New("refused")}
	}
	if strings.HasSuffix(key, ".parquet") && !clock.Sleep(ctx, clock.System{}, b.delay) {
		return 0, ctx.Err()
	}
	return b.Bucket.ReadAt(ctx, key, p, offset)
}

// During a long build, the first table waits for one step at most.
func TestLatestLeavesRoomForTheFirstTable(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "1000")
		h.memory = 512 << 20 // one slot
		h.configure(config.TableLatestKey, "false")
		h.view = func(kafka.BrokerID) bucket.Bucket { return slowLatest{Bucket: h.bucket, delay: 2 * time.Second} }
		n := h.start(1)
		for range 7 { // too few for a merge
			h.produce(0, keyed("a", `{"n":1}`))
			time.Sleep(2 * time.Second)
		}
		h.configure(config.TableLatestKey, "true")
		time.Sleep(time.Second)
		h.produce(0, keyed("b", `{"n":1}`))
		time.Sleep(4 * time.Second)
		if s := n.Statuses()[0]; s.Rows != 8 || !s.Latest.Building || s.Latest.Lag(time.Now()) == 0 {
			t.Errorf("the first table has %d rows, want 8; the second should be building: %+v", s.Rows, s.Latest)
		}
		time.Sleep(20 * time.Minute)
		h.checkLatest(true)
	})
}

func TestLatestSaysThatItIsStale(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "5000")
		h.view = func(kafka.BrokerID) bucket.Bucket {
			return slowLatest{Bucket: h.bucket, until: time.Now().Add(time.Hour)}
		}
		h.produce(0, keyed("a", `{"n":1}`), json1(`{"n":2}`))
		n := h.start(1)
		time.Sleep(20 * time.Minute)
		if s := n.Statuses()[0].Latest; !strings.Contains(s.Error, "refused") || !s.Stale(time.Now()) || s.LagRecords != 2 {
			t.Errorf("while it cannot read: %+v", s)
		}
		time.Sleep(time.Hour)
		if s := n.Statuses()[0].Latest; s.Error != "" || s.Lag(time.Now()) != 0 || s.Rows != 1 || s.Keyless != 1 {
			t.Errorf("afterwards: %+v", s)
		}
	})
}

func TestLatestKnowsWhichRowsAreInDoubt(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		stall    time.Duration
		starts   []kafka.Offset
		deletes  kafka.Offset // of partition 0
		doubtful int64
	}{
		"retention":                    {time.Minute, []kafka.Offset{3}, 0, 2},
		"compaction":                   {2 * day, nil, 3, 2},
		"compaction behind the table":  {2 * day, nil, 2, 0},
		"compaction during a backfill": {time.Hour, nil, 3, 0},
		"a partition without rows":     {2 * day, []kafka.Offset{0, 0, 1}, 0, 0},
	} {
		bubble(t, func(t *testing.T) {
			h := newKeyed(t, 1, "5000")
			h.produce(0, keyed("a", `{"n":1}`), keyed("b", `{"n":1}`))
			h.produce(1, keyed("c", `{"n":1}`))
			h.start(1)
			time.Sleep(time.Minute)
			h.kill(1)
			h.produce(0, record.Record{Sequence: aborted}) // what is left of a tombstone
			h.produce(2, record.Record{Sequence: aborted})
			time.Sleep(c.stall)
			copy(h.mu.start, c.starts)
			h.mu.deletes = map[int32]kafka.Offset{0: c.deletes}
			n := h.start(1)
			time.Sleep(time.Minute)
			if s := n.Statuses()[0].Latest; s.Doubtful != c.doubtful {
				t.Errorf("%s: %d rows are in doubt, want %d", name, s.Doubtful, c.doubtful)
			}
			h.produce(0, keyed("a", ""), keyed("b", `{"n":2}`))
			time.Sleep(time.Minute)
			if s := n.Statuses()[0].Latest; s.Doubtful != 0 {
				t.Errorf("%s: %d rows are in doubt after their keys were written again", name, s.Doubtful)
			}
		})
	}
}

// The rows of a key that has moved to an added partition follow the timestamps, also if the old
// partition delivers its row after the new one has delivered the tombstone.
func TestLatestAfterAddedPartitions(t *testing.T) {
	bubble(t, func(t *testing.T) {
		h := newKeyed(t, 1, "5000")
		at := func(r record.Record, millis int64) record.Record {
			r.Timestamp += millis
			return r
		}
		h.produce(0, keyed("moved", `{"n":1}`), keyed("deleted", `{"n":1}`))
		h.start(1)
		time.Sleep(time.Minute)
		h.addPartition()
		h.produce(3, at(keyed("moved", `{"n":2}`), 10), at(keyed("deleted", ""), 10))
		time.Sleep(time.Hour)
		h.produce(0, at(keyed("moved", `{"n":3}`), 5), at(keyed("deleted", `{"n":3}`), 5))
		time.Sleep(time.Minute)
		last := h.second()
		if rows, err := h.latestRows(last, last.Meta.Snapshot()); err != nil || len(rows) != 1 || rows["moved"].partition != 3 {
			t.Errorf("the rows are %v (%v)", rows, err)
		}
		h.checkLatest(true)
	})
}
