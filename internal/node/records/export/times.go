package export

import (
	"fmt"
	"math"
	"time"
)

// Timestamps need not be in order: a till that was offline sends yesterday's last sales today. So
// an export of yesterday cannot stop at a partition's first record of today. The leader finds such
// records (package stretch). Without its aid, as from Kafka, an export reads on until the records
// are a day past its range. One record from a wrong clock does not prove that; a long run does.
const (
	lateMax = 24 * time.Hour
	pastRun = 1000
)

// Times is the range of timestamps that an export has, in milliseconds: Since <= timestamp < Until.
type Times struct {
	Since int64 `json:"since"`
	Until int64 `json:"until"`
	ToEnd bool  `json:"to_end"` // read each partition to its end, however far its records are past the range
}

// AllTimes has all records, even those without a timestamp.
var AllTimes = Times{Since: math.MinInt64, Until: math.MaxInt64}

// Has reports whether a timestamp is in the range.
func (t Times) Has(timestamp int64) bool {
	return timestamp >= t.Since && (timestamp < t.Until || t.Until == math.MaxInt64)
}

// Horizon returns the timestamp before which an export never stops reading; false if it reads to
// the end.
func (t Times) Horizon() (timestamp int64, ok bool) {
	if t.ToEnd || t.Until > math.MaxInt64-lateMax.Milliseconds() {
		return 0, false
	}
	return t.Until + lateMax.Milliseconds(), true
}

// StoppedAtDamage is the warning of an export that has met damaged records past its horizon.
func StoppedAtDamage(topic string, partition int32, offset int64) string {
	return fmt.Sprintf("%s/%d: stopped at offset %d, which is damaged and over a day past the range; "+
		"late records from there on are missing, if any. `chronik cluster status` shows the damage",
		topic, partition, offset)
}

// Run counts a partition's latest consecutive records at or after the horizon.
type Run int

// Ends takes the timestamp of a partition's next record, and reports whether the export of that
// partition ends with it.
func (r *Run) Ends(t Times, timestamp int64) bool {
	if horizon, ok := t.Horizon(); ok && timestamp >= horizon {
		*r++
	} else {
		*r = 0
	}
	return *r >= pastRun
}
