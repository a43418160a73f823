package iceberg

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/buckettest"
)

// asOf returns the snapshot that engines choose for a time; 0 if they refuse it.
func asOf(m *Metadata, millis int64) (id int64) {
	for _, logged := range m.SnapshotLog {
		if logged.TimestampMS <= millis {
			id = logged.SnapshotID
		}
	}
	return id
}

// TestTimeTravel: a time gives the state that the table had then, or none.
func TestTimeTravel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := Create(buckettest.NewMem(clock.System{}, 1), "t")
		var all []SnapshotLogged
		for i := range 30 {
			var err error
			if table, err = table.Append(t.Context(), nil, Change{Now: time.Unix(1_800_000_000+600*int64(i), 0)}); err != nil {
				t.Fatal(err)
			}
			all = append(all, SnapshotLogged{table.Meta.CurrentSnapshotID, table.Meta.LastUpdatedMS})
		}
		check := func() {
			t.Helper()
			for i, was := range all {
				if got := asOf(table.Meta, was.TimestampMS+1); got != was.SnapshotID && (got != 0 || i >= len(all)-7) {
					t.Errorf("the time of commit %d gives snapshot %d, want %d", i, got, was.SnapshotID)
				}
			}
			for _, logged := range table.Meta.SnapshotLog {
				if !slices.ContainsFunc(table.Meta.Snapshots, func(s Snapshot) bool { return s.SnapshotID == logged.SnapshotID }) {
					t.Errorf("the log has the expired snapshot %d", logged.SnapshotID)
				}
			}
			if table.Meta.HasGaps() || len(table.Meta.Snapshots) < 10 {
				t.Errorf("%d snapshots, gaps: %v", len(table.Meta.Snapshots), table.Meta.HasGaps())
			}
		}
		check()

		table.Meta.SnapshotLog = nil // older releases log all snapshots that they keep
		for _, s := range table.Meta.Snapshots {
			table.Meta.SnapshotLog = append(table.Meta.SnapshotLog, SnapshotLogged{s.SnapshotID, s.TimestampMS})
		}
		if !table.Meta.HasGaps() {
			t.Error("the gaps are not found")
		}
		table, err := table.Amend(t.Context(), nil, time.Time{})
		if err != nil {
			t.Fatal(err)
		}
		check()
	})
}
