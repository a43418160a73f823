package table

import (
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/schema"
)

// request is the body of the peer method Table. A coordinator sends it to the leaders of
// partitions, and any node sends it to a coordinator for the status. It is JSON, because it
// contains an Iceberg schema; fields can be added.
type request struct {
	Topic string `json:"topic"` // its ID in hexadecimal
	// Status asks the coordinator for the table's status.
	Status    bool           `json:"status,omitempty"`
	Directory string         `json:"directory,omitempty"` // where the file belongs
	Schema    *schema.Schema `json:"schema,omitempty"`
	Objects   bool           `json:"objects,omitempty"` // JSON objects become columns
	Values    *values        `json:"values,omitempty"`  // absent below level 5
	// Final requests a file even if the schema lacks columns.
	Final      bool   `json:"final,omitempty"`
	Partitions []span `json:"partitions,omitempty"`
}

// span is the part of a partition that a request or an answer concerns.
type span struct {
	Partition int32 `json:"partition"`
	// From is the table's next offset, or NoOffset for the start of the log. In an answer, it is
	// the offset after the file's records.
	From kafka.Offset `json:"from"`
	// Skipped is the number of offsets that retention deleted before they reached the table.
	Skipped int64        `json:"skipped,omitempty"`
	End     kafka.Offset `json:"end,omitempty"` // the last stable offset
	// Epoch is the partition's leader epoch when the records below From were read; nil if unknown.
	Epoch *kafka.LeaderEpoch `json:"epoch,omitempty"`
	// Lost means that the topic has lost the table's records from the offset From on. The file then
	// has no records of this partition.
	Lost  bool   `json:"lost,omitempty"`
	Error string `json:"error,omitempty"`
}

type answer struct {
	File       *iceberg.DataFile `json:"file,omitempty"` // nil if there are no records
	Whole      int64             `json:"whole,omitempty"`
	Unmatched  int64             `json:"unmatched,omitempty"`
	Misses     *schema.Shape     `json:"misses,omitempty"` // columns are missing: there is no file
	Partitions []span            `json:"partitions,omitempty"`
	Status     *Status           `json:"status,omitempty"`
}

var tableRPC = peer.RPC[*request, *answer]{
	Method: peer.Table, Request: peer.JSON[request](), Response: peer.JSON[answer](),
}
