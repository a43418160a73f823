package deadletter

import (
	"slices"
	"strconv"

	"chronik/internal/base/record"
	"chronik/internal/cluster/dedup"
	"chronik/internal/coord/share"
)

// Letter is the content of a dead letter's headers; see format-dead-letter.md.
type Letter struct {
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
	Offset     int64  `json:"offset"`
	Group      string `json:"group"`
	Deliveries int16  `json:"deliveries"`
	Cause      string `json:"cause"`
	// The fields below are empty in dead letters that Apache Kafka wrote.
	TopicID string `json:"topic_id"` // see metadata.Topic.FirstID
	Copy    Copy   `json:"copy"`
	// Timestamp is the source record's timestamp, in decimal; empty if it could not be read. It
	// distinguishes records that had the same offset. A hash would do that too, but would let
	// readers test guesses about content that was not copied.
	Timestamp string `json:"record_timestamp"`
	// Retry counts how often the record was redelivered from earlier letters.
	Retry int32 `json:"retry,omitempty"`
	// Transaction is share.Aborted or share.Open if the record was not known to be committed when
	// the letter was written. Nothing else tells once the record is gone.
	Transaction share.Outcome `json:"transaction,omitempty"`
}

// InvalidTime reports whether the record became a dead letter because of an invalid not-before
// header.
func (l *Letter) InvalidTime() bool { return l.Cause == causes[share.InvalidTime] }

// Copy says whether a letter contains the original record's key, value and headers, and if not,
// why.
type Copy string

// The values of Copy.
const (
	Full      Copy = "full"
	Disabled  Copy = "disabled"
	Deleted   Copy = "deleted"
	Compacted Copy = "compacted"
	TooLarge  Copy = "too-large"
	Denied    Copy = "denied" // Options.MayCopy forbids copying the record
)

const (
	topicHeader       = dedup.DeadLetterHeader
	partitionHeader   = "__dlq.errors.partition"
	offsetHeader      = "__dlq.errors.offset"
	groupHeader       = "__dlq.errors.group"
	deliveriesHeader  = "__dlq.errors.delivery.count"
	causeHeader       = "__dlq.errors.message"
	topicIDHeader     = "__dlq.chronik.topic.id"
	copyHeader        = "__dlq.chronik.copy"
	timestampHeader   = "__dlq.chronik.timestamp"
	retryHeader       = "__dlq.chronik.retry"
	transactionHeader = "__dlq.chronik.transaction"
)

var causes = [...]string{
	share.Rejected:     "rejected by a member",
	share.Released:     "delivery limit reached: released by a member",
	share.LockExpired:  "delivery limit reached: the lock expired",
	share.SessionEnded: "delivery limit reached: the member's session ended",
	share.InvalidTime:  "the header of chronik.share.not.before.header is not a time, or is more than 366 days ahead",
	share.Skipped:      "skipped by an operator",
}

// CauseText returns a cause as a dead letter has it.
func CauseText(c share.Cause) string { return causes[c] }

// AppendHeaders appends the letter's headers to those of its record.
func (l *Letter) AppendHeaders(headers []record.Header) []record.Header {
	text := make([]byte, 0, 144+len(l.Topic)+len(l.Group))
	header := func(name string, value []byte) record.Header {
		text = value[len(value):]
		return record.Header{Key: name, Value: slices.Clip(value)}
	}
	str := func(name, s string) record.Header { return header(name, append(text, s...)) }
	number := func(name string, n int64) record.Header { return header(name, strconv.AppendInt(text, n, 10)) }
	headers = append(headers, str(topicHeader, l.Topic), number(partitionHeader, int64(l.Partition)),
		number(offsetHeader, l.Offset), str(groupHeader, l.Group), number(deliveriesHeader, int64(l.Deliveries)),
		str(causeHeader, l.Cause), str(topicIDHeader, l.TopicID), str(copyHeader, string(l.Copy)),
		str(timestampHeader, l.Timestamp))
	if l.Retry > 0 {
		headers = append(headers, number(retryHeader, int64(l.Retry)))
	}
	if l.Transaction != "" {
		headers = append(headers, str(transactionHeader, string(l.Transaction)))
	}
	return headers
}

// Parse extracts the dead-letter headers from a record. copied is the number of headers before
// them, which belong to the original record. ok is false if the record is not a dead letter.
func Parse(headers []record.Header) (l Letter, copied int, ok bool) {
	l.Partition, l.Offset = -1, -1
	for i, h := range slices.Backward(headers) {
		switch value := string(h.Value); h.Key {
		case topicHeader:
			l.Topic = value
			return l, i, l.Group != "" && l.Partition >= 0 && l.Offset >= 0
		case partitionHeader:
			l.Partition = int32(parseNumber(value, 32))
		case offsetHeader:
			l.Offset = parseNumber(value, 64)
		case groupHeader:
			l.Group = value
		case deliveriesHeader:
			l.Deliveries = int16(parseNumber(value, 16))
		case causeHeader:
			l.Cause = value
		case topicIDHeader:
			l.TopicID = value
		case timestampHeader:
			l.Timestamp = value
		case retryHeader:
			l.Retry = int32(max(0, parseNumber(value, 31))) // leaves room for the next retries
		case transactionHeader:
			l.Transaction = share.Outcome(value)
		case copyHeader:
			l.Copy = Copy(value)
		}
	}
	return l, 0, false
}

// parseNumber returns -1 for an invalid number.
func parseNumber(text string, bits int) int64 {
	n, err := strconv.ParseInt(text, 10, bits)
	if err != nil {
		return -1
	}
	return n
}
