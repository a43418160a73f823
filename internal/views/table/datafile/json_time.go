package datafile

import (
	"slices"
	"strings"
	"time"

	"github.com/parquet-go/jsonlite"
	"github.com/parquet-go/parquet-go"

	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// isoTime is a date, a time of day or both, as a column holds them.
type isoTime struct {
	value parquet.Value
	nanos int64 // beyond the microseconds of value: 0 to 999
	finer bool  // the text has digits beyond nanoseconds
}

// timeOf reads a text in ISO 8601, in its extended or basic format. It reports false if the text is
// not of that kind, or outside of the years 1 to 9999.
func timeOf(kind schema.Kind, v *jsonlite.Value) (t isoTime, ok bool) {
	if v.Kind() != jsonlite.String {
		return t, false
	}
	s := isoScanner{rest: v.String()}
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

// keepNanos stores the nanoseconds of the time in c in its companion column, as typed.Nanos does.
// It reports false if there is no such column, and requests one unless c is an element of a list or
// map.
func (w *Writer) keepNanos(c *column, nanos int64) bool {
	sources := w.layout.fields
	if c.parent != nil {
		sources = c.parent.sources
	}
	if sources == nil {
		return false
	}
	for _, beside := range sources[c.Source+typed.NanosSuffix] {
		if beside.Kind != schema.Long {
			continue
		}
		// That column has been written already: it belongs to a JSON field that happens to have
		// this name.
		if beside.ID < c.ID {
			return false
		}
		beside.nanos = nanos
		return true
	}
	if !c.lacksNanos {
		c.lacksNanos = true
		w.misses.Merge(&schema.Shape{Stated: []*schema.Field{c.parent.around(typed.NanosField(c.Name, c.Source))}})
	}
	return false
}

// around wraps f in copies of c and its ancestors, and returns the top-level field. c is nil for
// the top level.
func (c *column) around(f *schema.Field) *schema.Field {
	for ; c != nil; c = c.parent {
		outer := *c.Field
		outer.Fields = []*schema.Field{f}
		if c.Kind == schema.Map {
			outer.Fields = slices.Insert(outer.Fields, 0, c.Fields[0])
		}
		f = &outer
	}
	return f
}
