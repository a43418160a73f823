package table

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/clustertest"
	"chronik/internal/testing/testkit"
	"chronik/internal/views/table/iceberg"
)

func (f *feed) declare(types string) {
	f.meta.Apply(clustertest.Configured("orders", map[string]string{"chronik.table.schema": types}))
}

func (f *feed) status() Status {
	f.mu.Lock()
	n := f.mu.nodes[1]
	f.mu.Unlock()
	return n.Statuses()[0]
}

func (f *feed) wantWhy(want string) {
	f.t.Helper()
	if splits := f.splits(); len(splits) == 0 || !strings.Contains(splits[0].Why, want) {
		f.t.Errorf("the split fields are %+v, want the reason %q", splits, want)
	}
}

func TestIntegersBecomeDoubles(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"price": 4, "l": [1]}`)
		f.send("", `{"price": "n/a"}`)
		before := f.last()
		f.send("", `{"price": 9.5, "l": [2, 0.5]}`, `{"price": 1}`)
		f.want("price double, l list<double>, price_text string, price_double double, l_double list<double>, "+
			"price_long long, l_long list<long>",
			"l.element=1 l_double.element=1 l_long.element=1 price=4 price_double=4 price_long=4", "price_text=n/a",
			"l.element=2,0.5 l_double.element=2,0.5 price=9.5 price_double=9.5", "price=1 price_double=1 price_long=1")
		f.wantSplits("[{price [price price_text]}]")
		last := f.last()
		f.checkReaders(last)
		for _, s := range last.Meta.Snapshots { // none has the wrong sum
			if r := f.read(last, &s)[position{1, 2}]; r != nil && r["price"] == nil {
				t.Errorf("snapshot %d has %v", s.SequenceNumber, r)
			}
		}
		if _, ok := appendsAfter(last.Meta, before.Meta.CurrentSnapshotID, last.Meta.CurrentSnapshotID); !ok {
			t.Error("an incremental reader that had read all rows cannot continue")
		}
		for _, s := range before.Meta.Snapshots[:len(before.Meta.Snapshots)-1] {
			if !slices.ContainsFunc(last.Meta.Snapshots, func(o iceberg.Snapshot) bool { return o.SnapshotID == s.SnapshotID }) {
				t.Errorf("snapshot %d is gone", s.SequenceNumber)
			}
		}
		if last.Meta.Revision() == before.Meta.Revision() {
			t.Error("the revision is the same")
		}
		f.send("", `{"price": 9007199254740993}`)
		f.wantSplits("[{price [price price_text price_long]}]")
		f.wantWhy("double cannot hold")
	})
}

func TestDeclaredLongIsNotRewritten(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "schema", "o struct<a: long>, d decimal(4,1)")
		f.send("", `{"o": {"a": 1, "b": 1}, "d": 1.5}`)
		f.declare("o struct<a: long>, d decimal(20,1)")
		f.send("", `{"o": {"a": 0.5, "b": 0.5}, "d": 10000}`)
		f.want("o struct<a: long, b: double, a_double: double, b_double: double, b_long: long>, d decimal(20, 1)",
			"d=1.5 o.a=1 o.b=1 o.b_double=1 o.b_long=1", "d=10000 o.a_double=0.5 o.b=0.5 o.b_double=0.5")
		f.wantSplits("[{o.a [o.a o.a_double]}]")
		f.wantWhy("declared as long")
	})
}

// The bounds of a file reveal the large integer of a, only its rows that of b, and c gets one
// together with its first fraction.
func TestLargeIntegersAreNotRounded(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"a": 9007199254740993, "b": 9007199254740993, "c": 1}`, `{"b": 1152921504606846976}`, `{"b": 1}`)
		f.send("", `{"a": 0.5, "b": 0.5, "c": 0.5}`, `{"a": 2, "c": 9007199254740993}`)
		f.want("a long, b long, c long, a_double double, b_double double, c_double double",
			"a=9007199254740993 b=9007199254740993 c=1", "b=1152921504606846976", "b=1",
			"a_double=0.5 b_double=0.5 c_double=0.5", "a=2 c=9007199254740993")
		f.wantWhy("double cannot hold")
		f.declare("a decimal(20,1)")
		f.send("")
		if r := f.read(f.last(), f.last().Meta.Snapshot()); r[position{1, 3}]["a"][0] != "0.5" || len(f.splits()) != 2 {
			t.Errorf("as a decimal: %v, split: %v", r, f.splits())
		}
	})
}

func TestDeclaredTypes(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"p": 1.25, "at": "1970-01-01T01:00:01+01", "m": ["1970-01-03"]}`)
		f.declare("p decimal(6,2), at timestamptz, m list<date>")
		f.send("") // it needs no new record
		f.send("", `{"p": 3, "at": "1970-01-01T00:00:00.000002003Z", "m": []}`, `{"p": 0.125, "at": "soon"}`)
		f.want("p decimal(6, 2), at timestamptz, m list<date>, p_decimal decimal(6, 2), at_timestamptz timestamptz, "+
			"m_list list<date>, p_double double, at_text string, m_text list<string>, at_nanos long",
			"at=1000000 at_text=1970-01-01T01:00:01+01 at_timestamptz=1000000 m.element=2 m_list.element=2 "+
				"m_text.element=1970-01-03 p=1.25 p_decimal=1.25 p_double=1.25",
			"at=2 at_nanos=3 at_text=1970-01-01T00:00:00.000002003Z at_timestamptz=2 p=3 p_decimal=3 p_double=3",
			"at_text=soon p_double=0.125")
		f.wantSplits("[{p [p p_double]} {at [at at_text]}]")
	})
}

func TestWiderDecimalRegainsValues(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "schema", "d decimal(3,1)")
		f.send("", `{"d": 1.5}`, `{"d": 1000}`)
		f.declare("d decimal(5,1)")
		f.send("")
		f.want("d decimal(5, 1), d_long long, d_decimal decimal(5, 1)", "d=1.5 d_decimal=1.5", "d=1000 d_decimal=1000 d_long=1000")
		f.wantSplits("[]")
	})
}

// The first column goes on getting the values that it can hold.
func TestDeclaredTypeThatDoesNotFit(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"p": 100.5, "id": 1}`)
		f.declare("p decimal(3,1), id string")
		f.send("", `{"p": 2.5, "id": 2}`)
		f.want("p double, id long, p_decimal decimal(3, 1), id_text string", "id=1 p=100.5", "id=2 id_text=2 p=2.5 p_decimal=2.5")
		f.wantWhy("decimal(3, 1) cannot hold")
		f.declare("p decimal(4,1), id string")
		f.send("")
		f.wantSplits("[{id [id id_text]}]")
		f.wantWhy("long does not convert to the declared string")
	})
}

func TestPreview(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "schema", "d decimal(4,1)")
		f.send("", `{"p": 1.5, "id": 1, "d": 1}`)
		for types, want := range map[string]string{
			"d decimal(4,1), p double, new date": "",
			"d decimal(9,1)":                     "the column d changes from decimal(4, 1) to decimal(9, 1), also",
			"p decimal(9,2)":                     "the column p changes from double to decimal(9, 2) if all its values convert exactly; the present column stays as p_double",
			"id uuid":                            "the column id keeps its type, and the field will be split over id, id_uuid",
		} {
			after := &config.Topic{TableValue: config.TableJSON, TableSchema: types}
			notes := Preview(f.last().Meta.Schema(), f.settings(), after, true)
			if len(notes) != min(len(want), 1) || !strings.Contains(strings.Join(notes, ""), want) {
				t.Errorf("%s: %q, want %q", types, notes, want)
			}
		}
	})
}

func TestAvroPromotions(t *testing.T) {
	integer, double := avroRecord("R", "p", `"int"`), avroRecord("R", "p", `"double"`)
	const merged = "p double, p_double double, p_long long"
	all := []string{"p=4 p_double=4 p_long=4", "p=9.5 p_double=9.5", "p=3 p_double=3 p_long=3", "p=5 p_double=5 p_long=5"}
	for name, tc := range map[string]struct {
		level   compat.Level
		schemas [2]string // of the integers and of the other values
		columns string
		rows    []string
	}{
		"to double": {compat.Newest, [2]string{integer, double}, merged, all},
		"to float": {compat.Newest, [2]string{integer, avroRecord("R", "p", `"float"`)}, "p double, p_float double, p_long long",
			strings.Split(strings.ReplaceAll(strings.Join(all, ";"), "double", "float"), ";")},
		"split by an older release": {beforeRewrites, [2]string{integer, double}, merged, all},
	} {
		bubble(t, func(t *testing.T) {
			t.Log(name)
			f := newFeed(t, tc.level, "value", "registry")
			f.send(tc.schemas[0], `{"p": 4}`)
			f.send(tc.schemas[1], `{"p": 9.5}`, `{"p": 3}`)
			f.send(tc.schemas[0], `{"p": 5}`)
			f.upgrade()
			f.send("")
			f.want(tc.columns, tc.rows...)
			f.wantSplits("[]")
		})
	}
}

// A table's first record can have the later version of the schema.
func TestAvroIntegersAfterDoubles(t *testing.T) {
	for _, level := range []compat.Level{beforeRewrites, compat.Newest} {
		bubble(t, func(t *testing.T) {
			f := newFeed(t, level, "value", "registry")
			f.send(avroRecord("R", "p", `{"type": "map", "values": "double"}`), `{"p": {"a": 9.5}}`)
			f.send(avroRecord("R", "p", `{"type": "map", "values": "long"}`), `{"p": {"b": 4}}`)
			f.upgrade()
			f.send("")
			rows := f.read(f.last(), f.last().Meta.Snapshot())
			for i, want := range []string{"[a] [9.5]", "[b] [4]"} {
				if r := rows[position{1, kafka.Offset(i)}]; fmt.Sprint(r["p.key"], r["p.value"]) != want {
					t.Errorf("level %d: %v, want %s", level, r, want)
				}
			}
			f.wantSplits("[]")
			version := f.last().Version
			if f.send(""); f.last().Version != version {
				t.Error("the table does not come to rest")
			}
		})
	}
}

// Protobuf lets an integer become a uint64, and Debezium registers a NUMERIC's new scale.
func TestSchemasChangeToDecimals(t *testing.T) {
	decimal := func(precision, scale int) string {
		return avroRecord("R", "p",
			fmt.Sprintf(`{"type": "bytes", "logicalType": "decimal", "precision": %d, "scale": %d}`, precision, scale))
	}
	const narrow, wide = "message M { uint32 p = 1; }", "message M { uint64 p = 1; }"
	for name, sent := range map[string][][3]string{ // a schema, a value in it, and what p must have
		"to uint64":   {{narrow, "4", "4"}, {wide, "5", "5"}, {narrow, "6", "6"}},
		"from uint64": {{wide, "4", "4"}, {narrow, "5", "5"}},
		"a higher scale, and then a higher precision": {{decimal(3, 1), `"\u000f"`, "1.5"}, {decimal(4, 2), `"\u007d"`, "1.25"},
			{decimal(3, 1), `"\u0005"`, "0.5"}, {decimal(6, 2), `"\u0040\u0001"`, "163.85"}},
		"a lower scale": {{decimal(4, 2), `"\u007d"`, "1.25"}, {decimal(3, 1), `"\u000f"`, "1.5"}},
	} {
		for _, level := range []compat.Level{beforeRewrites, compat.Newest} {
			bubble(t, func(t *testing.T) {
				f := newFeed(t, level, "value", "registry")
				for _, s := range sent {
					f.send(s[0], `{"p": `+s[1]+"}")
				}
				f.upgrade()
				f.send("")
				rows := f.read(f.last(), f.last().Meta.Snapshot())
				for i, s := range sent {
					if r := rows[position{1, kafka.Offset(i)}]; !slices.Equal(r["p"], s[2:]) {
						t.Errorf("%s, from level %d: %v, want p=%s", name, level, r, s[2])
					}
				}
				f.wantSplits("[]")
				version := f.last().Version
				if f.send(""); f.last().Version != version {
					t.Errorf("%s, from level %d: the table does not come to rest", name, level)
				}
			})
		}
	}
}

func TestDifferentFieldsAreNotMerged(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		f.send(avroRecord("R", "u", `["long", "double"]`), `{"u": {"long": 1}}`, `{"u": {"double": 2}}`)
		f.send("message M { int64 p = 1; }", `{"p": 3}`)
		f.send("message M { int64 cost = 1; double p = 2; }", `{"cost": 4, "p": 5}`)
		f.want("u long, u_double double, p long, p_double double", "u=1", "u_double=2", "p=3", "p=4 p_double=5")
	})
}

func TestLongIDsInNumberField(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest, "value", "registry")
		text := strings.ReplaceAll(`{"properties": {"id": @, "huge": @, "late": @, "price": @,
			"o": {"type": "object", "properties": {"l": {"type": "array", "items": @}}}}}`, "@", `{"type": "number"}`)
		const id = "1798099200123456789"
		f.send(text, `{"id": 1, "price": 2}`, `{"id": `+id+`, "huge": 1`+id+`, "o": {"l": [`+id+`]}}`)
		f.send(text, `{"late": `+id+`, "price": `+id+`}`)
		f.want("huge string, id long, late long, o struct<l: list<long>>, price double, late_long long, price_long long, "+
			"late_double double", "id=1 price=2", "huge=1"+id+" id="+id+" o.l.element="+id,
			"late="+id+" late_long="+id+" price_long="+id)
		f.wantSplits("[{price [price price_long]}]")
	})
}

func TestRewriteWaitsForTheLevel(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, beforeRewrites)
		f.send("", `{"price": 4, "d": 1}`)
		f.declare("d decimal(4,1)")
		f.send("", `{"price": 9.5, "d": 2}`)
		f.want("price long, d long, d_decimal decimal(4, 1), price_double double", "d=1 price=4", "d_decimal=2 price_double=9.5")
		if text, _ := f.last().Meta.Schema().MarshalJSON(); strings.Contains(string(text), "; ") {
			t.Errorf("an older release could not use these columns: %s", text)
		}
		if s := f.status().Rewrite; s == nil || s.State != needsLevel || len(s.Splits) != 2 {
			t.Errorf("the status is %+v", s)
		}
		f.upgrade()
		f.send("")
		if f.wantSplits("[]"); f.status().Rewrite != nil {
			t.Errorf("the status is %+v", f.status().Rewrite)
		}
	})
}

// A table with a lost file goes on, and is rewritten once the file is back. The files that are
// converted by then survive the sweeps, and a restart.
func TestRewriteWaitsForLostFile(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		f.send("", `{"price": 4}`)
		key := f.last().Key(f.files(f.last(), f.last().Meta.Snapshot())[0].Path)
		content, err := bucket.ReadAll(t.Context(), f.bucket, key, fileMaxBytes)
		if err != nil || f.bucket.Delete(t.Context(), key) != nil {
			t.Fatal(err)
		}
		f.send("", `{"price": 5}`)
		f.send("", `{"price": 9.5}`)
		if s := f.status(); s.Rows != 3 || s.Rewrite == nil || !strings.Contains(s.Rewrite.State, key) {
			t.Errorf("the status is %+v, %+v", s, s.Rewrite)
		}
		f.meta.Apply(clustertest.Configured("orders", map[string]string{"chronik.table.interval.ms": "3600000"}))
		for range 5 {
			time.Sleep(24 * time.Hour)
			f.send("", `{"price": 1}`)
		}
		if err := bucket.Write(t.Context(), f.bucket, key, content); err != nil {
			t.Fatal(err)
		}
		f.kill(1)
		f.start(1)
		f.send("")
		f.want("price double, price_double double, price_long long", slices.Concat(
			[]string{"price=4 price_double=4 price_long=4", "price=5 price_double=5 price_long=5", "price=9.5 price_double=9.5"},
			slices.Repeat([]string{"price=1 price_double=1 price_long=1"}, 5))...)
	})
}

// slowFiles is a bucket that takes long to read some data files.
type slowFiles struct {
	bucket.Bucket
	files []iceberg.DataFile
}

const fileDelay = 4 * time.Second

func (b slowFiles) ReadAt(ctx context.Context, key string, p []byte, offset int64) (int, error) {
	slow := slices.ContainsFunc(b.files, func(f iceberg.DataFile) bool { return strings.HasSuffix(f.Path, key) })
	if slow && !clock.Sleep(ctx, clock.System{}, fileDelay) {
		return 0, ctx.Err()
	}
	return b.Bucket.ReadAt(ctx, key, p, offset)
}

// TestRewriteInSteps kills the coordinator more often than a rewrite takes. New rows keep arriving,
// and each crash loses only one step.
func TestRewriteInSteps(t *testing.T) {
	bubble(t, func(t *testing.T) {
		f := newFeed(t, compat.Newest)
		const old = 8
		for i := range old {
			f.send("", fmt.Sprintf(`{"price": %d}`, i))
		}
		slow := slowFiles{f.bucket, f.files(f.last(), f.last().Meta.Snapshot())}
		f.view = func(kafka.BrokerID) bucket.Bucket { return slow }
		rows, crashes := int64(old), int64(0)
		for ; crashes == 0 || f.last().Meta.Schema().Rewriting(); crashes++ {
			if crashes > old {
				t.Fatal("the rewrite does not end")
			}
			f.kill(1)
			f.start(1)
			f.send("", `{"price": 0.5}`)
			time.Sleep(2 * fileDelay)
			rows++
			if s := f.status(); s.Rows != rows || crashes == 0 && (s.Rewrite == nil || s.Confirmed) {
				t.Fatalf("after %d crashes: %+v, want %d rows", crashes, s, rows)
			}
		}
		if crashes < 3 {
			t.Errorf("the rewrite has met only %d crashes", crashes)
		}
		last := f.last()
		f.checkReaders(last)
		for at, r := range f.read(last, last.Meta.Snapshot()) {
			if want := numberText(float64(at.offset)); at.offset < old && r["price"][0] != want || r["price"] == nil {
				t.Errorf("%v is %v", at, r)
			}
		}
	})
}

// TestRewriteHistories is TestHistories with fields that get fractions one after the other. Every
// snapshot must have each number in one of its field's columns, and the last one in the first.
func TestRewriteHistories(t *testing.T) {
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
			h.checkReaders(last)
			for _, s := range last.Meta.Snapshots {
				for _, r := range h.read(last, &s) {
					var n int
					_, _ = fmt.Sscan(r["id"][0], &n)
					for name, want := range map[string]string{fmt.Sprint("f", n/50+1): fmt.Sprint(n), fmt.Sprint("f", n/50): fmt.Sprint(n, ".5")} {
						got := r[name]
						if s.SnapshotID != last.Meta.CurrentSnapshotID && got == nil {
							got = r[name+"_double"]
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
