package api

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
)

// ResultView is the response to a successful change.
type ResultView struct {
	DryRun bool  `json:"dry_run"`         // nothing was changed
	Offset int64 `json:"metadata_offset"` // the responding node's metadata offset after the change
	// Topic is the topic that was created.
	Topic *CreatedView `json:"topic,omitempty"`
	// Restored describes the topic that was restored.
	Restored *RestoredTopicView `json:"restored,omitempty"`
	// Deleted says whether the deletion of a topic can be undone.
	Deleted *TopicDeletionView `json:"deleted,omitempty"`
	// Emptied says whether the records that emptying a topic deletes can be restored.
	Emptied *TopicDeletionView `json:"emptied,omitempty"`
	// Loss estimates the records that deleting or emptying a topic, or a change of keys, deletes;
	// absent if the topics keep as much as before.
	Loss *Loss `json:"loss,omitempty"`
	// Notes has warnings about the change, such as that it moves keys, or that a node has not
	// confirmed new permissions.
	Notes []string `json:"notes,omitempty"`
	// Refused is true if a dry run shows a change that would itself be refused. The first note says
	// why.
	Refused bool `json:"refused,omitempty"`
	// Registered is the version of a schema that was registered.
	Registered *RegisteredView `json:"registered,omitempty"`
	// Audit identifies the started audit. The audit is complete on a node once completed_request in
	// GET /v1/audit has this value.
	Audit string `json:"audit,omitempty"`
	// Moves are the moves of replicas that the change starts or, for a drain, plans.
	Moves []MoveView `json:"moves,omitempty"`
	// Cancelled are the partitions whose move was cancelled, as TOPIC/PARTITION.
	Cancelled []string `json:"cancelled,omitempty"`
	// Rules are the ACLs that were added or removed.
	Rules []RuleView `json:"rules,omitempty"`
	// Released are the partitions and nodes that the change has returned to automatic balancing.
	Released *PlacedView `json:"released,omitempty"`
	// Reset is the change of a group's committed offsets.
	Reset *ResetView `json:"reset,omitempty"`
	// GroupSkip is the record that a consumer group has skipped.
	GroupSkip *GroupSkipped `json:"group_skip,omitempty"`
	// Move is what a skip, or a reset with the field running, has done besides moving offsets.
	Move *GroupMove `json:"move,omitempty"`
	// Pause is the pause of a group that has begun or ended.
	Pause *PauseState `json:"pause,omitempty"`
	// Retry is the retry of a share group's dead letters.
	Retry *RetryView `json:"retry,omitempty"`
	// Skipped is the record that a share group has given up.
	Skipped *SkippedRecord `json:"skipped,omitempty"`
	// Group is the consumer group that was deleted.
	Group *DeletedGroup `json:"group,omitempty"`
	// Link is the effect of a change of a link.
	Link *LinkResult `json:"link,omitempty"`
	// Progress is the state of a link's verification or cutover, or of moving topics back to the
	// source.
	Progress *LinkProgress `json:"progress,omitempty"`
	// Check says whether another Kafka cluster can be migrated to this cluster.
	Check *LinkCheck `json:"check,omitempty"`
}

// CreatedView is a new topic.
type CreatedView struct {
	Name       string `json:"name"`
	ID         string `json:"id,omitempty"` // absent after a dry run
	Partitions int32  `json:"partitions"`
	Replicas   int16  `json:"replicas"`
	Warning    string `json:"warning,omitempty"` // present if the topic refuses writes while a node restarts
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
	// Without names nodes that are down. A node whose start waits for them raises the cluster to
	// level 17 without them. They keep their replicas.
	Without []kafka.BrokerID `json:"without,omitempty"`
}

// RebalanceChange is the body of PATCH /v1/rebalance.
type RebalanceChange struct {
	// Enabled is the new value of rebalance.enable on all nodes. false also cancels the moves in
	// progress. Drains and removals continue.
	Enabled *bool `json:"enabled,omitempty"`
	// Release hands partitions whose replicas operators have chosen back to automatic balancing. A
	// request has either this field or enabled.
	Release *Release `json:"release,omitempty"`
}

// Release names the partitions and nodes to hand back to automatic balancing, after an operator has
// chosen or moved their replicas.
type Release struct {
	// Partitions are TOPIC for all partitions of a topic, or TOPIC/PARTITION.
	Partitions []string `json:"partitions,omitempty"`
	// Nodes are nodes that an operator has emptied. Automatic balancing may use them again, and may
	// also move the partitions that the operator moved off them.
	Nodes []kafka.BrokerID `json:"nodes,omitempty"`
	All   bool             `json:"all,omitempty"`
}

// MoveTarget is the body of PUT /v1/moves/{topic}/{partition}.
type MoveTarget struct {
	To []kafka.BrokerID `json:"to"` // the preferred leader first
}

// DrainTarget is the body of PUT /v1/nodes/{node}/drain.
type DrainTarget struct {
	// To is the node that replaces the draining node, for its replicas and as a voter; by default
	// any node.
	To *kafka.BrokerID `json:"to,omitempty"`
}

// The reasons for moves (goals) of a MoveView or an UnmetView that clients act on.
const (
	GoalEvacuate = "evacuate" // a replica leaves a node that is lost, removed or draining
	GoalDisks    = "disks"    // the move relieves a disk that is too full
)

// PostponedDisabled is the value of MoveView.Postponed for a move that waits until an operator
// enables rebalancing.
const PostponedDisabled = "rebalance.enable is false"

// BalanceView is the response to GET /v1/rebalance.
type BalanceView struct {
	Offset  int64        `json:"metadata_offset"` // the metadata on which the plan is based
	Moving  []MovingView `json:"moving"`          // moves in progress
	Planned []MoveView   `json:"planned"`         // moves that have not started
	Seconds int64        `json:"planned_seconds"` // time that the planned moves take at the nodes' rate limits
	Unmet   []UnmetView  `json:"unmet"`
	Brokers []LoadView   `json:"brokers"`
	// Disabled is true while rebalance.enable is false, so that only drains and removals move
	// replicas.
	Disabled bool `json:"disabled,omitempty"`
	// Placed lists the partitions and nodes that the plan leaves alone because an operator has
	// chosen their replicas or moved all replicas off them. Released lists those that the request's
	// parameters return to automatic balancing.
	Placed   PlacedView  `json:"placed"`
	Released *PlacedView `json:"released,omitempty"`
}

// MovingView is a reassignment that is in progress.
type MovingView struct {
	Topic     string           `json:"topic"`
	Partition int32            `json:"partition"`
	From      []kafka.BrokerID `json:"from"`
	To        []kafka.BrokerID `json:"to"`
	WaitsFor  []kafka.BrokerID `json:"waits_for"`        // replicas that are not in sync yet
	Bytes     int64            `json:"bytes"`            // bytes to copy
	Copied    int64            `json:"bytes_copied"`     // the part of those bytes that is already copied
	Rate      int64            `json:"bytes_per_second"` // 0 if nothing was copied recently
	Seconds   int64            `json:"seconds_left"`     // until the expected end; -1 if unknown
	Reasons   []string         `json:"reasons"`          // why the move is stalled or does not finish
}

// MoveView is a planned change of a partition's replicas.
type MoveView struct {
	Topic     string           `json:"topic"`
	Partition int32            `json:"partition"`
	From      []kafka.BrokerID `json:"from"`
	To        []kafka.BrokerID `json:"to"`
	Bytes     int64            `json:"bytes"`
	Goal      string           `json:"goal"`
	Postponed string           `json:"postponed"` // why the move cannot start now; empty if it can
	// PartitionEpoch is the partition epoch that the move is based on.
	PartitionEpoch kafka.PartitionEpoch `json:"partition_epoch"`
}

// UnmetView is a goal of rebalancing that cannot be met. Topic is empty if the goal concerns a
// broker.
type UnmetView struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Goal      string `json:"goal"`
	// Broker is the broker with the replica or the disk; absent if the goal concerns several
	// brokers.
	Broker *kafka.BrokerID `json:"broker,omitempty"`
	Reason string          `json:"reason"`
	// WaitsFor are the nodes that can take the replica, or have its records, once they are running.
	// If there are no such nodes, the cluster has to be changed first.
	WaitsFor []kafka.BrokerID `json:"waits_for"`
}

// LoadView is a broker's replicas, preferred leaderships and disk usage before and after the
// planned moves.
type LoadView struct {
	ID              kafka.BrokerID `json:"id"`
	Leaves          bool           `json:"leaves"` // the broker is to lose all replicas: it is drained, lost or removed
	ReplicasBefore  int            `json:"replicas_before"`
	Replicas        int            `json:"replicas"`
	PreferredBefore int            `json:"preferred_leaders_before"`
	Preferred       int            `json:"preferred_leaders"`
	DiskBefore      int64          `json:"disk_bytes_before"`
	Disk            int64          `json:"disk_bytes"`
	DiskPeak        int64          `json:"disk_bytes_peak"`
	DiskCapacity    int64          `json:"disk_bytes_capacity"` // 0 if unknown
	// Vacated is how many more replicas operators have moved off the broker than onto it. While the
	// number is positive, the cluster does not refill the broker.
	Vacated int `json:"replicas_vacated"`
}

// Loads returns Brokers with the present replicas and leaders as those before the plan. Brokers has
// the state from which the plan starts, in which the moves in progress have finished.
func (v *BalanceView) Loads() []LoadView {
	replicas, preferred := map[kafka.BrokerID]int{}, map[kafka.BrokerID]int{}
	add := func(ids []kafka.BrokerID, n int) {
		for rank, id := range ids {
			replicas[id] += n
			if rank == 0 {
				preferred[id] += n
			}
		}
	}
	for _, m := range v.Moving {
		add(m.From, 1)
		add(m.To, -1)
	}
	loads := slices.Clone(v.Brokers)
	for i, b := range loads {
		loads[i].ReplicasBefore += replicas[b.ID]
		loads[i].PreferredBefore += preferred[b.ID]
	}
	return loads
}

// PlacedView lists what automatic balancing leaves alone: partitions whose replicas operators have
// chosen, and nodes off which they have moved all replicas. It also lists what a change hands back
// to automatic balancing.
type PlacedView struct {
	Topics  []PlacedTopicView `json:"topics"`
	Emptied []kafka.BrokerID  `json:"emptied_nodes"`
}

// PlacedTopicView lists the partitions of a topic whose replicas an operator has chosen.
type PlacedTopicView struct {
	Name       string  `json:"name"`
	Partitions []int32 `json:"partitions"`
}

// ProgressView is the state of the moves of replicas, in the events of GET /v1/rebalance/progress.
type ProgressView struct {
	Offset       int64        `json:"metadata_offset"`
	Moving       []MovingView `json:"moving"`        // moves in progress
	Bytes        int64        `json:"bytes"`         // bytes to copy for the moves in progress
	Copied       int64        `json:"bytes_copied"`  // the part of those bytes that is already copied
	Planned      int          `json:"planned"`       // partitions whose move has not started
	PlannedBytes int64        `json:"planned_bytes"` // bytes to copy for the planned moves
	Unmet        []UnmetView  `json:"unmet"`
	Replicas     *int         `json:"replicas,omitempty"` // replicas left on the node that the parameter "node" names
}

// CheckDrain returns an error that names the partitions that would stay on a node. Partitions that
// only wait for other nodes to return do not prevent the drain. v must be the plan of the drain.
func (v *BalanceView) CheckDrain(id kafka.BrokerID) error {
	var names []string
	reason, first := "", ""
	for _, u := range v.Unmet {
		if u.Goal == GoalEvacuate && len(u.WaitsFor) == 0 && (u.Broker == nil || *u.Broker == id) {
			names, reason = append(names, fmt.Sprintf("%s/%d", u.Topic, u.Partition)), u.Reason
			if kafka.IsInternalTopic(u.Topic) {
				first = "; " + u.Topic + " keeps a lower number only after 'chronik cluster rebalance --stop', which --start can end once the node drains"
			}
		}
	}
	if len(names) == 0 || v.ReplicasOn(id) == 0 {
		return nil
	}
	return fmt.Errorf("node %d cannot be drained: %s would stay on it: %s; "+
		"add a node, or lower the topics' number of replicas with 'chronik topic alter --replicas'%s",
		id, human.List(names, 5), reason, first)
}

// CheckMove returns an error that names the disks that would be too full. v must be the plan of one
// partition's move.
func (v *BalanceView) CheckMove() error {
	var name string
	var reasons []string
	for _, u := range v.Unmet {
		if u.Goal == GoalDisks {
			name, reasons = fmt.Sprintf("%s/%d", u.Topic, u.Partition), append(reasons, u.Reason)
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	return fmt.Errorf("%s cannot move: %s; choose other nodes, or free space first: move other partitions away, or shorten the retention of large topics",
		name, strings.Join(reasons, "; "))
}

// ReplicasOn returns the number of replicas that the node will have after the planned moves.
func (v *BalanceView) ReplicasOn(id kafka.BrokerID) int {
	for _, b := range v.Brokers {
		if b.ID == id {
			return b.Replicas
		}
	}
	return 0
}
