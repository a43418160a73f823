package search

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
)

// A result says when an open transaction hides the end of a partition.
func TestHeldRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3, 2)
		w.produce(10)
		a := Search{Query: "absent", Since: NoTime, Until: math.MaxInt64, Limit: 10}
		if res, _ := w.search(&a); len(res.Hints) > 0 {
			t.Errorf("without a transaction: %q", res.Hints)
		}
		w.logs[1].held = 3
		want := fmt.Sprintf("holds back the records of topic/1 from offset %d on;", w.logs[1].end)
		for range 4 { // on both nodes
			if res, _ := w.search(&a); len(res.Hints) != 1 || !strings.Contains(res.Hints[0], want) {
				t.Errorf("hints %q, want %q", res.Hints, want)
			}
		}
	})
}
