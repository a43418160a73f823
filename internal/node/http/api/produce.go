package api

import (
	"encoding/json"

	"chronik/internal/base/kafka"
)

// NewRecord is a record in the body of POST /v1/topics/{topic}/records. The body has one such
// object, an array of them, or one on each line. A record that was read is accepted as it is.
type NewRecord struct {
	// Key is a string, null, or any other JSON value, whose text is stored byte for byte.
	Key       json.RawMessage `json:"key,omitempty"`
	KeyBase64 string          `json:"key_base64,omitempty"`
	// Value is a string, null, or any other JSON value, whose text is stored byte for byte.
	Value       json.RawMessage `json:"value,omitempty"`
	ValueBase64 string          `json:"value_base64,omitempty"`
	// KeyJSON is what the parameter key_schema encodes, instead of key.
	KeyJSON json.RawMessage `json:"key_json,omitempty"`
	// ValueJSON is what the parameter schema encodes, instead of value.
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
}

// ProducedRecord is the outcome of one record.
type ProducedRecord struct {
	// Outcome is written, failed (not written), unknown (perhaps written), or checked in a dry run.
	Outcome   string       `json:"outcome"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`    // -1 unless the record was written
	Timestamp int64        `json:"timestamp"` // milliseconds since 1970
	Error     string       `json:"error,omitempty"`
	Code      string       `json:"code,omitempty"` // the name of Kafka's error code
}
