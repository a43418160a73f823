package backup

import (
	"slices"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/testing/buckettest"
)

// TestObjectsOfOthers: files that somebody has put into the bucket hide no cluster and no report,
// and are not deleted.
func TestObjectsOfOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), buckettest.NewMem(clock.System{}, 1)
		c := &chain{b, "a-1"}
		others := []string{"a", "a-1_$folder$", c.key(1) + " copy", nodePrefix("a-1", 1) + "notes.txt"}
		for _, key := range append([]string{c.key(1), "b/x"}, others...) {
			if err := b.Replace(ctx, key, nil); err != nil {
				t.Fatal(err)
			}
		}
		var found []string
		for directory, err := range directories(ctx, b) {
			if err != nil {
				t.Fatal(err)
			}
			found = append(found, directory)
		}
		if !slices.Equal(found, []string{"a-1", "b"}) {
			t.Errorf("the directories are %q", found)
		}
		if _, err := writeReport(ctx, b, "a-1", &Report{Version: version, Node: 1, Written: 5}, ""); err != nil {
			t.Fatal(err)
		}
		if all, err := reports(ctx, b, "a-1"); err != nil || len(all) != 1 {
			t.Errorf("%d reports: %v", len(all), err)
		}
		if err := c.prune(ctx, 1000, 1000); err != nil {
			t.Fatal(err)
		}
		for _, key := range others {
			if _, err := b.Stat(ctx, key); err != nil {
				t.Error(err)
			}
		}
	})
}
