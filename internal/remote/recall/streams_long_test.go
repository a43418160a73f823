//go:build integration

package recall

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/testing/testkit"
)

// TestWholeObjects checks that a consumer of the whole history gets each object of a near store
// with one request, and ranges from a distant one. A store that has to load the records from its
// disk is near nevertheless.
func TestWholeObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for s, near := range map[*objectStore]bool{{delay: time.Millisecond}: true, {delay: time.Millisecond, load: 30 * time.Millisecond}: true, {delay: 30 * time.Millisecond}: false} {
			h := newHistory(t, orders, nil)
			h.from(s)
			var whole []string
			for range 3 {
				h.add(300, 50_000, 0, nil)
				h.upload()
				whole = append(whole, rangeOf(0, h.objects[len(h.objects)-1].Size))
			}
			h.readAll(0, func() int { return 1 << 20 })
			testkit.Eventually(t, "the end of all requests", func() bool { open, _ := s.state(); return open == 0 })
			if _, got := s.state(); slices.Equal(got, whole) != near {
				t.Errorf("near %v: the ranges %v were downloaded; the objects are %v", near, got, whole)
			}
		}
	})
}
