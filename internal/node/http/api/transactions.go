package api

import (
	"fmt"
	"time"

	"chronik/internal/base/kafka"
)

// TransactionStates are the states of transactional IDs, in lower case.
var TransactionStates = []string{"empty", "ongoing", "preparecommit", "prepareabort", "completecommit", "completeabort"}

// TransactionPage is the response to GET /v1/transactions: transactional IDs of all coordinators.
type TransactionPage struct {
	Transactions []TransactionRow `json:"transactions"`
	Total        int              `json:"total"`          // IDs that match the filters, on all pages
	Next         string           `json:"next,omitempty"` // the parameter after for the next page; absent on the last page
	// Missing has a sentence for each part of the cluster whose IDs are not included.
	Missing []string `json:"missing"`
}

// TransactionRow is a transactional ID.
type TransactionRow struct {
	ID string `json:"transactional_id"`
	// IDBase64 is the ID in base64, for an ID that is not UTF-8.
	IDBase64 string `json:"transactional_id_base64,omitempty"`
	// State is Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or CompleteAbort.
	State         string              `json:"state"`
	ProducerID    kafka.ProducerID    `json:"producer_id"`
	ProducerEpoch kafka.ProducerEpoch `json:"producer_epoch"`
	Coordinator   kafka.BrokerID      `json:"coordinator"`
	TimeoutMillis int32               `json:"timeout_ms"`
	Started       *time.Time          `json:"started"` // null without an open transaction
}

// TransactionView is the response to GET /v1/transactions/ID: the state of a transactional ID, what
// its transaction waits for, and where consumers wait for the transaction.
type TransactionView struct {
	TransactionRow
	Partitions []TransactionPartition `json:"partitions"` // without a marker yet
	WaitsFor   []string               `json:"waits_for"`  // sentences; empty without an open transaction
}

// TransactionPartition is a partition of an open transaction.
type TransactionPartition struct {
	Topic     string         `json:"topic"`
	Partition int32          `json:"partition"`
	Leader    kafka.BrokerID `json:"leader"` // -1 for none
	// Start is the transaction's first offset, before which read_committed consumers stop; -1 if
	// the transaction has no records in the partition, or if the field unknown is set.
	Start   kafka.Offset `json:"start_offset"`
	End     kafka.Offset `json:"end"`               // the high watermark; -1 if unknown
	Unknown string       `json:"unknown,omitempty"` // why the first offset is unknown
}

// Effect says what the transaction does to the consumers of the partition.
func (p TransactionPartition) Effect() string {
	switch {
	case p.Unknown != "":
		return "its first offset is unknown: " + p.Unknown
	case p.Start < 0:
		return "no records yet"
	case p.End <= p.Start:
		return fmt.Sprintf("read_committed consumers wait at offset %d", p.Start)
	}
	return fmt.Sprintf("read_committed consumers wait at offset %d, %d before the end", p.Start, p.End-p.Start)
}
