package config

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/lists"
)

// Topic is the resolved configuration of one topic: its overrides, then the broker's values, then
// the defaults.
type Topic struct {
	RetentionMillis          int64 // -1 for no limit
	RetentionBytes           int64 // per partition; -1 for no limit
	SegmentBytes             int32
	SegmentMillis            int64
	MaxMessageBytes          int32 // size limit of a stored batch, including its 12 bytes of offset and length
	MaxDecompressedBytes     int32 // size limit of a record in a compressed batch, without its length prefix
	CompressionType          CompressionType
	CompressionLevels        CompressionLevels
	TimestampType            TimestampType
	TimestampBeforeMaxMillis int64 // how far a record's timestamp may be in the past
	TimestampAfterMaxMillis  int64 // how far a record's timestamp may be in the future
	CleanupPolicy            CleanupPolicy
	DeleteRetentionMillis    int64   // how long a compacted log keeps tombstones and markers that are no longer needed
	MinCompactionLagMillis   int64   // a record stays uncompacted at least this long
	MaxCompactionLagMillis   int64   // a record stays uncompacted at most this long
	MinCleanableDirtyRatio   float64 // the fraction of a log's bytes that must be uncompacted before it is cleaned
	MinInsyncReplicas        int32   // capped at the replication factor; see package replica
	RemoteStorage            bool    // sealed segments go to the bucket
	RemoteCopyDisabled       bool    // nothing more is uploaded; records in the bucket stay readable
	RemoteDeleteOnDisable    bool    // turning RemoteStorage off deletes the records in the bucket
	Copied                   bool    // the bucket gets a copy of the log; see metadata.Image.Copies
	Undoable                 bool    // records go to the bucket before they are deleted; see metadata.KeepKey
	LocalRetentionMillis     int64   // retention on the nodes' disks of uploaded records; see LocalRetention
	LocalRetentionBytes      int64
	Sync                     SyncMode
	Search                   bool // the topic has a search index
	ViaBucket                bool // followers in other racks get the records through the bucket
	IndexIntervalBytes       int32
	FlushMessages            int64 // maximum number of unsynced records; see ResolveTopic
	FlushMillis              int64 // maximum time that records stay unsynced; see ResolveTopic

	Table               bool  // the records are also written as a table
	TableLatest         bool  // a second table has the latest row of each key
	TableIntervalMillis int64 // time between two commits of the table
	TableValue          string
	TableSchema         string // the schema of the record values (chronik.table.schema)
	TableMessage        string

	// LimitSources says where each of LimitKeys is set. The replica manager fills it in.
	LimitSources [len(LimitKeys)]Source

	Dedup       Dedup
	Validation  Validation
	DeadLetters bool // share groups may write their dead letters to the topic

	// KeepsAll disables retention and compaction: the configuration is not known yet, or part of it
	// is from a newer release. The missing part may be a setting that protects records.
	KeepsAll bool
}

// LimitKeys are the limits of retention. The broker key for each has "log." in front.
var LimitKeys = [...]string{"retention.ms", "retention.bytes"}

// Limits returns the fields of LimitKeys.
func (t *Topic) Limits() []*int64 { return []*int64{&t.RetentionMillis, &t.RetentionBytes} }

// CompressionLevels are the levels for recompression, with Kafka's numbers.
type CompressionLevels struct{ Gzip, LZ4, Zstd int32 }

// Of returns the level for a codec, or 0 if it has no levels.
func (l CompressionLevels) Of(t CompressionType) int32 {
	switch t {
	case CompressionGzip:
		return l.Gzip
	case CompressionLZ4:
		return l.LZ4
	case CompressionZstd:
		return l.Zstd
	}
	return 0
}

// CompressionType is a topic's compression.type, the codec of stored batches.
type CompressionType int8

// The compression types. CompressionProducer keeps the producer's codec; the other types have the
// numbers used in a batch's attributes.
const (
	CompressionProducer     CompressionType = -1
	CompressionUncompressed CompressionType = 0
	CompressionGzip         CompressionType = 1
	CompressionSnappy       CompressionType = 2
	CompressionLZ4          CompressionType = 3
	CompressionZstd         CompressionType = 4
)

// TimestampType is a topic's message.timestamp.type, with the numbers of a batch's attribute bit.
type TimestampType int8

// The timestamp types.
const (
	CreateTime    TimestampType = 0
	LogAppendTime TimestampType = 1
)

// CleanupPolicy is a topic's cleanup.policy, a set. If it is empty, records are never removed.
type CleanupPolicy struct {
	Delete  bool
	Compact bool
}

// SyncMode defines when an append counts as durable (the key `sync`).
type SyncMode int8

const (
	// SyncCommit makes an append durable after an fsync.
	SyncCommit SyncMode = iota
	// SyncInterval counts an append as durable once it is in the page cache, as in Kafka. The
	// append is synced within log.sync.interval.ms.
	SyncInterval
	// SyncBackground is like SyncInterval, but the append is written only to its segment and not to
	// the WAL. Segments are synced every BackgroundSyncInterval.
	SyncBackground
)

// BackgroundSyncInterval is the time between two syncs of a segment with SyncBackground.
const BackgroundSyncInterval = 10 * time.Second

// TableKey is the topic key that says whether records are also written as a table, and TableIceberg
// its value if they are.
const (
	TableKey     = "chronik.table"
	TableIceberg = "iceberg"
)

// TableLatestKey is the topic key that adds a table with the latest row of each key.
const TableLatestKey = "chronik.table.latest"

// The values of the topic key chronik.table.value.
const (
	TableJSON     = "json"
	TableBytes    = "bytes"
	TableAvro     = "avro"
	TableProtobuf = "protobuf"
	TableRegistry = "registry"
)

// TopicSet interns topic configurations, so that equal ones share a pointer: a node has thousands
// of partitions, and few different configurations. The zero value is empty. It is safe for
// concurrent use.
type TopicSet struct {
	mu  sync.Mutex
	all map[Topic]*Topic
}

// topicSetMax bounds the configurations that a TopicSet remembers.
const topicSetMax = 1024

// Of returns a shared configuration that equals t. The caller must not modify it.
func (s *TopicSet) Of(t Topic) *Topic {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.all[t]; known != nil {
		return known
	}
	if s.all == nil || len(s.all) >= topicSetMax { // start afresh; pointers that were handed out stay valid
		s.all = map[Topic]*Topic{}
	}
	c := new(Topic) // returning &t would allocate t on every call
	*c = t
	s.all[t] = c
	return c
}

const (
	week = 7 * 24 * 3600 * 1000 // in milliseconds
	mib  = 1 << 20
)

// Section is a heading of docs/reference/configuration.md, with its topic keys.
type Section struct {
	Title string
	Keys  []Key
}

// TopicSections declares all topic keys, in the order of the manual. A key whose default is a
// broker key (see forTopic) also says what a restore does with that default.
var TopicSections = []Section{
	{"Durability", []Key{
		oneOf("sync", []string{"commit", "interval", "background"}, []SyncMode{SyncCommit, SyncInterval, SyncBackground},
			func(c *Config) *SyncMode { return &c.Topic.Sync },
			"Whether records are fsynced before they are acknowledged. With commit, they are, so they survive a power loss. With interval, "+
				"they are acknowledged first, and fsynced within log.sync.interval.ms. With [background](background-sync.md), they also "+
				"bypass the write-ahead log, so they are written only once, as in Kafka, and are fsynced every 10 seconds. "+
				"Killing one node's process loses no records in any mode, even without other replicas.").
			own().inRestore(Noted),
		number("min.insync.replicas", Int, 1, 1, math.MaxInt32, func(c *Config) *int32 { return &c.Topic.MinInsyncReplicas },
			"The number of in-sync replicas that must have a record before it is acknowledged with acks=all; it "+
				"is capped at the partition's number of replicas. If it is not set, it is 2 in a cluster of at least "+
				"three brokers. If fewer are in sync, produce requests with acks=all fail with NOT_ENOUGH_REPLICAS.").inRestore(Noted),
		never(uncleanElection, "Must be false. To elect a replica outside the ISR, which can lose records, run chronik cluster elect --unclean.",
			"request such an election with chronik cluster elect --unclean").inRestore(Skipped),
		oneOf(viaKey, []string{"network", viaBucket}, []bool{false, true}, func(c *Config) *bool { return &c.Topic.ViaBucket },
			"How records reach followers in other racks. With bucket, they pass through object storage, which [avoids cross-zone "+
				"traffic](zones.md) but adds about half a second of latency.").own().inRestore(Skipped),
	}},
	{"Records", []Key{
		number("max.message.bytes", Int, mib+12, 0, math.MaxInt32, func(c *Config) *int32 { return &c.Topic.MaxMessageBytes },
			"The maximum size of a batch after compression, in bytes. A larger one is rejected with MESSAGE_TOO_LARGE.").inRestore(Carried),
		number("max.decompressed.message.bytes", Int, math.MaxInt32-8, 1, math.MaxInt32-8, func(c *Config) *int32 { return &c.Topic.MaxDecompressedBytes },
			"The maximum size of one record of a compressed batch after decompression, in bytes. A batch with a larger record is rejected "+
				"with INVALID_RECORD. Records that are already stored are not affected.").recent().inRestore(Noted),
		oneOf("compression.type",
			[]string{"producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"},
			[]CompressionType{CompressionProducer, CompressionUncompressed, CompressionGzip, CompressionSnappy, CompressionLZ4, CompressionZstd},
			func(c *Config) *CompressionType { return &c.Topic.CompressionType },
			"The codec of stored batches. producer keeps batches as they were sent; any other value recompresses batches that use another codec.").inRestore(Skipped),
		compressionLevel("compression.gzip.level", -1, -1, 9, func(c *Config) *int32 { return &c.Topic.CompressionLevels.Gzip },
			"The level for recompression with gzip, 1 to 9; -1 for the codec's default. Only used if compression.type is gzip.").valid("-1, or 1 to 9").inRestore(Skipped),
		compressionLevel("compression.lz4.level", 9, 1, 17, func(c *Config) *int32 { return &c.Topic.CompressionLevels.LZ4 },
			"The level for recompression with lz4; 9 is the fastest. Only used if compression.type is lz4.").inRestore(Skipped),
		compressionLevel("compression.zstd.level", 3, -131072, 22, func(c *Config) *int32 { return &c.Topic.CompressionLevels.Zstd },
			"The level for recompression with zstd. Only used if compression.type is zstd.").inRestore(Skipped),
		oneOf("message.timestamp.type", []string{"CreateTime", "LogAppendTime"}, []TimestampType{CreateTime, LogAppendTime},
			func(c *Config) *TimestampType { return &c.Topic.TimestampType },
			"Whether a record keeps the producer's timestamp (CreateTime) or gets the broker's time (LogAppendTime).").inRestore(Carried),
		number("message.timestamp.after.max.ms", Long, 3_600_000, 0, math.MaxInt64,
			func(c *Config) *int64 { return &c.Topic.TimestampAfterMaxMillis },
			"How far a record's timestamp may be ahead of the broker's clock, in milliseconds, "+
				"with message.timestamp.type=CreateTime. Other records are rejected with INVALID_TIMESTAMP.").inRestore(Carried),
		number("message.timestamp.before.max.ms", Long, math.MaxInt64, 0, math.MaxInt64,
			func(c *Config) *int64 { return &c.Topic.TimestampBeforeMaxMillis },
			"How far a record's timestamp may be behind the broker's clock, in milliseconds, with message.timestamp.type=CreateTime. Other "+
				"records are rejected with INVALID_TIMESTAMP.").inRestore(Carried),
	}},
	{"Deduplication", []Key{
		text(DedupHeaderKey, "", func(c *Config) *string { return &c.Topic.Dedup.Header }, nil,
			"The name of a header with each record's ID. A record is acknowledged but [not stored](deduplication.md) if one "+
				"of the partition's last chronik.dedup.records offsets has the same key and ID. It needs cleanup.policy=delete.").
			own().needs(compat.Deduplication),
		number(DedupRecordsKey, Int, defaultDedupRecords, 1, math.MaxInt32,
			func(c *Config) *int32 { return &c.Topic.Dedup.Records },
			"With chronik.dedup.header, the number of a partition's last offsets in which its leader looks for duplicates. "+
				"Each of their IDs takes 28 bytes of memory.").own().needs(compat.Deduplication),
	}},
	{"Retention", []Key{
		cleanupPolicy("cleanup.policy",
			"How old records are removed. delete: records beyond retention.ms or retention.bytes. compact: "+
				"all but the last record of each key; records without a key are rejected. compact,delete: both.").inRestore(Enforced),
		number("retention.ms", Long, week, -1, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.RetentionMillis },
			"How long records are kept, based on their timestamps, in milliseconds; -1 keeps them forever. Records can stay somewhat "+
				"longer, because retention usually deletes whole segments, once per log.retention.check.interval.ms. To keep that delay short, "+
				"segments roll after an eighth of the retention time or one check interval, whichever is longer. After you lower a limit, "+
				"and on a disk that is short of space, retention also deletes part of a segment, "+
				"unless the partition has tiered records. A timestamp in the future "+
				"delays the deletion of its segment. Records without a timestamp use the time of the segment's last write.").inRestore(Enforced),
		number("retention.bytes", Long, -1, math.MinInt64, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.RetentionBytes },
			"The size of a partition beyond which its oldest records are deleted, in bytes; -1 for no limit. Segments roll at an eighth of "+
				"this size (1 MiB at the least), so a partition stays close to the limit.").inRestore(Enforced),
		number("segment.bytes", Int, 1<<30, mib, math.MaxInt32, func(c *Config) *int32 { return &c.Topic.SegmentBytes },
			"The size at which a partition starts a new segment file, in bytes. Retention usually waits until a whole segment can go; see retention.ms.").inRestore(Skipped),
		number("segment.ms", Long, week, 1, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.SegmentMillis },
			"The age at which a partition starts a new segment file even if the current one is not full, in milliseconds.").inRestore(Carried),
	}},
	{"Compaction", []Key{
		fraction("min.cleanable.dirty.ratio", 0.5, 0, 1, func(c *Config) *float64 { return &c.Topic.MinCleanableDirtyRatio },
			"The fraction of a log that must have been written since its last compaction before it is compacted again. A lower value saves "+
				"space but causes more I/O.").inRestore(Carried),
		number("max.compaction.lag.ms", Long, math.MaxInt64, 1, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.MaxCompactionLagMillis },
			"The maximum time that a record of a compacted topic stays uncompacted, in milliseconds. The active segment is closed after this time, even without further appends.").inRestore(Enforced),
		number("min.compaction.lag.ms", Long, 0, 0, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.MinCompactionLagMillis },
			"The minimum time that a record of a compacted topic stays uncompacted, in milliseconds.").inRestore(Enforced),
		number("delete.retention.ms", Long, 24*hour, 0, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.DeleteRetentionMillis },
			"How long a compacted topic keeps a tombstone (a record with a null value) after older records of its key are gone, in "+
				"milliseconds. The same applies to a transaction marker whose records are gone. A consumer that reads the topic from the start "+
				"within this time sees every deletion.").inRestore(Enforced),
	}},
	{"Queues", []Key{
		boolean(DeadLetterEnableKey, false, func(c *Config) *bool { return &c.Topic.DeadLetters },
			"Whether share groups may write their dead letters to the topic.").hidden(),
	}},
	{"Moving replicas", []Key{
		throttledReplicas("follower.replication.throttled.replicas",
			"The follower replicas that follower.replication.throttled.rate throttles "+
				"while they are out of sync: partition:broker, separated by commas, or * for all."),
		throttledReplicas("leader.replication.throttled.replicas",
			"The leader replicas that leader.replication.throttled.rate throttles when they "+
				"send to out-of-sync followers: partition:broker, separated by commas, or * for all."),
	}},
	{"Bucket and tiered storage", []Key{
		boolean(remoteStorageKey, false, func(c *Config) *bool { return &c.Topic.RemoteStorage },
			"Whether the topic uses tiered storage, which uploads closed segments to the bucket. retention.ms and retention.bytes then apply "+
				"to the whole log, and local.retention.ms and local.retention.bytes to local disk. Compacted "+
				"topics cannot use tiered storage."),
		number("local.retention.bytes", Long, asTotal, asTotal, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.LocalRetentionBytes },
			"The maximum size of a partition on a node's disk, in bytes; -2 for retention.bytes. Beyond it, "+
				"segments that are already in the bucket are deleted from the disk. Only used with "+
				"remote.storage.enable.").inRestore(Skipped),
		number("local.retention.ms", Long, asTotal, asTotal, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.LocalRetentionMillis },
			"How long segments that are in the bucket also stay on the nodes' disks, in milliseconds; "+
				"-2 for retention.ms. Only used with remote.storage.enable.").inRestore(Skipped),
		boolean("chronik.backup", true, discard[bool],
			"Whether the topic is included in backups (see backup.enable). Setting it to false deletes the "+
				"topic's backup after backup.keep.ms. It has no effect on a topic with remote.storage.enable.").own(),
		boolean("remote.log.copy.disable", false, func(c *Config) *bool { return &c.Topic.RemoteCopyDisabled },
			"Whether to stop uploading to the bucket. Records already there stay readable until they expire."),
		boolean("remote.log.delete.on.disable", false, func(c *Config) *bool { return &c.Topic.RemoteDeleteOnDisable },
			"Whether the topic's records in the bucket are deleted when remote.storage.enable becomes false."),
	}},
	{"Tables", []Key{
		oneOf(TableKey, []string{"none", TableIceberg}, []bool{false, true}, func(c *Config) *bool { return &c.Topic.Table },
			"Whether the topic's committed records are also written as an Apache Iceberg table into the bucket, "+
				"where DuckDB, Spark, Trino and pyiceberg read them.").own(),
		number("chronik.table.interval.ms", Long, 60_000, 1000, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.TableIntervalMillis },
			"The commit interval of the topic's Iceberg table, in milliseconds. A shorter interval produces more and smaller files, which are "+
				"merged later.").own().inRestore(Skipped),
		boolean(TableLatestKey, false, func(c *Config) *bool { return &c.Topic.TableLatest },
			"Whether the catalog also has a table with the latest row of each key, in the namespace latest. A "+
				"tombstone removes the row. It needs chronik.table=iceberg. Setting it to false deletes "+
				"only this table.").
			own().needs(compat.LatestTables, "false"),
		text("chronik.table.message", "", func(c *Config) *string { return &c.Topic.TableMessage }, nil,
			"With chronik.table.value=protobuf, the message type of the record values. By default it is the "+
				"first message in chronik.table.schema.").own(),
		text("chronik.table.schema", "", func(c *Config) *string { return &c.Topic.TableSchema }, nil,
			"The schema of the record values, depending on chronik.table.value. avro: an Avro schema in JSON. protobuf: a .proto file or a "+
				"base64 descriptor set. json: the types of selected columns, such as `price decimal(12,2), "+
				"created timestamptz`.").own(),
		words("chronik.table.value", []string{TableJSON, TableBytes, TableAvro, TableProtobuf, TableRegistry},
			func(c *Config) *string { return &c.Topic.TableValue },
			"How the topic's table stores values. json: the fields of JSON objects become columns; other values are "+
				"bytes. bytes: all values are bytes. avro, protobuf: the values have the schema in chronik.table.schema. "+
				"registry: each value begins with the ID of its schema in the registry at schema.registry.url, or else in the built-in one.").
			own().inRestore(Noted),
	}},
	{"Schema registry", []Key{
		boolean("chronik.schemas", false, discard[bool],
			"Whether the topic _schemas belongs to the built-in schema registry, which is then its only writer. "+
				"Set it to true to take over the topic of another registry, and to false to hand the topic to one.").
			own(),
		schemaCheck("confluent.value.schema.validation",
			func(c *Config) *SchemaCheck { return &c.Topic.Validation.Value.Check },
			"Whether values are validated against the built-in schema registry. true: a value must carry "+
				"the ID of a schema that is registered under its subject. payload: it must also decode with "+
				"that schema. Null values pass. A batch with an invalid value is rejected with INVALID_RECORD."),
		subjectStrategy("confluent.value.subject.name.strategy",
			func(c *Config) *SubjectStrategy { return &c.Topic.Validation.Value.Strategy },
			"The subject against which values are validated: TOPIC-value, the record's name, or TOPIC-NAME. "+
				"The prefix io.confluent.kafka.serializers.subject. is allowed."),
		schemaCheck("confluent.key.schema.validation", func(c *Config) *SchemaCheck { return &c.Topic.Validation.Key.Check },
			"Like confluent.value.schema.validation, for keys."),
		subjectStrategy("confluent.key.subject.name.strategy",
			func(c *Config) *SubjectStrategy { return &c.Topic.Validation.Key.Strategy },
			"Like confluent.value.subject.name.strategy, for keys."),
		validationContext("confluent.schema.validation.context.name",
			"The schema registry context in which validation looks up the topic's subjects."),
	}},
	{"Search", []Key{
		boolean("chronik.search", false, func(c *Config) *bool { return &c.Topic.Search },
			"Whether the leaders of the topic's partitions build a search index. "+
				"It takes about 4% of the size of the records. Without it, a search reads all records.").own().
			inRestore(Skipped),
	}},
	{"Storage", []Key{
		number("index.interval.bytes", Int, 4096, 0, math.MaxInt32, func(c *Config) *int32 { return &c.Topic.IndexIntervalBytes },
			"The number of bytes between two entries of a segment's offset index. Each interval has its own checksum.").inRestore(Skipped),
	}},
	{"Keys without effect", []Key{
		inert("file.delete.delay.ms", Long, "60000", "0..").
			because("the files of a segment are deleted as soon as no request reads them"),
		number("flush.messages", Long, math.MaxInt64, 1, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.FlushMessages }, "").
			because(flushedAnyway),
		number("flush.ms", Long, math.MaxInt64, 0, math.MaxInt64, func(c *Config) *int64 { return &c.Topic.FlushMillis }, "").
			because(flushedAnyway),
		inert("message.downconversion.enable", Boolean, "true", "").because("Kafka 4 removed down-conversion, and no longer supports the " +
			"clients that need it").hidden(),
		inert("message.format.version", String, "3.0-IV1", "").
			because("as in Kafka 4, the only message format is version 2").hidden(),
		inert("preallocate", Boolean, "false", "").because("segments grow as they are written"),
		inert("remote.copy.lag.bytes", Long, "0", "-1..").because(uploadedAtOnce).hidden(),
		inert("remote.copy.lag.ms", Long, "0", "-1..").because(uploadedAtOnce).hidden(),
		inert("segment.index.bytes", Int, "10485760", "4..").
			because("an index grows with its segment; see index.interval.bytes"),
		inert("segment.jitter.ms", Long, "0", "0..").because("segments roll by segment.ms alone"),
	}},
}

// topicKeys are all topic keys, sorted by name.
var topicKeys = func() []Key {
	keys := slices.Concat(lists.Map(TopicSections, func(s Section) []Key { return s.Keys })...)
	slices.SortFunc(keys, func(a, b Key) int { return cmp.Compare(a.Name, b.Name) })
	return keys
}()

// Reasons that several keys share.
const (
	uploadedAtOnce = "sealed segments are uploaded at once"
	flushedAnyway  = "records are fsynced before they are acknowledged or, if the topic setting sync says so, shortly afterwards"
)

// refusedTopicKeys are names from Kafka that are not topic keys, with the reason or the
// alternative.
var refusedTopicKeys = map[string]string{
	"sync.interval.ms":                    "use the broker key log.sync.interval.ms",
	"internal.segment.bytes":              "it is for Kafka's own tests; use segment.bytes",
	"message.timestamp.difference.max.ms": "removed in Kafka 4; use message.timestamp.before.max.ms and message.timestamp.after.max.ms",

	"redpanda.key.schema.id.validation":    "use confluent.key.schema.validation",
	"redpanda.key.subject.name.strategy":   "use confluent.key.subject.name.strategy",
	"redpanda.value.schema.id.validation":  "use confluent.value.schema.validation",
	"redpanda.value.subject.name.strategy": "use confluent.value.subject.name.strategy",
}

func compressionLevel(name string, def, lowest, highest int64, field func(*Config) *int32, doc string) Key {
	k := number(name, Int, def, lowest, highest, field, doc)
	set := k.set
	k.set = func(c *Config, value string) error {
		if err := set(c, value); err != nil || lowest != -1 || *field(c) != 0 {
			return err
		}
		return errors.New("0 is out of range, want -1, or 1 to 9") // gzip's levels have a gap
	}
	return k
}

// throttledReplicas returns a key that `kafka-reassign-partitions --throttle` sets. Package
// rebalance reads it from the metadata.
func throttledReplicas(name, doc string) Key {
	k := text(name, "", discard[string], nil, doc).valid("partition:broker, ... or *")
	k.Type = List
	k.set = func(_ *Config, value string) error {
		for _, e := range SplitList(value) {
			if value != "*" && !partitionAndBroker().MatchString(e) {
				return fmt.Errorf("%q is not partition:broker", e)
			}
		}
		return nil
	}
	return k
}

var partitionAndBroker = lazyRegexp(`^\d+:\d+$`)

func cleanupPolicy(name, doc string) Key {
	return Key{Name: name, Type: List, Default: "delete", Valid: "delete, compact", Doc: doc,
		set: func(c *Config, value string) error {
			var p CleanupPolicy
			for _, e := range SplitList(value) {
				switch e {
				case "delete":
					p.Delete = true
				case "compact":
					p.Compact = true
				default:
					return fmt.Errorf("%q is not one of delete, compact", e)
				}
			}
			c.Topic.CleanupPolicy = p
			return nil
		}}
}
