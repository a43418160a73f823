package search

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/storage/log"
)

func (w *world) everything() *Search {
	return &Search{Topics: []Topic{{"topic", w.id, int32(len(w.logs))}}, Limit: 100_000, Time: time.Hour}
}

func (w *world) selection(keys []string, fields ...string) *Selection {
	w.t.Helper()
	sel := &Selection{}
	var err error
	if sel.Fields, err = FieldQueries(fields); err != nil {
		w.t.Fatal(err)
	}
	for _, text := range keys {
		k, _ := ParseKey(text, "")
		sel.Keys = append(sel.Keys, k)
	}
	return sel
}

func namesOf(found []Selected) (names []string) {
	for _, p := range found {
		for _, m := range p.Matches {
			names = append(names, fmt.Sprintf("%d@%d epoch %d aborted %v", p.ID.Partition, m.Offset, m.Epoch, m.Aborted))
		}
	}
	return names
}

// stored names all stored records that are wanted, as namesOf does.
func (w *world) stored(wanted func(record.Record) bool) (names []string) {
	for p, l := range w.logs {
		for _, b := range l.batches {
			aborted := slices.ContainsFunc(l.aborted, func(a log.AbortedTransaction) bool {
				return a.FirstOffset == b.BaseOffset()
			})
			for r := range w.codecs.Records(b, 0) {
				if !b.Control() && wanted(r) {
					names = append(names, fmt.Sprintf("%d@%d epoch %d aborted %v", p, r.Offset, b.LeaderEpoch(), aborted))
				}
			}
		}
	}
	return names
}

func (w *world) appendOne(key, value string) {
	b := record.NewBuilder()
	b.Add(w.time, []byte(key), []byte(value))
	w.logs[0].append(b, &w.codecs)
}

// The index has no aborted records, so a selection must not rely on it where there are any.
func TestSelectFindsEveryStoredRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 5, 3)
		w.produce(100)
		w.logs[1].truncate(w.logs[1].end)
		w.produce(100)
		w.logs[2].leader = 2
		want := w.stored(func(r record.Record) bool {
			var value struct{ Customer *int }
			_ = json.Unmarshal(r.Value, &value)
			return string(r.Key) == "42" || string(r.Key) == "7" || value.Customer != nil && *value.Customer == 4
		})
		if all := strings.Join(want, " "); !strings.Contains(all, "true") || !strings.Contains(all, "epoch 2") {
			t.Fatalf("the records do not cover the cases: %s", all)
		}
		for _, step := range []struct {
			name string
			make func()
		}{
			{"without an index", func() {}},
			{"with an index", w.index},
			{"from the bucket", func() { w.logs[0].local, w.logs[0].delay = w.logs[0].end, time.Millisecond }},
			{"in many calls", func() { w.nodes[0].callBytes = 1 }},
		} {
			step.make()
			found, err := w.nodes[0].Select(t.Context(), w.everything(), w.selection([]string{"42", "7"}, "customer=4"))
			if got := namesOf(found); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: %d matches, want %d: %v", step.name, len(got), len(want), err)
			}
		}
		time.Sleep(time.Second)
	})
}

// No indexed record has the key, so the index alone would rule out every block.
func TestSelectFindsKeyThatWasOnlyAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 5, 1)
		b := record.NewBuilder()
		b.Add(w.time, []byte("ghost"), []byte("v"))
		w.logs[0].transact(b, &w.codecs, 7, record.ControlAbort)
		for i := range 20_000 {
			w.appendOne(fmt.Sprint("k", i), strings.Repeat("x", 100))
		}
		w.index()
		found, err := w.nodes[0].Select(t.Context(), w.everything(), w.selection([]string{"ghost"}))
		if err != nil || len(namesOf(found)) != 1 {
			t.Errorf("found %q: %v", namesOf(found), err)
		}
	})
}

func TestSelectUsesTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 5, 1)
		for i := range 20_000 {
			w.appendOne(fmt.Sprint("k", i), strings.Repeat("x", 100))
		}
		w.index()
		indexing := w.logs[0].read
		found, err := w.nodes[0].Select(t.Context(), w.everything(), w.selection([]string{"k77"}))
		if read := w.logs[0].read - indexing; err != nil || len(found[0].Matches) != 1 || read > indexing/4 {
			t.Errorf("read %d of %d bytes, and found %v: %v", read, indexing, namesOf(found), err)
		}
	})
}

func TestSelectorsAreExact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1)
		w.appendOne("c42", "")
		w.appendOne("x", `{"customer":{"id":"c42"}}`)
		w.appendOne("x", `{"note":"a\" OR \"b"}`)
		for _, key := range []string{"C42", "c421", "c42 ", `["c42","c43"]`} {
			w.appendOne(key, "{}")
		}
		for _, value := range []string{`"C42"`, `"c42-1"`, `"c42 c43"`, `{"old":"c42"}`} {
			w.appendOne("x", `{"id":"c42","customer":{"id":`+value+`}}`)
		}
		w.appendOne("x", "c42 is not JSON")
		sel := w.selection([]string{"c42"}, "customer.id=c42", `note=a" OR "b`)
		found, err := w.nodes[1].Select(t.Context(), w.everything(), sel)
		if want := w.stored(func(r record.Record) bool { return r.Offset < 3 }); !slices.Equal(namesOf(found), want) {
			t.Fatalf("%q: %v", namesOf(found), err)
		}
		if found[0].Undecodable != 1 {
			t.Errorf("%d records are reported as not decoded", found[0].Undecodable)
		}
		sieve, err := w.nodes[0].Sieve(t.Context(), w.id, sel, Decoders{})
		if err != nil {
			t.Fatal(err)
		}
		for _, b := range w.logs[0].batches {
			for r := range w.codecs.Records(b, 0) {
				if m, err := sieve.Match(&r); err != nil || (m != nil) != (r.Offset < 3) {
					t.Errorf("the sieve at offset %d: %+v, %v", r.Offset, m, err)
				}
			}
		}
	})
}

func TestBadFieldSelectors(t *testing.T) {
	for _, selector := range []string{
		"secret", "=secret", "id=", "id:secret", "partition=0", "key=secret", "a OR b=secret", `"id=secret`, "a..b=secret",
		"id=secret\xff", "id=secret" + strings.Repeat("x", 9000),
	} {
		if _, err := FieldQueries([]string{selector}); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.30q: %v", selector, err)
		}
	}
}

func TestSelectReportsWhatItCannotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2)
		for range 1000 {
			w.appendOne("k", "v")
		}
		w.logs[0].damaged = 500
		w.logs[1].leader = kafka.NoLeader
		found, err := w.nodes[0].Select(t.Context(), w.everything(), w.selection([]string{"k"}))
		if err != nil || len(found[0].Missing) != 1 || len(found[1].Missing) != 1 {
			t.Fatalf("%+v: %v", found, err)
		}
		if m := found[0].Missing[0]; m.From != 500 || len(found[0].Matches)+int(m.To-m.From) != 1000 {
			t.Errorf("%d matches, and %+v is missing", len(found[0].Matches), m)
		}
		few := w.everything()
		few.Limit = len(found[0].Matches) - 1
		if _, err := w.nodes[0].Select(t.Context(), few, w.selection([]string{"k"})); !errors.Is(err, ErrTooManyMatches) {
			t.Errorf("beyond the limit: %v", err)
		}
	})
}

func TestSelectAt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 2)
		for range 10 {
			w.appendOne("k", "v")
		}
		offsets := map[int32][]kafka.Offset{0: {3, 9, 10, 5000}}
		found, err := w.nodes[1].SelectAt(t.Context(), w.everything(), &Selection{}, offsets)
		want := w.stored(func(r record.Record) bool { return r.Offset == 3 || r.Offset == 9 })
		if err != nil || !slices.Equal(namesOf(found), want) || len(found[0].Missing) > 0 {
			t.Errorf("%+v: %v", found, err)
		}
	})
}
