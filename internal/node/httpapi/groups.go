package httpapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
)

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
	Type        string `json:"type"` // classic or consumer
	State       string `json:"state"`
	Epoch       int32  `json:"epoch"` // the generation of a classic group, the group epoch of a consumer group
	Members     int    `json:"members"`
	Lag         int64  `json:"lag"` // in records, summed over the partitions whose end is known
}

// GroupView is the response to GET /v1/groups/GROUP: the state of a group, its last rebalances, and
// what it waits for.
type GroupView struct {
	Node kafka.BrokerID `json:"node"` // the coordinator, which responded
	GroupRow
	Protocol   string        `json:"protocol"`    // the assignor
	StateSince *time.Time    `json:"state_since"` // null if unknown
	WaitsFor   []string      `json:"waits_for"`   // sentences; empty if the group waits for nothing
	MemberRows []GroupMember `json:"member_list"`
	Offsets    []GroupOffset `json:"offsets"`
	// History has the rebalances since the responding node became the coordinator, oldest first.
	History []RebalanceView `json:"history"`
}

// GroupMember is one member.
type GroupMember struct {
	ID       string         `json:"id"`
	Instance string         `json:"instance,omitempty"`
	Client   string         `json:"client"`
	Host     string         `json:"host"`
	Epoch    int32          `json:"epoch"`
	Assigned map[string]int `json:"assigned"` // number of partitions by topic
	Waits    string         `json:"awaited,omitempty"`
}

// GroupOffset is one committed offset.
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

// groupsWait bounds how long a request waits for the coordinators of groups.
const groupsWait = 3 * time.Second

var errStarting = errors.New("the node is starting")

func (s *Server) getGroups(_ *Components, r *http.Request) (any, int, error) {
	c := s.serving()
	if c == nil {
		return nil, http.StatusServiceUnavailable, errStarting
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsWait)
	defer cancel()
	list := GroupList{c.NodeID, []GroupRow{}}
	views := c.Groups.Views(ctx)
	found := c.boundsOf(ctx, views...)
	for _, v := range views {
		list.Groups = append(list.Groups, groupRow(&v, c.groupOffsets(&v, found)))
	}
	return list, 0, nil
}

func (s *Server) getGroup(_ *Components, r *http.Request) (any, int, error) {
	c := s.serving()
	if c == nil {
		return nil, http.StatusServiceUnavailable, errStarting
	}
	id := strings.TrimSuffix(r.PathValue("group"), "/")
	ctx, cancel := context.WithTimeout(r.Context(), groupsWait)
	defer cancel()
	unknown := fmt.Errorf("there is no group %s", id)
	noCoordinator := fmt.Errorf("group %s has no coordinator at the moment", id)
	switch coordinator := c.Groups.LeaderOf(id); {
	case coordinator == c.NodeID:
	case coordinator != kafka.NoLeader:
		return nil, http.StatusMisdirectedRequest, fmt.Errorf("the coordinator of group %s is node %d: send the request there", id, coordinator)
	case c.Metadata.Image().Topic(kafka.OffsetsTopic) == nil: // no group has been created in this cluster
		return nil, http.StatusNotFound, unknown
	default:
		return nil, http.StatusServiceUnavailable, noCoordinator
	}
	v, ok, err := c.Groups.View(ctx, id)
	switch {
	case err != nil:
		return nil, http.StatusServiceUnavailable, noCoordinator
	case !ok:
		return nil, http.StatusNotFound, unknown
	}
	return c.groupView(ctx, &v), 0, nil
}

func (c *Components) groupView(ctx context.Context, v *group.View) GroupView {
	offsets := c.groupOffsets(v, c.boundsOf(ctx, *v))
	waits := slices.Concat(v.WaitsFor, c.transactionWaits(ctx, v, offsets))
	g := GroupView{
		Node: c.NodeID, GroupRow: groupRow(v, offsets), Protocol: v.Protocol, WaitsFor: orEmpty(waits), Offsets: offsets,
		MemberRows: []GroupMember{}, History: []RebalanceView{},
	}
	if !v.StateSince.IsZero() {
		g.StateSince = &v.StateSince
	}
	for _, m := range v.Members {
		g.MemberRows = append(g.MemberRows, GroupMember(m))
	}
	for _, r := range v.History {
		g.History = append(g.History, RebalanceView{
			Time: r.Time, Epoch: r.Epoch, Cause: r.Cause, Member: r.Member, Client: r.Client, Reason: r.Reason, Took: r.Took.Seconds(),
		})
	}
	return g
}

func groupRow(v *group.View, offsets []GroupOffset) GroupRow {
	r := GroupRow{Group: v.Group, Type: v.Type, State: v.State, Epoch: v.Epoch, Members: len(v.Members)}
	_, r.GroupBase64 = textOf([]byte(v.Group))
	for _, o := range offsets {
		r.Lag += max(o.Lag, 0)
	}
	return r
}

// groupLogs holds the facts about partitions from which the lag of groups is computed.
type groupLogs struct {
	bounds  map[kafka.TopicPartition]bounds.Bounds
	skipped map[bounds.Span]int64
}

// unread returns the span after a committed offset; the span is empty if the offset or the
// partition's bounds are unknown.
func (l *groupLogs) unread(id kafka.TopicPartition, committed kafka.Offset) bounds.Span {
	b, ok := l.bounds[id]
	if !ok || committed < 0 {
		return bounds.Span{}
	}
	return bounds.Span{ID: id, From: max(committed, b.Start), To: b.End}
}

// boundsOf examines the partitions for which groups have committed offsets.
func (c *Components) boundsOf(ctx context.Context, views ...group.View) *groupLogs {
	img := c.Metadata.Image()
	committed := map[kafka.TopicPartition][]kafka.Offset{}
	for _, v := range views {
		for _, o := range v.Offsets {
			if topic := img.Topic(o.Topic); topic != nil {
				id := topic.TopicPartition(o.Partition)
				committed[id] = append(committed[id], o.Offset)
			}
		}
	}
	found := &groupLogs{bounds: c.Bounds.Find(ctx, slices.Collect(maps.Keys(committed)))}
	var spans []bounds.Span
	for id, offsets := range committed {
		for _, offset := range offsets {
			spans = append(spans, found.unread(id, offset))
		}
	}
	found.skipped = c.Bounds.Skipped(ctx, spans)
	return found
}

// groupOffsets adds the lag to committed offsets.
func (c *Components) groupOffsets(v *group.View, found *groupLogs) []GroupOffset {
	rows := make([]GroupOffset, 0, len(v.Offsets))
	img := c.Metadata.Image()
	for _, o := range v.Offsets {
		row := GroupOffset{Topic: o.Topic, Partition: o.Partition, Offset: o.Offset, Time: o.Committed, Start: kafka.NoOffset, End: kafka.NoOffset, Lag: -1}
		if topic := img.Topic(o.Topic); topic != nil {
			id := topic.TopicPartition(o.Partition)
			if b, ok := found.bounds[id]; ok {
				row.Start, row.End = b.Start, b.End
				row.Lag = Lag(o.Offset, row.Start, row.End) - found.skipped[found.unread(id, o.Offset)]
			}
		}
		rows = append(rows, row)
	}
	return rows
}
