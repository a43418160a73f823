package search

import (
	"bytes"
	"encoding/hex"
	"math"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	display "chronik/internal/base/record/decoder"
	"chronik/internal/cluster/peer"
	"chronik/internal/coord/schemas/serde"
)

// The messages of the peer method SearchRecords are JSON (internal/cluster/peer/format-peer.md).
// Bytes are in base64.

// NoTime stands for no limit in Since.
const NoTime = math.MinInt64

// endOfTime stands for no limit in Until.
const endOfTime = math.MaxInt64

// Request asks a node to search partitions that it leads.
type Request struct {
	Query  string `json:"query"`
	Since  int64  `json:"since"` // timestamps in milliseconds; since <= timestamp < until
	Until  int64  `json:"until"`
	Oldest bool   `json:"oldest"` // begin with the oldest records
	Limit  int    `json:"limit"`  // the maximum number of records for each partition
	Bytes  int    `json:"bytes"`  // the size limit of the answer, exceeded by at most a few records
	Millis int    `json:"millis"` // the time limit of the search
	Parts  []Part `json:"parts"`

	Decoders Decoders `json:"decoders,omitzero"` // releases before 0.13.0 ignore them

	// Exact is set with any of the fields below, which releases before 0.13.0 ignore too. A node
	// that knows them says so in Answer.Exact.
	Exact bool `json:"exact,omitempty"`
	Key   *Key `json:"key,omitempty"` // only the records with this key
	// Picks selects records by their sorted offsets in each partition. It requires Oldest.
	Picks map[int32][]kafka.Offset `json:"picks,omitempty"`
	Tally *Tally                   `json:"tally,omitempty"` // requires Oldest

	// Selection asks for matches instead of records. It requires Oldest, and cluster level 19.
	Selection *Selection `json:"selection,omitempty"`
	// Own makes a Selection read the node's own files, whether it leads or not.
	Own bool `json:"own,omitempty"`
}

// Tally asks for rows that summarize the matching records (see row), instead of the records.
type Tally struct {
	Keys     bool   `json:"keys"` // a row for each key and partition
	GroupBy  string `json:"group_by"`
	Interval int64  `json:"interval"` // milliseconds
	// From and Before limit the names of the rows; nil for no limit.
	From   []byte `json:"from"`
	Before []byte `json:"before"`
}

// Totals describe all matching records of a tally, whatever the names of their rows.
type Totals struct {
	Records   int64       `json:"records"`
	Without   int64       `json:"without"` // records without the field, or without a key
	Histogram Histogram   `json:"histogram"`
	Undecoded int64       `json:"undecoded,omitempty"` // those of Without that cannot be read as JSON
	Guessed   bool        `json:"guessed"`             // the type of a binary value was guessed
	Schemas   []SchemaUse `json:"schemas"`             // those with which the field's values may have been decoded
}

// SchemaUse is a schema that keys or values name.
type SchemaUse struct {
	Part serde.Part `json:"part"`
	ID   serde.ID   `json:"id"`
}

// Decoders are those with which the user views the records.
type Decoders = display.Choice

// Part is a range of offsets of a partition.
type Part struct {
	Topic     topicID      `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"` // -1 for the start of the log, or the first record since Request.Since
	To        kafka.Offset `json:"to"`   // -1 for the last stable offset
}

func (p *Part) id() kafka.TopicPartition {
	return kafka.TopicPartition{Topic: kafka.TopicID(p.Topic), Partition: p.Partition}
}

// Answer has a PartAnswer for each Part.
type Answer struct {
	Parts []PartAnswer `json:"parts"`

	Exact bool `json:"exact,omitempty"` // repeats Request.Exact
	// Rows and Totals answer a Tally, for exactly the ranges that Parts report as searched.
	Rows   []byte `json:"rows,omitempty"`
	Totals Totals `json:"totals,omitzero"`
}

// PartAnswer is the result for one partition, as far as it was searched.
type PartAnswer struct {
	Records []Record     `json:"records"` // in the order of the search
	From    kafka.Offset `json:"from"`    // the start of the range that was left to search when the call began
	To      kafka.Offset `json:"to"`
	Done    bool         `json:"done"` // the whole range was searched
	// LeftFrom and LeftTo are the range that is left to search.
	LeftFrom kafka.Offset `json:"left_from"`
	LeftTo   kafka.Offset `json:"left_to"`
	Read     int64        `json:"read"` // the number of offsets whose records were compared; the index excluded the others
	Missing  []Missing    `json:"missing"`
	Error    string       `json:"error"` // why the search did not start or continue
	// Held means that an open transaction begins at To, and hides all later records.
	Held bool `json:"held,omitempty"`
	// Undecodable is the number of searched records whose fields could not be read. Releases before
	// 0.18.0 leave it out.
	Undecodable int64 `json:"undecodable,omitempty"`

	// Matches answer a Selection. Waits means that the next one may be in an open transaction.
	Matches []Match `json:"matches,omitempty"`
	Waits   bool    `json:"waits,omitempty"`
	// Compacted answers a Selection; see [Selected].
	Compacted kafka.Offset `json:"compacted,omitempty"`
}

// Missing is a range of offsets that could not be searched.
type Missing struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"` // -1 if unknown
	To        kafka.Offset `json:"to"`
	Reason    string       `json:"reason"`
	// Failure means that Reason is a node's internal error, which may name files, the bucket and
	// its objects.
	Failure bool `json:"-"`
}

// Record is a matching record.
type Record struct {
	Topic     string       `json:"-"`
	Partition int32        `json:"-"`
	Offset    kafka.Offset `json:"offset"`
	Timestamp int64        `json:"timestamp"` // milliseconds since 1970
	Key       []byte       `json:"key"`
	Value     []byte       `json:"value"`
	Headers   []Header     `json:"headers"`
	// ValueSize is the length of the value if it is larger than ValueMax. Then Value is its
	// beginning. It is also set if only the value's JSON is too large.
	ValueSize int `json:"value_size,omitempty"`
	// KeyJSON and ValueJSON are the decoded key and value, if they have a schema and their JSON is
	// at most ValueMax bytes.
	KeyJSON   []byte `json:"key_json,omitempty"`
	ValueJSON []byte `json:"value_json,omitempty"`
}

// Header is a record's header.
type Header struct {
	Name  []byte `json:"name"`
	Value []byte `json:"value"`
}

// ValueMax is the maximum number of bytes of a value that a search returns.
const ValueMax = 1 << 20

// headerBytes is the memory of a Header, without its content.
const headerBytes = 48

// recordOf copies a record.
func recordOf(v *record.View) Record {
	r := Record{Offset: v.Offset, Timestamp: v.Timestamp, Key: bytes.Clone(v.Key), Value: v.Value}
	if len(v.Value) > ValueMax {
		r.Value, r.ValueSize = v.Value[:ValueMax], len(v.Value)
	}
	r.Value = bytes.Clone(r.Value)
	for name, value := range v.Headers() {
		r.Headers = append(r.Headers, Header{bytes.Clone(name), bytes.Clone(value)})
	}
	return r
}

func (r *Record) size() int {
	n := 100 + len(r.Key) + len(r.Value) + len(r.KeyJSON) + len(r.ValueJSON)
	for _, h := range r.Headers {
		n += headerBytes + len(h.Name) + len(h.Value)
	}
	return n
}

// topicID is a topic ID that JSON encodes in hexadecimal digits.
type topicID kafka.TopicID

func (id topicID) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(id[:])), nil }

func (id *topicID) UnmarshalText(b []byte) error {
	if len(b) != 2*len(id) {
		return hex.ErrLength
	}
	_, err := hex.Decode(id[:], b)
	return err
}

var searchRPC = peer.RPC[*Request, *Answer]{
	Method: peer.SearchRecords, Malformed: kafka.ErrInvalidRequest,
	Request: peer.JSON[Request](), Response: peer.JSON[Answer](),
}
