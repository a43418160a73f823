package produce

import (
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/node/records/export"
)

const (
	pastLimitKey   = "message.timestamp.before.max.ms"
	futureLimitKey = "message.timestamp.after.max.ms"
)

// timestampLimits has those of a topic's limits on timestamps that are known and apply, by key.
// A broker rejects a whole batch for one timestamp, so a mistyped year would leave a gap of
// thousands of rows in an import.
type timestampLimits map[string]int64

func timestampLimitsOf(configs []kadm.Config) timestampLimits {
	limits := timestampLimits{}
	for _, c := range configs {
		if c.Key == "message.timestamp.type" && c.MaybeValue() == "LogAppendTime" {
			return nil
		}
		millis, err := strconv.ParseInt(c.MaybeValue(), 10, 64)
		if err == nil && (c.Key == pastLimitKey || c.Key == futureLimitKey) {
			limits[c.Key] = millis
		}
	}
	return limits
}

func (l timestampLimits) check(t time.Time) error {
	if t.IsZero() || t.UnixMilli() == export.NoTimestamp { // the record has no timestamp of its own
		return nil
	}
	ahead := t.UnixMilli() - time.Now().UnixMilli()
	key := futureLimitKey
	direction := "future"
	if ahead < 0 {
		key = pastLimitKey
		direction = "past"
	}
	if limit, known := l[key]; !known || max(ahead, -ahead) <= limit {
		return nil
	}
	return fmt.Errorf("the timestamp %s is too far in the %s: correct it, or raise the topic's %s", t.UTC().Format(time.RFC3339), direction, key)
}
