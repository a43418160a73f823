package output

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

// Counted returns a number with a noun, such as "2 topics".
func Counted(n int, thing string) string { return human.Count(n, thing) }

// SomeOf lists at most five names.
func SomeOf(names []string) string { return human.List(names, 5) }

// Size returns bytes in a unit that people read.
func Size(bytes int64) string { return human.Size(bytes) }

// Duration formats a duration for a table.
func Duration(d time.Duration) string {
	d = max(0, d)
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", int(d.Minutes()), int(d.Seconds())%60)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
	}
	return fmt.Sprintf("%dd", int(d.Hours())/24)
}

// Time formats a time in the local zone.
func Time(t time.Time) string { return t.Local().Format(time.DateTime) }

// Ago returns the time since t, or "not yet" if t is nil.
func Ago(t *time.Time) string {
	if t == nil {
		return "not yet"
	}
	return Duration(time.Since(*t)) + " ago"
}

// Offset formats an offset; a negative one is unknown.
func Offset(offset int64) string {
	if offset < 0 {
		return "-"
	}
	return strconv.FormatInt(offset, 10)
}

// IDs lists nodes or partitions, such as "1,2,3".
func IDs[ID ~int32](list []ID) string {
	s := make([]string, len(list))
	for i, id := range list {
		s[i] = strconv.Itoa(int(id))
	}
	return strings.Join(s, ",")
}

// Age formats an age, such as 0, 0.3s, 42s or 17m30s.
func Age(seconds *float64) string {
	switch {
	case seconds == nil:
		return "?"
	case *seconds == 0:
		return "0"
	case *seconds < 10:
		return strconv.FormatFloat(*seconds, 'f', 1, 64) + "s"
	case *seconds > math.MaxInt32:
		return "?" // an invalid timestamp
	}
	return (time.Duration(*seconds) * time.Second).String()
}

// Lag formats the records that a group may have left to read, such as 5 or 5..782; see
// [api.GroupRow].
func Lag(committed, uncommitted int64) string {
	if uncommitted > 0 {
		return fmt.Sprintf("%d..%d", committed, committed+uncommitted)
	}
	return Offset(committed)
}

// QueueHead returns the headers of the cells of [Queue].
func QueueHead() []string { return []string{"WAITING", "LOCKED", "DELAYED", "ARCHIVING", "DEAD"} }

// Queue returns cells with the records of a share group; c is nil if all are unknown.
func Queue(c *api.QueueCounts) []string {
	switch {
	case c == nil:
		return slices.Repeat([]string{"?"}, len(QueueHead()))
	case c.Waiting == nil || c.Locked == nil:
		return Row("?", "?", c.Delayed, c.Archiving, c.Dead)
	}
	return Row(*c.Waiting, *c.Locked, c.Delayed, c.Archiving, c.Dead)
}
