package api

import (
	"slices"
	"time"

	"chronik/internal/base/kafka"
)

// GroupStates are the states of groups of all types, in lower case.
var GroupStates = []string{
	"empty", "stable", "preparingrebalance", "completingrebalance", "assigning", "reconciling", "notready", "dead",
}

// GroupList is the response to GET /v1/groups.
type GroupList struct {
	Node   kafka.BrokerID `json:"node"` // the coordinator of these groups
	Groups []GroupRow     `json:"groups"`
}

// GroupRow is one group of a GroupList.
type GroupRow struct {
	Group string `json:"group"`
	// GroupBase64 is the group ID in base64, for an ID that is not UTF-8 and so does not fit
	// exactly in the field "group".
	GroupBase64 string `json:"group_base64,omitempty"`
	Type        string `json:"type"` // classic, consumer, share or streams
	State       string `json:"state"`
	Epoch       int32  `json:"epoch"` // the generation of a classic group, otherwise the group epoch
	Members     int    `json:"members"`
	Lag         int64  `json:"lag"` // in records, summed over the partitions whose end is known
	// Uncommitted is the number of offsets in the assigned partitions without a committed offset,
	// or in those that a share group has not fetched from, of the topics in which it has started. A
	// member may begin anywhere there, so the true lag is between Lag and Lag plus this.
	Uncommitted int64 `json:"uncommitted_records,omitempty"`
}

// GroupView is the response to GET /v1/consumer-groups/GROUP and GET /v1/groups/GROUP: the state of
// a group, its last rebalances, and what it waits for.
type GroupView struct {
	Node kafka.BrokerID `json:"node"` // the coordinator
	GroupRow
	// LagSeconds is the largest lag_seconds of the offsets; absent if one of them is unknown.
	LagSeconds *float64      `json:"lag_seconds,omitempty"`
	Protocol   string        `json:"protocol"`    // the assignor
	StateSince *time.Time    `json:"state_since"` // null if unknown
	WaitsFor   []string      `json:"waits_for"`   // sentences; empty if the group waits for nothing
	MemberRows []GroupMember `json:"member_list"`
	Offsets    []GroupOffset `json:"offsets"`
	// WithoutCommit has the assigned partitions without a committed offset.
	WithoutCommit []LogRange `json:"without_commit,omitempty"`
	// History has the rebalances since the node became the coordinator, oldest first.
	History []RebalanceView `json:"history"`
	Queue   *QueueCounts    `json:"queue,omitempty"` // only of a share group
}

// LogRange is the offsets of a partition.
type LogRange struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Start     kafka.Offset `json:"start"` // log start offset; -1 if the leader does not respond
	End       kafka.Offset `json:"end"`   // high watermark; -1 if the leader does not respond
}

// GroupMember is one member.
type GroupMember struct {
	ID       string         `json:"id"`
	Instance string         `json:"instance,omitempty"`
	Client   string         `json:"client"`
	Host     string         `json:"host"`
	Epoch    int32          `json:"epoch"`
	Assigned map[string]int `json:"assigned"` // number of partitions by topic
	// Partitions are the assigned partitions by topic; absent if there are none, or if they are
	// unknown.
	Partitions map[string][]int32 `json:"partitions,omitempty"`
	Waits      string             `json:"awaited,omitempty"`
}

// GroupOffset is one committed offset. That of a share group is its first unfinished offset.
type GroupOffset struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"committed"`
	Time      time.Time    `json:"committed_at"`
	Start     kafka.Offset `json:"start"` // log start offset; -1 if the leader does not respond
	End       kafka.Offset `json:"end"`   // high watermark; -1 if the leader does not respond
	// Lag is the number of offsets left to read, without markers and aborted records; -1 if End is
	// unknown.
	Lag int64 `json:"lag"`
	// LagSeconds is the age of the first record left to read, 0 without lag; absent if it is
	// unknown. Delayed records have no age. GET /v1/groups/GROUP has it only for a share group.
	LagSeconds *float64        `json:"lag_seconds,omitempty"`
	Queue      *QueuePartition `json:"queue,omitempty"` // only of a share group
}

// Lag is the number of offsets between a group's position and the end of a partition. The position
// is the committed offset, or the log start offset if that is higher. Lag is -1 if nothing is
// committed, because the group may then start anywhere.
func Lag(committed, start, end kafka.Offset) int64 {
	if committed < 0 {
		return -1
	}
	return max(int64(end-max(committed, start)), 0)
}

// RebalanceView is one rebalance.
type RebalanceView struct {
	Time   time.Time `json:"time"`
	Epoch  int32     `json:"epoch"`
	Cause  string    `json:"cause"`
	Member string    `json:"member,omitempty"`
	Client string    `json:"client,omitempty"`
	Reason string    `json:"reason,omitempty"`
	Took   float64   `json:"took_seconds"` // 0 while the rebalance is in progress
}

// Who returns the member that caused the rebalance, with its client ID; "" if no member did.
func (r RebalanceView) Who() string {
	if r.Member == "" || r.Client == "" {
		return r.Member
	}
	return r.Member + " (" + r.Client + ")"
}

// Why returns the cause of the rebalance with its member and the member's reason.
func (r RebalanceView) Why() string {
	text := r.Cause
	if r.Member != "" {
		text += ", by " + r.Who()
	}
	if r.Reason != "" {
		text += ": " + r.Reason
	}
	return text
}

// LagPartial reports whether the lag may be larger, because the end of a partition is unknown.
func (g *GroupView) LagPartial() bool {
	return slices.ContainsFunc(g.Offsets, func(o GroupOffset) bool { return o.Lag < 0 && o.Offset >= 0 })
}
