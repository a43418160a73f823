package config

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"chronik/internal/base/memory"
)

// The topic keys of deduplication.
const (
	DedupHeaderKey  = "chronik.dedup.header"
	DedupRecordsKey = "chronik.dedup.records"
)

const defaultDedupRecords = 10_000

// DedupIDBytes is the memory that a full window needs for each ID.
const DedupIDBytes = 28

// DedupBudget returns the memory for all deduplication windows of a node, in bytes.
func DedupBudget(limit memory.Limit) int64 { return limit.Scale(256 * mib) }

// Dedup says which records a topic's leaders drop as duplicates; see package dedup.
type Dedup struct {
	Header  string // the header with a record's ID; "" if deduplication is off
	Records int32  // the size of a partition's window, in offsets
	// Used means that the topic has or has had a Header, so its producers' sequence numbers may be
	// ahead of its logs. The replica manager fills it in.
	Used bool
}

// NamesDedupHeader reports whether a topic's overrides turn deduplication on.
func NamesDedupHeader(overrides map[string]string) bool {
	return strings.TrimSpace(overrides[DedupHeaderKey]) != ""
}

// Deduplicates reports whether duplicates are dropped. A topic can have a header and be compacted
// only through the brokers' default policy, which wins.
func (t *Topic) Deduplicates() bool { return t.Dedup.Header != "" && !t.CleanupPolicy.Compact }

// HasShortenedBatches reports whether a batch that lacks records has lost them to deduplication.
// Such a batch is no sign of compaction, and no loss.
func (t *Topic) HasShortenedBatches() bool { return t.Dedup.Used && !t.CleanupPolicy.Compact }

func (t *Topic) checkDedup(internal bool) error {
	switch {
	case t.Dedup.Header == "":
	case internal:
		return errors.New(DedupHeaderKey + ": the records of an internal topic have no IDs")
	case t.CleanupPolicy.Compact:
		return errors.New(DedupHeaderKey + " needs cleanup.policy=delete: compaction removes IDs, " +
			"so a repeated old value of a key could replace its newest one")
	}
	return nil
}

// checkDedupFits refuses a window that this node could not hold for even one partition.
func (c *Config) checkDedupFits(name, value string) error {
	if name != DedupRecordsKey {
		return nil
	}
	records, _ := strconv.ParseInt(strings.TrimSpace(value), 10, 64) // the key checks its syntax
	budget := DedupBudget(c.Memory)
	if most := budget / DedupIDBytes; records > most {
		return fmt.Errorf("%s=%d does not fit into the %d MiB that this node has for all windows; want at most %d",
			name, records, budget/mib, most)
	}
	return nil
}
