package records

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/http/api"
	"chronik/internal/testing/testkit"
)

var roomy = Limits{Records: 10_000, Bytes: 1 << 30}

// pages follows the cursors of a range to its end. The pages must cover adjacent offsets.
func (c *cluster) pages(r *Reader, g *Range, limits Limits) (names []string) {
	t := c.t
	t.Helper()
	reached := map[int32]kafka.Offset{}
	for {
		page, err := r.Page(t.Context(), g, limits)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, namesOf(t, page.Records)...)
		for _, r := range page.Records {
			all := c.logs[r.Partition].records
			i := slices.IndexFunc(all, func(s stored) bool { return s.offset == r.Offset })
			if all[i].aborted != (r.TransactionState == api.RecordAborted) {
				t.Fatalf("%v has the transaction state %q", all[i], r.TransactionState)
			}
		}
		for _, p := range page.Partitions {
			near, far := p.From, p.To
			if g.Newest {
				near, far = far, near
			}
			if at, ok := reached[p.Partition]; ok && at != near || p.From > p.To || p.Error != "" {
				t.Fatalf("after offset %d, a page covers %+v", at, p)
			}
			reached[p.Partition] = far
			for _, r := range page.Records {
				if r.Partition == p.Partition && (r.Offset < p.From || r.Offset >= p.To) {
					t.Fatalf("a page with offset %d covers %+v", r.Offset, p)
				}
			}
		}
		if len(page.Records) > limits.Records || page.More && (len(page.Records) == 0 || page.Limit == "") {
			t.Fatalf("%d records, more %v, limit %q", len(page.Records), page.More, page.Limit)
		}
		if !page.More {
			return names
		}
		if g, err = ParseCursor(page.Next, r.topic.ID, int32(len(c.logs))); err != nil {
			t.Fatal(err)
		}
	}
}

// Pages have exactly the records of a range, in the order of a merge, whatever the gaps, markers,
// aborted transactions, codecs and limits.
func TestPagesAgainstModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for seed := range testkit.Seeds(t, 150, 50) {
			random := rand.New(rand.NewPCG(seed, 0))
			c := newCluster(t, 1+random.IntN(4))
			c.fill(random)
			for range 6 {
				g, r := c.whole(random.IntN(2) == 0), c.reader()
				r.Uncommitted = random.IntN(4) == 0
				switch random.IntN(4) {
				case 0:
					g.Since, g.Until = 1000+random.Int64N(50), []int64{NoTime, 1050 + random.Int64N(50)}[random.IntN(2)]
				case 1:
					g.Spans, g.All = []Span{{int32(len(c.logs) - 1), kafka.Offset(random.IntN(20)), kafka.Offset(20 + random.IntN(30))}}, false
				}
				want := c.expected(g, r.Uncommitted)
				limits := Limits{Records: 1 + random.IntN(30), Bytes: []int{20_000, 1 << 20}[random.IntN(2)]}
				if got := c.pages(r, g, limits); !slices.Equal(got, want) {
					t.Fatalf("%+v with %+v:\n%v, want\n%v", g, limits, got, want)
				}
			}
		}
	})
}

func TestNewestOfHugePartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		l := c.logs[0]
		for range 300 { // 30 MB, far more than a window
			c.add(0, record.None, 0, 10_000, make([]int64, 10)...)
		}
		l.end += 100_000_000
		c.add(0, record.None, 7, 0, 1)
		l.finish(7, l.end-1, record.ControlAbort)
		page, err := c.reader().Page(t.Context(), c.whole(true), Limits{Records: 2, Bytes: 1 << 20})
		if err != nil || !slices.Equal(namesOf(t, page.Records), []string{"0@2999", "0@2998"}) {
			t.Fatalf("%+v, %v", page, err)
		}
		if c.fetches > 60 {
			t.Errorf("%d fetches", c.fetches)
		}
	})
}

// The newest records are complete wherever large batches lie among them, and these are not fetched
// again and again.
func TestNewestWithLargeBatches(t *testing.T) {
	const large = 2 * fetchMax
	synctest.Test(t, func(t *testing.T) {
		total := 0
		for seed := range uint64(20) {
			random, c := rand.New(rand.NewPCG(seed, 0)), newCluster(t, 1)
			for _, size := range []int{large, large, 0} {
				for range random.IntN(15) {
					c.add(0, record.None, 0, 10, 1, 1)
					c.logs[0].end += kafka.Offset(random.IntN(2))
				}
				c.add(0, record.None, 0, size, 1)
			}
			r := c.reader()
			r.Cut = 100
			if got, want := c.pages(r, c.whole(true), roomy), c.expected(c.whole(true), false); !slices.Equal(got, want) {
				t.Fatalf("seed %d:\n%v, want\n%v", seed, got, want)
			}
			total += c.fetched
		}
		if times := float64(total) / (20 * 2 * large); times > 1.5 {
			t.Errorf("a large batch is fetched %.1f times on average", times)
		}
	})
}

func TestTypeOfTruncatedValues(t *testing.T) {
	long := strings.Repeat("é", typeBytes)
	for _, c := range []struct{ value, cut, whole string }{
		{`{"a": "` + long + `"}`, api.TypeJSON, api.TypeJSON},
		{`{"a": "` + long, api.TypeJSON, api.TypeText},
		{`{"a": "` + long[:1000], api.TypeText, api.TypeText},
		{`{"a": 1}` + "\n" + `{"a": "` + long + `"}`, api.TypeText, api.TypeText},
		{`"` + long + `"`, api.TypeText, api.TypeText},
		{"[INFO] " + long, api.TypeText, api.TypeText},
		{"\x00" + long, api.TypeBinary, api.TypeBinary},
	} {
		if cut, whole := typeOf([]byte(c.value), 100), typeOf([]byte(c.value), 0); cut != c.cut || whole != c.whole {
			t.Errorf("%.20q is %s if truncated, and else %s; want %s and %s", c.value, cut, whole, c.cut, c.whole)
		}
	}
}

func TestBatchWithManyRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.Zstd, 0, 0, make([]int64, 3*viewsMax+1)...)
		if got, want := c.pages(c.reader(), c.whole(true), roomy), c.expected(c.whole(true), false); !slices.Equal(got, want) {
			t.Errorf("%d records, want %d", len(got), len(want))
		}
	})
}

// Batches that are large once decompressed wait for the node's memory, and return it.
func TestLargeBatchesShareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.add(0, record.Snappy, 0, 0, 1)
		c.add(1, record.Snappy, 0, 2<<20, 2, 3)
		c.codecs = record.NewCodecs(0)
		b := record.NewBuilder()
		b.Codec = record.Snappy
		b.Add(0, nil, make([]byte, 3<<20))
		large, err := b.AppendTo(nil, c.codecs)
		if err != nil {
			t.Fatal(err)
		}
		all := record.Buffer{Twin: new(record.Buffer)} // takes all memory, once everybody has returned theirs
		takeAll := func() {
			if _, err := c.codecs.Borrow(t.Context(), &all, large, 0); err != nil {
				t.Fatal(err)
			}
		}
		takeAll()
		for _, newest := range []bool{false, true} {
			r := c.reader()
			r.Cut = 10
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			g := c.whole(newest)
			page, err := r.Page(ctx, g, roomy)
			if cancel(); err != nil || len(page.Records) > 1 || page.Limit != "time" || !page.More {
				t.Fatalf("without memory: %+v, %v", page, err)
			}
			all.Release()
			if rest := c.pages(r, g, roomy); len(page.Records)+len(rest) != 3 {
				t.Errorf("then %v", rest)
			}
			takeAll()
		}
	})
}

func TestLimitOfBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.None, 0, 5000, 1, 2, 3)
		for bytes, want := range map[int]int{1: 1, 12_000: 2} {
			page, err := c.reader().Page(t.Context(), c.whole(false), Limits{Records: 10, Bytes: bytes})
			if err != nil || len(page.Records) != want || page.Limit != "bytes" || !page.More {
				t.Errorf("%d bytes: %d records, limit %q, %v", bytes, len(page.Records), page.Limit, err)
			}
		}
	})
}

// Leaders list the offsets of aborted records and markers too, although readers never see them.
func TestEachStopsOnlyAtVisibleRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.add(0, record.None, 1, 0, 900)
		c.logs[0].finish(1, 0, record.ControlAbort)
		c.add(0, record.None, 0, 0, 10, 20, 10)
		c.add(1, record.None, 0, 0, 11)
		g := c.whole(false)
		g.Until = 20
		var got []int64
		err := c.reader().Each(t.Context(), g, func(_ int32, v *record.View) bool {
			got = append(got, v.Timestamp)
			return true
		})
		if err != nil || !slices.Equal(got, []int64{10, 10, 11}) {
			t.Errorf("got the timestamps %v, %v", got, err)
		}
	})
}

func TestOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.Gzip, 0, 0, 1, 2, 3)
		c.add(0, record.None, 7, 0, 4)
		c.logs[0].finish(7, 3, record.ControlAbort)
		c.logs[0].start = 1
		for offset, want := range []string{"deleted", "0@1", "0@2", "aborted", "marker", "end before offset 5"} {
			var got string
			err := c.reader().One(t.Context(), 0, kafka.Offset(offset), func(v *record.View) { got += string(v.Key) })
			if absent, ok := errors.AsType[*AbsentError](err); ok {
				got = absent.Error()
			}
			if !strings.Contains(got, want) {
				t.Errorf("offset %d: %q, %v; want %q", offset, got, err, want)
			}
		}
	})
}

func TestWrongCursors(t *testing.T) {
	id := kafka.TopicID{1}
	valid := newCluster(t, 2).whole(true).Cursor(id)
	for name, text := range map[string]string{
		"cut": valid[:len(valid)-2], "no base64": "?", "short": "AA", "other topic": newCluster(t, 2).whole(true).Cursor(kafka.TopicID{2}),
		"more partitions": newCluster(t, 3).whole(true).Cursor(id), "no partition": (&Range{}).Cursor(id),
		"twice":    (&Range{Spans: []Span{{0, 0, 1}, {0, 0, 1}}}).Cursor(id),
		"negative": (&Range{Spans: []Span{{0, -9, 1}}}).Cursor(id), "all but one": (&Range{All: true, Spans: []Span{{1, 0, 1}}}).Cursor(id),
	} {
		if g, err := ParseCursor(text, id, 2); err == nil {
			t.Errorf("%s: %+v", name, g)
		}
	}
}

func TestCutAndTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCluster(t, 1).reader()
		r.Cut = 10
		describe := func(value []byte, headers ...record.Header) (out api.Record) {
			b := record.NewBuilder()
			b.Add(0, nil, value, headers...)
			batch := record.Batch(b.Build())
			if err := batch.Views(batch.Records(), func(v *record.View) bool { out, _ = r.Describe(t.Context(), 0, v); return true }); err != nil {
				t.Fatal(err)
			}
			return out
		}
		for value, want := range map[string]string{
			"": "empty ", "a\tb\n": "text a\tb\n", "12": "text 12", ` {"a":1}`: `json  {"a":1}`, "{a": "text {a", "\x00a": "binary AGE=", "\xff": "binary /w==",
			"aaaaaaaaaü": "text aaaaaaaaa cut", "[1,2,3,4,5,6]": "json [1,2,3,4,5 cut", "aaaaaaaaaa\xff": "binary YWFhYWFhYWFhYQ== cut",
		} {
			out := describe([]byte(value))
			got := out.ValueInfo.Type + " " + out.ValueBase64
			if out.Value != nil {
				got += *out.Value
			}
			if out.Cut && out.ValueInfo.Cut {
				got += " cut"
			}
			if got != want || out.ValueInfo.Size != len(value) || out.KeyInfo.Type != api.TypeNull {
				t.Errorf("%q: %q with %+v, want %q", value, got, out.ValueInfo, want)
			}
		}
		out := describe(nil, record.Header{Key: "name", Value: []byte("a long value")}, record.Header{Key: "b"})
		if !out.Cut || !out.HeadersCut || len(out.Headers) != 1 || *out.Headers[0].Value != "a long" {
			t.Errorf("cut headers: %+v", out)
		}
	})
}

// The test's leaders choose no stretches, like those of earlier releases.
func TestEachWithoutAidStopsADayPast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.add(0, record.None, 0, 0, 10)
		c.add(0, record.None, 0, 0, slices.Repeat([]int64{2 * 86_400_000}, 1000)...)
		c.add(0, record.None, 0, 0, 11)
		for toEnd, want := range map[bool]int{false: 1, true: 2} {
			g, r, count := c.whole(false), c.reader(), 0
			g.Until, r.ToEnd = 20, toEnd
			err := r.Each(t.Context(), g, func(int32, *record.View) bool {
				count++
				return true
			})
			if warnings := r.WarningsAfter(t.Context(), *g); err != nil || count != want || len(warnings) != 2-want {
				t.Errorf("to the end %v: %d records, %v, %q", toEnd, count, err, warnings)
			}
		}
	})
}
