package log

import (
	"math/rand/v2"
	"slices"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/testing/testkit"
)

// TestRepairInsideAnInterval changes one or two bytes, and repairs the log as a replica does: it
// mends the ranges or truncates at the first one. No changed byte is served or survives the repair.
func TestRepairInsideAnInterval(t *testing.T) {
	for seed := range testkit.Seeds(t, 200, 1) {
		rng := rand.New(rand.NewPCG(seed, 2))
		p := newPagedLog(t, slices.Repeat([]int{10}, 20)...)
		near := rng.IntN(len(p.written) - 200)
		for _, at := range []int{near + 100 + rng.IntN(100), near + rng.IntN(100)}[:1+rng.IntN(2)] {
			p.flip(int64(at), 1<<rng.IntN(8))
			p.fs.evicted = true
			for from := kafka.Offset(0); from < p.LogEnd(); from += 2 {
				b, _, err := p.fetch(seed%2 == 0, from, 1, p.LogEnd())
				if want := p.written[sizeBelow(p.written, from):sizeBelow(p.written, from+2)]; err == nil && !slices.Equal(b, want) {
					t.Fatalf("seed %d: offset %d is served with other bytes", seed, from)
				}
			}
		}
		p.add(10)
		damage := p.Damaged()
		if len(damage) == 0 {
			t.Fatalf("seed %d: no damage was found", seed)
		}
		if rng.IntN(2) == 0 {
			for _, d := range damage {
				if err := p.Mend(d, p.written[sizeBelow(p.written, d.First):sizeBelow(p.written, d.End)]); err != nil {
					t.Fatalf("seed %d: %+v: %v", seed, d, err)
				}
			}
		} else {
			if end, err := p.TruncateTo(damage[0].First); err != nil || end != damage[0].First {
				t.Fatalf("seed %d: the truncation at %+v ends at %d: %v", seed, damage[0], end, err)
			}
			p.written = p.written[:sizeBelow(p.written, damage[0].First)]
		}
		p.add(10)
		p.found, p.fs.evicted = nil, true
		if refused := p.mustConsume(false); refused > 0 || len(scrubbed(t, p.Log)) > 0 {
			t.Fatalf("seed %d: after the repair of %+v: %+v", seed, damage, p.Damaged())
		}
	}
}
