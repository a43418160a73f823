package metadata

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestVectorModel(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 2))
		n := []int{0, 1, 31, 32, 33, 1023, 1024, 1025, 5000}[rng.IntN(9)]
		model := make([]*Partition, n)
		for i := range model {
			model[i] = new(Partition)
		}
		v := vectorOf(model)
		for step := range 200 {
			i := rng.IntN(len(model) + 1)
			before, frozen := v, slices.Clone(model)
			p := &Partition{Index: int32(step)}
			v = v.with(i, p)
			if i == len(model) {
				model = append(model, p)
			} else {
				model[i] = p
			}
			if got := slices.Collect(before.all()); !slices.Equal(got, frozen) {
				t.Fatalf("seed %d: an older version changed", seed)
			}
		}
		if got := slices.Collect(v.all()); !slices.Equal(got, model) {
			t.Fatalf("seed %d: %v, want %v", seed, got, model)
		}
		for i, want := range model {
			if v.at(i) != want {
				t.Fatalf("seed %d: at(%d) = %p, want %p", seed, i, v.at(i), want)
			}
		}
	}
	// Built by appending only, with two levels of inner nodes.
	var v vector
	var model []*Partition
	for i := range 2100 {
		model = append(model, new(Partition))
		v = v.with(i, model[i])
	}
	if got := slices.Collect(v.all()); !slices.Equal(got, model) {
		t.Fatalf("appended to %v", got)
	}
}
