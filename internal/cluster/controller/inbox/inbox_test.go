package inbox

import (
	"slices"
	"testing"
)

// TestClose: events that were accepted before Close are taken in order, and later ones are refused.
func TestClose(t *testing.T) {
	b := New()
	var ran []int
	post := func(n int) bool { return b.Post(func() { ran = append(ran, n) }) }
	take := func() bool {
		events, open := b.Take(nil)
		for _, event := range events {
			event()
		}
		return open
	}
	if !post(1) || !post(2) || !take() || !post(3) {
		t.Fatal("an open inbox acts as a closed one")
	}
	b.Close()
	if post(4) || take() {
		t.Error("a closed inbox acts as an open one")
	}
	if !slices.Equal(ran, []int{1, 2, 3}) {
		t.Errorf("events %v ran, want 1, 2, 3", ran)
	}
}
