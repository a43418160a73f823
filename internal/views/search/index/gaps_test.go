package index

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/testing/testkit"
	"chronik/internal/views/search/text"
)

// Gaps never exclude a number of the set, and few sets seem to have numbers between their own.
func TestGaps(t *testing.T) {
	for name, draw := range map[string]func(*rand.Rand) float64{
		"uniform":     func(r *rand.Rand) float64 { return r.Float64() * 1e6 },
		"integers":    func(r *rand.Rand) float64 { return float64(r.IntN(1_000_000)) },
		"large":       func(r *rand.Rand) float64 { return float64(1<<53 + r.Int64N(1<<60)) },
		"exponential": func(r *rand.Rand) float64 { return r.ExpFloat64() * 100 },
		"all sizes":   func(r *rand.Rand) float64 { return (r.Float64() - 0.5) * math.Pow10(r.IntN(600)-300) },
		"clusters":    func(r *rand.Rand) float64 { return float64(r.IntN(5)*r.IntN(5))*1e9 + r.Float64() },
		"infinite":    func(r *rand.Rand) float64 { return math.Inf(r.IntN(2) - 1) },
		"any":         func(r *rand.Rand) float64 { return math.Float64frombits(r.Uint64() &^ (1 << 62)) },
	} {
		for seed := range testkit.Seeds(t, 10, 3) {
			r := rand.New(rand.NewPCG(seed, 3))
			var set []text.Number
			for range 2 + r.IntN(3000)/(1+99*r.IntN(2)) {
				set = append(set, text.PlaceOf(draw(r)))
			}
			slices.Sort(set)
			set = slices.Compact(set)
			whole := span{set[0], set[len(set)-1]}
			gaps := appendGaps(nil, set)
			if len(gaps) > len(set)*9/8+16 {
				t.Errorf("%s, seed %d: %d bytes for %d numbers", name, seed, len(gaps), len(set))
			}
			wrong, empty := 0, 0
			for range 2000 {
				low := text.PlaceOf(draw(r))
				high := low
				if r.IntN(3) == 0 {
					high = max(low, text.PlaceOf(draw(r)))
				}
				i, _ := slices.BinarySearch(set, low)
				has := i < len(set) && set[i] <= high
				found := span{low, high}.meets(whole, gaps)
				if has && !found {
					t.Fatalf("%s, seed %d: a number from %#x to %#x is not found", name, seed, low, high)
				}
				if !has {
					empty++
					if found {
						wrong++
					}
				}
			}
			if empty > 500 && len(set) > 100 && wrong*10 > empty {
				t.Errorf("%s, seed %d: %d of %d spans without a number seem to have one", name, seed, wrong, empty)
			}
		}
	}
}
