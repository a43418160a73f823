package lists

import (
	"cmp"
	"slices"
)

// Map converts each element, in order.
func Map[From, To any](from []From, convert func(From) To) []To {
	if len(from) == 0 {
		return nil
	}
	to := make([]To, len(from))
	for i := range from {
		to[i] = convert(from[i])
	}
	return to
}

// Filter returns the elements for which keep is true, in order.
func Filter[T any](all []T, keep func(T) bool) (kept []T) {
	for _, v := range all {
		if keep(v) {
			kept = append(kept, v)
		}
	}
	return kept
}

// Without returns the elements of all that are not in others. It compares each pair, so it is for
// short lists.
func Without[T comparable](all, others []T) []T {
	return Filter(all, func(v T) bool { return !slices.Contains(others, v) })
}

// Set returns the elements of all lists, sorted and without duplicates.
func Set[T cmp.Ordered](all ...[]T) []T {
	set := slices.Concat(all...)
	slices.Sort(set)
	return slices.Compact(set)
}
