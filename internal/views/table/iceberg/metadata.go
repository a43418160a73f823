package iceberg

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"chronik/internal/views/table/schema"
)

// Metadata is the content of a metadata.json. The fields have Iceberg's names.
type Metadata struct {
	FormatVersion      int               `json:"format-version"`
	TableUUID          string            `json:"table-uuid"`
	Location           string            `json:"location"`
	LastSequenceNumber int64             `json:"last-sequence-number"`
	LastUpdatedMS      int64             `json:"last-updated-ms"`
	LastColumnID       int               `json:"last-column-id"`
	CurrentSchemaID    int               `json:"current-schema-id"`
	Schemas            []*schema.Schema  `json:"schemas"`
	DefaultSpecID      int               `json:"default-spec-id"`
	PartitionSpecs     []PartitionSpec   `json:"partition-specs"`
	LastPartitionID    int               `json:"last-partition-id"`
	DefaultSortOrderID int               `json:"default-sort-order-id"`
	SortOrders         []SortOrder       `json:"sort-orders"`
	Properties         map[string]string `json:"properties"`
	CurrentSnapshotID  int64             `json:"current-snapshot-id"`
	Refs               map[string]Ref    `json:"refs"`
	Snapshots          []Snapshot        `json:"snapshots"`
	SnapshotLog        []SnapshotLogged  `json:"snapshot-log"`
	MetadataLog        []MetadataLogged  `json:"metadata-log"`
}

// PartitionSpec is Iceberg's partition spec. It is always empty, because tables are not
// partitioned.
type PartitionSpec struct {
	SpecID int        `json:"spec-id"`
	Fields []struct{} `json:"fields"`
}

// SortOrder is Iceberg's sort order. It is always empty, because tables are not sorted.
type SortOrder struct {
	OrderID int        `json:"order-id"`
	Fields  []struct{} `json:"fields"`
}

// Ref is the branch main, or a tag: a snapshot that is kept.
type Ref struct {
	SnapshotID int64  `json:"snapshot-id"`
	Type       string `json:"type"`
}

// Snapshot is one state of the table.
type Snapshot struct {
	SnapshotID       int64             `json:"snapshot-id"`
	ParentSnapshotID *int64            `json:"parent-snapshot-id,omitempty"`
	SequenceNumber   int64             `json:"sequence-number"`
	TimestampMS      int64             `json:"timestamp-ms"`
	ManifestList     string            `json:"manifest-list"`
	Summary          map[string]string `json:"summary"`
	SchemaID         int               `json:"schema-id"`
}

// SnapshotLogged is an entry of the snapshot log.
type SnapshotLogged struct {
	SnapshotID  int64 `json:"snapshot-id"`
	TimestampMS int64 `json:"timestamp-ms"`
}

// MetadataLogged is an entry of the metadata log.
type MetadataLogged struct {
	MetadataFile string `json:"metadata-file"`
	TimestampMS  int64  `json:"timestamp-ms"`
}

// Schema returns the current schema.
func (m *Metadata) Schema() *schema.Schema { return m.SchemaByID(m.CurrentSchemaID) }

// SchemaByID returns a schema; nil if no snapshot uses it any more.
func (m *Metadata) SchemaByID(id int) *schema.Schema {
	for _, s := range m.Schemas {
		if s.ID == id {
			return s
		}
	}
	return nil
}

// Snapshot returns the current snapshot; nil before the first commit of records.
func (m *Metadata) Snapshot() *Snapshot {
	for i := range m.Snapshots {
		if m.Snapshots[i].SnapshotID == m.CurrentSnapshotID {
			return &m.Snapshots[i]
		}
	}
	return nil
}

// Total returns a number of the current snapshot's summary, such as "total-records".
func (m *Metadata) Total(name string) int64 {
	s := m.Snapshot()
	if s == nil {
		return 0
	}
	n, _ := strconv.ParseInt(s.Summary[name], 10, 64)
	return n
}

const revisionProperty = "chronik.revision"

// Revision is the same for two versions only if the later one has all rows of the earlier one, with
// the same values. It is random, because a counter would repeat itself after a rollback.
func (m *Metadata) Revision() string { return m.TableUUID + "/" + m.Properties[revisionProperty] }

func (m *Metadata) revise() { m.Properties[revisionProperty] = uuid() }

const (
	metadataLogMax = 100
	// Expiry keeps the newest snapshots, one per minute for an hour, and one per hour for five
	// days. This bounds their number however often commits happen, even if a clock that was ahead
	// has given all of them the same time.
	keepNewest  = 100
	keepMinutes = time.Hour
	keepHours   = 5 * 24 * time.Hour
)

// expire drops old snapshots without a tag, and schemas that no snapshot uses. The files stay until
// a Pruner or Table.Sweep finds that nothing refers to them.
func (m *Metadata) expire(now time.Time) {
	if m.derived() {
		m.expireReplaced(now)
	} else {
		m.cutAncestry()
		m.thin(now)
	}
	schemas := map[int]bool{m.CurrentSchemaID: true}
	for _, s := range m.Snapshots {
		schemas[s.SchemaID] = true
	}
	m.SnapshotLog = m.history()
	m.Schemas = slices.DeleteFunc(slices.Clone(m.Schemas), func(s *schema.Schema) bool { return !schemas[s.ID] })
	m.MetadataLog = m.MetadataLog[max(0, len(m.MetadataLog)-metadataLogMax):]
}

// thin drops the snapshots that keepNewest, keepMinutes and keepHours do not keep.
func (m *Metadata) thin(now time.Time) {
	minutes, hours := map[int64]bool{}, map[int64]bool{}
	left := len(m.Snapshots)
	m.Snapshots = slices.DeleteFunc(slices.Clone(m.Snapshots), func(s Snapshot) bool {
		left--
		age := now.Sub(time.UnixMilli(s.TimestampMS))
		minute, hour := s.TimestampMS/time.Minute.Milliseconds(), s.TimestampMS/time.Hour.Milliseconds()
		recent := age <= keepMinutes && (left < keepNewest || !minutes[minute])
		hourly := age <= keepHours && !hours[hour]
		keep := m.tagged(s.SnapshotID) || recent || hourly
		minutes[minute], hours[hour] = true, true
		return !keep
	})
}

// history returns the part of the snapshot log after the last expired snapshot, as Iceberg's
// specification demands. Engines take the last entry before a time as the state at that time, so a
// gap in the log would give them an older state.
func (m *Metadata) history() []SnapshotLogged {
	parents := make(map[int64]*int64, len(m.Snapshots))
	for _, s := range m.Snapshots {
		parents[s.SnapshotID] = s.ParentSnapshotID
	}
	first := len(m.SnapshotLog)
	for id := &m.CurrentSnapshotID; id != nil && first > 0 && m.SnapshotLog[first-1].SnapshotID == *id; first-- {
		var kept bool
		if id, kept = parents[*id]; !kept {
			break
		}
	}
	return m.SnapshotLog[first:]
}

// HasGaps reports whether the snapshot log skips snapshots. Older releases wrote such logs.
func (m *Metadata) HasGaps() bool { return len(m.history()) < len(m.SnapshotLog) }

// next returns a copy that can be changed.
func (m *Metadata) next() *Metadata {
	n := *m
	n.Schemas, n.Snapshots = slices.Clone(m.Schemas), slices.Clone(m.Snapshots)
	n.SnapshotLog, n.MetadataLog = slices.Clone(m.SnapshotLog), slices.Clone(m.MetadataLog)
	n.Properties, n.Refs = maps.Clone(m.Properties), maps.Clone(m.Refs)
	return &n
}
