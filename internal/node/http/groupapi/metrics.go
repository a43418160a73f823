package groupapi

import (
	"context"
	"strconv"
	"time"

	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/coord/txn"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/lag"
	"chronik/internal/node/observe/metrics"
)

const (
	// lagSeriesMax bounds the time series of committed offsets in one scrape; further offsets are
	// only counted.
	lagSeriesMax = 20_000
	// scrapeWait bounds how long a scrape waits for coordinators.
	scrapeWait = 2 * time.Second
)

func (a *API) collect(out metrics.Samples) {
	ctx, cancel := context.WithTimeout(a.Closing(), scrapeWait)
	defer cancel()
	a.groupSamples(ctx, out)
	a.transactionSamples(ctx, out)
	shareSamples(out, a.Shares.Stats())
}

// groupSamples collects the state of the groups that this node coordinates.
func (a *API) groupSamples(ctx context.Context, out metrics.Samples) {
	census := a.Groups.Census(ctx, lagSeriesMax)
	_, limits := a.limits()
	all := a.withLimited(ctx, census.Views, limits)
	views := all[:len(census.Views)]
	a.prepareForAlarms(all)
	logs := lag.Find(ctx, a.Metadata.Image(), a.lagFinder(), time.Now(), all...)
	logs.Tails = &a.tails
	logs.Survey(ctx, &a.scraped, all)
	timeForScrape(ctx, logs, all)
	breachSamples(out, logs, all, limits)
	var series int
	var members, omittedActive int64
	var shown []*group.View
	for i := range views {
		v := &views[i]
		members += int64(len(v.Members))
		if len(v.Members) > 0 {
			out.Gauge("chronik_group_members", "Members of a group, for groups with members.", int64(len(v.Members)), "group", v.Group, "type", v.Type)
			out.Gauge("chronik_group_uncommitted_records",
				"Records in partitions that are assigned to the group but in which it has never committed; not included in chronik_group_lag.",
				logs.Uncommitted(v), "group", v.Group)
		}
		weight := len(v.Offsets)
		if len(v.Shares) > 0 {
			weight *= queueWeight
			deadLetterSamples(out, v, logs, series+weight > lagSeriesMax)
		}
		if series+weight > lagSeriesMax {
			census.Omitted += int64(len(v.Offsets))
			omittedActive += metrics.Truth(len(v.Members) > 0)
			continue
		}
		series += weight
		shown = append(shown, v)
		if len(v.Shares) == 0 {
			a.retentionSamples(out, logs, v)
			continue
		}
		for _, o := range logs.Offsets(v, time.Now()) {
			if o.Queue != nil {
				queueSamples(out, v.Group, &o)
			}
		}
	}
	lagSamples(out, logs, shown)
	a.progressSamples(out, logs, shown)
	for k, n := range census.Groups {
		out.Gauge("chronik_groups", "Groups coordinated by this node, by type and state.", n, "type", k.Type, "state", k.State)
	}
	out.Gauge("chronik_group_offsets", "Committed offsets, and partitions of share groups, in all groups coordinated by this node.", census.Offsets)
	out.Gauge("chronik_group_members_all", "Members of all groups coordinated by this node.", members)
	out.Gauge("chronik_group_lag_omitted", "Series of chronik_group_lag that were left out, because there are too many for one scrape. "+
		"Groups with members come first, then the most recently used.", census.Omitted)
	out.Gauge("chronik_group_lag_omitted_active_groups", "Groups with members that were left out of chronik_group_lag.", omittedActive)
	out.Gauge("chronik_group_coordinators_omitted",
		"Partitions of __consumer_offsets whose groups are missing from this scrape, because they are loading or did not respond.", census.Silent)
	r := a.Groups.Rebalances()
	out.Counter("chronik_group_rebalances_total", "Group rebalances completed on this node since its start.", r.Count)
	out.Histogram("chronik_group_rebalance_seconds", "Duration of rebalances, from their cause until the group was stable.", r.Bounds, r.Buckets, r.Seconds)
}

// prepareForAlarms makes views ready for the metrics and for health.
func (a *API) prepareForAlarms(views []group.View) {
	img, settings := a.Metadata.Image(), a.Kafka.Config.Load()
	known := map[string]bool{}
	compacted := func(name string) bool {
		if _, ok := known[name]; !ok && img.Topic(name) != nil {
			keys, _ := settings.ResolveTopic(img.Topic(name).Config)
			known[name] = keys.CleanupPolicy.Compact
		}
		return known[name]
	}
	for i := range views {
		lag.AddStarts(&views[i])
		lag.DropChangelogs(&views[i], compacted)
	}
}

// lagSamples streams the series that each committed offset has.
func lagSamples(out metrics.Samples, logs *lag.Logs, views []*group.View) {
	series := func(value func(api.GroupOffset) (n int64, known bool)) metrics.Series {
		return func(yield func(int64, []string) bool) {
			for _, v := range views {
				for _, o := range logs.Offsets(v, time.Now()) {
					n, known := value(o)
					if known && !yield(n, []string{v.Group, strconv.Itoa(int(o.Partition)), o.Topic}) {
						return
					}
				}
			}
		}
	}
	out.Gauges("chronik_group_committed_offset", "Committed offset of a group, by partition.",
		series(func(o api.GroupOffset) (int64, bool) { return int64(o.Offset), true }), "group", "partition", "topic")
	out.Gauges("chronik_group_lag",
		"Consumer lag by partition: offsets from the committed offset (or the log start offset, if higher) to the high watermark, "+
			"excluding markers and aborted records. Absent while the leader does not respond.",
		series(func(o api.GroupOffset) (int64, bool) { return o.Lag, o.Lag >= 0 }), "group", "partition", "topic")
}

// progressSamples collects what the alerts about applications need.
func (a *API) progressSamples(out metrics.Samples, logs *lag.Logs, views []*group.View) {
	var ages, positions []sample
	now, img := time.Now(), a.Metadata.Image()
	for _, v := range views {
		if img.Paused(v.Group) {
			out.Gauge("chronik_group_paused", "1 for a group that an operator has paused; absent for others.",
				1, "group", v.Group)
		}
		if cause := logs.Lost(v); cause != group.Finished {
			out.Gauge("chronik_group_consumers_lost",
				"1 for a group without members whose last member's session has expired, or whose last member has "+
					"hung; absent for others.",
				1, "group", v.Group, "cause", lag.CauseName(cause))
		}
		oldest, unknown := map[string]time.Duration{}, map[string]bool{}
		for p := range logs.Progress(v, now) {
			oldest[p.Topic] = max(oldest[p.Topic], p.Age)
			if p.Age < 0 {
				unknown[p.Topic] = true
			}
			if p.Waiting {
				labels := []string{v.Group, strconv.Itoa(int(p.Partition)), p.Topic}
				positions = append(positions, sample{p.Position, labels})
			}
		}
		for topic, age := range oldest {
			if v.Type != group.ShareType && (age > 0 || !unknown[topic]) {
				ages = append(ages, sample{int64(age / time.Second), []string{v.Group, topic}})
			}
		}
	}
	out.Gauges("chronik_group_lag_seconds",
		"Age of the oldest record that a consumer group has yet to process, by its timestamp; 0 without lag. "+
			"It omits records without a timestamp and partitions whose leader does not respond, "+
			"and is absent if there is no other lag.",
		seriesOf(ages), "group", "topic")
	out.Gauges("chronik_group_waiting_position",
		"A number that changes with a group's progress in a partition. Present only while a member has the "+
			"partition or the group has lost its consumers, records wait there, and the committed offset has "+
			"stood for 10 s; in a queue, while jobs are due.",
		seriesOf(positions), "group", "partition", "topic")
}

type sample struct {
	value  int64
	labels []string
}

func seriesOf(samples []sample) metrics.Series {
	return func(yield func(int64, []string) bool) {
		for _, s := range samples {
			if !yield(s.value, s.labels) {
				return
			}
		}
	}
}

// transactionSamples collects the state of the transactional IDs that this node coordinates.
func (a *API) transactionSamples(ctx context.Context, out metrics.Samples) {
	states := map[txn.Status]int64{}
	oldest, now := int64(0), a.Now().UnixMilli()
	for _, shard := range a.Transactions.List(func(*txn.Description) bool { return true }) {
		rows, err := shard.Wait(ctx)
		if err != nil {
			continue // the partition of __transaction_state is loading, or has moved
		}
		for i := range rows {
			d := &rows[i]
			states[d.Status]++
			if d.Status == txn.Ongoing || d.Status == txn.PrepareCommit || d.Status == txn.PrepareAbort {
				oldest = max(oldest, now-d.Started)
			}
		}
	}
	for s := txn.Empty; s <= txn.CompleteAbort; s++ {
		out.Gauge("chronik_transactional_ids", "Transactional IDs coordinated by this node, by state.", states[s], "state", s.String())
	}
	out.Fraction("chronik_transaction_oldest_seconds",
		"Age of the oldest incomplete transaction coordinated by this node; 0 without one.", float64(oldest)/1000)
	out.Counter("chronik_transactions_timed_out_total",
		"Transactions that this node has aborted since its start, because they exceeded their transaction.timeout.ms.",
		a.Transactions.TimedOut())
}

// queueWeight is how many times a share partition counts against lagSeriesMax: it has four times as
// many series as a committed offset.
const queueWeight = 4

func queueSamples(out metrics.Samples, name string, o *api.GroupOffset) {
	q, labels := o.Queue, []string{"group", name, "topic", o.Topic, "partition", strconv.Itoa(int(o.Partition))}
	if q.Waiting != nil {
		out.Gauge("chronik_queue_waiting_records",
			"Records waiting to be delivered to a share consumer; absent while the leader does not respond.", *q.Waiting, labels...)
		out.Gauge("chronik_queue_locked_records",
			"Records delivered to a share consumer and not yet acknowledged; absent while the leader does not respond.", *q.Locked, labels...)
	}
	out.Gauge("chronik_queue_delayed_records",
		"Records that wait for the end of a backoff, or for the time in their header.", q.Delayed, labels...)
	out.Gauge("chronik_queue_archiving_records", "Records whose dead letters are not written yet.", q.Archiving, labels...)
	out.Counter("chronik_queue_dead_records_total",
		"Records that were rejected, reached the delivery limit or were deleted before they were acknowledged. The count survives "+
			"restarts, and is cleared when the group's offsets are reset.", q.Dead, labels...)
	if o.LagSeconds != nil {
		out.Fraction("chronik_queue_oldest_seconds",
			"Age of the oldest record that is due and not yet acknowledged; 0 if there is none, absent if unknown.", *o.LagSeconds, labels...)
	}
}

// deadLetterSamples collects the number of a group's partitions whose dead letters fail. It reports
// a failure even if the group's partitions are omitted from the scrape.
func deadLetterSamples(out metrics.Samples, v *group.View, logs *lag.Logs, omitted bool) {
	if n, known := logs.FailingDeadLetters(v); n > 0 || known && !omitted {
		out.Gauge("chronik_queue_dead_letters_failing", "Partitions whose dead letters cannot be written.", n, "group", v.Group)
	}
}

func shareSamples(out metrics.Samples, s share.Stats) {
	out.Gauge("chronik_share_sessions", "Share sessions on this node.", int64(s.Sessions))
	out.Gauge("chronik_share_partitions", "Partitions led by this node that share groups use, once for each group.", int64(s.Partitions))
	const name, help = "chronik_share_records_total", "Records of share groups on this node, by what happened to them or their locks."
	out.Counter(name, help, s.Acquired, "event", "acquired")
	out.Counter(name, help, s.Accepted, "event", "accepted")
	out.Counter(name, help, s.Released, "event", "released")
	out.Counter(name, help, s.Rejected, "event", "rejected")
	out.Counter(name, help, s.Renewed, "event", "renewed")
	out.Counter(name, help, s.Dead, "event", "dead")
	out.Counter(name, help, s.Expired, "event", "expired")
	out.Counter("chronik_share_invalid_times_total",
		"Records with an invalid delivery time in the header that chronik.share.not.before.header names.", s.InvalidTimes)
	out.Counter("chronik_share_removed_offsets_total", "Offsets that were deleted before a share group had finished them.", s.Removed)
}
