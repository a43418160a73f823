package iceberg

import "slices"

// cutAncestry makes incremental scans fail that would miss the values of a rewritten column.
//
// Such a scan follows the parents from its last snapshot to its first, and reads the files as they
// were appended, with the current schema. Suppose that the appends 1, 2 and 3 have price as a long,
// and that 4 gives price a new ID. A scan after 1 would return null for the prices of 2 and 3. So
// 3 expires, and the scan finds no path. A scan after 3 still works, because readers need only its
// ID, as the parent of 4. The earlier snapshots stay for time travel, but lose their parents, or a
// scan from 1 to 2 would have the same fault.
func (m *Metadata) cutAncestry() {
	current, predates := m.Schema(), map[int]bool{}
	for _, s := range m.Schemas {
		predates[s.ID] = s.Predates(current)
	}
	last := -1
	for i, s := range m.Snapshots {
		if predates[s.SchemaID] && s.Summary["operation"] == "append" && s.Summary["added-data-files"] != "0" {
			last = i
		}
	}
	if last < 0 {
		return
	}
	for i := range m.Snapshots[:last+1] {
		m.Snapshots[i].ParentSnapshotID = nil
	}
	id := m.Snapshots[last].SnapshotID
	child := slices.IndexFunc(m.Snapshots, func(s Snapshot) bool {
		return s.ParentSnapshotID != nil && *s.ParentSnapshotID == id
	})
	switch {
	case child < 0: // the gap exists
	case m.tagged(id):
		m.Snapshots[child].ParentSnapshotID = nil
	default:
		m.Snapshots = slices.Delete(m.Snapshots, last, last+1)
	}
}

func (m *Metadata) tagged(snapshotID int64) bool {
	for _, r := range m.Refs {
		if r.SnapshotID == snapshotID {
			return true
		}
	}
	return false
}
