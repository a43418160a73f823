package api

import (
	"encoding/base64"
	"unicode/utf8"

	"chronik/internal/base/kafka"
)

// SearchView is the response to GET /v1/search and GET /v1/trace.
type SearchView struct {
	Records []FoundRecord `json:"records"`
	More    bool          `json:"more"`    // there may be more matching records: the limit was reached
	Covered []CoveredView `json:"covered"` // the ranges that were searched
	// Missing are the ranges that could not be searched.
	Missing []MissingView `json:"missing"`
	// WithoutIndex are the topics without chronik.search=true, whose records were all read.
	WithoutIndex []string `json:"without_index"`
	Milliseconds float64  `json:"milliseconds"` // duration of the search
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
	// ValueDecoded is the value as a JSON text, if it has a schema there and the text has at most 1
	// MiB.
	ValueDecoded string `json:"value_decoded,omitempty"`
	// ValueSize is the full size in bytes of a value that was truncated because it is larger than 1
	// MiB.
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

// CoveredView is a range of offsets that was searched.
type CoveredView struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"`
	To        kafka.Offset `json:"to"` // exclusive
	// Read is the number of offsets whose records were compared; the index excluded the other
	// offsets.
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
