package index

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/testing/testkit"
	"chronik/internal/views/search/text"
)

// Places never exclude the record of a number, and say where most numbers are.
func TestPlaces(t *testing.T) {
	for seed := range testkit.Seeds(t, 10, 3) {
		r := rand.New(rand.NewPCG(seed, 4))
		records, different := 100+r.IntN(3000), 500+r.IntN(100_000)
		var numbers []placed
		for i := range records {
			for range 1 + r.IntN(2)*r.IntN(2) {
				numbers = append(numbers, placed{text.PlaceOf(float64(r.IntN(different))), int32(i + 1)})
			}
		}
		numbers[0].record = 0
		slices.SortFunc(numbers, func(a, b placed) int { return cmp.Compare(a.number, b.number) })
		var sorted []text.Number
		for _, n := range numbers {
			sorted = append(sorted, n.number)
		}
		sorted = slices.Compact(sorted)
		gaps := appendGaps(nil, sorted)
		lists := appendPlaces(nil, numbers, gaps, records)
		if len(lists) == 0 || len(lists) > len(numbers) {
			t.Fatalf("seed %d: %d bytes for %d numbers", seed, len(lists), len(numbers))
		}
		precise := 0
		for range 2000 {
			low := numbers[r.IntN(len(numbers))].number
			s := span{low, max(low, numbers[r.IntN(len(numbers))].number)}
			if r.IntN(2) == 0 {
				s.high = low
			}
			found := placesIn(lists, gaps, sorted[0], s)
			if found != everywhere && s.low == s.high {
				precise++
			}
			for _, n := range numbers {
				if n.number < s.low || n.number > s.high {
					continue
				}
				part := max(0, int(n.record)-1) * blockParts / records
				if found[part>>6]>>(part&63)&1 == 0 || n.record == 0 && found != everywhere {
					t.Fatalf("seed %d: numbers %#x to %#x seem not to be in record %d of %d", seed, s.low, s.high, n.record, records)
				}
			}
		}
		if precise < 500 {
			t.Errorf("seed %d: only %d of about 1000 numbers have places", seed, precise)
		}
	}
}
