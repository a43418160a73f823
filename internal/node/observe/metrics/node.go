package metrics

import (
	"strconv"
	"time"

	"chronik/internal/base/budget"
	"chronik/internal/base/certs"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replication"
	"chronik/internal/node/kafka/intake"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/storage/store"
	"chronik/internal/storage/wal"
)

// Node has the components of a node that export metrics but have no HTTP routes.
type Node struct {
	Listener     *listener.Server
	Store        *store.Store
	Streams      *replication.Streams // nil on a node without a cluster listener, as is Peers
	Peers        *peer.Node
	Audit        *auditlog.Log
	Certificates []*certs.Source
	Budgets      []*budget.Budget
	Now          func() time.Time
	ClockSkew    func() time.Duration
	Panics       func() int64
	Violations   func() int64
	Slowdowns    func() []ReplicaSlowdown
}

// ReplicaSlowdown says how a broker has held this node's producers back: the node itself with its
// disk, or a follower.
type ReplicaSlowdown struct {
	intake.Slowdown
	Broker   kafka.BrokerID
	Follower bool
}

// Collect is a [Collector].
func (n Node) Collect(out Samples) {
	out.Counter("chronik_panics_total", "Requests and background jobs that a bug has ended while the node kept running. The log has the stacks.", n.Panics())
	out.Counter("chronik_invariant_violations_total",
		"Assertions that have failed because of a bug. The log has the first one of each place.", n.Violations())
	serverSamples(out, n.Listener.Stats())
	storeSamples(out, n.Store.Stats())
	for _, h := range n.Slowdowns() {
		slowdownSamples(out, h)
	}
	for _, b := range n.Budgets {
		clientStateSamples(out, b.Status())
	}
	if n.Streams != nil {
		streamSamples(out, n.Streams.Stats())
	}
	for _, source := range n.Certificates {
		out.Gauge("chronik_certificate_expiry_seconds", "Time until a certificate of this node, or one of its chain, expires; negative afterwards.",
			int64(source.Current().Expires.Sub(n.Now())/time.Second), "use", source.Use())
	}
	out.Gauge("chronik_clock_skew_seconds", "How far this node's clock is ahead of the time that the cluster trusts; negative if it is behind.",
		int64(n.ClockSkew().Round(time.Second)/time.Second))
	audit := n.Audit.Stats()
	out.Counter("chronik_audit_events_written_total", "Events written to the audit log.", audit.Written)
	out.Counter("chronik_audit_events_dropped_total", "Events missing in the audit log, because the disk was too slow or failed.", audit.Dropped)
	if n.Peers != nil {
		const connections, help = "chronik_cluster_connections", "Open connections with other nodes, by encryption."
		s := n.Peers.Stats()
		out.Gauge(connections, help, s.Encrypted, "encryption", "tls")
		out.Gauge(connections, help, s.Plaintext, "encryption", "none")
	}
}

func slowdownSamples(out Samples, h ReplicaSlowdown) {
	cause, broker := "disk", strconv.Itoa(int(h.Broker))
	if h.Follower {
		cause = "follower"
	}
	out.Seconds("chronik_produce_held_seconds_total",
		"Time in which producers have waited because this node's disk, or a follower, had enough to write.",
		h.Total, "cause", cause, "broker", broker)
	out.Counter("chronik_produce_held_refusals_total",
		"Batches that were refused because they had waited too long for this node's disk, or for a follower.",
		h.Refused, "cause", cause, "broker", broker)
}

func serverSamples(out Samples, s listener.Stats) {
	out.Gauge("chronik_connections_open", "Open Kafka connections.", s.ConnectionsOpen)
	for name, open := range s.Listeners {
		out.Gauge("chronik_listener_connections", "Open Kafka connections, by Kafka's name of the listener, such as PLAINTEXT.", open, "listener", name)
	}
	out.Counter("chronik_connections_accepted_total", "Accepted Kafka connections.", s.ConnectionsAccepted)
	const closed, closedHelp = "chronik_connections_closed_total", "Kafka connections closed by the node, by reason."
	out.Counter(closed, closedHelp, s.ConnectionsRefused, "reason", "limit")
	out.Counter(closed, closedHelp, s.ConnectionsIdle, "reason", "idle")
	out.Counter(closed, closedHelp, s.ConnectionsStalled, "reason", "stalled")
	out.Counter(closed, closedHelp, s.ConnectionsRevoked, "reason", "revoked")
	out.Counter("chronik_received_bytes_total", "Bytes received from Kafka clients.", s.BytesIn)
	out.Counter("chronik_sent_bytes_total", "Bytes sent to Kafka clients.", s.BytesOut)
	out.Counter("chronik_sendfile_bytes_total", "Bytes sent to Kafka clients with sendfile.", s.BytesSendfile)
	const memory, memoryHelp = "chronik_memory_held_bytes", "Memory reserved for requests and responses in flight, by use."
	out.Gauge(memory, memoryHelp, s.RequestBytesHeld, "what", "requests")
	out.Gauge(memory, memoryHelp, s.DecodedBytesHeld, "what", "decoded")
	out.Gauge(memory, memoryHelp, s.ResponseBytesHeld, "what", "responses")
	out.Counter("chronik_requests_refused_total", "Requests that were malformed or exceeded a limit.", s.Refused)
	out.Counter("chronik_tls_handshakes_failed_total", "Failed TLS handshakes.", s.TLSFailures)
	for _, l := range s.Logins {
		Logins(out, l.Listener, l.Mechanism, l.Succeeded, l.Failed)
	}
	const throttled, throttledHelp = "chronik_requests_throttled_total", "Requests throttled by a quota, by quota."
	for r, quota := range [...]string{"producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"} {
		out.Counter(throttled, throttledHelp, s.Throttled[r], "quota", quota)
	}
	for _, a := range s.APIs {
		labels := []string{"api", a.Name, "key", strconv.Itoa(int(a.Key))}
		out.Counter("chronik_requests_total", "Kafka requests, by API.", a.Requests, labels...)
		out.Counter("chronik_requests_unsupported_total", "Kafka requests with an unsupported API key or version, by API.", a.Unsupported, labels...)
		out.Histogram("chronik_request_seconds", "Request latency, from the last byte received to the last byte sent, by API.",
			listener.LatencyBounds[:], a.Latency[:], a.LatencySum, labels...)
	}
	for _, e := range s.Errors {
		out.Counter("chronik_request_errors_total", "Errors in responses, by API and Kafka's name of the error code. Each partition or other item "+
			"that fails counts once.", e.Count, "api", e.API, "error", e.Error)
	}
}

// Logins adds the authentications of one mechanism at a listener.
func Logins(out Samples, listener, mechanism string, succeeded, failed int64) {
	labels := []string{"listener", listener, "mechanism", mechanism}
	out.Counter("chronik_authentications_total", "Successful authentications, with SASL or over HTTP.", succeeded, labels...)
	out.Counter("chronik_authentications_failed_total", "Failed authentications, with SASL or over HTTP.", failed, labels...)
}

func storeSamples(out Samples, s store.Stats) {
	out.Gauge("chronik_store_partitions", "Partitions with a replica on this node.", int64(s.Partitions))
	out.Gauge("chronik_store_dirty_partitions", "Partitions with records that are in the write-ahead log but not synced to their segments.", int64(s.Dirty))
	out.Counter("chronik_store_checkpoints_total", "Checkpoints written.", s.Checkpoints)
	out.Gauge("chronik_store_replay_bytes", "Bytes that crash recovery would replay.", s.SinceCheckpoint)
	out.Counter("chronik_store_space_refusals_total", "Appends refused because the disk was full.", s.SpaceRefusals)
	out.Gauge("chronik_store_disk_full", "1 while a disk is nearly full, so that other brokers lead the partitions.", Truth(s.DiskFull || s.WALDiskFull))
	out.Gauge("chronik_wal_disk_full", "1 while the write-ahead log waits for space on the disk of wal.dir.", Truth(s.WALDiskFull))
	out.Counter("chronik_store_shortened_retention_bytes_total", "Bytes deleted before their retention time because the disk was nearly full.", s.Shortened)
	out.Counter("chronik_store_scrubbed_bytes_total", "Bytes of segments verified by the background scrub.", s.Scrubbed)
	out.Counter("chronik_store_scrub_passes_total", "Passes of the background scrub over all partitions.", s.ScrubPasses)
	out.Counter("chronik_store_damaged_ranges_total", "Corrupt ranges of offsets found; they are not served.", s.Damaged)
	out.Counter("chronik_store_forced_syncs_total", "Fsyncs of segment and index files that had to be closed because too many were open. If it rises steadily, raise the limit of open files; under a memory limit, also set files.open.max.", s.ForcedSyncs)
	out.Gauge("chronik_store_buffer_bytes",
		"Memory for the newest records of busy partitions. It is not part of the Go heap.", s.TailBytes)
	out.Counter("chronik_store_direct_bytes_total",
		"Bytes of segments written past the page cache, under a heavy load on a fast disk.", s.DirectBytes)
	c := s.Cleaner
	out.Counter("chronik_log_cleaner_runs_total", "Successful compactions of a log.", c.Runs)
	out.Counter("chronik_log_cleaner_failures_total", "Failed compactions of a log.", c.Failures)
	out.Gauge("chronik_log_cleaner_running", "Compactions in progress.", c.Running)
	out.Counter("chronik_log_cleaner_read_bytes_total", "Bytes read by compaction.", c.BytesRead)
	out.Counter("chronik_log_cleaner_written_bytes_total", "Bytes written by compaction.", c.BytesWritten)
	out.Counter("chronik_log_cleaner_freed_bytes_total", "Bytes freed by compaction.", c.BytesFreed)
	out.Counter("chronik_log_cleaner_removed_records_total", "Records removed by compaction.", c.RecordsRemoved)
	out.Fraction("chronik_log_cleaner_dirty_ratio_max", "The highest dirty ratio among the compacted logs on this node.", c.DirtyRatioMax)
	out.Fraction("chronik_log_cleaner_overdue_seconds_max",
		"The longest time by which compaction of a record exceeds max.compaction.lag.ms.", c.Overdue.Seconds())
	out.Gauge("chronik_log_cleaner_uncleanable_partitions",
		"Partitions that are not compacted because they are damaged or a recent compaction failed.", int64(c.Uncleanable))
	w := s.WAL
	out.Counter("chronik_wal_commits_total", "Group commits to the write-ahead log, with one fdatasync each.", w.Groups)
	out.Counter("chronik_wal_records_total", "Records written to the write-ahead log.", w.Records)
	out.Counter("chronik_wal_bytes_total", "Bytes written to the write-ahead log.", w.Bytes)
	out.Counter("chronik_wal_reference_syncs_total",
		"Fsyncs of segment files for large writes, whose data bypasses the write-ahead log.", w.ReferenceSyncs)
	out.Counter("chronik_wal_full_waits_total", "Appends that waited because the write-ahead log was full.", w.FullWaits)
	out.Counter("chronik_wal_files_total", "Files created by the write-ahead log.", w.Files)
	out.Histogram("chronik_wal_sync_seconds", "Fsync latency of the write-ahead log.", syncBounds[:], w.SyncHistogram[:], w.SyncSeconds)
	out.Fraction("chronik_wal_sync_running_seconds", "Age of the fdatasync in progress; 0 without one.", w.SyncRunning.Seconds())
}

// syncBounds are the bounds of the write-ahead log's buckets: powers of two, in microseconds.
var syncBounds = func() (bounds [wal.HistogramBuckets - 1]float64) {
	for i := range bounds {
		bounds[i] = float64(uint64(1)<<i) / 1e6
	}
	return bounds
}()

func streamSamples(out Samples, s replication.Stats) {
	const connections, connectionsHelp = "chronik_stream_connections", "Open replication connections: " +
		"from this node to leaders, and from followers to this node."
	out.Gauge(connections, connectionsHelp, int64(s.Outbound), "to", "leader")
	out.Gauge(connections, connectionsHelp, int64(s.Inbound), "to", "self")
	const feeds, feedsHelp = "chronik_stream_feeds", "Partitions replicated from this node to followers, by connection: hot carries new " +
		"records, and catch-up carries backlogs."
	out.Gauge(feeds, feedsHelp, int64(s.HotFlows), "connection", "hot")
	out.Gauge(feeds, feedsHelp, int64(s.CatchUpFlows), "connection", "catch-up")
	out.Gauge("chronik_stream_feeds_throttled", "Partitions with an out-of-sync follower that is being throttled.", int64(s.ThrottledFlows))
	out.Counter("chronik_stream_limited_bytes_total", "Bytes of record batches sent to followers that are not in sync.", s.LimitedBytes)
	const pace, paceHelp = "chronik_stream_copy_pace",
		"Catch-up replication throttle, as a fraction of the normal rate; it falls when catch-up traffic slows down fsyncs."
	out.Fraction(pace, paceHelp, s.LaggingPace, "replicas", "lagging")
	out.Fraction(pace, paceHelp, s.AddedPace, "replicas", "added")
	out.Gauge("chronik_stream_unacknowledged_bytes", "Bytes sent to followers and not acknowledged.", s.InFlightBytes)
	const bytes, bytesHelp = "chronik_stream_bytes_total", "Replicated bytes of record batches, by direction."
	out.Counter(bytes, bytesHelp, s.BytesSent, "direction", "sent")
	out.Counter(bytes, bytesHelp, s.BytesReceived, "direction", "received")
	const frames, framesHelp = "chronik_stream_frames_total", "Replication messages that carry record batches and high watermarks, by direction."
	out.Counter(frames, framesHelp, s.FramesSent, "direction", "sent")
	out.Counter(frames, framesHelp, s.FramesReceived, "direction", "received")
	out.Counter("chronik_stream_writes_total", "Socket writes made to send replication messages.", s.Writes)
	const acks, acksHelp = "chronik_stream_ack_frames_total", "Replication messages in which a follower acknowledges the records of one " +
		"fsync, by direction."
	out.Counter(acks, acksHelp, s.AckFramesSent, "direction", "sent")
	out.Counter(acks, acksHelp, s.AckFramesReceived, "direction", "received")
	out.Counter("chronik_stream_moves_total",
		"Times that a partition switched between a follower's two connections: one for new records, and one for catching up.", s.Moves)
	out.Counter("chronik_stream_truncates_total", "Requests to truncate a follower's log where it diverges from the leader's, sent and received.", s.Truncates)
	out.Counter("chronik_stream_resets_total", "Requests that a follower discard its log and start again, sent and received.", s.Resets)
	out.Counter("chronik_stream_refusals_total", "Refusals of a follower's request to start replicating a partition, sent and received.", s.Refusals)
	out.Counter("chronik_stream_retries_total", "Retries of this node's requests to start replicating a partition.", s.FollowRetries)
}
