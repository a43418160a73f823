package config

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/memory"
)

// Config is a node's configuration, with every limit and default. The keys are in broker_keys.go.
// It is immutable once loaded.
type Config struct {
	// The node.
	DataDir       string
	Kafka         []Listener // the addresses that Kafka clients connect to
	HTTP          string     // host:port of metrics, health and profiles; empty for none
	HTTPS         bool       // HTTP uses TLS with TLSCert and TLSKey
	HTTPTokens    string     // file with tokens that allow changes
	HTTPClientCA  string     // PEM file; its client certificates allow changes
	HTTPChanges   HTTPChanges
	HTTPPublicURL string // of a proxy; empty for none
	// HTTPAuthorizeReads means that clients on other hosts need permission to read metrics. It
	// follows Access.Control unless AuthorizeReadsKey is given; if the key is given, the
	// requirement holds for all clients.
	HTTPAuthorizeReads bool
	HTTPLoginFailures  int      // of one address in a minute; 0 for no limit
	Advertise          []string // host[:port] for clients, one per listener or one for all; empty for the address that they connected to
	NodeID             int32
	Rack               string
	ShutdownLimit      time.Duration
	Memory             memory.Limit // see WithMemoryLimit

	Tiering

	Security // of all listeners; see SecurityOf
	Access   Access

	Delegation Delegation

	// The cluster.
	ClusterListen          string // host:port for other nodes; see ClusterAddr
	ClusterAdvertise       string // host[:port] for other nodes; see ClusterAdvertised
	ClusterVoters          []Voter
	ClusterJoin            string // host:port of any member
	ClusterTLS             ClusterTLS
	BrokerLease            time.Duration
	HeartbeatInterval      time.Duration
	ReplicaLagMax          time.Duration
	LeaderRebalance        bool
	LeaderRebalanceSeconds int64

	// Moves of replicas between brokers (package rebalance).
	Drain          bool
	DrainTo        int32
	Voter          string
	Rebalance      bool
	RebalanceMoves int32
	RebalanceDelay time.Duration
	RebalanceLost  time.Duration

	// Backups in the bucket (package backup).
	BackupInterval time.Duration
	// BackupKeep is backup.keep.ms. The effective value is in the metadata; see
	// metadata.Image.Keep.
	BackupKeep time.Duration
	// Backup is backup.enable. The effective value is in the metadata; see metadata.Image.BacksUp.
	Backup bool
	// RegionPublishInterval is the time between two uploads of recent records (packs) for a standby
	// in another region; 0 for none.
	RegionPublishInterval time.Duration
	BucketDirectory       string // see metadata.Image.BucketDirectory
	RegionFollows         string // see metadata.Image.Follows

	ApplyFile string // the cluster's state, as for `chronik apply`; empty for none

	Registry   Registry
	Schemas    string // host:port of this node's schema registry; empty for none
	SchemasTLS bool   // the registry uses TLS with TLSCert and TLSKey

	SchemasSafeDelete bool // a permanent deletion needs force while records may use the schema

	SearchIndexPercent int // of the processors, for building search indexes

	// Logging.
	LogLevel  string // debug, info, warn, error
	LogFormat string // text, json

	// Topics.
	Topic                         Topic // defaults of topics
	NumPartitions                 int32
	DefaultReplicationFactor      int16 // -1: by the number of registered brokers (three or more: 3)
	AutoCreateTopics              bool
	DeleteTopics                  bool
	RetentionCheckInterval        time.Duration
	ProducerIDExpiration          time.Duration
	MaxPartitionsPerDescription   int32 // DescribeTopicPartitions (KIP-966)
	PartitionsMax                 int32 // of the whole node; a topic that would exceed it is rejected
	OffsetsTopicPartitions        int32 // -1: by the number of nodes
	OffsetsTopicReplicationFactor int16
	OffsetsTopicSegmentBytes      int32
	Transactions                  Transactions

	// Connections and requests.
	ConnectionRateMax         int // per second
	MaxConnections            int
	MaxConnectionsPerIP       int
	ConnectionsPerIP          map[netip.Addr]int // of single addresses; overrides MaxConnectionsPerIP
	ConnectionIdleMax         time.Duration
	HandshakeMax              time.Duration // TLS handshake and first request
	RequestMaxBytes           int32
	TelemetryMaxBytes         int32         // one push of a client's metrics
	UnauthenticatedMaxBytes   int32         // a request before authentication
	RequestsInFlightMaxBytes  int64         // of all connections
	DecodedInFlightMaxBytes   int64         // allocated by decoding those requests
	ResponsesInFlightMaxBytes int64         // copied responses, beyond a small buffer per connection
	WriteStallMax             time.Duration // limit for a client that does not read its response
	RepliesQueuedMax          int           // per connection
	FetchMaxBytes             int32         // of one Fetch response
	FetchSessionsMax          int
	FetchSessionPartitionsMax int // of all sessions
	FetchMaxWait              time.Duration
	FetchBacklogDelayMax      time.Duration

	// Groups.
	GroupMinSessionTimeout    time.Duration
	GroupMaxSessionTimeout    time.Duration
	GroupInitialRebalanceWait time.Duration
	GroupMaxSize              int
	OffsetMetadataMaxBytes    int
	OffsetsCommitTimeout      time.Duration
	OffsetsRetention          time.Duration
	OffsetsRetentionCheck     time.Duration
	GroupProtocols            []string // classic, consumer (KIP-848) and streams (KIP-1071)
	ConsumerGroups            ConsumerGroups
	ShareGroups               ShareGroups
	DeadLetters               DeadLetters
	StreamsGroups             StreamsGroups

	// Storage.
	SyncInterval time.Duration // of topics with SyncInterval
	WALFileBytes int64         // of each file
	WALMaxBytes  int64         // of all files; a full WAL makes producers wait
	// If a partition has at least this many bytes in a group commit, the WAL stores a reference to
	// them instead of a copy; see wal.Reference.
	WALReferenceMinBytes    int64
	MetadataWALFileBytes    int64
	CheckpointBytes         int64         // logged between two checkpoints, including bulk data
	SegmentSyncRateBytes    int64         // background segment sync, bytes per second; 0 for no limit
	FollowerCacheBytes      int64         // at the end of a follower's log, kept in the page cache; negative for no limit
	ScrubInterval           time.Duration // of a full pass over the segments
	ScrubBytesPerSecond     int64         // 0 for no scrub
	OpenFilesMax            int
	DiskFullRetentionMillis int64 // retention time on a nearly full disk; -1 for the topic's
	FreeSpaceReserveBytes   int64 // kept free on the data directory's file system; other appends fail

	// Log compaction.
	CleanerEnabled        bool
	CleanerThreads        int
	CleanerDedupeBytes    int64   // memory for keys, all threads together
	CleanerIOBytes        int     // of buffers, all threads together
	CleanerLoadFactor     float64 // of the memory for keys
	CleanerBytesPerSecond float64 // read and written, all threads together
	CleanerBackoff        time.Duration

	set        map[string]Setting            // settings given at start, by key
	ofListener map[string]map[string]Setting // settings of single listeners, by listener (in lower case) and key
	fitted     map[string]string             // defaults that the memory limit has changed, by key
	ignored    []Ignored                     // other settings given at start, without effect
	variables  []string                      // the names of the KAFKA_* variables that were read
}

// Setting is a value given at start.
type Setting struct {
	Value string
	Place string // such as "--set", "CHRONIK_NUM_PARTITIONS", "chronik.toml:3"
}

// Live is the current configuration: settings given at start, overridden by the values that clients
// set at run time. Code that uses a dynamic key loads the configuration from Live each time.
type Live struct {
	now atomic.Pointer[Config]

	mu struct {
		sync.Mutex
		at int64 // the metadata offset for which now was computed
	}
}

// NewLive returns a Live that holds c.
func NewLive(c *Config) *Live {
	l := &Live{}
	l.now.Store(c)
	return l
}

// Load returns the current configuration, which the caller must not change.
func (l *Live) Load() *Config { return l.now.Load() }

// Advance replaces the configuration with c, computed for the metadata offset at, unless a newer
// configuration is already set.
func (l *Live) Advance(at int64, c *Config) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at < l.mu.at {
		return
	}
	l.mu.at = at
	l.now.Store(c)
}

// Source is the origin of a value, with the numbers of Kafka's DescribeConfigs.
type Source int8

// The sources, strongest first.
const (
	FromTopic      Source = 1 // set on the topic
	FromBroker     Source = 2 // set by a client on this broker
	FromAllBrokers Source = 3 // set by a client on all brokers
	FromStart      Source = 4 // given when the node was started
	FromDefault    Source = 5
	FromLogger     Source = 6 // set on a broker's logger
	FromMetrics    Source = 7 // set on the subscription to the metrics of clients
	FromGroup      Source = 8 // set on the group
)

// Layers holds values by source, for responses that report the source.
type Layers struct {
	Start      *Config
	AllBrokers map[string]string // set by clients on all brokers
	ThisBroker map[string]string // set by clients on this broker
}

// Entry is a key's value with its source. Synonyms has all values for the same setting, strongest
// first.
type Entry struct {
	Key      *Key
	Value    string
	Set      bool // the key has a value
	Source   Source
	Synonyms []Synonym
}

// Synonym is a value for a setting from one source.
type Synonym struct {
	Name   string
	Value  string
	Source Source
}

// Broker returns the entry of a broker key.
func (l *Layers) Broker(k *Key) Entry {
	synonyms := l.find(append(k.Before[:len(k.Before):len(k.Before)], k.Name))
	for len(synonyms) > 0 && synonyms[0].Name != k.Name {
		synonyms = synonyms[1:] // reported by the entry of the stronger key
	}
	e := Entry{Key: k, Source: FromDefault, Synonyms: synonyms, Set: k.Type == List}
	if len(synonyms) > 0 {
		e.Value, e.Set, e.Source = synonyms[0].Value, true, synonyms[0].Source
	}
	return e
}

// Topic returns the entry of a topic key for a topic with these overrides.
func (l *Layers) Topic(k *Key, overrides map[string]string) Entry {
	e := Entry{Key: k, Source: FromDefault, Set: true, Value: k.Default}
	if value, ok := overrides[k.Name]; ok {
		e.Synonyms = append(e.Synonyms, Synonym{Name: k.Name, Value: value, Source: FromTopic})
	}
	e.Synonyms = append(e.Synonyms, l.find(defaultsOf(k.Name))...)
	if len(e.Synonyms) > 0 {
		first := e.Synonyms[0]
		e.Source, e.Value = first.Source, first.Value
		if first.Source != FromTopic {
			e.Value = inTopicUnit(first)
		}
	}
	return e
}

// Inherited returns the default that a topic would get for a key if the cluster-wide broker
// settings were allBrokers. synonyms come from the topic's present [Entry].
func Inherited(k *Key, synonyms []Synonym, allBrokers map[string]string) string {
	all := slices.DeleteFunc(slices.Clone(synonyms), func(s Synonym) bool {
		return s.Source == FromTopic || s.Source == FromAllBrokers
	})
	for _, name := range defaultsOf(k.Name) {
		if value, ok := allBrokers[name]; ok {
			all = append(all, Synonym{Name: name, Value: value, Source: FromAllBrokers})
		}
	}
	if len(all) == 0 {
		return k.Default
	}
	return inTopicUnit(slices.MinFunc(all, func(a, b Synonym) int { return int(a.Source - b.Source) }))
}

// Group returns the entry of a group key for a group with these values.
func (l *Layers) Group(k *Key, values map[string]string) Entry {
	e := Entry{Key: k, Synonyms: l.find(k.Before), Set: true}
	if len(e.Synonyms) == 0 {
		e.Synonyms = []Synonym{{Name: k.Name, Value: k.Default, Source: FromDefault}}
	}
	if value, ok := values[k.Name]; ok {
		e.Synonyms = append([]Synonym{{Name: k.Name, Value: value, Source: FromGroup}}, e.Synonyms...)
	}
	e.Value, e.Source = e.Synonyms[0].Value, e.Synonyms[0].Source
	return e
}

// ClientMetrics returns the entry of a key for a subscription with these values. A list contains
// each element once.
func ClientMetrics(k *Key, values map[string]string) Entry {
	e := Entry{Key: k, Set: true, Value: k.Default, Source: FromDefault}
	if value, ok := values[k.Name]; ok {
		if k.Type == List {
			var once []string
			for _, v := range SplitList(value) {
				if !slices.Contains(once, v) {
					once = append(once, v)
				}
			}
			value = strings.Join(once, ",")
		}
		e.Value, e.Source = value, FromMetrics
		e.Synonyms = []Synonym{{Name: k.Name, Value: value, Source: FromMetrics}}
	}
	return e
}

// defaultsOf returns the broker keys that set the default of a topic key, strongest first.
func defaultsOf(topicKey string) []string {
	var names []string
	for i := range brokerKeys {
		if k := &brokerKeys[i]; k.Topic == topicKey && len(k.Before) >= len(names) {
			names = append(k.Before[:len(k.Before):len(k.Before)], k.Name)
		}
	}
	return names
}

// find returns the values of the names in all layers, strongest first.
func (l *Layers) find(names []string) []Synonym {
	var found []Synonym
	for _, layer := range []struct {
		source Source
		get    func(string) (string, bool)
	}{
		{FromBroker, func(n string) (string, bool) { v, ok := l.ThisBroker[n]; return v, ok }},
		{FromAllBrokers, func(n string) (string, bool) { v, ok := l.AllBrokers[n]; return v, ok }},
		{FromStart, func(n string) (string, bool) { s, ok := l.Start.set[n]; return s.Value, ok }},
		{FromDefault, func(n string) (string, bool) { d := l.Start.defaultOf(n); return d, d != "" }},
	} {
		for _, n := range names {
			if v, ok := layer.get(n); ok {
				found = append(found, Synonym{Name: n, Value: v, Source: layer.source})
			}
		}
	}
	return found
}

// inTopicUnit converts hours and minutes to milliseconds.
func inTopicUnit(s Synonym) string {
	unit := map[string]int64{"log.retention.hours": hour, "log.retention.minutes": minute, "log.roll.hours": hour}[s.Name]
	n, err := strconv.ParseInt(s.Value, 10, 64)
	if unit == 0 || err != nil || n < 0 {
		return s.Value
	}
	return strconv.FormatInt(n*unit, 10)
}

// Reported returns the entries of the keys that report the node's state. values has the state by
// key.
func Reported(values map[string]string) []Entry {
	var entries []Entry
	for i := range brokerKeys {
		k := &brokerKeys[i]
		if !k.Reported {
			continue
		}
		e := Entry{Key: k, Source: FromDefault}
		if value := values[k.Name]; value != "" {
			e.Value, e.Set, e.Source = value, true, FromStart
			e.Synonyms = []Synonym{{Name: k.Name, Value: value, Source: FromStart}}
		}
		entries = append(entries, e)
	}
	return entries
}
