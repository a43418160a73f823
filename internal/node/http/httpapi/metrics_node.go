package httpapi

import (
	"strconv"
	"time"

	"chronik/internal/cluster/replication"
	"chronik/internal/node/kafka/listener"
	"chronik/internal/storage/store"
	"chronik/internal/storage/wal"
)

// nodeSamples collects the node's metrics. A node that does not serve yet reports only
// chronik_serving.
func (s *Server) nodeSamples(out samples) {
	c := s.serving()
	out.gauge("chronik_serving", "1 while the node serves Kafka clients.", truth(c != nil))
	if c == nil {
		return
	}
	out.gauge("chronik_memory_limit_bytes", "The memory limit by which the node has sized its budgets: "+
		"that of its cgroup, or memory.limit.bytes; 0 without one.", int64(max(s.opts.Memory, 0)))
	serverSamples(out, c.Server.Stats())
	storeSamples(out, c.Store.Stats())
	if c.Streams != nil {
		streamSamples(out, c.Streams.Stats())
	}
	searchSamples(out, c.Search.Stats())
	shareSamples(out, c.API.Shares.Stats())
	c.schemaSamples(out)
	s.logins.samples(out, "http")
	s.refusals.samples(out)
	c.securitySamples(out)
	c.clusterSamples(out)
	c.tableSamples(out)
	c.telemetrySamples(out)
	s.events.samples(out)
	ctx, cancel := s.scrapeContext()
	defer cancel()
	c.groupSamples(ctx, out)
	c.transactionSamples(ctx, out)
}

func truth(is bool) int64 {
	if is {
		return 1
	}
	return 0
}

func serverSamples(out samples, s listener.Stats) {
	out.gauge("chronik_connections_open", "Open Kafka connections.", s.ConnectionsOpen)
	out.counter("chronik_connections_accepted_total", "Accepted Kafka connections.", s.ConnectionsAccepted)
	const closed, closedHelp = "chronik_connections_closed_total", "Kafka connections closed by the node, by reason."
	out.counter(closed, closedHelp, s.ConnectionsRefused, "reason", "limit")
	out.counter(closed, closedHelp, s.ConnectionsIdle, "reason", "idle")
	out.counter(closed, closedHelp, s.ConnectionsStalled, "reason", "stalled")
	out.counter(closed, closedHelp, s.ConnectionsRevoked, "reason", "revoked")
	out.counter("chronik_received_bytes_total", "Bytes received from Kafka clients.", s.BytesIn)
	out.counter("chronik_sent_bytes_total", "Bytes sent to Kafka clients.", s.BytesOut)
	out.counter("chronik_sendfile_bytes_total", "Bytes sent to Kafka clients with sendfile.", s.BytesSendfile)
	const memory, memoryHelp = "chronik_memory_held_bytes", "Memory reserved for requests and responses in flight, by use."
	out.gauge(memory, memoryHelp, s.RequestBytesHeld, "what", "requests")
	out.gauge(memory, memoryHelp, s.DecodedBytesHeld, "what", "decoded")
	out.gauge(memory, memoryHelp, s.ResponseBytesHeld, "what", "responses")
	out.counter("chronik_requests_refused_total", "Requests that were malformed or exceeded a limit.", s.Refused)
	out.counter("chronik_tls_handshakes_failed_total", "Failed TLS handshakes.", s.TLSFailures)
	for _, l := range s.Logins {
		loginSamples(out, l.Listener, l.Mechanism, l.Succeeded, l.Failed)
	}
	const throttled, throttledHelp = "chronik_requests_throttled_total", "Requests after which the client had to pause because of a quota, by quota."
	for r, quota := range [...]string{"producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"} {
		out.counter(throttled, throttledHelp, s.Throttled[r], "quota", quota)
	}
	for _, a := range s.APIs {
		labels := []string{"api", a.Name, "key", strconv.Itoa(int(a.Key))}
		out.counter("chronik_requests_total", "Kafka requests, by API.", a.Requests, labels...)
		out.counter("chronik_requests_unsupported_total", "Kafka requests with an unsupported API key or version, by API.", a.Unsupported, labels...)
		out.histogram("chronik_request_seconds", "Time from the last byte of a request to the last byte of its response, by API.",
			listener.LatencyBounds[:], a.Latency[:], a.LatencySum, labels...)
	}
}

func loginSamples(out samples, listener, mechanism string, succeeded, failed int64) {
	labels := []string{"listener", listener, "mechanism", mechanism}
	out.counter("chronik_authentications_total", "Successful authentications, with SASL or over HTTP.", succeeded, labels...)
	out.counter("chronik_authentications_failed_total", "Failed authentications, with SASL or over HTTP.", failed, labels...)
}

// securitySamples collects the state of certificates and of the connections that they secure.
func (c *Components) securitySamples(out samples) {
	for _, source := range c.Certificates {
		out.gauge("chronik_certificate_expiry_seconds", "Time until a certificate of this node, or one of its chain, expires; negative afterwards.",
			int64(source.Current().Expires.Sub(c.Now())/time.Second), "use", source.Use())
	}
	audit := c.API.Audit.Stats()
	out.counter("chronik_audit_events_written_total", "Events written to the audit log.", audit.Written)
	out.counter("chronik_audit_events_dropped_total", "Events missing in the audit log, because the disk was too slow or failed.", audit.Dropped)
	if c.Peers != nil {
		const connections, help = "chronik_cluster_connections", "Open connections with other nodes, by encryption."
		s := c.Peers.Stats()
		out.gauge(connections, help, s.Encrypted, "encryption", "tls")
		out.gauge(connections, help, s.Plaintext, "encryption", "none")
	}
}

func storeSamples(out samples, s store.Stats) {
	out.gauge("chronik_store_partitions", "Partitions with a replica on this node.", int64(s.Partitions))
	out.gauge("chronik_store_dirty_partitions", "Partitions with records that are in the write-ahead log but not synced to their segments.", int64(s.Dirty))
	out.counter("chronik_store_checkpoints_total", "Checkpoints written.", s.Checkpoints)
	out.gauge("chronik_store_replay_bytes", "Bytes that a start after a crash would replay.", s.SinceCheckpoint)
	out.counter("chronik_store_space_refusals_total", "Appends refused because the disk was full.", s.SpaceRefusals)
	out.gauge("chronik_store_disk_full", "1 while the disk is nearly full, so that other brokers lead the partitions.", truth(s.DiskFull))
	out.counter("chronik_store_shortened_retention_bytes_total", "Bytes deleted before their retention time because the disk was nearly full.", s.Shortened)
	out.counter("chronik_store_scrubbed_bytes_total", "Bytes of segments verified by the background scrub.", s.Scrubbed)
	out.counter("chronik_store_scrub_passes_total", "Passes of the background scrub over all partitions.", s.ScrubPasses)
	out.counter("chronik_store_damaged_ranges_total", "Corrupt ranges of offsets found; they are not served.", s.Damaged)
	c := s.Cleaner
	out.counter("chronik_log_cleaner_runs_total", "Successful compactions of a log.", c.Runs)
	out.counter("chronik_log_cleaner_failures_total", "Failed compactions of a log.", c.Failures)
	out.gauge("chronik_log_cleaner_running", "Compactions in progress.", c.Running)
	out.counter("chronik_log_cleaner_read_bytes_total", "Bytes read by compaction.", c.BytesRead)
	out.counter("chronik_log_cleaner_written_bytes_total", "Bytes written by compaction.", c.BytesWritten)
	out.counter("chronik_log_cleaner_freed_bytes_total", "Bytes freed by compaction.", c.BytesFreed)
	out.counter("chronik_log_cleaner_removed_records_total", "Records removed by compaction.", c.RecordsRemoved)
	out.fraction("chronik_log_cleaner_dirty_ratio_max", "The largest uncompacted share of a compacted topic's log on this node.", c.DirtyRatioMax)
	out.fraction("chronik_log_cleaner_overdue_seconds_max",
		"The longest time by which compaction of a record exceeds max.compaction.lag.ms.", c.Overdue.Seconds())
	out.gauge("chronik_log_cleaner_uncleanable_partitions",
		"Partitions that are not compacted because they are damaged or a recent compaction failed.", int64(c.Uncleanable))
	w := s.WAL
	out.counter("chronik_wal_commits_total", "Group commits to the write-ahead log, with one fdatasync each.", w.Groups)
	out.counter("chronik_wal_records_total", "Records written to the write-ahead log.", w.Records)
	out.counter("chronik_wal_bytes_total", "Bytes written to the write-ahead log.", w.Bytes)
	out.counter("chronik_wal_reference_syncs_total", "Syncs of segments whose data the write-ahead log references instead of copying.", w.ReferenceSyncs)
	out.counter("chronik_wal_full_waits_total", "Appends that waited because the write-ahead log was full.", w.FullWaits)
	out.counter("chronik_wal_files_total", "Files created by the write-ahead log.", w.Files)
	out.histogram("chronik_wal_sync_seconds", "Duration of the write-ahead log's fdatasync.", syncBounds[:], w.SyncHistogram[:], w.SyncSeconds)
	out.fraction("chronik_wal_sync_running_seconds", "Age of the fdatasync in progress; 0 without one.", w.SyncRunning.Seconds())
}

// syncBounds are the bounds of the write-ahead log's buckets: powers of two, in microseconds.
var syncBounds = func() (bounds [wal.HistogramBuckets - 1]float64) {
	for i := range bounds {
		bounds[i] = float64(uint64(1)<<i) / 1e6
	}
	return bounds
}()

func streamSamples(out samples, s replication.Stats) {
	const connections, connectionsHelp = "chronik_stream_connections", "Open replication connections: " +
		"from this node to leaders, and from followers to this node."
	out.gauge(connections, connectionsHelp, int64(s.Outbound), "to", "leader")
	out.gauge(connections, connectionsHelp, int64(s.Inbound), "to", "self")
	const feeds, feedsHelp = "chronik_stream_feeds", "Partitions replicated from this node to followers, by connection."
	out.gauge(feeds, feedsHelp, int64(s.HotFeeds), "connection", "hot")
	out.gauge(feeds, feedsHelp, int64(s.CatchUpFeeds), "connection", "catch-up")
	out.gauge("chronik_stream_feeds_throttled", "Partitions of which a follower that is not in sync waits for a limit.", int64(s.ThrottledFeeds))
	out.counter("chronik_stream_limited_bytes_total", "Bytes of record batches sent to followers that are not in sync.", s.LimitedBytes)
	const pace, paceHelp = "chronik_stream_copy_pace",
		"Share of the normal rate at which replicas that are not in sync are copied while producers write; it falls while copies delay syncs."
	out.fraction(pace, paceHelp, s.LaggingPace, "replicas", "lagging")
	out.fraction(pace, paceHelp, s.AddedPace, "replicas", "added")
	out.gauge("chronik_stream_unacknowledged_bytes", "Bytes sent to followers and not acknowledged.", s.InFlightBytes)
	const bytes, bytesHelp = "chronik_stream_bytes_total", "Replicated bytes of record batches, by direction."
	out.counter(bytes, bytesHelp, s.BytesSent, "direction", "sent")
	out.counter(bytes, bytesHelp, s.BytesReceived, "direction", "received")
	const frames, framesHelp = "chronik_stream_frames_total", "Frames with batches and high watermarks, by direction."
	out.counter(frames, framesHelp, s.FramesSent, "direction", "sent")
	out.counter(frames, framesHelp, s.FramesReceived, "direction", "received")
	out.counter("chronik_stream_writes_total", "Write calls for the frames sent.", s.Writes)
	const acks, acksHelp = "chronik_stream_ack_frames_total", "Frames with the acknowledgements of one group commit, by direction."
	out.counter(acks, acksHelp, s.AckFramesSent, "direction", "sent")
	out.counter(acks, acksHelp, s.AckFramesReceived, "direction", "received")
	out.counter("chronik_stream_moves_total", "Moves of partitions between the hot and the catch-up connection of a follower.", s.Moves)
	out.counter("chronik_stream_truncates_total", "Requests to truncate a follower's log where it diverges from the leader's, sent and received.", s.Truncates)
	out.counter("chronik_stream_resets_total", "Requests to reset a follower's log, sent and received.", s.Resets)
	out.counter("chronik_stream_refusals_total", "Refused requests to follow a partition, sent and received.", s.Refusals)
	out.counter("chronik_stream_retries_total", "Requests to follow a partition that were repeated after a pause.", s.FollowRetries)
}
