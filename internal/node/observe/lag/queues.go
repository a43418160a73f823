package lag

import (
	"context"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/http/api"
)

// AddStarts replaces a share group's v.Offsets with the first unfinished offset of each partition.
// Call it before the other functions of this package.
func AddStarts(v *group.View) {
	if v.Type == group.ShareType {
		v.Offsets = nil
	}
	for _, s := range v.Shares {
		v.Offsets = append(v.Offsets,
			group.OffsetView{Topic: s.Topic, Partition: s.Partition, Offset: s.State.Start(), Committed: s.Written})
	}
}

// queue is the state of a share group in one partition.
type queue struct {
	Window // from the leader if it has one, otherwise from the coordinator
	id     kafka.TopicPartition
	led    *Led  // nil if the leader does not respond
	dead   int64 // number of dead letters; from the coordinator, so that a failover does not lower it
}

type queueName struct {
	group, topic string
	partition    int32
}

func findQueues(
	ctx context.Context, ask func(context.Context, []share.Key) map[share.Key]*Led, views []group.View, now time.Time,
) map[queueName]*queue {
	keyOf := func(v *group.View, s *group.ShareView) share.Key {
		return share.Key{Group: v.Group, Partition: kafka.TopicPartition{Topic: s.TopicID, Partition: s.Partition}}
	}
	var keys []share.Key
	for i := range views {
		for _, s := range views[i].Shares {
			keys = append(keys, keyOf(&views[i], &s))
		}
	}
	found, queues := ask(ctx, keys), map[queueName]*queue{}
	for i := range views {
		for _, s := range views[i].Shares {
			key := keyOf(&views[i], &s)
			q := &queue{id: key.Partition, led: found[key], dead: s.State.Dead}
			switch {
			case q.led == nil:
				q.Window = storedWindow(s.State, 0, now)
			case q.led.Window == nil:
				q.Window = storedWindow(s.State, q.led.Start, now)
			default:
				q.Window = *q.led.Window
			}
			queues[queueName{key.Group, s.Topic, s.Partition}] = q
		}
	}
	return queues
}

// queueOf returns the state of a share group in the partition of o; nil for other types of groups.
func (l *Logs) queueOf(v *group.View, o *group.OffsetView) *queue {
	return l.queues[queueName{v.Group, o.Topic, o.Partition}]
}

// untouched returns the range of offsets that the partition's leader has not read for the share
// group yet. q.led must not be nil.
func (q *queue) untouched() bounds.Span {
	return bounds.Span{ID: q.id, From: min(max(q.End, q.led.Start), q.led.End), To: q.led.End}
}

func (b *backlog) addQueue(q *queue) {
	if q.led == nil {
		b.partial = true
		return
	}
	b.unfinished += q.Unfinished
	if s := q.untouched(); s.From < s.To {
		b.spans = append(b.spans, s)
	}
	for _, r := range q.Ready {
		b.oldest = append(b.oldest, readySpan{bounds.Span{ID: q.id, From: r.Offset, To: q.led.End}, r.Due})
	}
}

// waiting returns the number of records that could be delivered to a member now. q.led must not be
// nil.
func (l *Logs) waiting(q *queue) int64 {
	return l.records(q.untouched()) + q.Unfinished - q.Locked - q.Delayed - q.Archiving
}

func (l *Logs) queueCounts(v *group.View, offsets ...group.OffsetView) (c api.QueueCounts) {
	waiting, locked, known := int64(0), int64(0), true
	for i := range offsets {
		q := l.queueOf(v, &offsets[i])
		c.Delayed, c.Archiving, c.Dead = c.Delayed+q.Delayed, c.Archiving+q.Archiving, c.Dead+q.dead
		if known = known && q.led != nil; known {
			waiting, locked = waiting+l.waiting(q), locked+q.Locked
		}
	}
	if known {
		c.Waiting, c.Locked = &waiting, &locked
	}
	return c
}

// fillQueue adds to row the fields that only a share group has.
func (l *Logs) fillQueue(row *api.GroupOffset, v *group.View, o group.OffsetView, now time.Time) {
	q := l.queueOf(v, &o)
	row.Offset, row.Queue = q.Start, &api.QueuePartition{
		QueueCounts: l.queueCounts(v, o), Next: q.End, Unfinished: q.Unfinished, BehindKey: q.BehindKey,
		Full: string(q.Full), DeadLettersFail: q.DeadLetterError != "",
	}
	if q.NextDue != 0 {
		row.Queue.NextDue = new(q.nextDue())
	}
	if q.led != nil {
		var b backlog
		b.addQueue(q)
		row.Start, row.End, row.Lag, row.LagSeconds = q.led.Start, q.led.End, l.total(b), l.age(now, b)
		row.Queue.Oldest = q.oldestRecord(v)
		for _, l := range q.Locks {
			row.Queue.Held = append(row.Queue.Held, api.QueueRange{QueueRecord: *l.record(v), End: l.End})
		}
	}
}

func (q *queue) nextDue() time.Time { return dueTime(q.NextDue) }

// dueTime caps the end of a delay to a year that JSON can represent. A producer can put any time in
// the header.
func dueTime(millis int64) time.Time {
	last := time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC)
	return time.UnixMilli(min(millis, last.UnixMilli())).UTC()
}

func (q *queue) oldestRecord(v *group.View) *api.QueueRecord {
	if q.Oldest == nil {
		return nil
	}
	return q.Oldest.record(v)
}

func (o *Oldest) record(v *group.View) *api.QueueRecord {
	r := &api.QueueRecord{Offset: o.Offset, Deliveries: o.Deliveries}
	if len(o.Member) == 0 {
		return r
	}
	r.Lock = &api.QueueLock{
		Member: string(o.Member), Since: time.UnixMilli(o.Acquired).UTC(), Until: time.UnixMilli(o.Deadline).UTC(),
	}
	for i := range v.Members {
		if m := &v.Members[i]; m.ID == r.Lock.Member {
			r.Lock.Client, r.Lock.Host = m.Client, m.Host
		}
	}
	return r
}

// FailingDeadLetters returns the number of a share group's partitions whose dead letters cannot be
// written. known is false if the count is 0 but some leaders have not responded.
func (l *Logs) FailingDeadLetters(v *group.View) (n int64, known bool) {
	known = true
	for i := range v.Offsets {
		q := l.queueOf(v, &v.Offsets[i])
		if known = known && q.led != nil; q.DeadLetterError != "" {
			n++
		}
	}
	return n, known || n > 0
}

// Endangered returns the topics in which retention may delete a share group's unfinished records:
// retention does not wait for the group, and a record has waited, or is delayed, for half of the
// retention time.
func Endangered(v *group.View, offsets []api.GroupOffset, now time.Time, retention func(topic string) time.Duration) []string {
	longest := map[string]time.Duration{}
	for _, s := range v.Shares {
		if !s.Holds {
			longest[s.Topic] = max(longest[s.Topic], 0)
			for _, r := range s.State.Runs {
				longest[s.Topic] = max(longest[s.Topic], time.UnixMilli(r.NotBefore).Sub(now))
			}
		}
	}
	for _, o := range offsets {
		if wait, ok := longest[o.Topic]; ok && o.LagSeconds != nil {
			longest[o.Topic] = max(wait, time.Duration(*o.LagSeconds*float64(time.Second)))
		}
	}
	return lists.Filter(slices.Sorted(maps.Keys(longest)), func(topic string) bool {
		return longest[topic] > retention(topic)/2
	})
}

// Demands returns, for each partition of a share group, the records that additional members could
// get.
func (l *Leaders) Demands(ctx context.Context, v group.View) group.Demands {
	demands := group.Demands{}
	for _, q := range findQueues(ctx, l.Shares, []group.View{v}, l.o.Clock.Now()) {
		if q.led != nil {
			demands[q.id] = q.demand()
		}
	}
	return demands
}

func (q *queue) demand() group.Demand {
	d := group.Demand{Locked: q.Locked > 0}
	if q.Awaited || q.End < 0 { // a waiting fetch proves that no record is available
		return d
	}
	d.Ready = max(0, q.Unfinished-q.Locked-q.Delayed-q.Archiving-q.BehindKey)
	if s := q.untouched(); q.Full == "" {
		d.Next, d.End = s.From, s.To
	}
	return d
}

// Window is a summary of a share group's unfinished records in one partition; the full
// [share.Status] can have thousands of ranges. Nodes send it to each other as JSON. Times are in
// milliseconds since 1970.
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
	Distant    *Blocker     `json:"distant,omitempty"` // the first record that is due after share.MaxDelay
	Locks      []Lock       `json:"locks,omitempty"`   // as in [share.Status]

	Ready []share.Ready `json:"ready,omitempty"` // as in [share.Status]

	Full            share.Limit `json:"full,omitempty"`
	Unreadable      bool        `json:"unreadable,omitempty"`
	Unfetched       bool        `json:"unfetched,omitempty"`
	Awaited         bool        `json:"awaited,omitempty"`
	Overrun         int64       `json:"overrun,omitempty"`
	OtherAcks       int64       `json:"other_acks,omitempty"`
	StoreError      string      `json:"store_error,omitempty"`
	DeadLetterError string      `json:"dead_letter_error,omitempty"`
}

// Oldest is the first record of a share group in a partition that is neither finished nor delayed.
type Oldest struct {
	Offset     kafka.Offset `json:"offset"`
	Deliveries int16        `json:"deliveries"`
	Member     []byte       `json:"member,omitempty"` // a member's ID need not be UTF-8
	Acquired   int64        `json:"acquired,omitempty"`
	Deadline   int64        `json:"deadline,omitempty"`
}

// Lock is a range of records that one member of a share group has locked. Oldest is the first of
// them.
type Lock struct {
	Oldest
	End kafka.Offset `json:"end"`
}

func oldestOf(u *share.Unfinished) Oldest {
	o := Oldest{Offset: u.Offset, Deliveries: u.Deliveries}
	if u.Member != "" {
		o.Member, o.Acquired, o.Deadline = []byte(u.Member), u.Acquired.UnixMilli(), u.Deadline.UnixMilli()
	}
	return o
}

// Blocker is a delayed record of a share group that holds up later records with the same key, or
// retention.
type Blocker struct {
	Offset kafka.Offset `json:"offset"`
	Due    int64        `json:"due"`
}

// storedWindow summarizes a share group's stored state in a partition, which does not include
// locks. Retention may have deleted records that the state still has.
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
			if w.Distant == nil && r.NotBefore > now.Add(share.MaxDelay).UnixMilli() {
				w.Distant = &Blocker{r.First, r.NotBefore}
			}
			continue
		}
		w.Ready = share.AppendReady(w.Ready, share.Ready{Offset: r.First, Due: r.NotBefore})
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
	w.OtherAcks = s.OtherAcks
	if b := s.Blocker; b != nil && b.First >= logStart {
		w.Blocker = &Blocker{b.First, b.NotBefore}
	}
	if o := s.Oldest; o != nil && o.Offset >= logStart {
		w.Oldest = new(oldestOf(o))
		w.Ready = s.Ready
	}
	for _, l := range s.Locks {
		if l.Offset = max(l.Offset, logStart); l.Offset < l.End {
			w.Locks = append(w.Locks, Lock{oldestOf(&l.Unfinished), l.End})
		}
	}
	return w
}
