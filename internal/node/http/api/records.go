package api

import (
	"encoding/json"

	"chronik/internal/base/kafka"
)

// Record is a record that was read. Unless it is cut, it can be produced again without loss. Bytes
// that are not text are in the fields with base64; a key or value is null if neither of its
// two fields has it.
type Record struct {
	Topic       string       `json:"topic"`
	Partition   int32        `json:"partition"`
	Offset      kafka.Offset `json:"offset"`
	Timestamp   int64        `json:"timestamp"` // milliseconds since 1970; -1 for none
	Key         *string      `json:"key"`
	KeyBase64   string       `json:"key_base64,omitempty"`
	Value       *string      `json:"value"`
	ValueBase64 string       `json:"value_base64,omitempty"`
	// KeyJSON is the key, decoded with its schema in the cluster's registry.
	KeyJSON json.RawMessage `json:"key_json,omitempty"`
	// ValueJSON is the value, decoded with its schema in the cluster's registry.
	ValueJSON json.RawMessage `json:"value_json,omitempty"`
	Headers   []FoundHeader   `json:"headers,omitempty"` // in order; names can repeat
	KeyInfo   *PartInfo       `json:"key_info,omitempty"`
	ValueInfo *PartInfo       `json:"value_info,omitempty"`
	// Cut is true if the key, the value or the headers are incomplete because of the parameter cut.
	// Such a record cannot be produced.
	Cut bool `json:"cut,omitempty"`
	// HeadersCut is true if headers, or the ends of their names or values, are left out.
	HeadersCut bool `json:"headers_cut,omitempty"`
}

// The types of keys and values.
const (
	TypeNull   = "null"
	TypeEmpty  = "empty"
	TypeText   = "text"
	TypeJSON   = "json"
	TypeBinary = "binary"
	TypeSchema = "schema"
)

// PartInfo describes the key or the value of a record.
type PartInfo struct {
	// Type is null, empty, text, json (text that is an object or an array), binary, or schema
	// (decoded with a schema).
	Type string `json:"type"`
	Size int    `json:"size"`          // of the whole key or value, in bytes
	Cut  bool   `json:"cut,omitempty"` // the record has only the first bytes
	// SchemaID is the number or the GUID of the schema that the key or value names.
	SchemaID string `json:"schema_id,omitempty"`
	// JSONStart is the start of the decoded JSON text, if the whole text is longer than the
	// parameter cut allows.
	JSONStart string `json:"json_start,omitempty"`
	Error     string `json:"error,omitempty"` // why the key or value was not decoded with its schema
}

// RecordsView is a page of the records of a topic.
type RecordsView struct {
	Records []Record `json:"records"`
	// Next is the parameter cursor of the next page. When the oldest records come first it is
	// present at the end, too, and then leads to the records that arrive later.
	Next string `json:"next,omitempty"`
	// Newer is a cursor for the records that arrive after the page, oldest first; also for a
	// stream. Only the first page of the newest records has it.
	Newer string `json:"newer,omitempty"`
	// More is true if offsets remain to be read. A page can have fewer records than its limit, or
	// none, and still have more.
	More bool `json:"more"`
	// Limit names the limit that ended the page: count, bytes or time.
	Limit      string          `json:"limit,omitempty"`
	Partitions []PartitionRead `json:"partitions"`
}

// PartitionRead says which offsets of a partition a page covers.
type PartitionRead struct {
	Partition int32 `json:"partition"`
	// From is the first offset that the page covers. Covered offsets without a record were
	// compacted, aborted or transaction markers.
	From  kafka.Offset `json:"from"`
	To    kafka.Offset `json:"to"`    // exclusive
	Start kafka.Offset `json:"start"` // the first offset of the partition
	// End is the offset after the last one that can be read: with read_committed, the first offset
	// of the oldest open transaction.
	End kafka.Offset `json:"end"`
	// Deleted is the number of requested offsets that were deleted before they were read.
	Deleted int64 `json:"deleted,omitempty"`
	// Error says why the partition was not read further. Offsets that are unknown are -1.
	Error string `json:"error,omitempty"`
}

// RecordsEvent is the data of an event in a stream of records. The event's id is the cursor that
// continues after it.
type RecordsEvent struct {
	Records []Record `json:"records,omitempty"`
	// Warnings say that a partition cannot be read at present, or that records were deleted before
	// they were read. The stream continues.
	Warnings []string `json:"warnings,omitempty"`
	// Skipped is the number of offsets that were left out because of the parameter rate.
	Skipped int64  `json:"skipped,omitempty"`
	Error   string `json:"error,omitempty"` // why the stream ends
}

// Empty reports whether the event says nothing.
func (e *RecordsEvent) Empty() bool {
	return len(e.Records) == 0 && len(e.Warnings) == 0 && e.Skipped == 0 && e.Error == ""
}

// CopyRequest is the body of POST /v1/topics/{topic}/copy.
type CopyRequest struct {
	To        string `json:"to"`        // the topic that gets the copies
	Partition *int32 `json:"partition"` // of the records to copy
	Offset    *int64 `json:"offset"`    // of the first record to copy
	// EndOffset is the offset after the last record to copy. By default one record is copied.
	EndOffset *int64 `json:"end_offset,omitempty"`
	// ToPartition is the partition that gets the copies. By default their keys decide.
	ToPartition *int32 `json:"to_partition,omitempty"`
	// KeepTimestamps gives the copies the timestamps of the originals instead of the current time.
	// Retention then counts from these.
	KeepTimestamps bool `json:"keep_timestamps,omitempty"`
}

// CopyView is the response to POST /v1/topics/{topic}/copy, with any status.
type CopyView struct {
	DryRun  bool          `json:"dry_run,omitempty"`
	Records int           `json:"records,omitempty"` // that were copied, or would be
	Bytes   int64         `json:"bytes,omitempty"`   // of their keys, values and headers
	First   *kafka.Offset `json:"first,omitempty"`   // the offset of the first original
	Last    *kafka.Offset `json:"last,omitempty"`    // the offset of the last original
	// Copies says where each copy is, in the order of the originals; absent in a dry run.
	Copies []CopiedRecord `json:"copies,omitempty"`
	// Error says why some records were not copied. Only those in copies are known to be durable.
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`  // the name of Kafka's error code
	Field string `json:"field,omitempty"` // the field or parameter that was refused
}

// CopiedRecord is the place of a copy.
type CopiedRecord struct {
	Original  kafka.Offset `json:"original"` // the offset of the record that was copied
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
}
