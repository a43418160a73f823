package api

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"unicode/utf8"

	"chronik/internal/base/jsonscan"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record/decoder"
)

// Record is a record that was read. Unless it is truncated (see cut), it can be produced again
// without loss. Bytes that are not text are in the base64 fields. A key or value is null if neither
// its text field nor its base64 field is set.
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
	// TransactionState is aborted, or pending while the record's transaction or an earlier one in
	// its partition is open. It is absent for other records, and so without read_uncommitted.
	TransactionState string `json:"transaction_state,omitempty"`

	// KeyFields and ValueFields keep the JSON of a schema that [Record.Decode] has set aside for
	// another decoder, because columns still name its fields.
	KeyFields   json.RawMessage `json:"-"`
	ValueFields json.RawMessage `json:"-"`
}

// The values of Record.TransactionState.
const (
	RecordAborted = "aborted"
	RecordPending = "pending"
)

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
	Size int    `json:"size"`          // the size of the whole key or value, in bytes
	Cut  bool   `json:"cut,omitempty"` // the record has only the first bytes
	// SchemaID is the number or the GUID of the schema that the key or value names.
	SchemaID string `json:"schema_id,omitempty"`
	// JSONStart is the start of the decoded JSON text, if the whole text is longer than the
	// parameter cut allows.
	JSONStart string `json:"json_start,omitempty"`
	Error     string `json:"error,omitempty"` // why the key or value was not decoded
	// Decoder is the decoder, such as int64, whose result is in key_json or value_json. It is set
	// only with the parameter key_decoder or value_decoder, and not for a schema.
	Decoder string `json:"decoder,omitempty"`
	Guessed bool   `json:"guessed,omitempty"` // the decoder is a guess of auto
}

// RecordsView is a page of the records of a topic.
type RecordsView struct {
	Records []Record `json:"records"`
	// Next is the cursor of the next page. When reading oldest first, the last page has one too,
	// which leads to the records that arrive later.
	Next string `json:"next,omitempty"`
	// Newer is a cursor for the records that arrive after the page, oldest first. It can also start
	// a stream. Only the first page of the newest records has it.
	Newer string `json:"newer,omitempty"`
	// More is true if offsets remain to be read. A page can have fewer records than its limit, or
	// none, and still have more.
	More bool `json:"more"`
	// Limit names the limit that ended the page: count, bytes or time.
	Limit      string          `json:"limit,omitempty"`
	Partitions []PartitionRead `json:"partitions"`
	// Warnings say why the range lacks records, such as behind an open transaction.
	Warnings []string `json:"warnings,omitempty"`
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
	// Warnings say that a partition cannot be read at present, that it can be read again, or that
	// records were deleted before they were read. The stream continues.
	Warnings []string `json:"warnings,omitempty"`
	// Skipped is the number of offsets that were left out because of the parameter rate.
	Skipped int64  `json:"skipped,omitempty"`
	Error   string `json:"error,omitempty"` // why the stream ends
}

// The ends of a stream's warnings that a partition cannot be read, and that this is over.
const (
	StreamWaits   = "the stream continues when the partition can be read again"
	StreamResumed = "it is back, and the stream has continued"
)

// Empty reports whether the event has no content.
func (e *RecordsEvent) Empty() bool {
	return len(e.Records) == 0 && len(e.Warnings) == 0 && e.Skipped == 0 && e.Error == ""
}

// CopyRequest is the body of POST /v1/topics/{topic}/copy.
type CopyRequest struct {
	To        string `json:"to"`        // the topic that gets the copies
	Partition *int32 `json:"partition"` // the partition of the records to copy
	Offset    *int64 `json:"offset"`    // the offset of the first record to copy
	// EndOffset is the offset after the last record to copy. By default one record is copied.
	EndOffset *int64 `json:"end_offset,omitempty"`
	// ToPartition is the partition that gets the copies. By default their keys decide.
	ToPartition *int32 `json:"to_partition,omitempty"`
	// Partitioner hashes the keys: murmur2 (the default), crc32, fnv1a, or auto for the one that
	// has placed the keys of the topic To.
	Partitioner string `json:"partitioner,omitempty"`
	// KeepTimestamps gives the copies the timestamps of the originals instead of the current time.
	// Retention then counts from the original timestamps.
	KeepTimestamps bool `json:"keep_timestamps,omitempty"`
}

// CopyView is the response to POST /v1/topics/{topic}/copy, with any status.
type CopyView struct {
	DryRun  bool          `json:"dry_run,omitempty"`
	Records int           `json:"records,omitempty"` // the number of records that were copied, or would be in a dry run
	Bytes   int64         `json:"bytes,omitempty"`   // the size of the copied keys, values and headers
	First   *kafka.Offset `json:"first,omitempty"`   // the offset of the first original
	Last    *kafka.Offset `json:"last,omitempty"`    // the offset of the last original
	// Copies says where each copy is, in the order of the originals; absent in a dry run.
	Copies []CopiedRecord `json:"copies,omitempty"`
	// Warnings name timestamps that look like seconds, or for which retention will soon delete the
	// records.
	Warnings []string `json:"warnings,omitempty"`
	// Error says why some records were not copied. Only the records listed in the field copies are
	// known to be durable.
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`  // the name of Kafka's error code
	Field string `json:"field,omitempty"` // the field or parameter that was refused
}

// CopiedRecord says where the copy of one record was written.
type CopiedRecord struct {
	Original  kafka.Offset `json:"original"` // the offset of the record that was copied
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
}

// TypeOf returns the type of a key or value, without regard to schemas.
func TypeOf(data []byte) string {
	switch {
	case data == nil:
		return TypeNull
	case len(data) == 0:
		return TypeEmpty
	case !decoder.IsText(data):
		return TypeBinary
	}
	if t := bytes.TrimSpace(data); len(t) > 0 && (t[0] == '{' || t[0] == '[') && jsonscan.Valid(data) {
		return TypeJSON
	}
	return TypeText
}

// Start returns at most n bytes, and does not split a character.
func Start(data []byte, n int) []byte {
	if len(data) <= n {
		return data
	}
	for i := n; i >= 0 && i > n-utf8.UTFMax; i-- {
		if utf8.RuneStart(data[i]) {
			return data[:i]
		}
	}
	return data[:n]
}

// OrEmpty returns an empty slice for nil, so that JSON has [] instead of null.
func OrEmpty[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}

// NewRecord is a record in the body of POST /v1/topics/{topic}/records. The body has one such
// object, an array of them, or one on each line. A record that was read is accepted as it is.
type NewRecord struct {
	// Key is a string, null, or any other JSON value, whose text is stored byte for byte.
	Key       json.RawMessage `json:"key,omitempty"`
	KeyBase64 string          `json:"key_base64,omitempty"`
	// Value is a string, null, or any other JSON value, whose text is stored byte for byte.
	Value       json.RawMessage `json:"value,omitempty"`
	ValueBase64 string          `json:"value_base64,omitempty"`
	// KeyJSON replaces key: it is encoded with the schema that the parameter key_schema names.
	KeyJSON json.RawMessage `json:"key_json,omitempty"`
	// ValueJSON replaces value: it is encoded with the schema that the parameter schema names.
	ValueJSON json.RawMessage `json:"value_json,omitempty"`
	// Headers is a list of objects with name or name_base64, and value or value_base64; or an
	// object of names and values.
	Headers   json.RawMessage `json:"headers,omitempty"`
	Partition *int32          `json:"partition,omitempty"` // by default the key decides
	Timestamp *int64          `json:"timestamp,omitempty"` // milliseconds since 1970; by default now
}

// The outcomes of a produced record.
const (
	Written = "written" // the record is durable on all in-sync replicas
	Failed  = "failed"  // the record was not written
	Unknown = "unknown" // the record may have been written
	Checked = "checked" // the request was a dry run
	// Duplicate means that the topic already has a record with the key and ID, which is durable.
	Duplicate = "duplicate"
)

// ProducedView is the response to POST /v1/topics/{topic}/records, with any status.
type ProducedView struct {
	// Error says why the request was refused, or why some of its records were not written.
	Error string `json:"error,omitempty"`
	Code  string `json:"code,omitempty"`  // the name of Kafka's error code
	Field string `json:"field,omitempty"` // the parameter that was refused
	// Records has the outcomes in the order of the request. It is absent if the whole request was
	// refused, in which case nothing was written.
	Records []ProducedRecord `json:"records,omitempty"`
	// Warnings name the number of duplicates, timestamps that look like seconds, or for which
	// retention will soon delete the records, fields that were ignored, and the choice of
	// partitioner=auto unless it is murmur2.
	Warnings []string `json:"warnings,omitempty"`
}

// ProducedRecord is the outcome of one record.
type ProducedRecord struct {
	// Outcome is written, duplicate (not stored again, because of chronik.dedup.header), failed
	// (not written), unknown (perhaps written), or checked in a dry run.
	Outcome   string       `json:"outcome"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`    // -1 unless the record was written
	Timestamp int64        `json:"timestamp"` // milliseconds since 1970
	Error     string       `json:"error,omitempty"`
	Code      string       `json:"code,omitempty"` // the name of Kafka's error code
}

// SearchView is the response to GET /v1/search and GET /v1/trace.
type SearchView struct {
	Records []FoundRecord `json:"records"`
	More    bool          `json:"more"` // there may be more matching records: the limit was reached
	// Next is set with More. As the parameter cursor, it continues the search after these records.
	Next    string        `json:"next,omitempty"`
	Covered []CoveredView `json:"covered"` // the ranges that were searched
	// Missing are the ranges that could not be searched.
	Missing []MissingView `json:"missing"`
	// WithoutIndex are the topics without chronik.search=true, whose records were all read.
	WithoutIndex []string `json:"without_index"`
	Milliseconds float64  `json:"milliseconds"` // duration of the search
	// Undecodable is the number of searched records that could not be decoded into fields.
	Undecodable int64 `json:"undecodable,omitempty"`
	// Hints are sentences about parts of the query that probably do not mean what the user
	// intended, and about records that an open transaction holds back.
	Hints []string `json:"hints,omitempty"`
}

// FoundRecord is a record. Bytes that are not valid UTF-8 are in the fields with base64.
type FoundRecord struct {
	Topic       string       `json:"topic"`
	Partition   int32        `json:"partition"`
	Offset      kafka.Offset `json:"offset"`
	Timestamp   int64        `json:"timestamp"` // milliseconds since 1970; -1 for none
	Key         *string      `json:"key"`
	KeyBase64   string       `json:"key_base64,omitempty"`
	Value       *string      `json:"value"`
	ValueBase64 string       `json:"value_base64,omitempty"`
	// KeyDecoded is the key as a JSON text, if it has a schema in the cluster's registry.
	KeyDecoded string `json:"key_decoded,omitempty"`
	// ValueDecoded is the value as a JSON text, if it has a schema in the cluster's registry and
	// the text has at most 1 MiB.
	ValueDecoded string `json:"value_decoded,omitempty"`
	// ValueSize is the full size in bytes of a value that was truncated because it is larger than 1
	// MiB. It is also set if the value is complete, but its JSON is too large for value_decoded.
	ValueSize int           `json:"value_size,omitempty"`
	Headers   []FoundHeader `json:"headers,omitempty"`
}

// FoundHeader is a header of a record.
type FoundHeader struct {
	Name        *string `json:"name"`
	NameBase64  string  `json:"name_base64,omitempty"`
	Value       *string `json:"value"`
	ValueBase64 string  `json:"value_base64,omitempty"`
}

// HeaderOf returns the JSON form of a header.
func HeaderOf(name, value []byte) (h FoundHeader) {
	h.Name, h.NameBase64 = Text(name)
	h.Value, h.ValueBase64 = Text(value)
	return h
}

// Text returns bytes as text or, if they are not valid UTF-8, in base64.
func Text(b []byte) (text *string, encoded string) {
	if b == nil {
		return nil, ""
	}
	if !utf8.Valid(b) {
		return nil, base64.StdEncoding.EncodeToString(b)
	}
	return new(string(b)), ""
}

// CoveredView is a range of offsets in one partition that a search has examined.
type CoveredView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"`
	To        kafka.Offset `json:"to"` // exclusive
	// Read is the number of offsets whose records were compared with the query; the index ruled out
	// the other offsets.
	Read int64 `json:"read"`
}

// MissingView is a range of offsets that could not be searched.
type MissingView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"` // -1 if unknown
	To        kafka.Offset `json:"to"`   // exclusive; -1 if unknown
	Reason    string       `json:"reason"`
}

// SubjectPage is the response to GET /v1/subjects: subjects sorted by name, without deleted ones.
type SubjectPage struct {
	Subjects []SubjectSummary `json:"subjects"`
	Total    int              `json:"total"`          // subjects that match the filters, on all pages
	Next     string           `json:"next,omitempty"` // pass as ?after= for the next page; absent on the last page
}

// SubjectSummary is a subject of the schema registry.
type SubjectSummary struct {
	Subject string `json:"subject"`
	// Topic is the topic that the subject is named after; absent if there is no such topic.
	Topic         string         `json:"topic,omitempty"`
	Latest        SubjectVersion `json:"latest"`
	Compatibility string         `json:"compatibility"` // the level in effect, such as BACKWARD
	Mode          string         `json:"mode"`          // the mode in effect, such as READWRITE
}

// SubjectVersion is a version of a subject.
type SubjectVersion struct {
	Version int32  `json:"version"`
	ID      int32  `json:"id"`
	Type    string `json:"type"`              // AVRO, PROTOBUF or JSON
	Deleted bool   `json:"deleted,omitempty"` // soft-deleted: the ID still resolves
}

// SubjectDetail is the response to GET /v1/subjects/SUBJECT.
type SubjectDetail struct {
	SubjectSummary
	Versions   []SubjectVersion   `json:"versions"` // oldest first, including soft-deleted versions
	Selected   SubjectVersion     `json:"selected"` // the version that the following fields describe
	Schema     string             `json:"schema"`   // JSON is indented
	References []SubjectReference `json:"references"`
	// From is the version that the selected one is compared with; absent if there is none.
	From int32 `json:"from,omitempty"`
	// Diff has the differences in the unified format; empty if only the layout differs.
	Diff string `json:"diff"`
	// NoDiff is why the versions were not compared.
	NoDiff string `json:"no_diff,omitempty"`
}

// SubjectReference is a version that a schema imports.
type SubjectReference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}
