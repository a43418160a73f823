package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// Progress is a group with its committed offsets.
type Progress struct {
	Group  string
	Exists bool
	Share  bool // it is a share group
	Busy   bool // it has members
	// Offsets are the committed offsets. A share group has its first unfinished offset here, or -1
	// in a partition of its topics from which it has not fetched yet.
	Offsets map[Partition]int64
	// Marked has the offsets that the coordinator has stored by itself. The value says whether one
	// can be deleted now although members subscribe to its topic.
	Marked map[Partition]bool

	lags map[Partition]int64 // only for a share group; a lag is -1 if the coordinator does not know it
}

// Partitions returns the keys of Offsets, sorted.
func (g *Progress) Partitions() []Partition {
	return slices.SortedFunc(maps.Keys(g.Offsets), Partition.Compare)
}

// Topics returns the topics of Offsets, sorted. The result is not nil.
func (g *Progress) Topics() []string {
	return api.OrEmpty(slices.Compact(lists.Map(g.Partitions(), func(p Partition) string { return p.Topic })))
}

// Progress returns a group with its offsets. The group need not exist, and the result is not nil
// even with an error.
func (c Client) Progress(ctx context.Context, group string) (*Progress, error) {
	g := &Progress{Group: group, Offsets: map[Partition]int64{}, lags: map[Partition]int64{}}
	switch err := c.describeGroup(ctx, g); {
	case err != nil || !g.Exists:
		return g, err
	case g.Share:
		return g, c.fetchStarts(ctx, g)
	}
	return g, c.fetchOffsets(ctx, g)
}

func (c Client) describeGroup(ctx context.Context, g *Progress) error {
	resp, err := (&kmsg.DescribeGroupsRequest{Groups: []string{g.Group}}).RequestWith(ctx, c)
	if err != nil {
		return err
	}
	for _, d := range resp.Groups {
		if d.ErrorCode != kerr.GroupIDNotFound.Code && (d.ErrorCode != 0 || d.State != "Dead") {
			g.Exists, g.Busy = true, len(d.Members) > 0
			return Err(d.ErrorCode, nil)
		}
	}
	// DescribeGroups does not find the newer types of groups.
	for {
		listed, err := c.ListedGroup(ctx, g.Group, "consumer", "share", "streams")
		if g.Exists = listed != nil; g.Exists {
			g.Share, g.Busy = strings.EqualFold(listed.GroupType, "share"), !strings.EqualFold(listed.GroupState, "empty")
		}
		if !c.again(ctx, err) {
			return err
		}
	}
}

// ListedGroup returns a group's entry in its coordinator's ListGroups response, or nil if there is
// none. If types are given, only groups of these types are found.
func (c Client) ListedGroup(ctx context.Context, group string, types ...string) (*kmsg.ListGroupsResponseGroup, error) {
	coordinator, err := c.coordinatorOf(ctx, group)
	if err != nil {
		return nil, err
	}
	list, err := (&kmsg.ListGroupsRequest{TypesFilter: types}).RequestWith(ctx, c.On(coordinator))
	if err != nil {
		return nil, err
	}
	for _, g := range list.Groups {
		if g.Group == group {
			return &g, nil
		}
	}
	return nil, Err(list.ErrorCode, nil)
}

func (c Client) coordinatorOf(ctx context.Context, group string) (kafka.BrokerID, error) {
	found, err := (&kmsg.FindCoordinatorRequest{CoordinatorKeys: []string{group}}).RequestWith(ctx, c)
	if err != nil {
		return 0, err
	}
	if len(found.Coordinators) != 1 {
		return 0, errors.New("the response has no coordinator")
	}
	coordinator := found.Coordinators[0]
	return kafka.BrokerID(coordinator.NodeID), Err(coordinator.ErrorCode, coordinator.ErrorMessage)
}

func (c Client) fetchOffsets(ctx context.Context, g *Progress) error {
	req, asked := kmsg.NewPtrOffsetFetchRequest(), kmsg.NewOffsetFetchRequestGroup()
	asked.Group = g.Group
	kafkaapi.AskForMarks(&asked)
	g.Marked = map[Partition]bool{}
	req.Groups, req.Version = append(req.Groups, asked), 9 // later versions have no topic names
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	for _, fetched := range resp.Groups {
		err = Err(fetched.ErrorCode, nil)
		for _, t := range fetched.Topics {
			for _, p := range t.Partitions {
				if p.Offset >= 0 {
					g.Offsets[Partition{t.Topic, p.Partition}] = p.Offset
				}
				if marked, deletable := kafkaapi.MarkOf(&p); marked {
					g.Marked[Partition{t.Topic, p.Partition}] = deletable
				}
			}
		}
	}
	return err
}

func (c Client) fetchStarts(ctx context.Context, g *Progress) error {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: g.Group}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	for _, fetched := range resp.Groups {
		err = Err(fetched.ErrorCode, fetched.ErrorMessage)
		for _, t := range fetched.Topics {
			for _, p := range t.Partitions {
				at := Partition{t.Topic, p.Partition}
				g.Offsets[at], g.lags[at], err = p.StartOffset, p.Lag, cmp.Or(err, Err(p.ErrorCode, p.ErrorMessage))
			}
		}
	}
	return err
}

// Unfinished returns the number of records that a share group has not finished; 0 for other groups.
// If the coordinator does not know the number for a partition, all offsets from the group's start
// offset on are counted.
func (c Client) Unfinished(ctx context.Context, g *Progress) (records int64, _ error) {
	var unknown []*Log
	for p, lag := range g.lags {
		if lag >= 0 && g.Offsets[p] >= 0 {
			records += lag
		} else {
			unknown = append(unknown, &Log{Partition: p})
		}
	}
	slices.SortFunc(unknown, func(a, b *Log) int { return a.Compare(b.Partition) })
	c.Measure(ctx, unknown)
	for _, l := range unknown {
		if l.Err != nil && !errors.Is(l.Err, kerr.UnknownTopicOrPartition) {
			return records, l.Failure()
		}
		records += max(0, l.End-max(l.Start, g.Offsets[l.Partition]))
	}
	return records, nil
}

// DeleteGroup deletes a group without members, with its offsets.
func (c Client) DeleteGroup(ctx context.Context, group string) error {
	if c.DryRun {
		return errNoDryRun
	}
	resp, err := (&kmsg.DeleteGroupsRequest{Groups: []string{group}}).RequestWith(ctx, c)
	if err != nil {
		return err
	}
	if len(resp.Groups) != 1 {
		return fmt.Errorf("the response has %d groups", len(resp.Groups))
	}
	return Err(resp.Groups[0].ErrorCode, nil)
}

// CheckGroupDeletion returns the error that DeleteGroup would return, and changes nothing. The
// Client must come from [Over]; code inside a node can check the permission directly.
func (c Client) CheckGroupDeletion(ctx context.Context, group string) error {
	err := c.mayDeleteGroup(ctx, group)
	for c.again(ctx, err) {
		err = c.mayDeleteGroup(ctx, group)
	}
	if err != nil {
		return err
	}
	g := &Progress{Group: group}
	switch err := c.describeGroup(ctx, g); {
	case err != nil:
		return err
	case !g.Exists:
		return kerr.GroupIDNotFound
	case g.Busy:
		return kerr.NonEmptyGroup
	}
	return c.CheckRetries(ctx, group, "")
}

// describeAnyGroup is DescribeGroups up to version 5, whose response has the user's permissions on
// a group of any type, even a missing one. Later versions have them only for classic groups.
type describeAnyGroup struct{ *kmsg.DescribeGroupsRequest }

func (describeAnyGroup) MaxVersion() int16 { return 5 }

func (c Client) mayDeleteGroup(ctx context.Context, group string) error {
	coordinator, err := c.coordinatorOf(ctx, group)
	if err != nil {
		return err
	}
	resp, err := c.Send(ctx, coordinator, describeAnyGroup{&kmsg.DescribeGroupsRequest{Groups: []string{group}, IncludeAuthorizedOperations: true}})
	if err != nil {
		return err
	}
	switch groups := resp.(*kmsg.DescribeGroupsResponse).Groups; {
	case len(groups) != 1:
		return fmt.Errorf("the response has %d groups", len(groups))
	case groups[0].ErrorCode == 0 && groups[0].AuthorizedOperations&(1<<acl.Delete) == 0:
		return kerr.GroupAuthorizationFailed
	default:
		return Err(groups[0].ErrorCode, nil)
	}
}

// HasMembers reports whether a change was refused because the group has members.
func HasMembers(err error) bool {
	return errors.Is(err, kerr.NonEmptyGroup) || errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.RebalanceInProgress)
}
