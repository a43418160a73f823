package dates

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
)

// Notation says how a file writes times. With a zero field, text that depends on the field is
// refused.
type Notation struct {
	DateOrder string // dmy or mdy
	Zone      *time.Location
	Unit      time.Duration // of timestamps that are numbers
}

// Without a unit, a number must be the milliseconds of a time from 1973 to 2286, or so far below
// zero that as seconds it would be before any valid timestamp.
const millisMin, millisEnd, secondsBefore int64 = 1e11, 1e13, 1e10

// Timestamp returns the time of a record, from a date or from a number since 1970.
func (n *Notation) Timestamp(text string) (t time.Time, err error) {
	text = strings.TrimSpace(text)
	if whole, fraction, _ := strings.Cut(text, "."); IsInteger(whole) && allDigits(fraction) {
		t, err = n.since1970(whole, fraction)
	} else {
		t, err = n.date(n.withCentury(text), n.Zone)
	}
	if err != nil && n.DateOrder == "" && shortDate().MatchString(text) {
		err = fmt.Errorf("%.40q has no four-digit year: if the year comes last, set --date-order dmy or --date-order mdy", text)
	}
	if err == nil && !time.Unix(0, t.UnixNano()).Equal(t) { // clients count nanoseconds
		err = fmt.Errorf("%.40q is not in the years 1678 to 2262, which a record's timestamp must be", text)
	}
	return t, err
}

// Field returns a date or time in the layout of a schema's field.
func (n *Notation) Field(layout, text string) (string, error) {
	zone := n.Zone
	if layout != time.RFC3339Nano { // a date or a local time, which is stored as it is written
		zone = time.UTC
	}
	t, err := n.date(strings.TrimSpace(text), zone)
	if err == nil && layout == time.DateOnly && t.Format(time.TimeOnly) != "00:00:00" {
		err = fmt.Errorf("%.40q has a time of day, but the schema stores only a date", text)
	}
	return t.Format(layout), err
}

// IsInteger reports whether a text is digits, with or without a minus sign.
func IsInteger(text string) bool {
	text = strings.TrimPrefix(text, "-")
	return text != "" && allDigits(text)
}

func allDigits(text string) bool { return strings.Trim(text, "0123456789") == "" }

// shortDate matches a date such as 1/2/26, which spreadsheets save by default.
var shortDate = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(\d\d?[./-]\d\d?[./-])(\d\d(?:[ ,].*)?)$`) })

// withCentury completes a two-digit year, if the order of dates is known. That is safe only for a
// record's timestamp, which is hardly ever before 1970; a date of birth often is.
func (n *Notation) withCentury(text string) string {
	if n.DateOrder == "" {
		return text
	}
	parts := shortDate().FindStringSubmatch(text)
	switch {
	case parts == nil:
		return text
	case parts[2] >= "70":
		return parts[1] + "19" + parts[2]
	}
	return parts[1] + "20" + parts[2]
}

// isCompactTime reports whether a number reads as a time such as 202612240800. As milliseconds, it
// would be in 1976.
func isCompactTime(number string) bool {
	const layout = "200601021504"
	if len(number) != len(layout) {
		return false
	}
	t, err := time.Parse(layout, number)
	return err == nil && t.Year() >= 1970 && t.Year() < 2100
}

func likeMillis(count int64) bool {
	return count >= millisMin && count < millisEnd || count <= -secondsBefore
}

func (n *Notation) since1970(whole, fraction string) (time.Time, error) {
	count, err := strconv.ParseInt(whole, 10, 64)
	switch {
	case err != nil:
		return time.Time{}, fmt.Errorf("%.40s is too large for a timestamp", whole)
	case n.Unit == 0 && (!likeMillis(count) || isCompactTime(whole)):
		return time.Time{}, fmt.Errorf("%s does not look like milliseconds since 1970: "+
			"set --timestamp-unit to s, ms, us or ns, or write dates as 2026-12-24", whole)
	case n.Unit == 0:
		return time.UnixMilli(count), nil
	case n.Unit == time.Second:
		millis, _ := strconv.Atoi((fraction + "000")[:3]) // the caller has checked the digits
		if whole[0] == '-' {
			millis = -millis
		}
		return time.Unix(count, int64(millis)*1e6), nil
	}
	return time.UnixMilli(count / int64(time.Millisecond/n.Unit)), nil
}

// date parses a date with an optional time of day. zone applies if the text has none. If that is
// nil, only a date without a time is accepted, as midnight in UTC.
func (n *Notation) date(text string, zone *time.Location) (time.Time, error) {
	if len(text) > len(time.DateTime) && text[len(time.DateOnly)] == 'T' {
		if t, err := time.Parse(time.RFC3339, text); err == nil {
			return t, nil
		}
	}
	if strings.IndexByte(text, 'T') == len("20060102") { // the basic format of ISO 8601
		if t, err := time.Parse("20060102T150405Z0700", text); err == nil {
			return t, nil
		}
	}
	day, clock := cutClock(withYearBeforeClock(text))
	wall, err := n.day(day)
	if err != nil || clock == "" && zone == nil {
		return wall, err
	}
	if clock != "" {
		at, zoned, ok := parseClock(clock)
		if !ok {
			return wall, fmt.Errorf("%.40q is not a time of day, such as 08:00:00 or 08:00:00+01:00", clock)
		}
		wall = time.Date(wall.Year(), wall.Month(), wall.Day(), at.Hour(), at.Minute(), at.Second(), at.Nanosecond(), at.Location())
		if zoned {
			return wall, nil
		}
	}
	if zone == nil {
		return wall, fmt.Errorf("%.40q has no time zone: set --timezone, for example to UTC, Local or Europe/Berlin", text)
	}
	return inZone(wall, zone)
}

// lateYear matches a time whose year follows the clock, as Java's Date, Python's ctime and the date
// command print it: Sun Jan 31 08:00:00 UTC 2027.
var lateYear = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([A-Z][a-z]{2} [A-Z][a-z]{2}) +(\d\d?) (\d\d:\d\d:.+) (\d{4})( \S+)?$`)
})

func withYearBeforeClock(text string) string {
	if parts := lateYear().FindStringSubmatch(text); parts != nil {
		return strings.Join([]string{parts[1], parts[2], parts[4], parts[3] + parts[5]}, " ")
	}
	return text
}

func cutClock(text string) (day, clock string) {
	colon := strings.IndexByte(text, ':')
	if colon < 0 {
		return text, ""
	}
	day = strings.TrimRightFunc(text[:colon], unicode.IsDigit)
	return strings.TrimRight(day, "Tt, "), text[len(day):]
}

// namedZone matches a time whose offset is followed by the name of its zone, as Java, JavaScript
// and Go print it: +01:00[Europe/Berlin], GMT+0100 (Central European Time), +0100 CET m=+0.5.
var namedZone = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(.*?(?:[+-]\d\d:?\d\d|Z))(?:\[.+\]| \(.+\)| (?:[A-Z]{3,5}|[+-]\d+)(?: m=\S+)?)$`)
})

func parseClock(text string) (t time.Time, zoned, ok bool) {
	if t, zoned, ok = parsePlainClock(text); ok {
		return t, zoned, true
	}
	if parts := namedZone().FindStringSubmatch(text); parts != nil {
		return parsePlainClock(strings.Replace(parts[1], "GMT", "", 1))
	}
	return t, false, false
}

func parsePlainClock(text string) (t time.Time, zoned, ok bool) {
	text = strings.ToUpper(strings.Join(strings.Fields(text), ""))
	layout := "15:04"
	if strings.Count(text[:min(len(text), len("15:04:"))], ":") == 2 {
		layout += ":05"
	}
	if strings.Contains(text, "AM") || strings.Contains(text, "PM") {
		layout = "3" + layout[2:] + "PM"
	}
	for _, zone := range []string{"", "Z07:00", "Z07", "Z0700", "UTC", "GMT"} { // other names are ambiguous
		if t, err := time.ParseInLocation(layout+zone, text, time.UTC); err == nil {
			return t, zone != "", true
		}
	}
	return t, false, false
}

var (
	dateSeparators = strings.NewReplacer(". ", "-", ", ", "-", ".", "-", "/", "-", " ", "-")
	// dayLayouts have only one reading.
	dayLayouts = []string{
		"2006-1-2", "2-Jan-2006", "2-January-2006", "Jan-2-2006", "January-2-2006",
		"Mon-2-Jan-2006", "Mon-Jan-2-2006", "Monday-January-2-2006",
	}
	dateOrders = map[string]string{"dmy": "2-1-2006", "mdy": "1-2-2006"}
)

// day returns the midnight in UTC of a date.
func (n *Notation) day(text string) (time.Time, error) {
	dashed := dateSeparators.Replace(text)
	if n.DateOrder != "" {
		if t, err := time.Parse(dateOrders[n.DateOrder], dashed); err == nil {
			return t, nil
		}
	}
	for _, layout := range dayLayouts {
		if t, err := time.Parse(layout, dashed); err == nil {
			return t, nil
		}
	}
	dayFirst, notDayFirst := time.Parse(dateOrders["dmy"], dashed)
	monthFirst, notMonthFirst := time.Parse(dateOrders["mdy"], dashed)
	switch {
	case notDayFirst != nil && notMonthFirst != nil:
		return time.Time{}, fmt.Errorf("%.40q is not a date with a four-digit year, such as 2026-12-24", text)
	case n.DateOrder != "":
		return time.Time{}, fmt.Errorf("%q is not a date with --date-order %s", text, n.DateOrder)
	case notDayFirst != nil:
		return monthFirst, nil
	case notMonthFirst != nil || dayFirst.Equal(monthFirst):
		return dayFirst, nil
	}
	return time.Time{}, fmt.Errorf("%q could be %s or %s: set --date-order dmy or --date-order mdy",
		text, dayFirst.Format("2 January"), monthFirst.Format("2 January"))
}

// inZone returns the time at which the clocks of a zone show wall, which is in UTC.
func inZone(wall time.Time, zone *time.Location) (time.Time, error) {
	t, ok := InZone(wall, zone)
	if !ok {
		return wall, fmt.Errorf("%s is ambiguous or does not exist in %v, because the clocks change: add an offset such as +01:00",
			wall.Format(time.DateTime), zone)
	}
	return t, nil
}

// InZone returns the time at which the clocks of a zone show wall, which is in UTC. ok is false if
// a change of the clocks skips or repeats it.
func InZone(wall time.Time, zone *time.Location) (_ time.Time, ok bool) {
	found := make([]time.Time, 0, 2)
	for _, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := wall.Add(near).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, then := t.Zone(); then == offset {
			found = append(found, t)
		}
	}
	if len(found) == 0 {
		return wall, false
	}
	return found[0], found[0].Equal(found[len(found)-1])
}
