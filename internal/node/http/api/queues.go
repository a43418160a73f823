package api

import (
	"fmt"
	"time"

	"chronik/internal/base/kafka"
)

// QueueCounts are records of a share group by their state. All but the dead ones are lag.
type QueueCounts struct {
	Waiting   *int64 `json:"waiting"`   // for a member; null if a leader does not respond
	Locked    *int64 `json:"locked"`    // held by members; null if a leader does not respond
	Delayed   int64  `json:"delayed"`   // until a backoff ends, or until the time in their header
	Archiving int64  `json:"archiving"` // waiting for their dead letters to be written
	Dead      int64  `json:"dead"`      // rejected, at the delivery limit, or deleted before they were finished
}

// QueuePartition is the state of a share group in one partition.
type QueuePartition struct {
	QueueCounts
	// Next is the first offset that the leader has not taken from the log for this group.
	Next       kafka.Offset `json:"next"`
	Unfinished int64        `json:"unfinished"` // the part of the lag that is before the offset next
	// BehindKey counts the waiting records that follow an unfinished record with their key.
	BehindKey int64 `json:"behind_key"`
	// NextDue is the earliest end of a delay; absent without delayed records.
	NextDue *time.Time `json:"next_due,omitempty"`
	// Full is the limit that keeps the leader from taking further records: locks or delayed.
	Full string `json:"full,omitempty"`
	// DeadLettersFail is set while dead letters cannot be written; waits_for has the cause.
	DeadLettersFail bool `json:"dead_letters_fail,omitempty"`
	// Oldest is the first unfinished record before the offset next that is not delayed; absent if
	// there is none, or if the leader does not respond.
	Oldest *QueueRecord `json:"oldest,omitempty"`
}

// QueueRecord is an unfinished record of a share group.
type QueueRecord struct {
	Offset     kafka.Offset `json:"offset"`
	Deliveries int16        `json:"deliveries"`
	Lock       *QueueLock   `json:"lock,omitempty"` // absent unless a member holds the record
}

// QueueLock is a member's lock of a record.
type QueueLock struct {
	Member string    `json:"member"`
	Client string    `json:"client"` // empty, like host, if the member is not in the group
	Host   string    `json:"host"`
	Since  time.Time `json:"since"`
	Until  time.Time `json:"until"`
}

// Who returns the member with its client ID and host.
func (l *QueueLock) Who() string {
	if l.Client == "" && l.Host == "" {
		return fmt.Sprintf("%q (no longer in the group)", l.Member)
	}
	return fmt.Sprintf("%q (client %q on %s)", l.Member, l.Client, l.Host)
}
