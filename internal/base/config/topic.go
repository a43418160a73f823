package config

import "sync"

// Topic is the resolved configuration of one topic: its overrides, then the broker's values, then
// the defaults.
type Topic struct {
	RetentionMillis          int64 // -1 for no limit
	RetentionBytes           int64 // per partition; -1 for no limit
	SegmentBytes             int32
	SegmentMillis            int64
	MaxMessageBytes          int32 // of a stored batch, including its 12 bytes of offset and length
	CompressionType          CompressionType
	CompressionLevels        CompressionLevels
	TimestampType            TimestampType
	TimestampBeforeMaxMillis int64 // how far a record's timestamp may be in the past
	TimestampAfterMaxMillis  int64 // how far a record's timestamp may be in the future
	CleanupPolicy            CleanupPolicy
	DeleteRetentionMillis    int64   // how long a compacted log keeps tombstones and markers that are no longer needed
	MinCompactionLagMillis   int64   // a record stays uncompacted at least this long
	MaxCompactionLagMillis   int64   // a record stays uncompacted at most this long
	MinCleanableDirtyRatio   float64 // of a compacted log's bytes
	MinInsyncReplicas        int32   // limited by the replication factor, see package replica
	RemoteStorage            bool    // sealed segments go to the bucket
	RemoteCopyDisabled       bool    // nothing more is uploaded; records in the bucket stay readable
	RemoteDeleteOnDisable    bool    // records in the bucket are deleted when RemoteStorage ends
	Copied                   bool    // the bucket gets a copy of the log; see metadata.Image.Copies
	Undoable                 bool    // records go to the bucket before they are deleted; see metadata.KeepKey
	LocalRetentionMillis     int64   // see LocalRetention
	LocalRetentionBytes      int64
	Sync                     SyncMode
	Search                   bool // the topic has a search index
	IndexIntervalBytes       int32
	FlushMessages            int64 // maximum number of unsynced records; see ResolveTopic
	FlushMillis              int64 // maximum time that records stay unsynced; see ResolveTopic

	Table               bool  // the records are also written as a table
	TableIntervalMillis int64 // between two commits of the table
	TableValue          string
	TableSchema         string // of the values; see the keys
	TableMessage        string

	Validation  Validation
	DeadLetters bool // share groups may write their dead letters to the topic

	// KeepsAll disables retention and compaction: the configuration is not known yet, or part of it
	// is from a newer release. The missing part may be a setting that protects records.
	KeepsAll bool
}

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
)

// TableKey is the topic key that says whether records are also written as a table, and TableIceberg
// its value if they are.
const (
	TableKey     = "chronik.table"
	TableIceberg = "iceberg"
)

// The values of the topic key chronik.table.value.
const (
	TableJSON     = "json"
	TableBytes    = "bytes"
	TableAvro     = "avro"
	TableProtobuf = "protobuf"
	TableRegistry = "registry"
)

// TopicSet returns one pointer for equal topic configurations: a node has thousands of partitions,
// and few different configurations. The zero value is empty. It is safe for concurrent use.
type TopicSet struct {
	mu  sync.Mutex
	all map[Topic]*Topic
}

// topicSetMax bounds the configurations that a TopicSet remembers.
const topicSetMax = 1024

// Of returns a configuration that equals t. It must not be modified.
func (s *TopicSet) Of(t Topic) *Topic {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.all[t]; known != nil {
		return known
	}
	if s.all == nil || len(s.all) >= topicSetMax { // configurations in use remain valid
		s.all = map[Topic]*Topic{}
	}
	c := new(Topic) // not t, which would be allocated for each call
	*c = t
	s.all[t] = c
	return c
}
