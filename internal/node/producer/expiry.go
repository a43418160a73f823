package producer

import (
	"fmt"
	"time"

	"chronik/internal/base/config"
)

// RetentionOf returns how many milliseconds after the timestamp that its producer gave it a record
// of a topic expires; -1 if that timestamp does not matter.
func RetentionOf(t *config.Topic) int64 {
	if !t.CleanupPolicy.Delete || t.TimestampType == config.LogAppendTime {
		return -1
	}
	return t.RetentionMillis
}

// Expires reports whether a record with a timestamp is past its retention, or nearly so: it has
// less than an hour left, and less than half of the retention.
func Expires(timestamp, retentionMillis int64, now time.Time) bool {
	if timestamp < 0 || retentionMillis < 0 {
		return false
	}
	margin := min(time.Hour.Milliseconds(), retentionMillis/2)
	return now.UnixMilli()-timestamp > retentionMillis-margin
}

// ExpiryWarning returns the warning for a timestamp for which [Expires] is true.
func ExpiryWarning(topic string, timestamp int64) string {
	return fmt.Sprintf("a record from %s is at or past the end of the retention of topic %s, and may be deleted within minutes; "+
		"to keep such records, raise retention.ms, or produce them without their timestamps",
		time.UnixMilli(timestamp).UTC().Format(time.RFC3339), topic)
}

// SecondsWarning returns a warning if a timestamp is probably in seconds, and otherwise "". It is
// no error, because a copied topic may have times of early 1970.
func SecondsWarning(timestamp int64) string {
	if timestamp < 1e8 || timestamp >= 1e10 {
		return ""
	}
	return fmt.Sprintf("timestamp %d is in %s; use milliseconds, not seconds", timestamp, time.UnixMilli(timestamp).UTC().Format("January 2006"))
}
