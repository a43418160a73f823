package iceberg

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/testkit"
)

// TestDeletedEntries: the entry of a removed file names the snapshot that removed it, as readers of
// changes expect. The others name the one that added them.
func TestDeletedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := testkit.Context(t, time.Minute)
		table := Create(buckettest.NewMem(clock.System{}, 1), "t")
		added := map[string]int64{}
		var err error
		for _, path := range []string{"a", "b", "c"} {
			if table, err = table.Append(ctx, []DataFile{{Path: path, Format: "PARQUET", Records: 1, Bytes: 1}}, Change{Now: time.Now()}); err != nil {
				t.Fatal(err)
			}
			added[path] = table.Meta.CurrentSnapshotID
		}
		m, err := table.Containing(ctx, func(f *DataFile) bool { return f.Path != "c" })
		if err != nil {
			t.Fatal(err)
		}
		m.Small = m.Small[:1] // one of two files that are in the same manifest afterwards
		gone := m.Small[0].Path
		if table, err = table.Overwrite(ctx, m, nil, Change{Now: time.Now()}); err != nil {
			t.Fatal(err)
		}
		list, err := table.listOf(ctx, table.Meta.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		seen := 0
		for i := range list {
			entries, err := table.entries(ctx, &list[i])
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range entries {
				id, want := list[i].SnapshotID, added[e.File.Path]
				if e.SnapshotID != nil {
					id = *e.SnapshotID
				}
				if e.File.Path == gone {
					want = table.Meta.CurrentSnapshotID
				}
				if (e.Status == deleted) != (e.File.Path == gone) || id != want {
					t.Errorf("%s has the status %d and the snapshot %d, want %d", e.File.Path, e.Status, id, want)
				}
				seen++
			}
		}
		if seen != 3 {
			t.Errorf("%d entries, want 3", seen)
		}
	})
}
