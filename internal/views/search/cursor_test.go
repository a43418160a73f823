package search

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
)

// The pages of a search have each match once, although the topic grows between them.
func TestPagesWhileTheTopicGrows(t *testing.T) {
	for _, oldest := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 5, 3)
			w.produce(40)
			a := w.whole("timeout", LimitMax)
			a.Oldest, a.Since = oldest, 1_000_000+(w.time-1_000_000)/4
			want := w.plain(a)
			a.Limit = len(want)/7 + 1
			var got []string
			for range 10 {
				res, names := w.search(a)
				got = append(got, names...)
				if a.Cursor = res.Next; res.Next == "" {
					break
				}
				a.Since = w.time // a time such as 2h moves
				w.produce(3)
			}
			slices.Sort(got)
			slices.Sort(want)
			if len(want) < 7 || !slices.Equal(got, want) || a.Cursor != "" {
				t.Errorf("oldest %v: %d records, want %d; the last cursor is %q", oldest, len(got), len(want), a.Cursor)
			}
		})
	}
}

func TestCursorOfAnotherSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1)
		w.fill(0, 1)
		first, _ := w.search(w.whole("order", 1))
		for name, change := range map[string]func(*Search){
			"query":     func(a *Search) { a.Query = "other" },
			"order":     func(a *Search) { a.Oldest = true },
			"topic":     func(a *Search) { a.Topics[0].ID[0]++ },
			"truncated": func(a *Search) { a.Cursor = a.Cursor[:12] },
		} {
			a := w.whole("order", 1)
			a.Cursor = first.Next
			change(a)
			if _, err := w.nodes[0].Search(t.Context(), a); !errors.Is(err, ErrCursor) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
}
