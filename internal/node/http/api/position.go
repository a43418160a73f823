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
)

// Position is a place in a log that a user has given. The zero value is the end.
type Position struct {
	Kind PositionKind
	// N is the offset for AtOffset, zero or negative for FromEnd, and milliseconds since 1970 for
	// AtTime.
	N int64
}

// PositionKind says what a Position counts from.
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

// A position is a slip if it is more than this beyond the logs.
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
		return fmt.Errorf("the offset is far beyond the end, which is at %d; write end for the end, "+
			"or @ before milliseconds since 1970", end)
	case p.Kind == AtTime && !found && p.N > now.Add(timeAheadMax).UnixMilli() && p.N != math.MaxInt64:
		return fmt.Errorf("%s is in the future; write end for the end", time.UnixMilli(p.N).UTC().Format(time.RFC3339))
	}
	return nil
}

// Offset returns the position's offset between the start and the end of a log. For AtTime, atTime
// is the first offset with that time or a later one, or -1 if there is none.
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
