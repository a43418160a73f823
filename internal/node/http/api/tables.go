package api

import "time"

// TablesView is the response to GET /v1/tables.
type TablesView struct {
	Tables []TableView `json:"tables"`
}

// TableView is the table of a topic with chronik.table=iceberg.
type TableView struct {
	Topic string `json:"topic"`
	// Followed is true in a second region, which does not write the table; error says who does.
	Followed bool `json:"followed,omitempty"`
	// Records, files and bytes of the last commit.
	Records int64 `json:"records"`
	Files   int64 `json:"files"`
	Bytes   int64 `json:"bytes"`
	// LagRecords is the number of committed offsets that were not in the table after the last
	// attempt to extend the table; -1 if unknown.
	LagRecords int64 `json:"lag_records"`
	// LagSeconds is the time since the table had all committed records; 0 while the table is up to
	// date.
	LagSeconds float64 `json:"lag_seconds"`
	// Skipped is the number of offsets that retention deleted before they were in the table.
	Skipped int64 `json:"skipped"`
	// KeptWhole is the number of values that are in the column kafka.value, because some field has
	// no column.
	KeptWhole int64 `json:"kept_whole"`
	// Unmatched is the number of values that have no schema or do not match their schema; these
	// values are in kafka.value, too.
	Unmatched int64 `json:"unmatched"`
	// Error is why the last attempt to extend the table failed.
	Error string `json:"error,omitempty"`
}

// TableDetail is the response to GET /v1/tables/TOPIC.
type TableDetail struct {
	TableView
	// Location is the directory of the table, and metadata_location the metadata file of the
	// table's last version; empty before the first commit.
	Location         string       `json:"location"`
	MetadataLocation string       `json:"metadata_location"`
	Committed        *time.Time   `json:"committed"`
	Snapshots        int          `json:"snapshots"`
	Columns          []ColumnView `json:"columns"`
	// ColumnsWithheld is why columns is empty for this client: seeing the names of columns requires
	// the right to read the topic.
	ColumnsWithheld string `json:"columns_withheld,omitempty"`
}

// ColumnView is a column of a table, or a field of a struct column. The name of a field begins with
// the name of its column and a dot.
type ColumnView struct {
	Name string `json:"name"`
	Type string `json:"type"`
	// Field is the field of the record values that the column holds; absent if field and column
	// have the same name.
	Field *string `json:"field,omitempty"`
}
