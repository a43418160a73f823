package api

import (
	"cmp"
	"fmt"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

// Handover says which members of a group still have partitions.
type Handover struct {
	Type    string   `json:"type"` // classic, consumer, share or streams
	Members int      `json:"members"`
	Holders []Holder `json:"holders"` // the members that have not handed back their partitions
	// Started are the partitions that had no committed offset, and got one.
	Started []StartedPartition `json:"started,omitempty"`
	// Refusal says why partitions cannot be taken away from the group's members; absent if they
	// can.
	Refusal string `json:"refusal,omitempty"`
}

// Holder is a member of a group that has not handed back partitions.
type Holder struct {
	ID         string   `json:"id"`
	Instance   string   `json:"instance,omitempty"` // its group.instance.id
	Client     string   `json:"client"`
	Host       string   `json:"host"`
	Partitions []string `json:"partitions,omitempty"` // as TOPIC/PARTITION; absent if they are unknown
}

func (h Holder) String() string {
	name := fmt.Sprintf("%s (client %s at %s)", h.ID, cmp.Or(h.Client, "without ID"), strings.TrimPrefix(h.Host, "/"))
	if len(h.Partitions) == 0 {
		return name
	}
	return name + " with " + human.List(h.Partitions, 5)
}

// StartedPartition is an offset for a partition in which a group had committed none.
type StartedPartition struct {
	Topic     string       `json:"topic"`
	Partition int32        `json:"partition"`
	Offset    kafka.Offset `json:"offset"`
}

// GroupMove describes how a reset or a skip has affected the members of a group.
type GroupMove struct {
	Members int  `json:"members"`
	Paused  bool `json:"paused"` // the members get their partitions back only when the group is resumed
	// Started are other partitions that had no committed offset, and got one.
	Started []StartedPartition `json:"started,omitempty"`
	Fenced  []Holder           `json:"fenced,omitempty"` // the members that were removed with force
	// Unjoined describes recent commits of a client that is not a member, and may still run.
	Unjoined string `json:"unjoined,omitempty"`
}

// Effects returns sentences about the members, and about other partitions.
func (m *GroupMove) Effects(dryRun bool) (all []string) {
	for _, h := range m.Fenced {
		all = append(all, fmt.Sprintf("removed the member %v, which did not respond", h))
	}
	if len(m.Started) > 0 {
		verb := "now have"
		if dryRun {
			verb = "would get"
		}
		places := lists.Map(m.Started, func(p StartedPartition) string { return RecordPlace(p).String() })
		all = append(all, fmt.Sprintf("partitions without a committed offset %s one: %s", verb, human.List(places, 10)))
	}
	switch {
	case m.Paused:
		all = append(all, "the group stays paused")
	case m.Unjoined != "":
		all = append(all, "this has no effect if the group still runs: "+m.Unjoined)
	case m.Members == 0:
		all = append(all, "the group has no members; a running consumer that uses assign() keeps its position")
	}
	return all
}

// GroupSkip is the body of PATCH /v1/consumer-groups/{group}.
type GroupSkip struct {
	Skip string `json:"skip"` // the record that the group is to get past, as TOPIC/PARTITION@OFFSET
	// WithEarlier also skips the records before it that the group has not committed.
	WithEarlier bool `json:"with_earlier,omitempty"`
	// Uncommitted is start or end: where the group continues in other partitions that have records,
	// but no committed offset.
	Uncommitted string `json:"uncommitted,omitempty"`
	// Force removes members that do not hand back the partition within 15 seconds.
	Force bool `json:"force,omitempty"`
	// TimeoutMillis is how long to wait for members and transactions; 17 seconds by default.
	TimeoutMillis int64 `json:"timeout_ms,omitempty"`
	// AwaitSessions also waits until the sessions of members that have died are over. Without
	// timeout_ms, that is always so.
	AwaitSessions bool `json:"await_sessions,omitempty"`
	// MoveID is any unique text. A request that repeats it waits for the outcome of the first one.
	MoveID string `json:"move_id,omitempty"`
}

// GroupSkipped is a record that a consumer group has skipped.
type GroupSkipped struct {
	RecordPlace
	From kafka.Offset `json:"from"` // the committed offset before the skip; -1 if there was none
	// Past is true if the group was already past the record, so nothing was changed. If it is false
	// although From is after the record, the members have continued at the committed offset.
	Past bool `json:"past"`
	// Earlier counts the records before it that were skipped too, without transaction markers and
	// aborted records.
	Earlier int64 `json:"earlier"`
}

// Effects returns sentences about what was skipped, and about how to read it.
func (s *GroupSkipped) Effects(group string) (all []string) {
	partition := fmt.Sprintf("%s/%d", s.Topic, s.Partition)
	switch {
	case s.Past && s.From > s.Offset+1:
		all = append(all, "if a member is still at the record, its client has committed a whole batch; to continue "+
			"right after the record: "+ReplayCommand(group, partition, fmt.Sprint(s.Offset+1)))
	case !s.Past && s.From > s.Offset:
		all = append(all,
			fmt.Sprintf("its client had committed it, so the group continues at the committed offset, %d", s.From),
			"that gives up whatever the member had polled and not processed, perhaps a batch",
			"to replay such a batch: "+ReplayCommand(group, partition, "OFFSET"))
	case s.Earlier > 0:
		all = append(all, fmt.Sprintf("and %s that the group has not committed, from offset %d on",
			human.Count(s.Earlier, "earlier record"), max(s.From, 0)))
	case s.From < 0:
		all = append(all, fmt.Sprintf("the group had no committed offset in %s, and reads all later records there, "+
			"whatever auto.offset.reset says", partition))
	}
	return append(all, "to read the record: "+s.ReadCommand())
}
