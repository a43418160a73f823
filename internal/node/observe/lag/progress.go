package lag

import (
	"context"
	"iter"
	"slices"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/node/http/api"
)

const (
	// commitsMissed is how long an offset must stand before its records count as waiting. Most
	// clients commit every 5 s, so a group that works has no such partition, and adds no series.
	commitsMissed = 10 * time.Second
	// aheadMax is how far a timestamp may be in the future before it is taken for a mistake.
	aheadMax = time.Minute
	// arrivalsMax limits the memory of Arrivals.
	arrivalsMax = 20_000
)

// Progress is how far a group is in one partition.
type Progress struct {
	Topic     string
	Partition int32
	// Age is that of the first record that the group has yet to process; negative if it is unknown.
	Age time.Duration
	// Waiting is set if there are records to process, and a member has the partition or the group
	// has lost its consumers.
	Waiting bool
	// Position changes with each commit of another offset, and with each acknowledgement. It comes
	// from durable state as far as possible, so that a new coordinator or leader reports the same.
	Position int64
}

// Survey takes the place of Count and Time for many groups. It dates records by the headers of
// their batches, which counting reads anyway. Call Refine next.
func (l *Logs) Survey(ctx context.Context, arrivals *Arrivals, views []group.View) {
	l.arrived = arrivals.update(l, views)
	spans := l.spansOf(views)
	for _, all := range l.arrived {
		for _, a := range all {
			spans = append(spans, a.Span)
		}
	}
	l.heads = l.finder.Heads(ctx, spans)
	l.times = make(map[bounds.Span]int64, len(l.heads))
	for s, h := range l.heads {
		if h.Skipped > 0 {
			l.skipped[s] = h.Skipped
		}
		if h.Millis >= 0 {
			l.times[s] = h.Millis
		}
	}
}

// Refine reads the records whose headers have not told their times, and the first records of the
// groups in exact. If the limits on reading end that, a header's time stays.
func (l *Logs) Refine(ctx context.Context, now time.Time, exact []group.View) {
	var unsure []bounds.Span
	for s, h := range l.heads {
		if h.Millis < 0 || h.Rough {
			unsure = append(unsure, s)
		}
	}
	l.time(ctx, exact, unsure)
	l.lookPastFuture(ctx, now)
}

// lookPastFuture keeps a record with a timestamp in the future from hiding the age of those behind
// it. It samples the records 1, 8, 64, ... offsets further on, and takes the oldest.
func (l *Logs) lookPastFuture(ctx context.Context, now time.Time) {
	samples := map[bounds.Span][]bounds.Span{}
	var all []bounds.Span
	for s := range l.heads {
		if l.times[s] <= now.Add(aheadMax).UnixMilli() {
			continue
		}
		for step := kafka.Offset(1); step < s.To-s.From; step *= 8 {
			samples[s] = append(samples[s], bounds.Span{ID: s.ID, From: s.From + step, To: s.To})
		}
		all = append(all, samples[s]...)
	}
	if all == nil {
		return
	}
	times := l.finder.FirstTimes(ctx, all)
	for s, later := range samples {
		for _, sample := range later {
			if millis, known := times[sample]; known && millis != bounds.Untimed {
				l.times[s] = min(l.times[s], millis)
			}
		}
	}
}

// Progress yields a group's progress in each partition in which it has a position. Call Survey and
// Refine first.
func (l *Logs) Progress(v *group.View, now time.Time) iter.Seq[Progress] {
	return func(yield func(Progress) bool) {
		served := l.servedBy(v)
		for i := range v.Offsets {
			o := &v.Offsets[i]
			p := Progress{Topic: o.Topic, Partition: o.Partition, Age: -1, Position: int64(o.Offset)}
			if q := l.queueOf(v, o); q != nil {
				l.queueProgress(&p, q, now)
			} else if s, known := l.unread(v, o); !api.HasPosition(o.Offset) {
				continue
			} else if known {
				p.Age = durationOf(l.seconds(now, s))
				p.Waiting = l.readable(s) > 0 && now.Sub(o.Moved) >= commitsMissed
			}
			p.Waiting = p.Waiting && served(o.Topic, o.Partition)
			if !yield(p) {
				return
			}
		}
		for _, a := range l.arrived[v.Group] {
			p := Progress{Topic: a.topic, Partition: a.ID.Partition, Position: int64(kafka.NoOffset)}
			p.Age = durationOf(l.seconds(now, a.Span))
			p.Waiting = l.readable(a.Span) > 0 && served(p.Topic, p.Partition)
			if !yield(p) {
				return
			}
		}
	}
}

// Late returns the partitions in which a group is further behind than limit. complete is false if
// the age of a partition is unknown.
func (l *Logs) Late(v *group.View, now time.Time, limit time.Duration) (late []Progress, complete bool) {
	complete = true
	for p := range l.Progress(v, now) {
		complete = complete && p.Age >= 0
		if p.Age > limit {
			late = append(late, p)
		}
	}
	return late, complete
}

// durationOf converts an age. Timestamps are not negative, so it cannot overflow.
func durationOf(seconds *float64) time.Duration {
	if seconds == nil {
		return -1
	}
	return time.Duration(*seconds * float64(time.Second))
}

// readable returns the records of a span, or 0 while an open transaction holds up the first. The
// coordinator does not know the members' isolation level, and that transaction has its own alert.
func (l *Logs) readable(s bounds.Span) int64 {
	if h, known := l.heads[s]; !known || h.Unstable {
		return 0
	}
	return l.records(s)
}

func (l *Logs) queueProgress(p *Progress, q *queue, now time.Time) {
	if q.led == nil {
		return
	}
	var b backlog
	b.addQueue(q)
	p.Age = durationOf(l.age(now, b))
	due := q.Unfinished - q.Delayed - q.Archiving - q.BehindKey
	p.Waiting = due > 0 || l.readable(q.untouched()) > 0
	// Records that die of expired locks are finished, but no progress.
	p.Position = int64(q.End) - q.Unfinished + q.Archiving - q.dead + q.OtherAcks
}

// servedBy returns a function that reports whether a member of a group is meant to work on a
// partition. A queue's partitions pass from member to member, so its subscriptions count.
func (l *Logs) servedBy(v *group.View) func(topic string, partition int32) bool {
	type place struct {
		topic     string
		partition int32
	}
	var assigned map[place]bool
	lost := l.Lost(v) != group.Finished
	return func(topic string, partition int32) bool {
		switch {
		case l.img.Paused(v.Group):
			return false
		case len(v.Members) == 0:
			return lost
		case v.Type == group.ShareType:
			return slices.Contains(v.Signs.Subscribed, topic)
		case assigned == nil:
			assigned = map[place]bool{}
			for name, p := range reading(l.img, v) {
				assigned[place{name, p}] = true
			}
		}
		return assigned[place{topic, partition}]
	}
}

// Arrivals remembers where each assigned partition without a committed offset ended when it was
// first seen. The zero value is ready, and safe for concurrent use.
//
// A member may have started at the end of such a partition, so the records that were there prove
// nothing. But wherever it has started, it has to process those that arrive afterwards. Suppose
// that the log ends at 40, and later at 45 while the group still has no offset: offsets 40 to 44
// wait. Groups without any offset are left out, because many applications never commit.
type Arrivals struct {
	mu struct {
		contain.Mutex
		ends map[arrivalKey]kafka.Offset
	}
}

type arrivalKey struct {
	group string
	id    kafka.TopicPartition
}

// arrival is what has arrived in a partition without a committed offset.
type arrival struct {
	bounds.Span
	topic string
}

// update returns the arrivals of each group, and forgets the partitions that views no longer have.
func (a *Arrivals) update(l *Logs, views []group.View) map[string][]arrival {
	a.mu.Lock()
	defer a.mu.Unlock()
	ends := map[arrivalKey]kafka.Offset{}
	arrived := map[string][]arrival{}
	for i := range views {
		v := &views[i]
		if v.Type == group.ShareType || len(v.Offsets) == 0 {
			continue
		}
		for topic, id := range withoutCommit(l.img, v) {
			key := arrivalKey{v.Group, id}
			b, known := l.bounds[id]
			first, seen := a.mu.ends[key]
			if _, repeated := ends[key]; repeated || !seen && !known || len(ends) >= arrivalsMax {
				continue
			}
			if !seen {
				first = b.End
			}
			ends[key] = first
			if from := max(first, b.Start); known && from < b.End {
				s := bounds.Span{ID: id, From: from, To: b.End}
				arrived[v.Group] = append(arrived[v.Group], arrival{s, topic})
			}
		}
	}
	a.mu.ends = ends
	return arrived
}
