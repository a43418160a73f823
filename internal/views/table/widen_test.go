package table

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

func TestIntegersBecomeDoubles(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"price": 4, "l": [1]}`)
		f.send("", `{"price": "n/a"}`)
		f.send("", `{"price": 9.5, "l": [2, 0.5]}`, `{"price": 1}`)
		f.want("price double, l list<double>, price_text string, price_double double, l_double list<double>",
			"l.element=1 price=4", "price_text=n/a", "l.element=2,0.5 price=9.5", "price=1")
		f.wantSplits("[{price [price price_text]}]")
		last := f.last()
		for _, s := range last.Meta.Snapshots { // none has the wrong sum, and only appends add rows
			for at, r := range f.read(last, &s) {
				if r["price_double"] != nil || at.offset == 0 && r["price"] == nil || s.Summary["operation"] == "overwrite" {
					t.Errorf("snapshot %d, %s, has %v", s.SequenceNumber, s.Summary["operation"], r)
				}
			}
		}
	})
}

func TestDeclaredColumnsAreNotRewritten(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "schema", "o struct<a: long>, d decimal(4,1)")
		f.send("", `{"o": {"a": 1, "b": 1}, "d": 1.5}`)
		f.meta.Apply(clustertest.Configured("orders", map[string]string{"chronik.table.schema": "o struct<a: long>, d decimal(20,1)"}))
		f.send("", `{"o": {"a": 0.5, "b": 0.5}, "d": 10000}`)
		f.want("o struct<a: long, b: double, a_double: double, b_double: double>, d decimal(20, 1)",
			"d=1.5 o.a=1 o.b=1", "d=10000 o.a_double=0.5 o.b=0.5")
		f.wantSplits("[{o.a [o.a o.a_double]}]")
	})
}

// The bounds of a file reveal the first large integer, and only its rows the second.
func TestLargeIntegersAreNotRounded(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"a": 9007199254740993, "b": 9007199254740993, "c": 1}`, `{"b": 1152921504606846976}`, `{"b": 1}`)
		f.send("", `{"a": 0.5, "b": 0.5, "c": 0.5}`)
		f.want("a long, b long, c double, a_double double, b_double double, c_double double",
			"a=9007199254740993 b=9007199254740993 c=1", "b=1152921504606846976", "b=1", "a_double=0.5 b_double=0.5 c=0.5")
	})
}

func TestWideningWaitsForTheLevel(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, beforeExact)
		f.send("", `{"price": 4}`)
		f.send("", `{"price": 9.5}`)
		f.want("price long, price_double double", "price=4", "price_double=9.5")
		f.upgrade()
		f.send("")
		f.want("price double, price_double double", "price=4", "price=9.5")
	})
}

// A table with a lost file goes on, and is rewritten once the file is back.
func TestWideningWaitsForLostFile(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"price": 4}`)
		last := f.last()
		files, err := last.Files(t.Context(), last.Meta.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		key := last.Key(files[0].Path)
		content, err := bucket.ReadAll(t.Context(), f.bucket, key, fileMaxBytes)
		if err != nil || f.bucket.Delete(t.Context(), key) != nil {
			t.Fatal(err)
		}
		f.send("", `{"price": 9.5}`)
		if err := bucket.Write(t.Context(), f.bucket, key, content); err != nil {
			t.Fatal(err)
		}
		f.want("price long, price_double double", "price=4", "price_double=9.5")
		time.Sleep(2 * widenPauseMin)
		f.want("price double, price_double double", "price=4", "price=9.5")
	})
}

func TestLargeTableIsNotRewritten(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"price": 4}`)
		last := f.last()
		all, err := last.Containing(t.Context(), func(*iceberg.DataFile) bool { return true })
		if err != nil {
			t.Fatal(err)
		}
		large := slices.Clone(all.Small)
		large[0].Bytes = widenMaxBytes
		if _, err := last.Replace(t.Context(), all, large, iceberg.Change{Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		f.send("", `{"price": 9.5}`)
		f.want("price long, price_double double", "price=4", "price_double=9.5")
	})
}

// TestWideningHistories is TestHistories with fields that get fractions one after the other. Every
// snapshot must have each number in one of its field's columns, and the last one in the first.
func TestWideningHistories(t *testing.T) {
	for seed := range testkit.Seeds(t, 8, 2) {
		bubble(t, func(t *testing.T) {
			h := &history{rng: rand.New(rand.NewPCG(seed, 0)), bucket: buckettest.NewMem(clock.System{}, seed)}
			h.cluster = newCluster(t, h.bucket, 3, map[string]string{"chronik.table.interval.ms": "5000"})
			h.value = func(n int) record.Record {
				return json1(`{"id": %d, "f%d": %[1]d, "f%[3]d": %[1]d.5}`, n, n/50+1, n/50)
			}
			h.run(t)
			h.start(1)
			h.lead(0, 1)
			time.Sleep(time.Minute) // a new coordinator does not pause after its predecessor's failures
			h.kill(1)
			last := h.last()
			for _, s := range last.Meta.Snapshots {
				for _, r := range h.read(last, &s) {
					var n int
					_, _ = fmt.Sscan(r["id"][0], &n)
					for name, want := range map[string]string{fmt.Sprint("f", n/50+1): fmt.Sprint(n), fmt.Sprint("f", n/50): fmt.Sprint(n, ".5")} {
						got := r[name]
						if s.SnapshotID != last.Meta.CurrentSnapshotID {
							got = append(got, r[name+"_double"]...)
						}
						if strings.Join(got, ",") != want {
							t.Fatalf("seed %d, snapshot %d: %v, want %s in %s", seed, s.SequenceNumber, r, want, name)
						}
					}
				}
			}
		})
	}
}
