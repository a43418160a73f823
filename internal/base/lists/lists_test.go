package lists

import (
	"reflect"
	"slices"
	"testing"
)

func TestFunctions(t *testing.T) {
	for _, c := range []struct {
		name string
		f    func([]int) []int
		want []int
	}{
		{"Map", func(in []int) []int { return Map(in, func(n int) int { return -n }) }, []int{-3, -1, -2, -1}},
		{"Filter", func(in []int) []int { return Filter(in, func(n int) bool { return n < 3 }) }, []int{1, 2, 1}},
		{"Without", func(in []int) []int { return Without(in, []int{1, 4}) }, []int{3, 2}},
		{"Without all", func(in []int) []int { return Without(in, in) }, nil},
		{"Set", func(in []int) []int { return Set(in) }, []int{1, 2, 3}},
		{"Set of two", func(in []int) []int { return Set(in[:len(in)/2], in[len(in)/2:]) }, []int{1, 2, 3}},
	} {
		in := []int{3, 1, 2, 1}
		if got := c.f(in); !reflect.DeepEqual(got, c.want) || !slices.Equal(in, []int{3, 1, 2, 1}) {
			t.Errorf("%s returned %#v and left the input as %v, want %#v", c.name, got, in, c.want)
		}
		if got := c.f([]int{}); got != nil {
			t.Errorf("%s of an empty list is %#v, want nil", c.name, got)
		}
	}
}
