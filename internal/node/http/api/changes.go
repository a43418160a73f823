package api

import (
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
)

// ResultView is the response to a successful change.
type ResultView struct {
	DryRun bool  `json:"dry_run"`         // nothing was changed
	Offset int64 `json:"metadata_offset"` // applied by the responding node, after the change
	// Topic is the topic that was created.
	Topic *CreatedView `json:"topic,omitempty"`
	// Restored says what a restored topic has.
	Restored *RestoredTopicView `json:"restored,omitempty"`
	// Deleted says whether the deletion of a topic can be undone.
	Deleted *TopicDeletionView `json:"deleted,omitempty"`
	// Loss is what a change of a topic's configuration deletes; absent if the topic keeps as much
	// as before.
	Loss *Loss `json:"loss,omitempty"`
	// Audit identifies the started audit. The audit is complete on a node once completed_request in
	// GET /v1/audit has this value.
	Audit string `json:"audit,omitempty"`
	// Moves are the moves of replicas that the change starts or, for a drain, plans.
	Moves []MoveView `json:"moves,omitempty"`
	// Cancelled are the partitions whose move was cancelled, as TOPIC/PARTITION.
	Cancelled []string `json:"cancelled,omitempty"`
	// Rules are the ACLs that were added or removed.
	Rules []RuleView `json:"rules,omitempty"`
	// Released are the placed partitions and emptied nodes that were released.
	Released *PlacedView `json:"released,omitempty"`
	// Reset is the change of a group's committed offsets.
	Reset *ResetView `json:"reset,omitempty"`
	// Group is the consumer group that was deleted.
	Group *DeletedGroup `json:"group,omitempty"`
	// Link is the effect of a change of a link.
	Link *LinkResult `json:"link,omitempty"`
	// Progress is that of a verification, a cutover or a return of linked topics.
	Progress *LinkProgress `json:"progress,omitempty"`
	// Check says whether another Kafka cluster can move here.
	Check *LinkCheck `json:"check,omitempty"`
}

// CreatedView is a new topic.
type CreatedView struct {
	Name       string `json:"name"`
	ID         string `json:"id,omitempty"` // absent after a dry run
	Partitions int32  `json:"partitions"`
	Replicas   int16  `json:"replicas"`
}

// NewTopic is the body of POST /v1/topics.
type NewTopic struct {
	Name       string            `json:"name"`
	Partitions *int32            `json:"partitions,omitempty"` // by default num.partitions
	Replicas   *int16            `json:"replicas,omitempty"`   // by default default.replication.factor
	Config     map[string]string `json:"config,omitempty"`
	// ForkOf is a topic with remote storage: the new topic begins with that topic's records, and
	// shares them in the bucket.
	ForkOf string `json:"fork_of,omitempty"`
	// RestoreOf is a topic that was deleted or has lost records, or the ID of a deleted topic: the
	// new topic begins with what the bucket keeps of that topic.
	RestoreOf string `json:"restore_of,omitempty"`
	// At limits the fork or the restored topic to the records before a time: 2h or 7d ago,
	// RFC 3339, or milliseconds since 1970. By default a fork has all records up to now.
	At string `json:"at,omitempty"`
}

// TopicChange is the body of PATCH /v1/topics/{topic}. The body must have exactly one field,
// because changes are committed one by one and a combination could succeed only in part.
type TopicChange struct {
	// Partitions is the new number of partitions; it can only rise.
	Partitions *int32 `json:"partitions,omitempty"`
	// Replicas is the new number of replicas of each partition. The response does not wait for the
	// moves.
	Replicas *int16 `json:"replicas,omitempty"`
	// Config has the keys to set. null removes a key, and the topic gets the broker's default.
	Config map[string]*string `json:"config,omitempty"`
}

// ClusterChange is the body of PATCH /v1/cluster.
type ClusterChange struct {
	Level *compat.Level `json:"level"` // all registered nodes must support the level; it cannot be lowered
}

// RebalanceChange is the body of PATCH /v1/rebalance.
type RebalanceChange struct {
	// Enabled is the new value of rebalance.enable on all nodes. false also cancels the moves in
	// progress. Drains and removals continue.
	Enabled *bool `json:"enabled,omitempty"`
	// Release allows the cluster to move replicas again that operators have placed. A request has
	// either this field or enabled.
	Release *Release `json:"release,omitempty"`
}

// Release names the partitions and nodes whose placement by an operator ends, so that the cluster
// may move their replicas again.
type Release struct {
	// Partitions are TOPIC for all partitions of a topic, or TOPIC/PARTITION.
	Partitions []string `json:"partitions,omitempty"`
	// Nodes get their share of the replicas again. The partitions that were moved off these nodes
	// are released, too.
	Nodes []kafka.BrokerID `json:"nodes,omitempty"`
	All   bool             `json:"all,omitempty"`
}

// MoveTarget is the body of PUT /v1/moves/{topic}/{partition}.
type MoveTarget struct {
	To []kafka.BrokerID `json:"to"` // the preferred leader first
}

// DrainTarget is the body of PUT /v1/nodes/{node}/drain.
type DrainTarget struct {
	// To is the node that takes the replicas and the vote, to replace the draining node; by default
	// any node.
	To *kafka.BrokerID `json:"to,omitempty"`
}
