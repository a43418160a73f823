package datafile

import (
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// parsed is a text as a value of a column with another type.
type parsed struct {
	value parquet.Value
	nanos int64 // of a time, beyond the microseconds of value: 0 to 999
	finer bool  // the time has digits beyond nanoseconds
}

var decimalPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^-?[0-9]{1,80}(\.[0-9]{1,80})?$`)
})

// parse returns a text as a decimal, a UUID or a time. It reports false if it is no value of the
// column's type.
func (c *column) parse(text string) (p parsed, ok bool) {
	switch c.Kind {
	case schema.Decimal:
		if decimalPattern().MatchString(text) {
			p.value, ok = c.number(text)
		}
	case schema.UUID:
		var id []byte
		id, ok = schema.AsUUID(text)
		p.value = parquet.FixedLenByteArrayValue(id)
	case schema.Date, schema.Time, schema.Timestamp, schema.LocalTimestamp:
		return timeOf(c.Kind, text)
	}
	return p, ok
}

// timeOf reads a text in ISO 8601, in its extended or basic format. It reports false if the text is
// not of that kind, or outside of the years 1 to 9999.
func timeOf(kind schema.Kind, text string) (t parsed, ok bool) {
	s := isoScanner{rest: text}
	var days, nanos int64
	if kind != schema.Time {
		days = s.date()
	}
	if kind != schema.Date {
		separated := s.skip("Tt ")
		s.require(separated || kind == schema.Time)
		nanos = s.clock()
	}
	t.nanos, t.finer = nanos%1000, s.finer
	micros := days*24*time.Hour.Microseconds() + nanos/1000
	switch kind {
	case schema.Date:
		t.value, ok = typed.Date(days)
	case schema.Time:
		t.value, ok = typed.Time(micros)
	case schema.Timestamp:
		t.value, ok = typed.Micros(micros - s.offset().Microseconds())
	default:
		t.value, ok = typed.Micros(micros)
	}
	return t, ok && !s.failed && s.rest == ""
}

// isoScanner reads the parts of a time. Its results mean nothing once it has failed.
type isoScanner struct {
	rest          string
	failed, finer bool
}

func (s *isoScanner) require(condition bool) { s.failed = s.failed || !condition }

// skip reads the next character if it is one of chars.
func (s *isoScanner) skip(chars string) bool {
	found := s.rest != "" && strings.IndexByte(chars, s.rest[0]) >= 0
	if found {
		s.rest = s.rest[1:]
	}
	return found
}

func (s *isoScanner) atDigit() bool { return s.rest != "" && s.rest[0] >= '0' && s.rest[0] <= '9' }

func (s *isoScanner) number(digits, most int) (n int) {
	for range digits {
		if s.require(s.atDigit()); s.failed {
			return 0
		}
		n, s.rest = n*10+int(s.rest[0]-'0'), s.rest[1:]
	}
	s.require(n <= most)
	return n
}

// date returns the days since 1970 of 2026-12-24 or 20261224.
func (s *isoScanner) date() int64 {
	year := s.number(4, 9999)
	extended := s.skip("-")
	month := time.Month(s.number(2, 12))
	s.require(s.skip("-") == extended)
	t := time.Date(year, month, s.number(2, 31), 0, 0, 0, 0, time.UTC)
	s.require(t.Month() == month)
	return t.Unix() / (24 * 3600)
}

// clock returns the nanoseconds since midnight of 08, 08:00, 08:00:00 or 08:00:00.5, also without
// the colons. 24:00 is the end of the day.
func (s *isoScanner) clock() int64 {
	d := time.Duration(s.number(2, 24)) * time.Hour
	extended := s.skip(":")
	if extended || s.atDigit() {
		d += time.Duration(s.number(2, 59)) * time.Minute
		if extended && s.skip(":") || !extended && s.atDigit() {
			d += time.Duration(s.number(2, 59))*time.Second + s.fraction()
		}
	}
	s.require(d <= 24*time.Hour)
	return d.Nanoseconds()
}

func (s *isoScanner) fraction() (d time.Duration) {
	if !s.skip(".,") {
		return 0
	}
	s.require(s.atDigit())
	for unit := time.Second / 10; !s.failed && s.atDigit(); unit /= 10 {
		digit := s.number(1, 9)
		d += time.Duration(digit) * unit
		s.finer = s.finer || unit == 0 && digit > 0
	}
	return d
}

// offset returns the offset from UTC of Z, +01, +0100 or +01:00.
func (s *isoScanner) offset() time.Duration {
	s.skip(" ")
	if s.skip("Zz") {
		return 0
	}
	west := s.skip("-")
	s.require(west || s.skip("+"))
	d := time.Duration(s.number(2, 23)) * time.Hour
	if s.skip(":") || s.atDigit() {
		d += time.Duration(s.number(2, 59)) * time.Minute
	}
	if west {
		return -d
	}
	return d
}
