package lag

import (
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/coord/share"
)

// Window sums up a [share.Status], which can have thousands of runs. Nodes send it to each other as
// JSON. Times are in milliseconds since 1970.
type Window struct {
	Start      kafka.Offset `json:"start"`
	End        kafka.Offset `json:"end"`
	Unfinished int64        `json:"unfinished,omitempty"`
	Locked     int64        `json:"locked,omitempty"`
	Delayed    int64        `json:"delayed,omitempty"`
	Archiving  int64        `json:"archiving,omitempty"`
	BehindKey  int64        `json:"behind_key,omitempty"`
	NextDue    int64        `json:"next_due,omitempty"`
	Oldest     *Oldest      `json:"oldest,omitempty"`
	Blocker    *Blocker     `json:"blocker,omitempty"`

	Full            share.Limit `json:"full,omitempty"`
	Unreadable      bool        `json:"unreadable,omitempty"`
	Unfetched       bool        `json:"unfetched,omitempty"`
	Awaited         bool        `json:"awaited,omitempty"`
	Overrun         int64       `json:"overrun,omitempty"`
	StoreError      string      `json:"store_error,omitempty"`
	DeadLetterError string      `json:"dead_letter_error,omitempty"`
}

// Oldest is the first unfinished record of a Window that is not delayed.
type Oldest struct {
	Offset     kafka.Offset `json:"offset"`
	Deliveries int16        `json:"deliveries"`
	Member     []byte       `json:"member,omitempty"` // a member's ID need not be UTF-8
	Acquired   int64        `json:"acquired,omitempty"`
	Deadline   int64        `json:"deadline,omitempty"`
}

// Blocker is a delayed record that holds up others with its key.
type Blocker struct {
	Offset kafka.Offset `json:"offset"`
	Due    int64        `json:"due"`
}

// storedWindow returns the window of a state without locks. Retention may have deleted records that
// the state still has.
func storedWindow(s share.State, logStart kafka.Offset, now time.Time) Window {
	w := Window{Start: s.Start(), End: s.End}
	for _, r := range s.Runs {
		if r.First = max(r.First, logStart); r.Len() <= 0 {
			continue
		}
		w.Unfinished += r.Len()
		if r.Cause != share.NoCause {
			w.Archiving += r.Len()
		} else if r.NotBefore > now.UnixMilli() {
			if w.Delayed += r.Len(); w.NextDue == 0 || r.NotBefore < w.NextDue {
				w.NextDue = r.NotBefore
			}
			continue
		}
		if w.Oldest == nil {
			w.Oldest = &Oldest{Offset: r.First, Deliveries: r.Deliveries}
		}
	}
	return w
}

func liveWindow(s *share.Status, logStart kafka.Offset, now time.Time) Window {
	w := storedWindow(s.State, logStart, now)
	w.Locked, w.BehindKey = min(s.Locked, w.Unfinished-w.Delayed-w.Archiving), s.BehindKey
	w.Full, w.Unreadable, w.StoreError, w.DeadLetterError = s.Full, s.Unreadable, s.StoreError, s.DeadLetterError
	w.Unfetched, w.Awaited, w.Overrun = s.Unfetched, s.Awaited, s.Overrun
	if b := s.Blocker; b != nil && b.First >= logStart {
		w.Blocker = &Blocker{b.First, b.NotBefore}
	}
	if o := s.Oldest; o != nil && o.Offset >= logStart {
		if w.Oldest = (&Oldest{Offset: o.Offset, Deliveries: o.Deliveries}); o.Member != "" {
			w.Oldest.Member = []byte(o.Member)
			w.Oldest.Acquired, w.Oldest.Deadline = o.Acquired.UnixMilli(), o.Deadline.UnixMilli()
		}
	}
	return w
}
