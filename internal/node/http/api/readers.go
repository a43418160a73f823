package api

import (
	"fmt"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
)

// Readers is the response to GET /v1/readers/TOPIC/PARTITION/OFFSET: where the groups of a topic
// are, relative to one offset.
type Readers struct {
	LogRange
	Offset kafka.Offset `json:"offset"`
	// NoRecord says that the offset is known to be a transaction marker, or that its record was
	// aborted or deleted.
	NoRecord bool `json:"no_record,omitempty"`
	// Groups lists first the groups that have not passed the offset, and then the others, each
	// sorted by name.
	Groups []RecordReader `json:"groups"`
	Total  int            `json:"total"`          // groups that match the filter, on all pages
	Passed int            `json:"passed"`         // of these, the groups in the state passed or finished
	Next   string         `json:"next,omitempty"` // the parameter after for the next page; absent on the last page
	// Missing has a sentence for each part of the cluster whose groups are not included.
	Missing []string `json:"missing"`
}

// The states of a RecordReader. Those from ReaderFinished on are only for share groups.
const (
	ReaderPassed     = "passed"
	ReaderUnread     = "unread"
	ReaderNoPosition = "no_position"
	ReaderMissed     = "missed"
	ReaderFinished   = "finished"
	ReaderWaiting    = "waiting"
	ReaderLocked     = "locked"
	ReaderDelayed    = "delayed"
	ReaderArchiving  = "archiving"
	ReaderUnfinished = "unfinished"
)

// The outcomes of a record that a share group has finished.
const (
	OutcomeAccepted = "accepted"
	OutcomeDead     = "dead"
	OutcomeNoLetter = "no_letter"
	OutcomeUnknown  = "unknown"
)

// RecordReader is what the cluster knows about one group and one record.
type RecordReader struct {
	Group string `json:"group"`
	// GroupBase64 is the group ID in base64, for an ID that is not UTF-8.
	GroupBase64 string `json:"group_base64,omitempty"`
	Type        string `json:"type"` // classic, consumer, share or streams
	Members     int    `json:"members"`
	// State is passed, unread, no_position or missed (deleted before the group passed it). A share
	// group has finished instead of passed, and instead of unread one of waiting, locked, delayed,
	// archiving and unfinished (waiting or locked).
	State string `json:"state"`
	// Committed is the committed offset, or the first unfinished one of a share group; -1 for none.
	Committed   kafka.Offset `json:"committed"`
	CommittedAt *time.Time   `json:"committed_at,omitempty"` // absent if unknown
	// Ahead counts the records between the group's position and this record, without transaction
	// markers and aborted records.
	Ahead int64 `json:"ahead"`
	// Deliveries counts the deliveries of an unfinished record, including one in progress, or those
	// in the dead letter of a finished one. The deliveries of an accepted record are not kept.
	Deliveries int16      `json:"deliveries,omitempty"`
	Lock       *QueueLock `json:"lock,omitempty"` // only in the state locked
	Due        *time.Time `json:"due,omitempty"`  // the earliest end of the delay; only in the state delayed
	// Dead counts the records of the partition that a share group has given up since its last
	// reset. A finished record can be one of them.
	Dead int64 `json:"dead,omitempty"`
	// MaybeUndelivered is set in the state finished if the share group may have begun, or been
	// reset, after the record.
	MaybeUndelivered bool `json:"maybe_undelivered,omitempty"`
	// Outcome is set in the state finished: accepted (the group began before the record, and has
	// given up none in the partition), dead (it has a letter), no_letter (its dead-letter topic has
	// none) or unknown.
	Outcome     string      `json:"outcome,omitempty"`
	OutcomeNote string      `json:"outcome_note,omitempty"` // why the outcome is unknown
	Letter      *DeadLetter `json:"letter,omitempty"`       // only with the outcome dead
	Cause       string      `json:"cause,omitempty"`        // why the group has given the record up
}

// ExactName returns the group's ID, also if it is not UTF-8.
func (r RecordReader) ExactName() string { return exactName(r.Group, r.GroupBase64) }

// HasPassed reports whether the group will not get the record, unless it is reset.
func (r RecordReader) HasPassed() bool { return r.State == ReaderPassed || r.State == ReaderFinished }

// Stands reports whether the group's position is at this record: it is the next one for the group
// to finish.
func (r RecordReader) Stands() bool {
	return !r.HasPassed() && r.Ahead == 0 && r.State != ReaderNoPosition && r.State != ReaderMissed
}

// MaySkip reports whether the group can skip this record alone. A share group can skip any record
// that it has neither finished nor given up.
func (r RecordReader) MaySkip() bool {
	if r.Type != "share" {
		return r.Stands()
	}
	return r.State == ReaderWaiting || r.State == ReaderLocked || r.State == ReaderDelayed || r.State == ReaderUnfinished
}

// Explain is like [RecordReader.Meaning], but does not say "read" or "accepted" of an offset
// without a record: groups pass such offsets whether or not they have got a record there.
func (v *Readers) Explain(r RecordReader) string {
	if v.NoRecord && r.HasPassed() && r.Letter == nil {
		return "the group is past this offset; whether it has got a record there is unknown"
	}
	return r.Meaning()
}

// Meaning explains the state. It claims no more than the cluster knows: a group stores a position,
// not a list of the records that it has processed.
func (r RecordReader) Meaning() string {
	switch r.State {
	case ReaderPassed:
		return "read, unless the group began or was reset after it"
	case ReaderFinished:
		return r.outcome()
	case ReaderNoPosition:
		return "the group has no offset in this partition, and its reset policy decides where it begins"
	case ReaderMissed:
		return "deleted before the group had passed it"
	case ReaderLocked:
		return fmt.Sprintf("delivery %d is held by %s until %s", r.Deliveries, r.Lock.Who(), utcText(r.Lock.Until))
	case ReaderDelayed:
		return delivered(r.Deliveries) + "; not due before " + utcText(*r.Due)
	case ReaderArchiving:
		return r.givenUp() + "; its dead letter is not written yet"
	case ReaderUnfinished:
		return "not finished; whether a member holds it is unknown"
	case ReaderWaiting:
		return delivered(r.Deliveries) + "; " + r.distance()
	}
	if r.Members > 0 {
		return r.distance() + "; a member may have read it without a commit"
	}
	return r.distance()
}

// outcome explains the state finished.
func (r RecordReader) outcome() string {
	const unless = "unless the group began or was reset after it"
	const since = "; after a reset, the group may have accepted it since"
	switch {
	case r.Letter != nil && r.Letter.Pending:
		return fmt.Sprintf("%s; its dead letter %s of %s is pending", r.givenUp(), r.Letter.Letter, utcText(r.Letter.Time)) + since
	case r.Letter != nil:
		return fmt.Sprintf("%s; its dead letter %s of %s was retried or skipped", r.givenUp(), r.Letter.Letter, utcText(r.Letter.Time)) + since
	case r.MaybeUndelivered:
		return strings.TrimSuffix("possibly never delivered: the group's known history begins after it; "+r.OutcomeNote, "; ")
	case r.Outcome == OutcomeAccepted:
		return "accepted; its deliveries are not kept"
	case r.Outcome == OutcomeNoLetter:
		return "no dead letter: accepted, " + unless + ", lost it to a deletion, or gave it up before it had its dead-letter topic; its deliveries are not kept"
	case r.OutcomeNote != "":
		return "accepted or given up, " + unless + "; " + r.OutcomeNote
	}
	return "accepted or given up, " + unless
}

func (r RecordReader) givenUp() string {
	text := "given up without a delivery"
	if r.Deliveries > 0 {
		text = delivered(r.Deliveries) + " and given up"
	}
	if r.Cause != "" {
		text += " (" + r.Cause + ")"
	}
	return text
}

func delivered(times int16) string {
	if times == 0 {
		return "not delivered yet"
	}
	return "delivered " + human.Count(int(times), "time")
}

func (r RecordReader) distance() string {
	if r.Ahead == 0 {
		return "the group stands at this record"
	}
	return "the group has " + human.Count(r.Ahead, "record") + " left before it"
}

func utcText(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
