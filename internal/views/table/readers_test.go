package table

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// dropCopies removes the columns that repeat the values of another one.
func dropCopies(r row, s *schema.Schema) {
	columns, paths := byID(s)
	for id, c := range columns {
		if c.CopyOf != 0 {
			maps.DeleteFunc(r, func(path string, _ []string) bool { return strings.HasPrefix(path+".", paths[id]+".") })
		}
	}
}

// appendsAfter returns the snapshots that an incremental scan of pyiceberg or Iceberg's Java
// library reads, or false if it fails. A from of 0 stands for the oldest ancestor.
func appendsAfter(m *iceberg.Metadata, from, to int64) (appends []iceberg.Snapshot, ok bool) {
	for _, s := range slices.Backward(m.Snapshots) {
		if s.SnapshotID != to {
			continue
		}
		if s.Summary["operation"] == "append" {
			appends = append(appends, s)
		}
		if s.ParentSnapshotID == nil {
			break
		}
		if to = *s.ParentSnapshotID; to == from {
			return appends, true
		}
	}
	return appends, from == 0
}

// checkReaders compares what other readers get with a full scan of the last snapshot.
func (c *cluster) checkReaders(last *iceberg.Table) {
	c.t.Helper()
	current := last.Meta.Schema()
	files := c.files(last, last.Meta.Snapshot())
	all := c.readFiles(last, current, files)
	for _, earlier := range last.Meta.Schemas {
		c.checkEarlierSchema(earlier, c.readFiles(last, earlier, files), all)
	}
	reached := map[int64]iceberg.Snapshot{}
	appends, _ := appendsAfter(last.Meta, 0, last.Meta.CurrentSnapshotID)
	for _, from := range last.Meta.Snapshots {
		for _, to := range last.Meta.Snapshots {
			if more, ok := appendsAfter(last.Meta, from.SnapshotID, to.SnapshotID); ok {
				appends = append(appends, more...)
			}
		}
	}
	for _, s := range appends {
		reached[s.SnapshotID] = s
	}
	for _, s := range reached {
		added, _ := strconv.Atoi(s.Summary["added-data-files"]) // their manifest is the first
		for at, got := range c.readFiles(last, current, c.files(last, &s)[:added]) {
			want := maps.Clone(all[at])
			dropCopies(got, current)
			if dropCopies(want, current); !maps.EqualFunc(got, want, slices.Equal) {
				c.t.Fatalf("an incremental reader gets %v from snapshot %d, want %v", got, s.SequenceNumber, want)
			}
		}
	}
}

// checkEarlierSchema checks that each column of an earlier schema has the values of its namesake in
// the current one, unless they are fractions for a column of integers.
func (c *cluster) checkEarlierSchema(earlier *schema.Schema, rows, current map[position]row) {
	c.t.Helper()
	columns, paths := byID(earlier)
	for id, column := range columns {
		for at, r := range rows {
			want := current[at][paths[id]]
			if column.Kind == schema.Long && strings.Contains(strings.Join(want, ""), ".") {
				want = nil
			}
			if !slices.Equal(r[paths[id]], want) {
				c.t.Fatalf("a job with schema %d gets %v in %s, want %v", earlier.ID, r[paths[id]], paths[id], want)
			}
		}
	}
}
