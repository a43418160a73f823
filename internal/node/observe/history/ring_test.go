package history

import (
	"slices"
	"testing"
	"time"
)

var start = time.Unix(1_800_000_000, 0) // a multiple of 10 minutes

func minute(n int) time.Time { return start.Add(time.Duration(n) * time.Minute) }

func TestRing(t *testing.T) {
	for _, c := range []struct {
		name  string
		added []int // minutes, which are also the values
		now   int
		want  []int
	}{
		{"empty", nil, 0, nil},
		{"one sample for each step", []int{0, 9, 10, 25}, 25, []int{9, 10, 25}},
		{"full", []int{0, 10, 20, 30, 40, 50, 60, 70, 80, 85}, 80, []int{20, 30, 40, 50, 60, 70, 85}},
		{"old samples are hidden", []int{0, 10, 20}, 75, []int{20}},
		{"clock set back", []int{0, 10, 20, 30, 15, 20}, 20, []int{0, 15, 20}},
		{"clock set back when full", []int{0, 10, 20, 30, 40, 50, 60, 70, 80, 45, 50}, 50, []int{20, 30, 45, 50}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := NewRing[int](10 * time.Minute)
			for _, n := range c.added {
				r.Add(minute(n), n)
			}
			var got []int
			for at, n := range r.All(minute(c.now)) {
				if !at.Equal(minute(n)) {
					t.Errorf("sample %d has the time %v", n, at)
				}
				got = append(got, n)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("samples %v, want %v", got, c.want)
			}
		})
	}
}
