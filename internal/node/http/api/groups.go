package api

import (
	"fmt"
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
	Node    kafka.BrokerID `json:"node"` // the coordinator of these groups
	Groups  []GroupRow     `json:"groups"`
	Missing []string       `json:"missing,omitempty"` // why the list is incomplete, if it is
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
	// Uncommitted counts the offsets in partitions where the group has no position yet: assigned
	// partitions without a committed offset or, for a share group, partitions of its topics that it
	// has never fetched. A member may start anywhere in them, so the true lag is between Lag and
	// Lag + Uncommitted.
	Uncommitted int64 `json:"uncommitted_records,omitempty"`
	// RetriesOf names a share group, if this group only stores which of its dead letters were
	// retried. Such a group has no lag.
	RetriesOf string `json:"retries_of,omitempty"`
	Pause     *Pause `json:"pause,omitempty"` // absent unless the group is paused
}

// GroupView is the response to GET /v1/consumer-groups/GROUP and GET /v1/groups/GROUP: the state of
// a group, its last rebalances, and what it waits for.
type GroupView struct {
	Node kafka.BrokerID `json:"node"` // the coordinator
	GroupRow
	// LagSeconds is the largest lag_seconds of the offsets; absent if one of them is unknown, or if
	// no unread record has a timestamp.
	LagSeconds *float64   `json:"lag_seconds,omitempty"`
	Protocol   string     `json:"protocol"`    // the assignor
	StateSince *time.Time `json:"state_since"` // null if unknown
	WaitsFor   []string   `json:"waits_for"`   // sentences; empty if the group waits for nothing
	// Causes are sentences about why the group is behind, has lost records or is about to. Only
	// GET /v1/consumer-groups/GROUP returns this field and the next two.
	Causes []string `json:"causes,omitempty"`
	// RuledOut names the causes that were checked and not found. Without lag, it covers only lost
	// records.
	RuledOut []string `json:"ruled_out,omitempty"`
	// NotRuledOut are sentences about the causes that could not be checked, and why.
	NotRuledOut []string `json:"not_ruled_out,omitempty"`
	// Notes are sentences about risks that healthy groups have too. Only the same route returns
	// them.
	Notes      []string      `json:"notes,omitempty"`
	MemberRows []GroupMember `json:"member_list"`
	Offsets    []GroupOffset `json:"offsets"`
	// WithoutCommit has the assigned partitions without a committed offset.
	WithoutCommit []LogRange `json:"without_commit,omitempty"`
	// History has the rebalances since the node became the coordinator, oldest first.
	History []RebalanceView `json:"history"`
	Queue   *QueueCounts    `json:"queue,omitempty"` // only of a share group
}

// LogRange is the start and end offset of a partition.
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

// GroupOffset is one committed offset. For a share group, it is the first unfinished offset. The
// offset -2, which some clients commit for "earliest", appears as the start of the log.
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
	// Deleted is the most records that were deleted before the group read them; absent for none,
	// and for a share group.
	Deleted int64 `json:"deleted_unread,omitempty"`
	// LagSeconds is the age of the first record left to read, 0 without lag; absent if it is
	// unknown. Delayed records and those without a timestamp have no age. GET /v1/groups/GROUP
	// returns this field only for a share group.
	LagSeconds *float64        `json:"lag_seconds,omitempty"`
	Queue      *QueuePartition `json:"queue,omitempty"` // only of a share group
	// MayHoldEarlier is true if a member that is stuck here may be at a record before the committed
	// offset, because some clients commit a record when they poll it. Only
	// GET /v1/consumer-groups/GROUP returns this field, and only with lag.
	MayHoldEarlier bool `json:"may_hold_earlier,omitempty"`
}

// earliestOffset is what KafkaJS commits to begin at the start of a log.
const earliestOffset = -2

// HasPosition reports whether a committed offset says where a group continues.
func HasPosition(committed kafka.Offset) bool { return committed >= 0 || committed == earliestOffset }

// Resolved returns a committed offset, with the start of the log in place of "earliest".
func Resolved(committed, start kafka.Offset) kafka.Offset {
	if committed == earliestOffset {
		return start
	}
	return committed
}

// Lag is the number of offsets between a group's position and the end of a partition. The position
// is the committed offset, or the log start offset if that is higher. Lag is -1 if nothing is
// committed, because the group may then start anywhere.
func Lag(committed, start, end kafka.Offset) int64 {
	if !HasPosition(committed) {
		return -1
	}
	return max(int64(end-max(committed, start)), 0)
}

// Deleted is the number of offsets between a committed offset and the start of its log. A single
// offset does not count: many clients commit the offset of the marker that follows their last
// record.
func Deleted(committed, start kafka.Offset) int64 {
	if committed < 0 || start-committed <= 1 {
		return 0
	}
	return int64(start - committed)
}

// DeletedUnread returns the sum of the field Deleted.
func DeletedUnread(offsets []GroupOffset) (n int64) {
	for _, o := range offsets {
		n += o.Deleted
	}
	return n
}

// Behind reports whether the group has, or may have, records left to read.
func (g *GroupView) Behind() bool { return g.Lag > 0 || g.Uncommitted > 0 || g.LagPartial() }

// RebalanceView is one rebalance.
type RebalanceView struct {
	Time   time.Time `json:"time"`
	Epoch  int32     `json:"epoch"`
	Cause  string    `json:"cause"`
	Member string    `json:"member,omitempty"`
	Client string    `json:"client,omitempty"`
	Reason string    `json:"reason,omitempty"`
	Took   float64   `json:"took_seconds"` // the duration in seconds; 0 while the rebalance is in progress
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
	return slices.ContainsFunc(g.Offsets, func(o GroupOffset) bool { return o.Lag < 0 && HasPosition(o.Offset) })
}

// GroupPage is the response to GET /v1/consumer-groups: groups of all coordinators.
type GroupPage struct {
	Groups []GroupSummary `json:"groups"`
	Total  int            `json:"total"`          // groups that match the filters, on all pages
	Next   string         `json:"next,omitempty"` // pass as ?after= for the next page; absent on the last page
	// Topics has an entry for each topic that the parameter topic names and a matching group reads.
	Topics []TopicLag `json:"topics"`
	// Missing has a sentence for each part of the cluster whose groups are not included.
	Missing []string `json:"missing"`
}

// GroupSummary is one group of a GroupPage. If the request names topics, the lag covers only these
// topics.
type GroupSummary struct {
	GroupRow
	Coordinator kafka.BrokerID `json:"coordinator"`
	// LagSeconds is the age of the oldest record that the group has not committed: 0 without lag,
	// null if unknown.
	LagSeconds *float64 `json:"lag_seconds"`
	// LagPartial is set if the end of a partition is unknown, so that the lag may be larger.
	LagPartial bool         `json:"lag_partial,omitempty"`
	Topics     []string     `json:"topics"`          // topics with committed offsets, sorted; if there are none, the lag is unknown
	Queue      *QueueCounts `json:"queue,omitempty"` // only of a share group
}

// TopicLag sums up the groups that have committed offsets of a topic, or read it.
type TopicLag struct {
	Topic  string `json:"topic"`
	Groups int    `json:"groups"`
	Lag    int64  `json:"lag"`   // the largest lag of a group in this topic, in records
	Group  string `json:"group"` // the group with that lag
	// Uncommitted is the most by which the true lag may exceed Lag, because of partitions without a
	// committed offset; see [GroupRow].
	Uncommitted int64 `json:"uncommitted_records,omitempty"`
}

// LagHistory is the response to GET /v1/lag/GROUP. The coordinator begins to sample a group's lag
// at the first request, and keeps the samples of the last hour in memory.
type LagHistory struct {
	Group    string         `json:"group"`
	Node     kafka.BrokerID `json:"node"`             // the coordinator
	Since    time.Time      `json:"since"`            // when the coordinator began to sample the group
	Interval float64        `json:"interval_seconds"` // between samples
	Samples  []LagSample    `json:"samples"`          // oldest first; none for times with unknown lag
}

// LagSample is the lag of a group at one time.
type LagSample struct {
	Time    time.Time    `json:"time"`
	Lag     int64        `json:"lag"`             // in records
	Seconds *float64     `json:"lag_seconds"`     // null if unknown
	Queue   *QueueCounts `json:"queue,omitempty"` // only of a share group
}

// OffsetsChange is the body of PATCH /v1/offsets/{group}. It has either the field to or the field
// offsets.
type OffsetsChange struct {
	// To is the new position in each partition: start, end, an offset, -N for the last N offsets,
	// or @TIME (2h or 7d ago, RFC 3339, or milliseconds since 1970). A position outside a log is
	// moved to the log's start or end. A position far beyond the end of all logs is refused as a
	// mistake.
	To string `json:"to,omitempty"`
	// Topics are the partitions that the field to applies to, as TOPIC or TOPIC/PARTITION. By
	// default, all partitions with a committed offset.
	Topics []string `json:"topics,omitempty"`
	// Offsets are exact offsets, by topic and partition, such as those of a dry run. An offset
	// outside of its log is refused.
	Offsets map[string]map[string]kafka.Offset `json:"offsets,omitempty"`
	// Basis is the value that a dry run returned as basis. If it is set, the change is refused if
	// the committed offsets have changed since that dry run.
	Basis string `json:"basis,omitempty"`
	// Share creates the group as a share group if it does not exist. If it exists with another
	// type, the change is refused.
	Share bool `json:"share,omitempty"`
	// Running moves a consumer group even if it has members. The following fields need it.
	Running bool `json:"running,omitempty"`
	// WithUnread allows a reset to a time to give up records that the group has not committed.
	WithUnread bool `json:"with_unread,omitempty"`
	// Uncommitted is start or end: where the group continues in other partitions that have records,
	// but no committed offset.
	Uncommitted string `json:"uncommitted,omitempty"`
	// Force removes members that do not hand back the partitions within 15 seconds.
	Force bool `json:"force,omitempty"`
	// TimeoutMillis is how long to wait for members and transactions; 17 seconds by default.
	TimeoutMillis int64 `json:"timeout_ms,omitempty"`
	// AwaitSessions also waits until the sessions of members that have died are over. Without
	// timeout_ms, that is always so.
	AwaitSessions bool `json:"await_sessions,omitempty"`
	// MoveID is any unique text. A request that repeats it waits for the outcome of the first one.
	MoveID string `json:"move_id,omitempty"`
}

// ResetView is what a change of committed offsets does.
type ResetView struct {
	Basis      string           `json:"basis"`      // identifies the committed offsets before the change
	Skipped    int64            `json:"skipped"`    // records that the group will skip, in all partitions
	ReadAgain  int64            `json:"read_again"` // records that the group will read again, in all partitions
	Partitions []PartitionReset `json:"partitions"`
}

// PartitionReset is the change of one committed offset. Like lag, its counts exclude transaction
// markers and aborted records.
type PartitionReset struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	From      kafka.Offset `json:"from"` // -1 if nothing was committed
	To        kafka.Offset `json:"to"`
	Start     kafka.Offset `json:"start"` // the log start offset
	End       kafka.Offset `json:"end"`
	// Skipped are the records that the group has not read and will not read. Without a committed
	// offset, these are all records before the new offset.
	Skipped   int64 `json:"skipped"`
	ReadAgain int64 `json:"read_again"` // records before the old offset that the group will read
	// Time is the timestamp of the next record that the group will read; null if there is none, or
	// if the timestamp is unknown.
	Time *time.Time `json:"time"`
}

// DeletedGroup is a group that was deleted.
type DeletedGroup struct {
	Group   string   `json:"group"`
	Offsets int      `json:"offsets"` // the number of its committed offsets
	Topics  []string `json:"topics"`  // the topics in which it had committed offsets
	// Unfinished counts the records that the deleted share group had not finished; -1 if unknown.
	// Retention no longer keeps them for the group.
	Unfinished int64 `json:"unfinished,omitempty"`
}

// QueueCounts counts the records of a share group by state. All states except dead count as lag.
type QueueCounts struct {
	Waiting   *int64 `json:"waiting"`   // records that wait for a member; null if a leader does not respond
	Locked    *int64 `json:"locked"`    // held by members; null if a leader does not respond
	Delayed   int64  `json:"delayed"`   // waiting until a retry backoff ends, or until the time in their header
	Archiving int64  `json:"archiving"` // waiting for their dead letters to be written
	Dead      int64  `json:"dead"`      // records given up: rejected, at the delivery limit, or deleted unfinished
}

// QueuePartition is the state of a share group in one partition.
type QueuePartition struct {
	QueueCounts
	// Next is the first offset that the leader has not yet read from the log for this share group.
	Next       kafka.Offset `json:"next"`
	Unfinished int64        `json:"unfinished"` // the number of unfinished records before the offset in the field next
	// BehindKey counts the records that wait because an earlier record with the same key is
	// unfinished.
	BehindKey int64 `json:"behind_key"`
	// NextDue is the earliest end of a delay; absent without delayed records.
	NextDue *time.Time `json:"next_due,omitempty"`
	// Full is "locks" or "delayed" if the limit on such records stops the leader from reading more
	// records for the group.
	Full string `json:"full,omitempty"`
	// DeadLettersFail is set while dead letters cannot be written; waits_for has the cause.
	DeadLettersFail bool `json:"dead_letters_fail,omitempty"`
	// Oldest is the oldest record that the leader has read for the group and that is neither
	// finished nor delayed; absent if there is none, or if the leader does not respond.
	Oldest *QueueRecord `json:"oldest,omitempty"`
	// Held has the first 50 ranges of locked records, ascending.
	Held []QueueRange `json:"held,omitempty"`
}

// QueueRange is consecutive records that a member got in one delivery.
type QueueRange struct {
	QueueRecord
	End kafka.Offset `json:"end"` // the offset after the last record
}

// QueueRecord is an unfinished record of a share group.
type QueueRecord struct {
	Offset     kafka.Offset `json:"offset"`
	Deliveries int16        `json:"deliveries"`
	Lock       *QueueLock   `json:"lock,omitempty"` // absent unless a member holds the record
}

// QueueLock is a member's lock of a record.
type QueueLock struct {
	Member string    `json:"member"`
	Client string    `json:"client"` // empty, like host, if the member is not in the group
	Host   string    `json:"host"`
	Since  time.Time `json:"since"`
	Until  time.Time `json:"until"`
}

// Who returns the member with its client ID and host.
func (l *QueueLock) Who() string {
	if l.Client == "" && l.Host == "" {
		return fmt.Sprintf("%q (no longer in the group)", l.Member)
	}
	return fmt.Sprintf("%q (client %q on %s)", l.Member, l.Client, l.Host)
}

// TransactionStates are the states of transactional IDs, in lower case.
var TransactionStates = []string{"empty", "ongoing", "preparecommit", "prepareabort", "completecommit", "completeabort"}

// TransactionPage is the response to GET /v1/transactions: transactional IDs of all coordinators.
type TransactionPage struct {
	Transactions []TransactionRow `json:"transactions"`
	Total        int              `json:"total"`          // IDs that match the filters, on all pages
	Next         string           `json:"next,omitempty"` // pass as ?after= for the next page; absent on the last page
	// Missing has a sentence for each part of the cluster whose IDs are not included.
	Missing []string `json:"missing"`
}

// TransactionRow is a transactional ID.
type TransactionRow struct {
	ID string `json:"transactional_id"`
	// IDBase64 is the ID in base64, for an ID that is not UTF-8.
	IDBase64 string `json:"transactional_id_base64,omitempty"`
	// State is Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or CompleteAbort.
	State         string              `json:"state"`
	ProducerID    kafka.ProducerID    `json:"producer_id"`
	ProducerEpoch kafka.ProducerEpoch `json:"producer_epoch"`
	Coordinator   kafka.BrokerID      `json:"coordinator"`
	TimeoutMillis int32               `json:"timeout_ms"`
	Started       *time.Time          `json:"started"` // null without an open transaction
}

// TransactionView is the response to GET /v1/transactions/ID: the state of a transactional ID, what
// its transaction waits for, and the partitions in which it blocks consumers.
type TransactionView struct {
	TransactionRow
	Partitions []TransactionPartition `json:"partitions"` // the partitions that have no commit or abort marker yet
	WaitsFor   []string               `json:"waits_for"`  // sentences; empty without an open transaction
	Fencings
	// Causes are sentences about what has stopped the producer: a timeout after which nobody has
	// used the ID, or a hang of its client.
	Causes []string `json:"causes,omitempty"`
	Notes  []string `json:"notes,omitempty"` // sentences about earlier events, and about possible causes
}

// TransactionPartition is a partition of an open transaction.
type TransactionPartition struct {
	Topic     string         `json:"topic"`
	Partition int32          `json:"partition"`
	Leader    kafka.BrokerID `json:"leader"` // -1 for none
	// Start is the transaction's first offset, before which read_committed consumers stop; -1 if
	// the transaction has no records in the partition, or if the field unknown is set.
	Start   kafka.Offset `json:"start_offset"`
	End     kafka.Offset `json:"end"`               // the high watermark; -1 if unknown
	Unknown string       `json:"unknown,omitempty"` // why the first offset is unknown
}

// Effect says what the transaction does to the consumers of the partition.
func (p TransactionPartition) Effect() string {
	switch {
	case p.Unknown != "":
		return "its first offset is unknown: " + p.Unknown
	case p.Start < 0:
		return "no records yet"
	case p.End <= p.Start:
		return fmt.Sprintf("read_committed consumers wait at offset %d", p.Start)
	}
	return fmt.Sprintf("read_committed consumers wait at offset %d, %d before the end", p.Start, p.End-p.Start)
}
