package history

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/format"
)

var orders = kafka.TopicPartition{Topic: kafka.TopicID{1}}

// leader is a leader's true log: the epoch of each record. An epoch has one record at an offset.
type leader struct {
	Writer
	log     []kafka.LeaderEpoch
	lineage Lineage
}

// world is a partition's leaders, and the packs that the bucket has of them.
type world struct {
	leaders []leader
	packs   []*format.Pack
	damaged map[*format.PackEntry]bool
}

func lineageOf(log []kafka.LeaderEpoch) (l Lineage) {
	for at, epoch := range log {
		if epoch > lastEpoch(l) {
			l = append(l, kafka.EpochOffset{Epoch: epoch, Offset: kafka.Offset(at)})
		}
	}
	return l
}

// elect adds a leader with a part of any earlier leader's log, which writes and packs records.
func (w *world) elect(t *rapid.T) {
	l := leader{Writer: Writer{"a", kafka.LeaderEpoch(2 * len(w.leaders))}}
	if n := len(w.leaders); n > 0 {
		l.log = w.leaders[n-1].log
		if rapid.Bool().Draw(t, "unclean") {
			l.log = w.leaders[rapid.IntRange(0, n-1).Draw(t, "replica")].log
			l.log = l.log[:rapid.IntRange(0, len(l.log)).Draw(t, "fork")]
		}
	}
	at := kafka.Offset(rapid.IntRange(0, len(l.log)).Draw(t, "first packed"))
	l.lineage = append(lineageOf(l.log), kafka.EpochOffset{Epoch: l.Epoch, Offset: kafka.Offset(len(l.log))})
	l.log = slices.Concat(l.log, slices.Repeat([]kafka.LeaderEpoch{l.Epoch}, rapid.IntRange(0, 8).Draw(t, "records")))
	w.leaders = append(w.leaders, l)
	high := kafka.Offset(len(l.log))
	for range rapid.IntRange(0, 4).Draw(t, "packs") {
		end := min(high, at+kafka.Offset(rapid.IntRange(1, 6).Draw(t, "size")))
		pack := &format.Pack{Cluster: l.Cluster, Ends: []format.PackEnd{{
			Partition: orders, LeaderEpoch: l.Epoch, End: end, HighWatermark: end, Lineage: l.lineage,
		}}}
		if end > at {
			pack.Entries = []format.PackEntry{{Partition: orders, LeaderEpoch: l.Epoch, Start: at, End: end}}
			w.damaged[&pack.Entries[0]] = rapid.IntRange(0, 5).Draw(t, "damaged") == 0
		}
		if at = end; rapid.IntRange(0, 5).Draw(t, "lost") > 0 {
			w.packs = append(w.packs, pack)
		}
	}
}

func drawWorld(t *rapid.T) *world {
	w := &world{damaged: map[*format.PackEntry]bool{}}
	for range rapid.IntRange(1, 5).Draw(t, "leaders") {
		w.elect(t)
	}
	return w
}

// sources adds the packs in the given order. Each leader has a node of its own.
func (w *world) sources(order []*format.Pack) []*Source {
	newest := map[kafka.LeaderEpoch]*format.Pack{}
	for _, pack := range w.packs {
		newest[pack.Ends[0].LeaderEpoch] = pack
	}
	all := Packs{}
	for _, pack := range order {
		add := all.Add
		if newest[pack.Ends[0].LeaderEpoch] == pack {
			add = all.AddNewest
		}
		add(pack, func(e *format.PackEntry) bool { return w.damaged[e] })
	}
	return all[orders]
}

const allKept = kafka.LeaderEpoch(100)

// A plan has exactly the intact records of one leader's log, in whatever order the packs arrive.
func TestPlanIsOneLeadersLog(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		if len(w.packs) == 0 {
			return
		}
		f := Facts{Packed: w.sources(w.packs), Kept: rapid.SampledFrom([]kafka.LeaderEpoch{0, allKept}).Draw(t, "kept")}
		plan := Choose(f)
		newest, truth := w.leaders[f.Packed[0].Epoch/2], w.leaders[plan.Epoch/2].log
		for _, s := range f.Packed {
			theirs := w.leaders[s.Epoch/2].log
			for at := range kafka.Offset(len(theirs)) {
				if s.Intact.Reach(at) == at {
					continue
				}
				same := int(at) < len(truth) && truth[at] == theirs[at]
				if taken := plan.Until(s.Writer, at) > at; taken != same {
					t.Fatalf("offset %d of epoch %d is taken: %v; plan %+v", at, s.Epoch, taken, plan)
				}
			}
		}
		for at := range plan.End {
			cutOff := int(at) >= len(newest.log) || newest.log[at] != truth[at]
			if doubtful := plan.Doubtful.Reach(at) > at; doubtful != cutOff {
				t.Fatalf("offset %d is doubtful: %v; plan %+v", at, doubtful, plan)
			}
		}
		if plan.Epoch != newest.Epoch && (f.Kept == allKept || f.Packed[0].Log.End > CommonEnd(newest.lineage, plan.Lineage)) {
			t.Fatalf("epoch %d is chosen instead of %d", plan.Epoch, newest.Epoch)
		}
		f.Packed = w.sources(rapid.Permutation(w.packs).Draw(t, "order"))
		if again := Choose(f); !reflect.DeepEqual(again, plan) {
			t.Fatalf("the plans %+v and %+v differ", plan, again)
		}
	})
}

func TestDamageChangesNoLineage(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		damaged := Choose(Facts{Packed: w.sources(w.packs), Kept: allKept})
		clear(w.damaged)
		intact := Choose(Facts{Packed: w.sources(w.packs), Kept: allKept})
		if !slices.Equal(damaged.Lineage, intact.Lineage) {
			t.Fatalf("%v differs from %v", damaged.Lineage, intact.Lineage)
		}
	})
}

// A restored cluster that has written nothing is restored to the same log, although the entries
// that were damaged are intact by now.
func TestSecondRestoreIsTheSame(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		first := Choose(Facts{Packed: w.sources(w.packs)})
		records := first.Records.Within(0, first.End)
		taken := Takeover{Lineage: first.Lineage.EpochsIn(0, first.End), End: first.End}
		taken.Gaps = Ranges(nil).With(0, first.End).Without(records)
		result := Stored(taken.Lineage, taken.End)
		result.Epoch = 1000
		clear(w.damaged)
		second := Choose(Facts{Packed: w.sources(w.packs), Others: []*Source{result}, Takeovers: map[string]Takeover{"a": taken}})
		if !slices.Equal(second.Records, records) {
			t.Fatalf("%+v follows %+v", second, first)
		}
	})
}

// Packs without lineages are read as before: each entry up to the first one of a later leader.
func TestPacksWithoutLineages(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := drawWorld(t)
		var entries []format.PackEntry
		for _, pack := range w.packs {
			pack.Ends[0].Lineage = nil
			entries = append(entries, pack.Entries...)
		}
		plan := Choose(Facts{Packed: w.sources(w.packs)})
		for _, e := range entries {
			want := e.End
			for _, later := range entries {
				if later.LeaderEpoch > e.LeaderEpoch {
					want = min(want, later.Start)
				}
			}
			if got := min(e.End, plan.Limit(Writer{"a", e.LeaderEpoch})); got != want {
				t.Fatalf("%+v counts up to %d, want %d", e, got, want)
			}
		}
	})
}

func epochs(pairs ...int) (l Lineage) {
	for pair := range slices.Chunk(pairs, 2) {
		l = append(l, kafka.EpochOffset{Epoch: kafka.LeaderEpoch(pair[0]), Offset: kafka.Offset(pair[1])})
	}
	return l
}

// packed returns a leader that has promised its log up to end, and has intact packs in [from, to).
func packed(cluster string, epoch kafka.LeaderEpoch, l Lineage, from, to, end kafka.Offset) *Source {
	s := &Source{Writer: Writer{cluster, epoch}, Lineage: l, Intact: Ranges(nil).With(from, to), first: noEnd}
	s.Log.End, s.Promised.End = end, end
	if from < to {
		s.first = from
	}
	return s
}

func TestChoose(t *testing.T) {
	old := packed("a", 4, epochs(4, 0), 0, 40, 40)
	after := func(s *Source) []*Source { return []*Source{s, old} }
	idle := after(packed("a", 5, epochs(4, 0, 5, 13), 0, 0, 13))
	report := Stored(epochs(4, 0, 5, 13), 20)
	for name, c := range map[string]struct {
		Facts
		want string // the end, the records and the doubtful ones
	}{
		"clean, and the repeated records are damaged": {
			Facts{Packed: after(packed("a", 5, epochs(4, 0, 5, 40), 0, 0, 40))}, "40 [{0 40}] []"},
		"unclean, and the first pack is lost": {
			Facts{Packed: after(packed("a", 5, epochs(5, 13), 20, 30, 30))}, "30 [{0 13} {20 30}] []"},
		"no new record":     {Facts{Packed: idle}, "40 [{0 40}] [{13 40}]"},
		"kept":              {Facts{Packed: idle, Kept: 5}, "13 [{0 13}] []"},
		"only a report":     {Facts{Packed: []*Source{old}, Others: []*Source{report}}, "13 [{0 13}] []"},
		"a report has more": {Facts{Packed: idle, Others: []*Source{report}}, "13 [{0 13}] []"},
		"a silent leader":   {Facts{Packed: []*Source{old}, Loss: 5, LostFrom: 13}, "40 [{0 40}] [{13 40}]"},
		"silent and purged": {
			Facts{Packed: []*Source{old}, Loss: 5, LostFrom: 13, Kept: 5, Erased: true}, "13 [{0 13}] []"},
		"a join without lineages": {
			Facts{Packed: after(packed("a", 5, nil, 20, 30, 30)), Loss: 5, LostFrom: 13}, "30 [{0 30}] [{13 20}]"},
		"a log of the old history": {
			Facts{Packed: after(packed("a", 5, epochs(4, 0, 5, 13), 13, 50, 50)), Base: Stored(epochs(4, 0), 30)},
			"30 [{0 13}] [{13 30}]"},
		"a linked topic's next leader is behind": {
			Facts{Packed: []*Source{packed("a", 9, epochs(1, 0), 0, 0, 10), packed("a", 8, epochs(1, 0, 2, 20), 0, 40, 40)},
				Kept: allKept}, "40 [{0 40}] []"},
		"a linked topic without epochs": {
			Facts{Packed: []*Source{packed("a", 9, nil, 10, 20, 20), packed("a", 8, nil, 0, 40, 40)}}, "20 [{0 20}] []"},
		"a linked topic's source has used offsets again, in the same epoch": {
			Facts{Packed: []*Source{packed("a", 101, epochs(0, 0), 10, 20, 20), packed("a", 100, epochs(0, 0), 0, 40, 40)}},
			"20 [{0 20}] []"},
		"before a forced claim": {
			Facts{Packed: after(packed("a", 1004, epochs(4, 0, 1004, 45), 0, 13, 13))}, "13 [{0 13}] []"},
		"a takeover that release 0.18 has listed": {
			Facts{Packed: []*Source{packed("b", 2004, nil, 0, 13, 13), packed("a", 4, nil, 0, 40, 40)},
				Takeovers: map[string]Takeover{"a": {End: 30}}},
			"30 [{0 30}] []"},
		"a takeover with a gap": {
			Facts{Packed: after(packed("b", 2004, epochs(4, 0, 2004, 35), 0, 13, 13)),
				Takeovers: map[string]Takeover{"a": {End: 30, Gaps: Ranges{{Start: 20, End: 25}}}}},
			"30 [{0 20} {25 30}] []"},
	} {
		p := Choose(c.Facts)
		if got := fmt.Sprint(p.End, p.Records, p.Doubtful); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestReachEndsAtTheFirstGap(t *testing.T) {
	r := Ranges{}.With(10, 20).With(30, 40).With(20, 25)
	for from, want := range map[kafka.Offset]kafka.Offset{5: 5, 10: 25, 24: 25, 25: 25, 30: 40} {
		if got := r.Reach(from); got != want {
			t.Errorf("from %d: %d, want %d", from, got, want)
		}
	}
}
