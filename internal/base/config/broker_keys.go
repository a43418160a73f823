package config

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"chronik/internal/base/memory"
)

// ShutdownLimitKey is the key of [Config.ShutdownLimit].
const ShutdownLimitKey = "shutdown.max.ms"

const (
	hour   = 3600 * 1000 // in milliseconds
	minute = 60 * 1000
)

// brokerKeys are all broker keys, in the order in which their values are applied. If two keys set
// the same field, the one with higher precedence comes later.
var brokerKeys = slices.Concat(nodeKeys, securityKeys, accessKeys, tokenKeys, clusterKeys, rebalanceKeys, topicDefaultKeys,
	serverKeys, consumerGroupKeys, transactionKeys, storageKeys, cleanerKeys, tierKeys, bucketKeys, backupKeys,
	shareKeys, streamsKeys, searchKeys, registryKeys, signOnKeys, kafkaKeys, withoutEffect)

// nodeKeys configure the node's identity, addresses and logging.
var nodeKeys = []Key{
	text("data", "./chronik-data", func(c *Config) *string { return &c.DataDir }, notEmpty,
		"The data directory, created if missing. Only one process can use it at a time.").flag("data"),
	listeners("kafka", "127.0.0.1:9092",
		"The listeners for Kafka clients: host:port, separated by commas. The prefix tls:// enables TLS, sasl:// requires authentication, "+
			"and sasl+tls:// does both. An empty host or 0.0.0.0 listens on every interface. To name a listener, put NAME= before its "+
			"address.").flag("kafka"),
	httpAddress("http", "127.0.0.1:6092",
		"The HTTP listener for the console, /metrics, /v1, /healthz, /readyz and /debug/pprof: host:port, or none to disable HTTP. The "+
			"prefix https:// enables TLS with tls.cert and tls.key.").flag("http"),
	schemasAddress("schemas",
		"The address of the schema registry: host[:port], true for 127.0.0.1:8081, or none. The default port is 8081. "+
			"The prefix https:// enables TLS with tls.cert and tls.key. See docs/features/schemas.md.").flag("schemas"),
	boolean("schemas.safe.delete", true, func(c *Config) *bool { return &c.SchemasSafeDelete },
		"Whether the schema registry refuses a permanent deletion without force=true while retained records "+
			"may use the schema.").own().dynamic(),
	text("apply.file", "", func(c *Config) *string { return &c.ApplyFile }, nil,
		"A YAML file of topics, settings, ACLs, quotas and schemas, applied at startup and whenever it changes. Nothing is deleted. See "+
			"docs/operate/apply.md.").own(),
	httpChanges(),
	publicURL(),
	text("http.admin.tokens", "", func(c *Config) *string { return &c.HTTPTokens }, nil,
		"The file of bearer tokens that may change the cluster through the HTTP API; see docs/reference/http.md. If this setting or "+
			"http.admin.ca is set, changes require authentication unless http.changes is on.").own(),
	text("http.admin.ca", "", func(c *Config) *string { return &c.HTTPClientCA }, nil,
		"The PEM file of CAs whose client certificates may change the cluster through the HTTP API. The http listener must use https://.").own(),
	boolean(AuthorizeReadsKey, false, func(c *Config) *bool { return &c.HTTPAuthorizeReads },
		"Whether reading over HTTP requires authentication and permissions; /healthz and /readyz never do. With true, every client "+
			"must log in, even on the node's own host. With false, anyone can read all metadata. If it is unset, HTTP requires a login "+
			"when the Kafka listeners do, but /metrics requires one only from other hosts and with acl=true.").own().unset(),
	number(LoginFailuresKey, Int, 10, 0, 1_000_000, func(c *Config) *int { return &c.HTTPLoginFailures },
		"The maximum number of failed logins per minute from one address, over HTTP and at the schema registry; 0 for no limit. Further "+
			"attempts get status 429. Users and tokens that have logged in from that address before are counted separately.").own(),
	advertise("advertise",
		"The address that clients connect to: host or host:port, one for all listeners or one for each. This is Kafka's "+
			"advertised.listeners. {id} expands to node.id and {id+N} to node.id plus N, as in kafka-{id}.example.com:{id+30090}. By "+
			"default, a node advertises the listener's host name. If the listener has none, each client gets back the IP address or TLS "+
			"server name that it connected to. Set a host name if the IP address can change, as in containers. Behind NAT or a published "+
			"container port, set the external address.").
		flag("advertise"),
	words(VariablesKey, []string{variablesAuto, "on", variablesOff}, discard[string],
		"Whether the node reads the KAFKA_* and KAFKA_CFG_* environment variables used by Kafka's container images. With auto, it "+
			"reads them except in two cases: the data directory comes from a release that ignored them, or every variable that is set "+
			"could be meant for a Kafka client.").own(),
	words("log.level", []string{"warn", "debug", "info", "error"}, func(c *Config) *string { return &c.LogLevel },
		"The lowest level that is logged to standard error. You can change it on a running node, globally or per component: "+
			"`kafka-configs --entity-type broker-loggers --entity-name 1 --alter --add-config root=INFO,group=DEBUG`.").
		flag("log-level"),
	words("log.format", []string{"text", "json"}, func(c *Config) *string { return &c.LogFormat },
		"The format of the log.").flag("log-format"),
	duration(ShutdownLimitKey, Long, 10_000, 1, func(c *Config) *time.Duration { return &c.ShutdownLimit },
		"The timeout for a clean shutdown, in milliseconds. When it expires the process exits; no acknowledged record is lost, but the "+
			"next start takes longer. If stopping would leave partitions with too few in-sync replicas, the node first waits up to 30 s for "+
			"other replicas to catch up. If you set the timeout explicitly, that wait counts toward it and takes at most half of it.").own(),
	number("node.id", Int, 1, 0, math.MaxInt32, func(c *Config) *int32 { return &c.NodeID },
		"The node's ID in its cluster. A data directory keeps the ID that it was created with."),
	reported(text("broker.rack", "", func(c *Config) *string { return &c.Rack }, nil,
		"The node's rack, such as its availability zone. A partition's replicas are spread across racks. A consumer that sets client.rack "+
			"fetches from an in-sync replica in that rack if the replica has the offset (follower fetching, KIP-392). Unlike in Kafka, this "+
			"needs no replica.selector.class.")),
}

// topicDefaultKeys are defaults and limits of topics.
var topicDefaultKeys = []Key{
	boolean("auto.create.topics.enable", true, func(c *Config) *bool { return &c.AutoCreateTopics },
		"Whether a missing topic is created automatically when a client requests its metadata and allows auto-creation."),
	number("default.replication.factor", Short, -1, -1, math.MaxInt16, func(c *Config) *int16 { return &c.DefaultReplicationFactor },
		"The default replication factor for new topics, except internal ones. -1 means 3 if the cluster has at least three brokers, and 1 otherwise.").valid("-1, or at least 1"),
	boolean("delete.topic.enable", true, func(c *Config) *bool { return &c.DeleteTopics },
		"Whether clients may delete topics."),
	number("num.partitions", Int, 1, 1, 100_000, func(c *Config) *int32 { return &c.NumPartitions },
		"The default number of partitions of new topics, including auto-created ones."),
	forTopic("compression.gzip.level", "compression.gzip.level", 1).dynamic(),
	forTopic("compression.lz4.level", "compression.lz4.level", 1).dynamic(),
	forTopic("compression.zstd.level", "compression.zstd.level", 1).dynamic(),
	forTopic("log.segment.delete.delay.ms", "file.delete.delay.ms", 1).dynamic(),
	forTopic("log.flush.interval.messages", "flush.messages", 1).dynamic(),
	forTopic("log.flush.scheduler.interval.ms", "flush.ms", 1).after("log.flush.interval.ms"),
	forTopic("log.flush.interval.ms", "flush.ms", 1).dynamic().unset(),
	forTopic("log.local.retention.bytes", "local.retention.bytes", 1).dynamic(),
	forTopic("log.local.retention.ms", "local.retention.ms", 1).dynamic(),
	forTopic("log.index.size.max.bytes", "segment.index.bytes", 1).dynamic(),
	forTopic("log.roll.jitter.hours", "segment.jitter.ms", hour).after("log.roll.jitter.ms"),
	forTopic("log.roll.jitter.ms", "segment.jitter.ms", 1).dynamic().unset(),
	forTopic("log.cleanup.policy", "cleanup.policy", 1).dynamic(),
	forTopic("compression.type", "compression.type", 1).dynamic(),
	forTopic("log.index.interval.bytes", "index.interval.bytes", 1).dynamic(),
	forTopic("max.decompressed.message.bytes", "max.decompressed.message.bytes", 1).dynamic(),
	forTopic("message.max.bytes", "max.message.bytes", 1).dynamic(),
	forTopic("log.message.timestamp.after.max.ms", "message.timestamp.after.max.ms", 1).dynamic(),
	forTopic("log.message.timestamp.before.max.ms", "message.timestamp.before.max.ms", 1).dynamic(),
	forTopic("log.message.timestamp.type", "message.timestamp.type", 1).dynamic(),
	forTopic("min.insync.replicas", "min.insync.replicas", 1).dynamic(),
	forTopic("log.preallocate", "preallocate", 1).dynamic(),
	forTopic("log.retention.bytes", "retention.bytes", 1).dynamic(),
	forTopic("log.retention.hours", "retention.ms", hour).after("log.retention.ms", "log.retention.minutes"),
	forTopic("log.retention.minutes", "retention.ms", minute).after("log.retention.ms").unset(),
	forTopic("log.retention.ms", "retention.ms", 1).dynamic().unset(),
	forTopic("log.segment.bytes", "segment.bytes", 1).dynamic(),
	forTopic("log.roll.hours", "segment.ms", hour).after("log.roll.ms"),
	forTopic("log.roll.ms", "segment.ms", 1).dynamic().unset(),
	forTopic("log.sync", "sync", 1),
	forTopic("replication.via", viaKey, 1).dynamic(),
	forTopic("table.interval.ms", "chronik.table.interval.ms", 1).own(),
	forTopic("table.value", "chronik.table.value", 1).own(),
	forTopic("unclean.leader.election.enable", "unclean.leader.election.enable", 1).dynamic(),
	duration("log.retention.check.interval.ms", Long, 300_000, 1, func(c *Config) *time.Duration { return &c.RetentionCheckInterval },
		"The interval between retention checks, in milliseconds."),
	duration("producer.id.expiration.ms", Int, 86_400_000, 1, func(c *Config) *time.Duration { return &c.ProducerIDExpiration },
		"How long a partition remembers an idempotent producer after its last batch, in milliseconds.").dynamic(),
	number("partitions.max", Int, 200_000, 1, math.MaxInt32, func(c *Config) *int32 { return &c.PartitionsMax },
		"The maximum number of partitions in the cluster. A topic that would exceed it is rejected with INVALID_PARTITIONS.").own(),
	number("max.request.partition.size.limit", Int, 2000, 1, math.MaxInt32, func(c *Config) *int32 { return &c.MaxPartitionsPerDescription },
		"The maximum number of partitions in a DescribeTopicPartitions response."),
	number("offsets.topic.num.partitions", Int, -1, -1, 100_000, func(c *Config) *int32 { return &c.OffsetsTopicPartitions },
		"The number of partitions of __consumer_offsets, fixed when the first group is created. -1 means 4 with one or two nodes, and 16 "+
			"with more.").valid("-1, or 1 to 100000"),
	number("offsets.topic.replication.factor", Short, -1, -1, math.MaxInt16, func(c *Config) *int16 { return &c.OffsetsTopicReplicationFactor },
		"The replication factor of __consumer_offsets. -1 means 3 once the cluster has three brokers.").valid("-1, or at least 1"),
	number("offsets.topic.segment.bytes", Int, 100*mib, mib, math.MaxInt32, func(c *Config) *int32 { return &c.OffsetsTopicSegmentBytes },
		"The segment.bytes of __consumer_offsets."),
}

// serverKeys limit connections, requests and groups.
var serverKeys = []Key{
	number("max.connections", Int, math.MaxInt32, 1, math.MaxInt32, func(c *Config) *int { return &c.MaxConnections },
		"The maximum number of Kafka connections. Further ones are closed at once. "+
			"The default allows one for each 32 KiB of the memory limit, as far as the limit of open files permits.").dynamic(),
	number("max.connections.per.ip", Int, math.MaxInt32, 0, math.MaxInt32, func(c *Config) *int { return &c.MaxConnectionsPerIP },
		"The maximum number of Kafka connections from one IP address. Further ones are closed at once. 0 requires max.connections.per.ip.overrides.").dynamic(),
	connectionsPerIP("max.connections.per.ip.overrides",
		"Connection limits for individual IP addresses, which override max.connections.per.ip.").dynamic(),
	number("max.connection.creation.rate", Int, math.MaxInt32, 0, math.MaxInt32, func(c *Config) *int { return &c.ConnectionRateMax },
		"The maximum number of new Kafka connections per second. Further ones wait.").dynamic(),
	duration("connections.max.idle.ms", Long, 600_000, -1, func(c *Config) *time.Duration { return &c.ConnectionIdleMax },
		"The time after which an idle connection is closed, in milliseconds; -1 for never. "+
			"It also applies to a client that does not read its responses.").valid("-1, or at least 1"),
	duration("connections.handshake.max.ms", Long, 10_000, 1, func(c *Config) *time.Duration { return &c.HandshakeMax },
		"The timeout for the TLS handshake and for authentication, in milliseconds.").own(),
	memoryKey,
	number("telemetry.max.bytes", Int, mib, 1, math.MaxInt32, func(c *Config) *int32 { return &c.TelemetryMaxBytes },
		"The maximum size of one client telemetry push, in bytes, both before and after decompression."),
	number("socket.request.max.bytes", Int, 100*mib, 1024, math.MaxInt32, func(c *Config) *int32 { return &c.RequestMaxBytes },
		"The maximum size of a request, in bytes. A larger one closes the connection."),
	number("socket.request.unauthenticated.max.bytes", Int, 64<<10, 1024, math.MaxInt32, func(c *Config) *int32 { return &c.UnauthenticatedMaxBytes },
		"The maximum size of a request before authentication, in bytes, on listeners that require it.").own(),
	number("requests.in.flight.max.bytes", Long, 128*mib, mib, math.MaxInt64, func(c *Config) *int64 { return &c.RequestsInFlightMaxBytes },
		"The maximum memory for requests in progress on all connections, in bytes. When it is used up, no further requests are read.").own(),
	number("requests.decoded.max.bytes", Long, 64*mib, mib, math.MaxInt64, func(c *Config) *int64 { return &c.DecodedInFlightMaxBytes },
		"The maximum memory for decoding the requests in progress, in bytes. When it is used up, no further requests are read.").own(),
	number("responses.in.flight.max.bytes", Long, 128*mib, mib, math.MaxInt64, func(c *Config) *int64 { return &c.ResponsesInFlightMaxBytes },
		"The maximum memory for responses that are copied rather than sent from segment files, on all connections, in bytes. "+
			"When it is used up, large responses wait, and clients that do not read theirs are disconnected.").own(),
	duration("connections.write.stall.max.ms", Long, none, 1, func(c *Config) *time.Duration { return &c.WriteStallMax },
		"The time after which a client that does not read its response is disconnected, in milliseconds; by default "+
			"connections.max.idle.ms. The limit drops to a few seconds while other clients wait for the memory that the response occupies.").own(),
	number("replies.queued.max", Int, 64, 1, 65536, func(c *Config) *int { return &c.RepliesQueuedMax },
		"The maximum number of in-flight requests per connection. At the limit, the node stops reading from the connection.").own(),
	number("fetch.max.bytes", Int, 55*mib, 1024, math.MaxInt32, func(c *Config) *int32 { return &c.FetchMaxBytes },
		"The maximum size of a Fetch response, in bytes. The first batch is returned even if it is larger."),
	number("max.incremental.fetch.session.cache.slots", Int, 1000, 0, math.MaxInt32, func(c *Config) *int { return &c.FetchSessionsMax },
		"The maximum number of fetch sessions (KIP-227). Further clients send full requests."),
	number("fetch.session.partitions.max", Int, 1_000_000, 1, math.MaxInt32, func(c *Config) *int { return &c.FetchSessionPartitionsMax },
		"The maximum number of partitions in all fetch sessions together. A session that would exceed it is not created.").own(),
	duration("fetch.wait.max.ms", Int, 60_000, 1, func(c *Config) *time.Duration { return &c.FetchMaxWait },
		"The maximum time that a Fetch waits for data, in milliseconds, even if the client requests more.").own(),
	scaled("fetch.backlog.delay.max.ms", Int, 500, 0, 500, int64(time.Millisecond),
		func(c *Config) *time.Duration { return &c.FetchBacklogDelayMax },
		"How long a Fetch of old records may be delayed to give producers priority, in milliseconds. With 0, consumers catch up at full "+
			"speed, which can raise produce latency.").own().dynamic(),
	duration("group.min.session.timeout.ms", Int, 6_000, 0, func(c *Config) *time.Duration { return &c.GroupMinSessionTimeout },
		"The minimum session timeout of a group member, in milliseconds."),
	duration("group.max.session.timeout.ms", Int, 1_800_000, 1, func(c *Config) *time.Duration { return &c.GroupMaxSessionTimeout },
		"The maximum session timeout of a group member, in milliseconds."),
	duration("group.initial.rebalance.delay.ms", Int, 100, 0, func(c *Config) *time.Duration { return &c.GroupInitialRebalanceWait },
		"How long an empty group waits for more members before its first rebalance, in milliseconds."),
	number("group.max.size", Int, math.MaxInt32, 1, math.MaxInt32, func(c *Config) *int { return &c.GroupMaxSize },
		"The maximum number of members of a group."),
	number("offset.metadata.max.bytes", Int, 4096, 0, math.MaxInt32, func(c *Config) *int { return &c.OffsetMetadataMaxBytes },
		"The maximum size of the metadata of a committed offset, in bytes. "+
			"As in Kafka, no more than 32,767 are accepted."),
	duration("offsets.commit.timeout.ms", Int, 5_000, 1, func(c *Config) *time.Duration { return &c.OffsetsCommitTimeout },
		"The timeout for replicating an offset commit, in milliseconds."),
	scaled("offsets.retention.minutes", Int, 7*24*60, -1, math.MaxInt32, int64(time.Minute), func(c *Config) *time.Duration { return &c.OffsetsRetention },
		"How long committed offsets are kept beyond their topic's retention time, in minutes; -1 keeps them forever. Once a group is "+
			"empty, its offsets expire after the topic's retention.ms plus this time. For unsubscribed topics and standalone consumers, "+
			"the time counts from the commit instead (KIP-211). For topics that keep their records forever, see group.max.idle.ms."),
	duration(GroupMaxIdleKey, Long, 0, -1, func(c *Config) *time.Duration { return &c.GroupMaxIdle },
		"How long a group without members and commits keeps its offsets, in milliseconds, even if the records still exist; -1 for no "+
			"limit. With 0, the limit is offsets.retention.minutes plus the topic's retention.ms (90 days if that is -1). It then applies "+
			"only to topics that keep their records forever, such as compacted ones, "+
			"and only where idle groups pile up. "+
			"Share groups never expire. In an upgraded cluster, 0 can mean -1; see docs/upgrade-notes.md.").
		own().dynamic(),
	duration("offsets.retention.check.interval.ms", Long, 600_000, 1, func(c *Config) *time.Duration { return &c.OffsetsRetentionCheck },
		"The interval between checks for expired offsets and for groups without members and offsets, in milliseconds."),
}

// storageKeys configure write-ahead logs, checkpoints, the scrub, open files and disk space.
var storageKeys = []Key{
	duration("log.sync.interval.ms", Int, 50, 1, func(c *Config) *time.Duration { return &c.SyncInterval },
		"The maximum delay before records of topics with sync=interval are fsynced, in milliseconds. Records written within this window "+
			"can be lost in a power failure.").own(),
	text("wal.dir", "", func(c *Config) *string { return &c.WALDir }, nil,
		"A directory for the write-ahead log on a disk of its own, outside the data directory. If empty, the log is in the data directory. "+
			"When you set, change or remove this setting, the next start moves the log.").own(),
	number("wal.file.bytes", Long, 64*mib, mib, 1<<40, func(c *Config) *int64 { return &c.WALFileBytes },
		"The size of each write-ahead log (WAL) file, in bytes. Files are preallocated and reused.").own(),
	number("wal.max.bytes", Long, 1<<30, 4*mib, 1<<50, func(c *Config) *int64 { return &c.WALMaxBytes },
		"The maximum size of the write-ahead log, in bytes. When it is full, producers wait until segments are fsynced.").own(),
	number("wal.reference.min.bytes", Long, 256<<10, 4096, 1<<40, func(c *Config) *int64 { return &c.WALReferenceMinBytes },
		"Writes to a partition that have at least this many bytes go straight to the segment file, and the write-ahead log stores only "+
			"a reference to them. Smaller writes go to disk twice, to the write-ahead log and later to the segment, "+
			"unless the disk is behind by 16 times this size.").own(),
	number("wal.reference.sync.rate", Int, 0, 0, 1_000_000, func(c *Config) *int { return &c.WALReferenceSyncs },
		"How many extra fsyncs per second the node may spend on writing medium-sized batches once, straight to their segments, instead "+
			"of also to the write-ahead log. A batch qualifies from an eighth of wal.reference.min.bytes (32 KiB). This saves disk "+
			"bandwidth, but each fsync costs about three disk writes, and crash recovery takes longer. With 0, only "+
			"wal.reference.min.bytes applies.").own(),
	number("metadata.wal.file.bytes", Long, 4*mib, mib, 1<<40, func(c *Config) *int64 { return &c.MetadataWALFileBytes },
		"The size of each file of the metadata's write-ahead log, in bytes.").own(),
	number("checkpoint.bytes", Long, 512*mib, mib, 1<<50, func(c *Config) *int64 { return &c.CheckpointBytes },
		"The maximum number of bytes written between two checkpoints of the write-ahead log, including large writes that go directly to segment files. Crash recovery replays up to about 1.5 times as much.").own(),
	number("segment.sync.rate.bytes", Long, 0, 0, math.MaxInt64, func(c *Config) *int64 { return &c.SegmentSyncRateBytes },
		"The rate at which segments are flushed to disk in the background, in bytes per second; 0 for no limit.").own(),
	number("follower.cache.bytes", Long, 16*mib, -1, math.MaxInt64, func(c *Config) *int64 { return &c.FollowerCacheBytes },
		"How many bytes at the end of each follower's log stay in the page cache if no client reads them; -1 for no limit. Evicting the "+
			"rest leaves more cache for consumers. "+
			"With -1, segments also stay in the page cache under a heavy load on a fast disk.").own(),
	duration("log.scrub.interval.ms", Long, 7*24*hour, 1, func(c *Config) *time.Duration { return &c.ScrubInterval },
		"How often the background scrub verifies the checksums of all segments, in milliseconds. Its reads are spread over the interval.").own(),
	number("log.scrub.bytes.per.second", Long, 32*mib, 0, math.MaxInt64, func(c *Config) *int64 { return &c.ScrubBytesPerSecond },
		"The maximum read rate of the scrub, in bytes per second, even if a pass then takes longer; 0 disables the scrub.").own(),
	number("files.open.max", Int, math.MaxInt32, 16, math.MaxInt32, func(c *Config) *int { return &c.OpenFilesMax },
		"The maximum number of open segment and index files. It is lower if the process's limit of open files (ulimit -n) requires it. "+
			"The default allows up to half of that limit, and one for each 64 KiB of the memory limit, but at least 4,096.").own(),
	number("disk.free.min.bytes", Long, 128*mib, 0, math.MaxInt64, func(c *Config) *int64 { return &c.FreeSpaceReserveBytes },
		"The disk space to keep free in the data directory's file system, in bytes. When only this much is left, producers get "+
			"KAFKA_STORAGE_ERROR until space is freed. Below twice this value, leadership moves to other brokers.").
		own().dynamic(),
	number("disk.full.retention.ms", Long, -1, -1, math.MaxInt64, func(c *Config) *int64 { return &c.DiskFullRetentionMillis },
		"The minimum age of records that may be deleted early when the disk is nearly full, in milliseconds; "+
			"-1 disables this. A partition with cleanup.policy=delete loses its oldest records when all its "+
			"replicas have less than four times disk.free.min.bytes free, or when a replica that must lead, or that "+
			"min.insync.replicas needs, has less than twice that value. Topics with under a quarter of the bytes of "+
			"the largest such topic on the disk are spared, unless producers would stop without their old records.").
		own().dynamic(),
}

// Transactions is the configuration of the transaction coordinator.
type Transactions struct {
	MaxTimeout        time.Duration
	IDExpiration      time.Duration
	IDExpirationScan  time.Duration
	Verify            bool // a partition verifies a transaction with the coordinator before its first batch
	Partitions        int32
	ReplicationFactor int16
	MinInsync         int32 // 0 for the default of all topics
	SegmentBytes      int32
}

// transactionKeys configure transactions, with Kafka's names and defaults.
var transactionKeys = []Key{
	duration("transaction.max.timeout.ms", Int, 900_000, 1, func(c *Config) *time.Duration { return &c.Transactions.MaxTimeout },
		"The maximum transaction timeout that a producer may request, in milliseconds."),
	duration("transactional.id.expiration.ms", Int, 604_800_000, 1, func(c *Config) *time.Duration { return &c.Transactions.IDExpiration },
		"How long an unused transactional ID is kept, in milliseconds."),
	duration("transaction.remove.expired.transaction.cleanup.interval.ms", Int, 3_600_000,
		1, func(c *Config) *time.Duration { return &c.Transactions.IDExpirationScan },
		"The interval between checks for expired transactional IDs, in milliseconds."),
	boolean("transaction.partition.verification.enable", true, func(c *Config) *bool { return &c.Transactions.Verify },
		"Whether a partition verifies a transaction with its coordinator before it appends the first batch (KIP-890). "+
			"If false, a delayed batch can start a transaction that never ends."),
	number("transaction.state.log.num.partitions", Int, -1, -1, 100_000, func(c *Config) *int32 { return &c.Transactions.Partitions },
		"The number of partitions that __transaction_state is created with. -1 means 4 with one or two nodes, and 16 with more."),
	number("transaction.state.log.replication.factor", Short, -1, -1, math.MaxInt16, func(c *Config) *int16 { return &c.Transactions.ReplicationFactor },
		"The replication factor of __transaction_state. -1 means 3 once the cluster has three brokers."),
	number("transaction.state.log.min.isr", Int, none, 1, math.MaxInt32, func(c *Config) *int32 { return &c.Transactions.MinInsync },
		"The min.insync.replicas that __transaction_state is created with. "+
			"If it is not set, the default of all topics applies, but at least 2 with three or more replicas."),
	number("transaction.state.log.segment.bytes", Int, 100*mib, mib, math.MaxInt32, func(c *Config) *int32 { return &c.Transactions.SegmentBytes },
		"The segment.bytes of __transaction_state."),
}

// searchKeys configure the search index on this node.
var searchKeys = []Key{
	number("search.index.cpu.percent", Int, 5, 1, 100, func(c *Config) *int { return &c.SearchIndexPercent },
		"The percentage of CPU time that search indexing may use. While the node writes fewer than 5,000 records per second, indexing may "+
			"use half of the CPUs. The newest records are indexed first; searches scan any that are not indexed yet.").own().dynamic(),
	forTopic("search.index.enable", "chronik.search", 1).dynamic(),
}

// cleanerKeys configure log compaction on this node.
var cleanerKeys = []Key{
	boolean("log.cleaner.enable", true, func(c *Config) *bool { return &c.CleanerEnabled },
		"Whether topics with cleanup.policy=compact are compacted. If false they grow without limit, including the internal topics."),
	number("log.cleaner.threads", Int, 1, 1, 64, func(c *Config) *int { return &c.CleanerThreads },
		"The maximum number of logs that are compacted at the same time.").dynamic(),
	number("log.cleaner.dedupe.buffer.size", Long, 128*mib, 64<<10, 1<<40, func(c *Config) *int64 { return &c.CleanerDedupeBytes },
		"The maximum memory for record keys during compaction, for all threads together, in bytes; "+
			"each key takes 24 bytes. A log with more keys is compacted in several passes. "+
			"Memory is allocated only during compaction, and only as much as the log needs.").dynamic(),
	number("log.cleaner.io.buffer.size", Int, 512<<10, 8<<10, math.MaxInt32, func(c *Config) *int { return &c.CleanerIOBytes },
		"The memory for read and write buffers during compaction, for all threads together, in bytes. A larger batch is processed anyway.").dynamic(),
	fraction("log.cleaner.io.buffer.load.factor", 0.9, 0.01, 0.99, func(c *Config) *float64 { return &c.CleanerLoadFactor },
		"The maximum load factor of the hash table of record keys that compaction builds. A higher value compacts more of a log in one pass but makes lookups slower.").dynamic(),
	fraction("log.cleaner.io.max.bytes.per.second", math.MaxFloat64, 1024, math.MaxFloat64, func(c *Config) *float64 { return &c.CleanerBytesPerSecond },
		"The maximum rate at which compaction reads and writes, for all threads together, in bytes per second.").dynamic(),
	duration("log.cleaner.backoff.ms", Long, 15_000, 1, func(c *Config) *time.Duration { return &c.CleanerBackoff },
		"The time until the next check if no log needs compaction, in milliseconds.").dynamic(),
	forTopic("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio", 1).dynamic(),
	forTopic("log.cleaner.delete.retention.ms", "delete.retention.ms", 1).dynamic(),
	forTopic("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms", 1).dynamic(),
	forTopic("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms", 1).dynamic(),
}

// fraction returns a key with a floating-point value.
func fraction(name string, def, lowest, highest float64, field func(*Config) *float64, doc string) Key {
	text := func(f float64) string {
		if f == math.MaxFloat64 {
			return "1.7976931348623157E308" // as Kafka's tools print it
		}
		return strconv.FormatFloat(f, 'f', -1, 64)
	}
	valid := fmt.Sprintf("%s to %s", text(lowest), text(highest))
	if highest == math.MaxFloat64 {
		valid = "at least " + text(lowest)
	}
	if lowest == -math.MaxFloat64 {
		valid = ""
	}
	return Key{Name: name, Type: Double, Default: text(def), Valid: valid, Doc: doc, set: func(c *Config, value string) error {
		f, err := strconv.ParseFloat(value, 64)
		if err != nil || math.IsNaN(f) {
			return fmt.Errorf("%q is not a number of type double", value)
		}
		if f < lowest || f > highest {
			return fmt.Errorf("%s is out of range, want %s", value, valid)
		}
		*field(c) = f
		return nil
	}}
}

// MemoryLimitKey is the key that sets the node's memory limit, overriding that of its cgroup.
const MemoryLimitKey = "memory.limit.bytes"

var memoryKey = number(MemoryLimitKey, Long, none, -1, math.MaxInt64, func(c *Config) *memory.Limit { return &c.Memory },
	"The memory that the node may use, including its page cache, in bytes; -1 for no limit. The default is its cgroup's limit. Below "+
		"2 GiB, the default buffer and cache sizes shrink in proportion.").own()

// fittedKeys are the keys whose defaults shrink under a small memory limit. The value that is
// scaled down is full, or the key's usual default if full is 0. The result stays between least and
// the usual default.
var fittedKeys = []struct {
	name        string
	full, least int64
}{
	{name: "requests.in.flight.max.bytes"},
	{name: "requests.decoded.max.bytes"},
	{name: "responses.in.flight.max.bytes"},
	// Keep this limit high: clients cannot discover it, and would retry a refused request forever.
	{name: "socket.request.max.bytes", full: 512 * mib},
	{name: "fetch.max.bytes"},
	{name: "fetch.session.partitions.max"},
	{name: "log.cleaner.dedupe.buffer.size"},
	{name: "remote.log.manager.copier.thread.pool.size", least: 1},
	{name: "remote.log.reader.threads", least: 4},
}

// WithMemoryLimit returns a copy of c with defaults that fit a memory limit. Keys that were set
// explicitly keep their values.
func (c *Config) WithMemoryLimit(limit memory.Limit) *Config {
	with := *c
	if _, given := c.set[MemoryLimitKey]; !given {
		with.Memory = limit
		with.fitMemory()
		with.followStated()
	}
	return &with
}

// fitMemory lowers the defaults of fittedKeys.
func (c *Config) fitMemory() {
	if !c.Memory.Small() {
		return
	}
	for _, f := range fittedKeys {
		usual, _ := strconv.ParseInt(brokerIndex[f.name].Default, 10, 64) // a test checks that these are numbers
		c.setDefault(f.name, min(max(c.Memory.Scale(cmp.Or(f.full, usual)), f.least), usual))
	}
}

// AdmitsOversize reports whether a single request may exceed requests.in.flight.max.bytes, because
// the user has not stated that key. No other large request runs at the same time.
func (c *Config) AdmitsOversize() bool {
	_, given := c.set["requests.in.flight.max.bytes"]
	return !given
}

// GroupMaxIdleKey limits how long an abandoned group is kept. A limit applies by default only in
// clusters that were formed at compat.GroupMaxIdle or above, so that an upgrade deletes no offsets.
const GroupMaxIdleKey = "group.max.idle.ms"
