package api

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
)

// NewErasure is the body of POST /v1/erasures. It selects the records that have one of the keys or
// fields, and those at the positions.
type NewErasure struct {
	Keys       []string `json:"keys,omitempty"`
	KeyDecoder string   `json:"key_decoder,omitempty"` // the type of the keys, such as hex or int64
	Fields     []string `json:"fields,omitempty"`      // as NAME=VALUE
	Records    []string `json:"records,omitempty"`     // as TOPIC/PARTITION@OFFSET
	Topics     []string `json:"topics,omitempty"`      // where to look for keys and fields; by default everywhere
	// Digest is that of a dry run. If the search now has another result, nothing is erased, and the
	// status is 409.
	Digest  string `json:"digest,omitempty"`
	Timeout string `json:"timeout,omitempty"` // of the search, such as 10m; by default an hour
}

// ErasurePlan is the response to POST /v1/erasures.
type ErasurePlan struct {
	DryRun   bool           `json:"dry_run"`
	Digest   string         `json:"digest"`
	Records  int            `json:"records"`  // to erase, in all topics
	Searched int            `json:"searched"` // the number of topics that were searched for keys and fields
	Topics   []PlannedTopic `json:"topics"`   // those with matches
	// NotSearched are sentences about the topics, ranges and tables that could not be searched.
	NotSearched []string `json:"not_searched"`
	Notes       []string `json:"notes"`
	// UnmatchedKeys and UnmatchedFields are the places, counted from 1, of the request's keys and
	// fields that match no record.
	UnmatchedKeys   []int `json:"unmatched_keys"`
	UnmatchedFields []int `json:"unmatched_fields"`
	// GetsReceipt means that the request starts an erasure, or would. A search without a match does
	// too, for the deleted records that it cannot read.
	GetsReceipt bool `json:"gets_receipt"`
	// Receipt is absent after a dry run, and unless GetsReceipt is set.
	Receipt *ErasureView `json:"receipt,omitempty"`
}

// Nothing describes a plan without records.
func (p *ErasurePlan) Nothing() string {
	text := "nothing to erase"
	if p.Searched > 0 {
		text += " in " + human.Count(p.Searched, "topic")
	}
	if p.GetsReceipt {
		text += "; a receipt shows when earlier deletions have left all disks and backups"
	}
	return text
}

// Unmatched returns a sentence for each selector without a match. They quote none.
func (p *ErasurePlan) Unmatched() (sentences []string) {
	for _, place := range p.UnmatchedKeys {
		sentences = append(sentences, fmt.Sprintf("key number %d matches no record; check its spelling", place))
	}
	for _, place := range p.UnmatchedFields {
		sentences = append(sentences, fmt.Sprintf("field number %d matches no record; check its name and value", place))
	}
	return sentences
}

// PlannedTopic counts what an erasure does in a topic.
type PlannedTopic struct {
	Topic   string `json:"topic"`
	Records int    `json:"records"` // including the next three
	Aborted int    `json:"aborted"`
	// Earlier records do not match, but precede a match with their key in a compacted topic.
	Earlier        int           `json:"earlier"`
	OnlyInTable    int           `json:"only_in_table"` // rows whose records have left the log
	Tombstones     int           `json:"tombstones"`    // to write
	KeptTombstones int           `json:"kept_tombstones"`
	Samples        []FoundRecord `json:"samples"` // each part is cut to 512 bytes
}

// Details describes the counts besides Records, for people.
func (t PlannedTopic) Details() string {
	var parts []string
	add := func(n int, one, many string) {
		if n == 1 {
			parts = append(parts, "1 "+one)
		} else if n > 1 {
			parts = append(parts, fmt.Sprint(n, " ", many))
		}
	}
	add(t.Aborted, "aborted", "aborted")
	add(t.Earlier, "earlier record of the same key", "earlier records of the same keys")
	add(t.OnlyInTable, "only in the table", "only in the table")
	add(t.Tombstones, "new tombstone", "new tombstones")
	add(t.KeptTombstones, "tombstone stays", "tombstones stay")
	return strings.Join(parts, ", ")
}

// The states of an erasure.
const (
	ErasurePending  = "pending"
	ErasureComplete = "complete"
)

// ErasureView is a receipt. It has neither selectors nor values.
type ErasureView struct {
	ID        int64          `json:"id"`
	State     string         `json:"state"` // pending or complete
	By        string         `json:"by"`
	Started   time.Time      `json:"started"`
	Completed *time.Time     `json:"completed,omitempty"`
	Records   int64          `json:"records"`
	Topics    []ErasedTopic  `json:"topics"`
	Places    []ErasurePlace `json:"places"`
	// Notes are sentences about what was not searched or checked, and what chronik cannot reach.
	Notes []string `json:"notes"`
}

// Waiting returns what the places wait for, in one line.
func (e *ErasureView) Waiting() string {
	var parts []string
	for _, p := range e.Places {
		if p.Done == nil {
			parts = append(parts, p.Name+": "+p.Waiting)
		}
	}
	return strings.Join(parts, "; ")
}

// Summary returns the state for people. "complete" alone would hide that the search had gaps, in
// which records may be left.
func (e *ErasureView) Summary() string {
	if slices.ContainsFunc(e.Notes, func(note string) bool { return strings.HasPrefix(note, "not searched: ") }) {
		return e.State + " (not everything was searched)"
	}
	return e.State
}

// ErasedTopic counts the records that an erasure takes from a topic.
type ErasedTopic struct {
	Topic   string `json:"topic"`
	Records int64  `json:"records"`
}

// ErasurePlace is the progress of an erasure in the replicas, the bucket or the tables.
type ErasurePlace struct {
	Name    string     `json:"name"`
	Done    *time.Time `json:"done,omitempty"`
	Waiting string     `json:"waiting,omitempty"` // for what, until it is done
}

// ErasuresView is a page of receipts, the newest first.
type ErasuresView struct {
	Erasures []ErasureView `json:"erasures"`
	Next     int64         `json:"next,omitempty"` // as the parameter before, it selects the next page
}
