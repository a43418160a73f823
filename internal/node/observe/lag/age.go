package lag

import (
	"time"

	"chronik/internal/cluster/bounds"
)

// Age finds the age of a backlog from the first record of each of its parts, for the routes and
// for `chronik group`. The zero value is an empty backlog.
type Age struct {
	millis                  int64 // the lowest timestamp, if timed
	timed, untimed, unknown bool
}

// Add adds a part whose first record has this timestamp, or [bounds.Untimed].
func (a *Age) Add(millis int64) {
	if millis == bounds.Untimed {
		a.untimed = true
		return
	}
	if !a.timed || millis < a.millis {
		a.millis = millis
	}
	a.timed = true
}

// AddUnknown adds a part that could not be read.
func (a *Age) AddUnknown() { a.unknown = true }

// Seconds returns the age; nil if a part is unknown, or if no record has a timestamp.
func (a *Age) Seconds(now time.Time) *float64 {
	switch {
	case a.unknown, a.untimed && !a.timed:
		return nil
	case !a.timed:
		return new(0.0)
	}
	return new(float64(max(0, now.UnixMilli()-a.millis)) / 1000)
}

// HasAge reports whether a group with this lag, and this many records in partitions without an
// offset, has a known age. Without lag, an age of 0 would hide that those records may be unread.
func HasAge(lag, uncommitted int64) bool { return lag > 0 || uncommitted == 0 }
