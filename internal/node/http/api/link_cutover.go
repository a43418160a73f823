package api

import "chronik/internal/base/kafka"

// LinkVerification is the body of POST /v1/links/{link}/verify. The client repeats the request, at
// the same node, until the step is done.
type LinkVerification struct {
	Topics []string `json:"topics,omitempty"` // by default all
	Run    string   `json:"run,omitempty"`    // of the previous response
}

// LinkCutover is the body of POST /v1/links/{link}/cutover. The client repeats the request until
// the step is done.
type LinkCutover struct {
	Topics []string `json:"topics"` // they open together
	// Fence is auto (the default), deny, deny-and-allow or none.
	Fence    string `json:"fence,omitempty"`
	NoVerify bool   `json:"no_verify,omitempty"`
	Force    bool   `json:"force,omitempty"`  // do not ask the source, and abort open transactions
	Cancel   bool   `json:"cancel,omitempty"` // remove the fence, and follow the source again
	Run      string `json:"run,omitempty"`    // of the previous response, so that a cancellation ends the cutover
}

// LinkReturn is the body of POST /v1/links/{link}/back. The client repeats the request until the
// step is done.
type LinkReturn struct {
	Topics []string `json:"topics"`
	Cancel bool     `json:"cancel,omitempty"` // open the topics for writing again
	Force  bool     `json:"force,omitempty"`  // although records may be skipped, repeated or kept
	Run    string   `json:"run,omitempty"`    // of the previous response, so that a cancellation ends the return
}

// LinkStepDone is the last step of a verification, a cutover or a return.
const LinkStepDone = "done"

// LinkProgress says how far a verification, a cutover or a return has come.
type LinkProgress struct {
	Step  string `json:"step"`            // check, verify, fence, drain, groups, open, copy or done
	Waits string `json:"waits,omitempty"` // why the step is not complete
	// Did are the changes of this request; in a dry run, those that would follow.
	Did      []string `json:"did,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	Bytes    int64    `json:"bytes,omitempty"` // that the step has read so far
	Run      string   `json:"run,omitempty"`   // for the next request

	Compared []ComparedPartition `json:"compared,omitempty"`
	Cutovers []CutoverPartition  `json:"cutovers,omitempty"`
	// Account is only in the output of commands; see LinkAccounting.
	Account []LinkItem `json:"account,omitempty"`
}

// ComparedPartition is the result of the verification of a partition.
type ComparedPartition struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from_offset"`
	To        kafka.Offset `json:"to_offset"` // exclusive
	// SourceStart is below from_offset if the source has older records than this cluster.
	SourceStart kafka.Offset `json:"source_start_offset"`
	// SourceEnd is above to_offset if the source has newer records than were compared.
	SourceEnd  kafka.Offset `json:"source_end_offset"`
	Compacted  bool         `json:"compacted"`         // the last value of each key was compared
	Records    int64        `json:"records"`           // that both clusters have, without markers
	Committed  int64        `json:"committed_records"` // those that a read_committed consumer gets
	Hash       string       `json:"sha256,omitempty"`  // of those records and the markers
	Difference string       `json:"difference,omitempty"`
}

// CutoverPartition has the first offset of a partition that did not come from the source.
type CutoverPartition struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
}

// LinkAccounting is the body of POST /v1/links/{link}/account.
type LinkAccounting struct {
	Topics []string `json:"topics,omitempty"` // in which the offsets of groups count; by default all
	// Back asks for the account of a return of these topics, which covers both clusters.
	Back bool `json:"back,omitempty"`
}

// Outcomes of a LinkItem that the commands act on.
const (
	LinkPending = "pending"
	LinkFailed  = "failed"
)

// LinkItem says what has become of topics, groups or schemas of a link's source.
type LinkItem struct {
	Part    string   `json:"part"`    // topics, groups or schemas
	Outcome string   `json:"outcome"` // copied, returned, left out, pending or failed
	Why     string   `json:"why,omitempty"`
	Names   []string `json:"names,omitempty"` // without any, the item is about the whole part
}
