package fate

import (
	"testing"
	"testing/synctest"
	"time"
)

// between returns the records of tenHours in a range of offsets.
func between(start, end int) map[int64]int {
	numbers := map[int64]int{}
	for i := start; i < end; i++ {
		numbers[int64(i)] = i
	}
	return numbers
}

func TestStandbyLosesOnlyWhatWasDeleted(t *testing.T) {
	briefly := func(g *Log) {
		change(g, keeping(7*time.Hour))
		change(g, forever)
	}
	for _, c := range []struct {
		name   string
		events func(*Log)
		has    map[int64]int
		fails  bool
	}{
		{"it lags", func(*Log) {}, between(0, 8), false},
		{"it is emptied", func(*Log) {}, nil, true},
		{"it is truncated", func(*Log) {}, between(0, 7), true},
		{"it has another record", func(*Log) {}, map[int64]int{9: 3}, true},
		{"a deletion", func(g *Log) { g.RequestDeletion(3) }, between(3, 8), false},
		{"more than the deletion", func(g *Log) { g.RequestDeletion(3) }, between(4, 8), true},
		{"a former limit", briefly, between(4, 8), false},
		{"more than a former limit", briefly, between(5, 8), true},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := tenHours(forever)
			if err := g.CheckStandby(1, between(0, 8)); err != nil {
				t.Fatal(err)
			}
			c.events(g)
			time.Sleep(time.Hour)
			if err := g.CheckStandby(1, c.has); (err != nil) != c.fails {
				t.Errorf("%s: %v", c.name, err)
			}
		})
	}
}
