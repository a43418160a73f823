package api

import (
	"slices"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// ClusterView is the response to GET /v1/cluster.
type ClusterView struct {
	ClusterID  string           `json:"cluster_id"`
	Node       kafka.BrokerID   `json:"node"`       // the node that responded
	Controller kafka.BrokerID   `json:"controller"` // -1 if unknown
	Term       uint64           `json:"term"`
	Offset     int64            `json:"metadata_offset"` // the responding node's metadata offset
	Level      compat.Level     `json:"level"`           // as defined in package compat
	Voters     []kafka.BrokerID `json:"voters"`
	Learners   []kafka.BrokerID `json:"learners"`
	Brokers    []BrokerView     `json:"brokers"`
	Topics     int              `json:"topics"`
	// InternalTopics and InternalPartitions count the topics and partitions, of the totals, that
	// the cluster keeps for itself and that lists leave out by default; absent if 0.
	InternalTopics     int `json:"internal_topics,omitempty"`
	InternalPartitions int `json:"internal_partitions,omitempty"`
	// BucketProblems says why nodes cannot use the bucket until an operator acts, as far as the
	// responding node knows.
	BucketProblems []string `json:"bucket_problems,omitempty"`
	// ReplicaProblems says whether replicas of the node are damaged, or differ from other copies,
	// which nodes cannot write, and whether another cluster runs with this cluster's ID.
	ReplicaProblems []string `json:"replica_problems,omitempty"`
	// Stale is true if the responding node has no contact with a controller. The view is then the
	// last that it knew, and brokers in the state live may be down.
	Stale bool `json:"stale,omitempty"`
	Health
}

// Health counts partitions, in total and by their problems.
type Health struct {
	Partitions      int `json:"partitions"`
	UnderReplicated int `json:"under_replicated"` // with fewer in-sync replicas than replicas
	UnderMinISR     int `json:"under_min_isr"`    // with fewer in-sync replicas than min.insync.replicas
	Offline         int `json:"offline"`          // without a leader
}

// BrokerView is one broker of a ClusterView.
type BrokerView struct {
	ID        kafka.BrokerID    `json:"id"`
	State     string            `json:"state"` // live or fenced
	Why       string            `json:"why"`   // the cause of the last change of State or Fault
	Since     time.Time         `json:"since"`
	Epoch     kafka.BrokerEpoch `json:"epoch"`
	Rack      string            `json:"rack,omitempty"`
	Endpoints []EndpointView    `json:"endpoints"`
	Cluster   string            `json:"cluster_address,omitempty"`
	Release   *ReleaseView      `json:"release,omitempty"` // absent if unknown
	Voter     bool              `json:"voter"`
	Draining  bool              `json:"draining"` // the broker's replicas are moving, or have moved, to other brokers
	Cordoned  bool              `json:"cordoned"` // the broker keeps its replicas and gets no new replicas
	// Emptied is true if an operator has emptied the broker, which then gets replicas only if no
	// other broker can take them.
	Emptied  bool          `json:"emptied,omitempty"`
	Offset   *int64        `json:"metadata_offset,omitempty"` // applied offset; only for the responding node
	Level    *compat.Level `json:"level,omitempty"`           // applied level; only for the responding node
	Leads    int           `json:"leads"`                     // number of partitions that the broker leads
	Replicas int           `json:"replicas"`
	InSync   int           `json:"in_sync"`
	// IgnoresRules is set, only for the node that responded, if that node runs without access
	// control although the cluster has ACLs.
	IgnoresRules bool `json:"ignores_rules,omitempty"`
	// AwaitsRestore is set, only for the node that responded, while restore.await makes that node
	// keep Kafka clients waiting.
	AwaitsRestore bool `json:"awaits_restore,omitempty"`
	// KeptFiles is as in AuditView; only for the node that responded.
	KeptFiles int `json:"kept_files,omitempty"`
	// Machine is the machine of the node's pod in Kubernetes; only for the node that responded.
	Machine string `json:"machine,omitempty"`
	// OnlyCopies is the number of partitions whose acknowledged records are known to be complete
	// only on this broker.
	OnlyCopies int `json:"only_copies"`
	// Fault is present while a live broker is demoted: disk_full, disk_hung, disk_slow, network,
	// no_lease, flapping, cpu, disk_failed, open_files, connections or bandwidth; unknown if the
	// cluster's level is too low to record it.
	Fault string `json:"fault,omitempty"`
	// Symptoms says why the broker cannot serve now, or why the responding node cannot reach it.
	Symptoms string `json:"symptoms,omitempty"`
}

// The states of a BrokerView.
const (
	StateLive   = "live"
	StateFenced = "fenced"
)

// ReleaseView is the release that a broker runs. The name is empty for releases that predate
// cluster levels.
type ReleaseView struct {
	Name    string       `json:"name"`
	Lowest  compat.Level `json:"lowest_level"`
	Highest compat.Level `json:"highest_level"`
}

// EndpointView is an address for clients. An empty host stands for the address that the client
// dialled.
type EndpointView struct {
	Listener string `json:"listener"`
	Host     string `json:"host"`
	Port     int32  `json:"port"`
	TLS      bool   `json:"tls"`
}

// MayStopView is the response to GET /v1/may-stop/NODE.
type MayStopView struct {
	MayStop bool     `json:"may_stop"`
	Reasons []string `json:"reasons"` // why the node may not stop
}

// Newest returns the view with the highest metadata offset, or nil if no node responded. Among
// equals, it prefers a view that is not outdated.
func Newest(views []*ClusterView) *ClusterView {
	var best *ClusterView
	for _, v := range views {
		if v != nil && (best == nil || v.Offset > best.Offset || v.Offset == best.Offset && best.Outdated() && !v.Outdated()) {
			best = v
		}
	}
	return best
}

// Outdated is like Stale, but also covers a view without a controller. The node reads the two
// fields at different moments, so they can disagree.
func (v *ClusterView) Outdated() bool { return v.Stale || v.Controller < 0 }

// Unconfirmed reports whether only an outdated view says that a broker is live.
func (v *ClusterView) Unconfirmed(b *BrokerView) bool {
	return v.Outdated() && b.State == StateLive && b.Offset == nil
}

// Live returns the number of brokers that are known to be live.
func (v *ClusterView) Live() int {
	live := 0
	for _, b := range v.Brokers {
		if b.State == StateLive && !v.Unconfirmed(&b) {
			live++
		}
	}
	return live
}

// Broker returns the broker with an ID, or nil.
func (v *ClusterView) Broker(id kafka.BrokerID) *BrokerView {
	if i := slices.IndexFunc(v.Brokers, func(b BrokerView) bool { return b.ID == id }); i >= 0 {
		return &v.Brokers[i]
	}
	return nil
}

// AuditView is the response to GET /v1/audit: the results of integrity checks of the responding
// node's replicas since the node started.
type AuditView struct {
	Node        kafka.BrokerID `json:"node"`
	Running     bool           `json:"running"`      // a pass is in progress
	PassStarted *time.Time     `json:"pass_started"` // start of the last pass; null if no pass has started
	PassEnded   *time.Time     `json:"pass_ended"`   // end of the last complete pass over all topics
	PassBytes   int64          `json:"pass_bytes"`   // total bytes that the last pass of the audit has to read
	PassRead    int64          `json:"pass_bytes_read"`
	Request     string         `json:"completed_request"` // the ID of the last requested audit that is complete; empty if none
	Replicas    []ReplicaView  `json:"replicas"`          // by topic and partition
	Offset      int64          `json:"metadata_offset"`
	// Fenced has the fenced nodes that have replicas of the audited topics.
	Fenced []kafka.BrokerID `json:"fenced,omitempty"`
	// KeptFiles is the number of files that the health problem records_kept is about.
	KeptFiles int `json:"kept_files,omitempty"`
}

// KeptAdvice follows the name of a node that has KeptFiles.
const KeptAdvice = "has records that may have been acknowledged, and that the other replicas lack: print the files in its " +
	"damaged/kept with 'chronik log dump FILE', produce the records that the topic lacks, and delete the files " +
	"(a replica that has moved away writes its file once the partition has a leader)"

// ReplicaView is the state of one replica.
type ReplicaView struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Leader    bool   `json:"leader"`
	// Verified is when all checksums of the replica were last verified; null if never since the
	// node started.
	Verified  *time.Time     `json:"verified"`
	Damaged   []DamageView   `json:"damaged"` // damaged ranges, which are not served
	Repairing bool           `json:"repairing"`
	Alone     bool           `json:"only_replica,omitempty"` // no other replica exists to repair from
	Repaired  *time.Time     `json:"repaired"`               // time of the last repair; null if there was none
	Repairs   int            `json:"repairs"`
	Compared  []ComparedView `json:"compared"` // comparisons with the other replicas; only on the leader
	SetAside  bool           `json:"set_aside"`
	// Missing describes a hole in a log that is not compacted, or what the bucket lacks of the
	// replica's records.
	Missing string `json:"missing,omitempty"`
	// Failure is why the replica's files could not be opened or verified at the last attempt.
	Failure string `json:"failure,omitempty"`
}

// DamageView is a range of damaged records.
type DamageView struct {
	First  kafka.Offset `json:"first_offset"`
	End    kafka.Offset `json:"end_offset"` // exclusive
	File   string       `json:"file"`
	Reason string       `json:"reason"`
}

// ComparedView is the last comparison of the leader's records with the records of another replica.
type ComparedView struct {
	Broker     kafka.BrokerID `json:"broker"`
	At         time.Time      `json:"at"`
	From       kafka.Offset   `json:"from_offset"`
	To         kafka.Offset   `json:"to_offset"`           // exclusive
	Compacted  bool           `json:"compacted,omitempty"` // in ranges that a replica has compacted, only the keys were compared
	Difference string         `json:"difference,omitempty"`
	Unchecked  string         `json:"unchecked,omitempty"` // why the comparison is not complete
}

// AuditScope is the body of POST /v1/audit.
type AuditScope struct {
	Topic *string `json:"topic,omitempty"` // by default all topics
}

// EventTypes are the types of an EventView.
var EventTypes = []string{"TopicCreated", "TopicDeleted", "PartitionAssigned", "PartitionLeaderChanged", "ISRUpdated", "TierChanged", "ConfigChanged",
	"BrokerRegistered", "BrokerFenced", "BrokerUnfenced", "BrokerStateChanged", "BrokerRemoved", "VotersChanged", "LevelRaised", "SnapshotInstalled"}

// EventView is one event of GET /v1/events. Fields that do not apply to the event's type are
// absent.
type EventView struct {
	Type   string `json:"type"`
	Offset int64  `json:"metadata_offset"`
	Cause  string `json:"cause"`

	Topic     string         `json:"topic,omitempty"`
	TopicID   string         `json:"topic_id,omitempty"`
	Partition *PartitionView `json:"partition,omitempty"`

	Broker      *kafka.BrokerID   `json:"broker,omitempty"`
	BrokerEpoch kafka.BrokerEpoch `json:"broker_epoch,omitempty"`
	Incarnation string            `json:"incarnation,omitempty"`

	ResourceType string `json:"resource_type,omitempty"` // topic, broker, group, group-pause, client-metrics
	Resource     string `json:"resource,omitempty"`

	// From is set in SnapshotInstalled, when the node has jumped from metadata offset From to
	// Offset. The following events, up to the next one with an SSE id, describe the net difference:
	// changes that were made and undone in between are missing.
	From *int64 `json:"from,omitempty"`
}

// TimelineView is the response to GET /v1/timeline.
type TimelineView struct {
	Node kafka.BrokerID `json:"node"` // the node that responded
	// Since is the time from which the timeline is complete, except for the periods in entries of
	// the kind gap.
	Since time.Time `json:"since"`
	// Started is when the node started. It knows changes of the controller only from then on.
	Started time.Time       `json:"started"`
	Entries []TimelineEntry `json:"entries"`        // newest first
	Next    string          `json:"next,omitempty"` // pass as ?until= for the next page
}

// TimelineEntry is an event, or several events of one kind and cause within seconds.
type TimelineEntry struct {
	Time     time.Time       `json:"time"`     // the time of the first event
	Last     time.Time       `json:"last"`     // the time of the last event
	Category string          `json:"category"` // nodes, partitions, topics, configuration or moves
	Kind     string          `json:"kind"`     // see docs/reference/http.md
	Severity string          `json:"severity"` // ok, warning or critical
	Node     *kafka.BrokerID `json:"node,omitempty"`
	Summary  string          `json:"summary"`
	Cause    string          `json:"cause"` // the cause of the first event
	Count    int             `json:"count"` // the number of events that the entry stands for
	// Examples are a few of the topics, or of the partitions as TOPIC/PARTITION.
	Examples []string `json:"examples,omitempty"`
	// Gone has the examples whose topic no longer exists.
	Gone []string `json:"gone,omitempty"`
}

// The categories of a TimelineEntry.
const (
	TimelineNodes         = "nodes"
	TimelinePartitions    = "partitions"
	TimelineTopics        = "topics"
	TimelineConfiguration = "configuration"
	TimelineMoves         = "moves"
)
