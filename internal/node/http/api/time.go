package api

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record/dates"
	"chronik/internal/base/units"
)

// ParseTime parses a time that a user has given, and returns milliseconds since 1970. It takes
//
//   - a date with a time and a zone, in RFC 3339 or as in 2026-12-24 08:00:00 UTC
//   - 2026-12-24 08:00:00 or 2026-12-24, in UTC like all that a node prints; see [WithZone]
//   - a duration before now, such as 2h or "5 min ago"
//   - milliseconds since 1970
//
// The @ of a position may precede each of them. A time before 1970 becomes 0, because negative
// times have other meanings in ListOffsets.
func ParseTime(text string, now time.Time) (ms int64, err error) {
	ms, err = ParseTimestamp(text, now)
	return max(0, ms), err
}

// ParseTimestamp is like [ParseTime], but keeps a time before 1970. Its result is for comparing
// with the timestamps of records, not for looking up an offset.
func ParseTimestamp(text string, now time.Time) (ms int64, err error) {
	text = strings.TrimPrefix(strings.TrimSpace(text), "@")
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n >= 0 {
		return n, checkMillis(n)
	}
	if d, err := units.ParseDuration(strings.TrimSuffix(text, " ago")); err == nil && d >= 0 && text[0] != '+' {
		return now.Add(-d).UnixMilli(), nil
	}
	if t, ok := parseDate(text); ok {
		return t.UnixMilli(), nil
	}
	if t, ok := parseDate(text + "Z"); ok {
		return 0, fmt.Errorf("no time zone: want %s for UTC, or an offset such as +01:00 instead of Z", t.Format(time.RFC3339))
	}
	return 0, errors.New("want a time such as 2026-12-24T08:00:00Z, a duration before now (90s, 2h, 7d), or milliseconds since 1970")
}

// TimeText formats a result of ParseTimestamp so that it parses to the same time.
func TimeText(ms int64) string {
	if ms < 0 || checkMillis(ms) != nil {
		return time.UnixMilli(ms).UTC().Format(time.RFC3339Nano)
	}
	return strconv.FormatInt(ms, 10)
}

func parseDate(text string) (time.Time, bool) {
	layouts := []string{time.DateTime, time.DateOnly}
	for _, clock := range []string{"T15:04:05", "T15:04", " 15:04:05", " 15:04"} {
		// UTC is the only zone name accepted: other names are ambiguous.
		for _, zone := range []string{"Z07:00", "Z0700", " Z07:00", " Z0700", " UTC"} {
			layouts = append(layouts, time.DateOnly+clock+zone)
		}
	}
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// checkMillis refuses a number that is more likely in another unit. Seconds since 1970 and dates
// such as 20261224 would be times before 1973, and microseconds would be after 2286. Small numbers
// are accepted because tests use them, and the largest int64 because programs use it for "no end".
func checkMillis(n int64) error {
	switch {
	case n >= 1e7 && n < 1e11:
		return fmt.Errorf("as milliseconds since 1970, this is in %s; for seconds, write %s",
			time.UnixMilli(n).UTC().Format("January 2006"), time.Unix(n, 0).UTC().Format(time.RFC3339))
	case n >= 1e13 && n != math.MaxInt64:
		return errors.New("as milliseconds since 1970, this is centuries ahead; want 13 digits, or a time such as 2026-12-24T08:00:00Z")
	}
	return nil
}

// WithZone adds the offset of a zone to a time or a position such as 2026-12-24 08:00:00, so that
// it means the same everywhere: commands print times in the local zone, and nodes in UTC. Any other
// text is returned as it is. It refuses a time that a change of the clocks skips or repeats.
func WithZone(text string, zone *time.Location) (string, error) {
	wall, err := time.Parse(time.DateTime, strings.TrimPrefix(strings.TrimSpace(text), "@"))
	if err != nil {
		return text, nil
	}
	t, ok := dates.InZone(wall, zone)
	if !ok {
		return "", errors.New("this local time is ambiguous or does not exist, because the clocks change; " +
			"add an offset such as +01:00")
	}
	return strings.Replace(strings.TrimSpace(text), " ", "T", 1) + t.Format("Z07:00"), nil
}

// TimeOrNull returns nil for the zero time.
func TimeOrNull(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return &t
}

// MillisOrNull returns the time of a timestamp in milliseconds; nil for 0.
func MillisOrNull(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	return new(time.UnixMilli(ms).UTC())
}

// LagSeconds returns the age of the timestamp up to which a copy is complete. It is infinite for 0,
// which means unknown, so that an alert on the lag fires.
func LagSeconds(now time.Time, completeMillis int64) float64 {
	if completeMillis == 0 {
		return math.Inf(1)
	}
	return max(0, now.Sub(time.UnixMilli(completeMillis)).Seconds())
}

// Position is a place in a log that a user has given. The zero value is the end.
type Position struct {
	Kind PositionKind
	// N is the offset for AtOffset, zero or negative for FromEnd, and milliseconds since 1970 for
	// AtTime.
	N int64
}

// PositionKind says how a Position selects an offset: from the log's end, at its start, by number
// or by time.
type PositionKind int

// The kinds of positions.
const (
	FromEnd PositionKind = iota
	AtStart
	AtOffset
	AtTime
)

// ParsePosition parses start, end, an offset, -N for the last N offsets, or a time; see ParseTime.
// A number is a time only after an @. An offset may have the commas that the console prints.
func ParsePosition(text string, now time.Time) (Position, error) {
	text = strings.TrimSpace(text)
	if grouped().MatchString(text) {
		text = strings.ReplaceAll(text, ",", "")
	}
	switch n, err := strconv.ParseInt(text, 10, 64); {
	case text == "" || text == "end":
		return Position{}, nil
	case text == "start":
		return Position{Kind: AtStart}, nil
	case err == nil && text[0] == '-':
		return Position{FromEnd, n}, nil
	case err == nil && text[0] != '+': // +N is a shift for other tools
		return Position{AtOffset, n}, nil
	case text[0] != '@' && (text[0] < '0' || text[0] > '9'):
		return Position{}, errors.New("want start, end, an offset, -N or @TIME")
	}
	ms, err := ParseTime(text, now)
	return Position{AtTime, ms}, err
}

var grouped = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[1-9]\d{0,2}(,\d{3})+$`) })

// A position that is further than this beyond the end of the logs is refused as a typing mistake.
const (
	offsetsAheadMax = 1_000_000
	timeAheadMax    = 24 * time.Hour // the clocks of producers may be ahead
)

// CheckReach refuses a position that is far beyond the logs that it applies to, such as a time
// without its @ or with the wrong year: it would select the end, and skip every record. end is the
// highest end of the logs, and found says whether one has a record at or after the time.
func (p Position) CheckReach(end kafka.Offset, found bool, now time.Time) error {
	switch {
	case p.Kind == AtOffset && p.N-int64(end) > offsetsAheadMax && p.N != math.MaxInt64:
		return fmt.Errorf("the offset is far beyond the end, which is at %d; use end for "+
			"the latest offset, or @TIME for a time in milliseconds since 1970", end)
	case p.Kind == AtTime && !found && p.N > now.Add(timeAheadMax).UnixMilli() && p.N != math.MaxInt64:
		return fmt.Errorf("%s is in the future; use end for the latest offset", time.UnixMilli(p.N).UTC().Format(time.RFC3339))
	}
	return nil
}

// Offset returns the offset that p stands for in a log with the given start and end. For AtTime,
// atTime is the first offset with that time or a later one, or -1 if there is none.
func (p Position) Offset(start, end, atTime kafka.Offset) kafka.Offset {
	at := end
	switch {
	case p.Kind == FromEnd:
		at += kafka.Offset(p.N)
	case p.Kind == AtStart:
		at = start
	case p.Kind == AtOffset:
		at = kafka.Offset(p.N)
	case atTime >= 0:
		at = atTime
	}
	return min(max(at, start), end)
}

// ParseTopicOrPartition parses TOPIC, TOPIC/PARTITION, or TOPIC:PARTITION as in Kafka's tools. The
// partition is -1 for a whole topic.
func ParseTopicOrPartition(text string) (topic string, partition int32, err error) {
	topic, number, one := strings.Cut(strings.Replace(text, ":", "/", 1), "/") // a name has neither separator
	if !one {
		return topic, -1, nil
	}
	n, err := strconv.ParseInt(number, 10, 32)
	if err != nil || n < 0 {
		return "", 0, errors.New("want TOPIC or TOPIC/PARTITION")
	}
	return topic, int32(n), nil
}
