package clock

import (
	"cmp"
	"maps"
	"sync"
	"time"
)

const (
	// LogPause is the interval in which a LogLimit allows one message per key.
	LogPause = time.Minute
	// maxLogKeys bounds the keys that a LogLimit tracks unless its Keys field is set.
	maxLogKeys = 100
	// sweepPause is the time between two scans of all keys for outdated ones.
	sweepPause = time.Second
)

// LogLimit prevents repeated messages from filling a log: it allows one message per key and
// [LogPause]. The zero value is ready to use. Keys beyond the limit are counted under the zero
// value of K.
type LogLimit[K comparable] struct {
	// Keys is the number of keys to track; 0 means 100. All further keys share one entry.
	Keys int

	mu    sync.Mutex
	keys  map[K]*quiet
	swept time.Time // when outdated keys were removed last
}

type quiet struct {
	until      time.Time
	suppressed int
}

// Allow reports whether to log a message, and how many messages with the same key were suppressed
// since the last one was logged.
func (l *LogLimit[K]) Allow(key K, now time.Time) (suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := l.keys[key]
	if q == nil {
		q = l.addLocked(key, now)
	}
	if now.Before(q.until) {
		q.suppressed++
		return 0, false
	}
	suppressed = q.suppressed
	q.until, q.suppressed = now.Add(LogPause), 0
	return suppressed, true
}

func (l *LogLimit[K]) addLocked(key K, now time.Time) *quiet {
	if l.keys == nil {
		l.keys = map[K]*quiet{}
	}
	most := cmp.Or(l.Keys, maxLogKeys)
	if len(l.keys) >= most && now.Sub(l.swept) >= sweepPause {
		l.swept = now
		maps.DeleteFunc(l.keys, func(_ K, q *quiet) bool { return !now.Before(q.until) })
	}
	if len(l.keys) >= most {
		var others K
		key = others
		if q := l.keys[key]; q != nil {
			return q
		}
	}
	q := &quiet{}
	l.keys[key] = q
	return q
}
