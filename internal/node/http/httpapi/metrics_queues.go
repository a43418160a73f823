package httpapi

import (
	"strconv"

	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/lag"
)

// queueWeight is what a share partition counts against lagSeriesMax: it has four times the series
// of a committed offset.
const queueWeight = 4

func queueSamples(out samples, name string, o *api.GroupOffset) {
	q, labels := o.Queue, []string{"group", name, "topic", o.Topic, "partition", strconv.Itoa(int(o.Partition))}
	if q.Waiting != nil {
		out.gauge("chronik_queue_waiting_records",
			"Records that wait for a member; absent while the leader does not respond.", *q.Waiting, labels...)
		out.gauge("chronik_queue_locked_records",
			"Records that members hold; absent while the leader does not respond.", *q.Locked, labels...)
	}
	out.gauge("chronik_queue_delayed_records",
		"Records that wait for the end of a backoff, or for the time in their header.", q.Delayed, labels...)
	out.gauge("chronik_queue_archiving_records", "Records whose dead letters are not written yet.", q.Archiving, labels...)
	out.counter("chronik_queue_dead_records_total",
		"Records that were rejected, reached the delivery limit or were deleted unfinished; a restart keeps the count, a reset of offsets does not.", q.Dead, labels...)
	if o.LagSeconds != nil {
		out.fraction("chronik_queue_oldest_seconds",
			"Age of the oldest unfinished record that is not delayed; 0 without one, absent if unknown.", *o.LagSeconds, labels...)
	}
}

// deadLetterSamples reports a failure even for a group whose partitions are omitted.
func deadLetterSamples(out samples, v *group.View, logs *lag.Logs, omitted bool) {
	if n, known := logs.FailingDeadLetters(v); n > 0 || known && !omitted {
		out.gauge("chronik_queue_dead_letters_failing", "Partitions whose dead letters cannot be written.", n, "group", v.Group)
	}
}

func shareSamples(out samples, s share.Stats) {
	out.gauge("chronik_share_sessions", "Share sessions on this node.", int64(s.Sessions))
	out.gauge("chronik_share_partitions", "Partitions led by this node that share groups use, once for each group.", int64(s.Partitions))
	const name, help = "chronik_share_records_total", "Records of share groups on this node, by what happened to them or their locks."
	out.counter(name, help, s.Acquired, "event", "acquired")
	out.counter(name, help, s.Accepted, "event", "accepted")
	out.counter(name, help, s.Released, "event", "released")
	out.counter(name, help, s.Rejected, "event", "rejected")
	out.counter(name, help, s.Renewed, "event", "renewed")
	out.counter(name, help, s.Dead, "event", "dead")
	out.counter(name, help, s.Expired, "event", "expired")
	out.counter("chronik_share_invalid_times_total",
		"Records given up because the header chronik.share.not.before.header has no valid time.", s.InvalidTimes)
	out.counter("chronik_share_removed_offsets_total", "Offsets that were deleted before a share group had finished them.", s.Removed)
}
