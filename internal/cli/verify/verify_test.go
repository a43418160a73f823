package verify

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

// stored is a record in a partition.
type stored struct {
	offset     int64
	key, value []byte
}

// Each doctored log violates one rule. The history has six acknowledged records at the offsets of
// their numbers.
func TestTally(t *testing.T) {
	for _, tc := range []struct {
		name   string
		doctor func(*History, []stored) []stored
		want   Report
	}{
		{"unchanged", func(_ *History, log []stored) []stored { return log }, Report{}},
		{"lost", func(_ *History, log []stored) []stored { return slices.Delete(log, 2, 4) }, Report{Lost: 2}},
		{"lost at the end", func(_ *History, log []stored) []stored { return log[:5] }, Report{Lost: 1}},
		{"duplicated", func(_ *History, log []stored) []stored { return append(log, stored{6, log[1].key, log[1].value}) }, Report{Duplicated: 1}},
		{"out of order", func(h *History, log []stored) []stored {
			log[2], log[3] = stored{2, log[3].key, log[3].value}, stored{3, log[2].key, log[2].value}
			h.acknowledge(0, 2, 3)
			h.acknowledge(0, 3, 2)
			return log
		}, Report{OutOfOrder: 1}},
		{"changed value", func(_ *History, log []stored) []stored { log[4].value[20] ^= 1; return log }, Report{Changed: 1, Lost: 1}},
		{"changed key", func(_ *History, log []stored) []stored {
			log[4].key = bytes.ToUpper(append(log[4].key, 'x'))
			return log
		}, Report{Changed: 1, Lost: 1}},
		{"record of another partition", func(h *History, log []stored) []stored {
			return append(log, stored{6, h.key(1, 6), h.value(1, 6)})
		}, Report{Changed: 1}},
		{"another offset", func(_ *History, log []stored) []stored {
			log[5].offset++
			return log
		}, Report{Moved: 1}},
		{"without an acknowledgement", func(h *History, log []stored) []stored {
			return append(log, stored{6, h.key(0, 8), h.value(0, 8)})
		}, Report{Unacknowledged: 1}},
	} {
		h := &History{Run: "abc", Topic: "t", ValueBytes: 40, Start: []int64{0}, acks: make([][]int64, 1)}
		var log []stored
		for n := range int64(6) {
			h.acknowledge(0, n, n)
			log = append(log, stored{n, h.key(0, n), h.value(0, n)})
		}
		r := &Report{Acknowledged: 6}
		tally := newTally(r, h, 0)
		for _, s := range tc.doctor(h, log) {
			tally.add(s.offset, s.key, s.value)
		}
		tally.finish()
		got := Report{Lost: r.Lost, Duplicated: r.Duplicated, OutOfOrder: r.OutOfOrder, Changed: r.Changed, Moved: r.Moved, Unacknowledged: r.Unacknowledged}
		wrong := tc.name != "unchanged" && tc.name != "without an acknowledgement"
		if !equal(got, tc.want) || (r.Err() != nil) != wrong || len(r.Problems) > 0 != wrong {
			t.Errorf("%s: %+v with %v and %q, want %+v", tc.name, got, r.Err(), r.Problems, tc.want)
		}
	}
}

func equal(a, b Report) bool {
	return a.Lost == b.Lost && a.Duplicated == b.Duplicated && a.OutOfOrder == b.OutOfOrder && a.Changed == b.Changed && a.Moved == b.Moved && a.Unacknowledged == b.Unacknowledged
}

func TestJournalOfAnotherKind(t *testing.T) {
	for _, text := range []string{"", "{}\n", "nonsense\n", `{"run":"a","topic":"t","value_bytes":40,"start":[0]}` + "\n1 1 1\n"} {
		if _, err := ReadJournal(strings.NewReader(text)); err == nil {
			t.Errorf("no error for %q", text)
		}
	}
}
