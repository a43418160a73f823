package lag

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"
	"time"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter/retry"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// Finder combines the methods of *[bounds.Finder] and *[Leaders].
type Finder interface {
	Find(context.Context, []kafka.TopicPartition) map[kafka.TopicPartition]bounds.Bounds
	Skipped(context.Context, []bounds.Span) map[bounds.Span]int64
	Heads(context.Context, []bounds.Span) map[bounds.Span]bounds.Head
	FirstTimes(context.Context, []bounds.Span) map[bounds.Span]int64
	Shares(context.Context, []share.Key) map[share.Key]*Led
}

// Logs caches the partition data that one request needs to compute lag.
type Logs struct {
	Tails *Tails // may be nil

	img     *metadata.Image
	finder  Finder
	bounds  map[kafka.TopicPartition]bounds.Bounds
	skipped map[bounds.Span]int64 // offsets that are not lag; has an entry for each span that Count has tried
	times   map[bounds.Span]int64
	queues  map[queueName]*queue

	heads   map[bounds.Span]bounds.Head // from Survey
	arrived map[string][]arrival        // from Survey, by group
}

// Find fetches the log start and end offsets of the partitions in which the groups have committed
// offsets or assignments.
func Find(ctx context.Context, img *metadata.Image, finder Finder, now time.Time, views ...group.View) *Logs {
	ids := map[kafka.TopicPartition]bool{}
	for i := range views {
		for _, o := range views[i].Offsets {
			if topic := img.Topic(o.Topic); topic != nil && views[i].Type != group.ShareType {
				ids[topic.TopicPartition(o.Partition)] = true
			}
		}
		for _, id := range withoutCommit(img, &views[i]) {
			ids[id] = true
		}
	}
	l := &Logs{img: img, finder: finder, skipped: map[bounds.Span]int64{}}
	var queues contain.Group // ask concurrently, so that a leader that is down delays the request only once
	if slices.ContainsFunc(views, func(v group.View) bool { return len(v.Shares) > 0 }) {
		queues.Go(func() { l.queues = findQueues(ctx, finder.Shares, views, now) })
	}
	l.bounds = finder.Find(ctx, slices.Collect(maps.Keys(ids)))
	queues.Wait()
	return l
}

// withoutCommit yields the partitions that a group reads but has no committed offset for, each with
// its topic's name.
func withoutCommit(img *metadata.Image, v *group.View) iter.Seq2[string, kafka.TopicPartition] {
	return func(yield func(string, kafka.TopicPartition) bool) {
		for name, p := range reading(img, v) {
			at, found := slices.BinarySearchFunc(v.Offsets, p, func(o group.OffsetView, p int32) int {
				return cmp.Or(cmp.Compare(o.Topic, name), cmp.Compare(o.Partition, p))
			})
			topic := img.Topic(name)
			if found && api.HasPosition(v.Offsets[at].Offset) || topic == nil || topic.Partitions.At(p) == nil {
				continue
			}
			if !yield(name, topic.TopicPartition(p)) {
				return
			}
		}
	}
}

// reading yields the partitions that a group reads: its assigned partitions or, for a share group,
// all partitions of the topics that it has begun to read, even without members. A share group gets
// a start offset in a partition only at its first fetch.
func reading(img *metadata.Image, v *group.View) iter.Seq2[string, int32] {
	assigned := func(yield func(string, int32) bool) {
		for i := range v.Members {
			for name, partitions := range v.Members[i].Partitions {
				for _, p := range partitions {
					if !yield(name, p) {
						return
					}
				}
			}
		}
	}
	if v.Type != group.ShareType {
		return assigned
	}
	return func(yield func(string, int32) bool) {
		for name := range byTopic(v.Offsets) {
			topic := img.Topic(name)
			for p := 0; topic != nil && p < topic.Partitions.Len(); p++ {
				if !yield(name, int32(p)) {
					return
				}
			}
		}
	}
}

// WithoutCommit returns the logs of the partitions that a group reads, and has no offset for.
func (l *Logs) WithoutCommit(v *group.View) (all []api.LogRange) {
	for topic, id := range withoutCommit(l.img, v) {
		r := api.LogRange{Topic: topic, Partition: id.Partition, Start: kafka.NoOffset, End: kafka.NoOffset}
		if b, known := l.bounds[id]; known {
			r.Start, r.End = b.Start, b.End
		}
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b api.LogRange) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return slices.Compact(all)
}

// Uncommitted returns the total number of offsets in the partitions that WithoutCommit returns.
func (l *Logs) Uncommitted(v *group.View) (n int64) {
	for _, r := range l.WithoutCommit(v) {
		n += int64(r.End - r.Start)
	}
	return n
}

// RetriesOf returns the share group whose position of retries v stores, or ""; see [retry.QueueOf].
func RetriesOf(v *group.View) string {
	if v.Type == group.ShareType {
		return ""
	}
	return retry.QueueOf(v.Group, len(v.Members))
}

// unread returns the span after a committed offset of v, which is empty without lag. known is false
// if the end of the partition is unknown.
func (l *Logs) unread(v *group.View, o *group.OffsetView) (s bounds.Span, known bool) {
	topic := l.img.Topic(o.Topic)
	if topic == nil || !api.HasPosition(o.Offset) || RetriesOf(v) != "" {
		return bounds.Span{}, true
	}
	id := topic.TopicPartition(o.Partition)
	b, known := l.bounds[id]
	if from := max(o.Offset, b.Start); known && from < b.End {
		return bounds.Span{ID: id, From: from, To: b.End}, true
	}
	return bounds.Span{}, known
}

// backlog describes the records that a group has not committed.
type backlog struct {
	spans   []bounds.Span // contains no empty span
	partial bool          // the end of a partition is unknown

	// These fields are for share groups, whose spans cover only the offsets that the leaders have
	// not read for the group yet.
	unfinished int64       // unfinished records that the leaders have already read
	oldest     []readySpan // the unfinished records that may have waited longest
}

// readySpan is a range that starts at a [share.Ready].
type readySpan struct {
	bounds.Span
	due int64
}

func (l *Logs) backlogOf(v *group.View, offsets []group.OffsetView) (b backlog) {
	for i := range offsets {
		if q := l.queueOf(v, &offsets[i]); q != nil {
			b.addQueue(q)
			continue
		}
		s, known := l.unread(v, &offsets[i])
		if b.partial = b.partial || !known; s.From < s.To {
			b.spans = append(b.spans, s)
		}
	}
	return b
}

func (l *Logs) spansOf(views []group.View) (spans []bounds.Span) {
	for i := range views {
		spans = append(spans, l.backlogOf(&views[i], views[i].Offsets).spans...)
	}
	return spans
}

// Count refines the groups' lag by subtracting transaction markers and aborted records.
func (l *Logs) Count(ctx context.Context, views ...group.View) { l.count(ctx, l.spansOf(views)) }

// count fills l.skipped with the number of offsets in each span that are not lag, such as
// transaction markers. It reports whether any of the spans had not been counted before.
func (l *Logs) count(ctx context.Context, spans []bounds.Span) bool {
	var fresh []bounds.Span
	for _, s := range spans {
		if _, counted := l.skipped[s]; !counted {
			fresh, l.skipped[s] = append(fresh, s), 0
		}
	}
	if len(fresh) > 0 {
		maps.Copy(l.skipped, l.finder.Skipped(ctx, fresh))
	}
	return len(fresh) > 0
}

// Time finds the lag of groups in seconds. Call Count first.
func (l *Logs) Time(ctx context.Context, views ...group.View) { l.time(ctx, views, nil) }

// time reads the times of the groups' first records, and of those of further spans.
func (l *Logs) time(ctx context.Context, views []group.View, spans []bounds.Span) {
	for i := range views {
		b := l.backlogOf(&views[i], views[i].Offsets)
		for _, r := range b.oldest {
			spans = append(spans, r.Span)
		}
		spans = append(spans, b.spans...)
	}
	lagging := slices.DeleteFunc(spans, func(s bounds.Span) bool { return l.records(s) == 0 })
	if l.times == nil {
		l.times = map[bounds.Span]int64{}
	}
	maps.Copy(l.times, l.finder.FirstTimes(ctx, lagging))
}

func (l *Logs) total(b backlog) int64 { return b.unfinished + l.records(b.spans...) }

// age returns the age of the oldest record of a backlog in seconds. It is nil if the time of a span
// is unknown, if no record has a timestamp, or if Time has not been called.
func (l *Logs) age(now time.Time, b backlog) *float64 {
	if l.times == nil {
		return nil
	}
	var oldest Age
	add := func(s bounds.Span, due int64) {
		switch millis, known := l.times[s]; {
		case known && millis == bounds.Untimed:
			oldest.Add(millis)
		case known:
			oldest.Add(max(millis, due))
		case l.records(s) > 0:
			oldest.AddUnknown()
		}
	}
	for _, s := range b.spans {
		add(s, 0)
	}
	for _, r := range b.oldest {
		add(r.Span, r.due)
	}
	return oldest.Seconds(now)
}

// records returns the lag in the given ranges of offsets, as a number of records.
func (l *Logs) records(spans ...bounds.Span) (n int64) {
	for _, s := range spans {
		n += int64(s.To-s.From) - l.skipped[s]
	}
	return n
}

// seconds is like age, for one span.
func (l *Logs) seconds(now time.Time, s bounds.Span) *float64 {
	return l.age(now, backlog{spans: []bounds.Span{s}})
}

// Offsets returns the committed offsets of a group with their lag.
func (l *Logs) Offsets(v *group.View, now time.Time) []api.GroupOffset {
	rows := make([]api.GroupOffset, 0, len(v.Offsets))
	for _, o := range v.Offsets {
		row := api.GroupOffset{
			Topic: o.Topic, Partition: o.Partition, Offset: o.Offset, Time: o.Committed,
			Start: kafka.NoOffset, End: kafka.NoOffset, Lag: -1,
		}
		if v.Type == group.ShareType {
			l.fillQueue(&row, v, o, now)
		} else if topic := l.img.Topic(o.Topic); topic != nil {
			if b, ok := l.bounds[topic.TopicPartition(o.Partition)]; ok {
				s, _ := l.unread(v, &o)
				Locate(&row, b.Start, b.End, RetriesOf(v) != "")
				if RetriesOf(v) == "" {
					row.Lag -= l.skipped[s]
					row.Deleted = l.Tails.deleted(topic.TopicPartition(o.Partition), &row)
				}
				if row.Lag >= 0 {
					row.LagSeconds = l.seconds(now, s)
				}
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// Summary returns a group with its total lag. The caller fills in the result's coordinator.
func (l *Logs) Summary(v *group.View, now time.Time) api.GroupSummary {
	b := l.backlogOf(v, v.Offsets)
	s := api.GroupSummary{LagPartial: b.partial, Topics: []string{}, GroupRow: api.GroupRow{
		Group: v.Group, Type: v.Type, State: v.State, Epoch: v.Epoch, Members: len(v.Members), Lag: l.total(b),
		Uncommitted: l.Uncommitted(v), RetriesOf: RetriesOf(v),
	}}
	_, s.GroupBase64 = api.Text([]byte(v.Group))
	if p, paused := l.img.Pause(v.Group); paused {
		s.Pause = kafkaapi.PauseView(p)
		s.Pause.Runs = v.Running.Why(now)
	}
	for topic := range byTopic(v.Offsets) {
		s.Topics = append(s.Topics, topic)
	}
	if !b.partial && len(v.Offsets) > 0 && HasAge(s.Lag, s.Uncommitted) {
		s.LagSeconds = l.age(now, b)
	}
	if v.Type == group.ShareType {
		s.Queue = new(l.queueCounts(v, v.Offsets...))
	}
	return s
}

// byTopic yields the offsets of each topic of a view.
func byTopic(offsets []group.OffsetView) iter.Seq2[string, []group.OffsetView] {
	return func(yield func(string, []group.OffsetView) bool) {
		for from, i := 0, 1; i <= len(offsets); i++ {
			if i < len(offsets) && offsets[i].Topic == offsets[from].Topic {
				continue
			}
			if !yield(offsets[from].Topic, offsets[from:i]) {
				return
			}
			from = i
		}
	}
}

// Locate fills in a group's row for a partition from the bounds of the log. The lag then includes
// markers and aborted records. A group that only stores which dead letters were retried has none.
//
// The routes and `chronik group` both start from this row. They differ in their sources: the
// command must also work with other brokers, so it has only Kafka's API.
func Locate(row *api.GroupOffset, start, end kafka.Offset, storesRetries bool) {
	row.Offset = api.Resolved(row.Offset, start)
	row.Start, row.End, row.Lag = start, end, 0
	if !storesRetries {
		row.Lag, row.Deleted = api.Lag(row.Offset, start, end), api.Deleted(row.Offset, start)
	}
}
