package api

import (
	"fmt"
	"time"
)

// Fencings are the last events that have fenced a producer of a transactional ID. Its client gets
// the same error after either. A field is absent if the coordinator knows of no such event.
type Fencings struct {
	// TimedOutAt is when the coordinator last aborted a transaction because of its timeout.
	TimedOutAt *time.Time `json:"timed_out_at,omitempty"`
	// TimedOutAfterMillis is the transaction.timeout.ms of that transaction.
	TimedOutAfterMillis int32 `json:"timed_out_after_ms,omitempty"`
	// ReplacedAt is when a new producer last took over the ID.
	ReplacedAt *time.Time `json:"replaced_at,omitempty"`
}

// TimeoutText describes the last timeout; "" if none is known.
func (f *Fencings) TimeoutText(now time.Time) string {
	if f.TimedOutAt == nil {
		return ""
	}
	return fmt.Sprintf("a transaction timed out %v ago, after %v (transaction.timeout.ms), and was aborted. "+
		"That fences its producer, whose error blames a newer instance: commit sooner, or raise the timeout",
		ago(*f.TimedOutAt, now), time.Duration(f.TimedOutAfterMillis)*time.Millisecond)
}

// ReplacedText describes the last start of a new producer; "" if none is known.
func (f *Fencings) ReplacedText(now time.Time) string {
	if f.ReplacedAt == nil {
		return ""
	}
	return fmt.Sprintf("a new producer, or `chronik txn abort`, took over this ID %v ago, as every restart does. "+
		"That fences the previous producer: if it still runs, give each instance its own transactional.id",
		ago(*f.ReplacedAt, now))
}

func ago(t, now time.Time) time.Duration { return max(0, now.Sub(t)).Round(time.Second) }
