package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// PlanCopy returns a reset that gives the group to the offsets of the group from, in these topics
// or else in all. If to does not exist, it gets the type of from.
func (c Client) PlanCopy(ctx context.Context, from, to *Progress, topics []string) (*ResetPlan, error) {
	copied, err := from.OffsetsIn(topics)
	if err != nil {
		return nil, err
	}
	reset := Reset{Partitions: copied, To: api.Position{Kind: api.AtStart}, Share: from.Share && !to.Exists}
	plan, err := c.PlanReset(ctx, to, reset)
	if err != nil {
		return nil, err
	}
	for _, l := range plan.Logs {
		l.To = from.Offsets[l.Partition]
	}
	return plan, nil
}

// OffsetsIn returns the sorted partitions in which the group has an offset: those of the topics, or
// else all. A topic without an offset is an error, because its name may be mistyped.
func (g *Progress) OffsetsIn(topics []string) ([]Partition, error) {
	if !g.Exists {
		return nil, fmt.Errorf("unknown group %s (GROUP_ID_NOT_FOUND); `chronik group list` shows all groups", g.Group)
	}
	found := lists.Filter(g.Partitions(), func(p Partition) bool {
		return g.Offsets[p] >= 0 && (len(topics) == 0 || slices.Contains(topics, p.Topic))
	})
	for _, topic := range topics {
		if !slices.ContainsFunc(found, func(p Partition) bool { return p.Topic == topic }) {
			return nil, fmt.Errorf("group %s has no committed offsets in topic %s", g.Group, topic)
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("group %s has no committed offsets", g.Group)
	}
	return found, nil
}

// DeleteOffsets deletes a group's offsets in partitions of one topic; for a share group, in all. A
// dry run makes the coordinator's checks, except whether a member of a consumer or streams group
// subscribes to the topic.
func (c Client) DeleteOffsets(ctx context.Context, g *Progress, topic string, partitions []Partition) error {
	switch {
	case g.Share && c.DryRun:
		return cmp.Or(c.CheckGroupDeletion(ctx, g.Group), c.mayRead(ctx, topic))
	case g.Share:
		return c.deleteStarts(ctx, g.Group, topic)
	}
	if err := c.CheckRetries(ctx, g.Group, topic); err != nil { // the response has no room for the reason
		return err
	}
	asked := kmsg.OffsetDeleteRequestTopic{Topic: topic}
	for _, p := range partitions {
		asked.Partitions = append(asked.Partitions, kmsg.OffsetDeleteRequestTopicPartition{Partition: p.Index})
	}
	if c.DryRun {
		asked.Partitions = []kmsg.OffsetDeleteRequestTopicPartition{{Partition: -1}} // no topic has it
	}
	resp, err := (&kmsg.OffsetDeleteRequest{Group: g.Group, Topics: []kmsg.OffsetDeleteRequestTopic{asked}}).RequestWith(ctx, c)
	if err != nil {
		return err
	}
	err = Err(resp.ErrorCode, nil)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if !c.DryRun || p.ErrorCode != kerr.UnknownTopicOrPartition.Code {
				err = cmp.Or(err, Err(p.ErrorCode, nil))
			}
		}
	}
	return err
}

func (c Client) deleteStarts(ctx context.Context, group, topic string) error {
	req := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
	req.GroupID, req.Topics = group, []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: topic}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	err = Err(resp.ErrorCode, resp.ErrorMessage)
	for _, t := range resp.Topics {
		err = cmp.Or(err, Err(t.ErrorCode, t.ErrorMessage))
	}
	return err
}

// mayRead returns an error unless the user has READ on a topic.
func (c Client) mayRead(ctx context.Context, topic string) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics, req.IncludeTopicAuthorizedOperations = []kmsg.MetadataRequestTopic{{Topic: &topic}}, true
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	if len(resp.Topics) != 1 || resp.Topics[0].AuthorizedOperations&(1<<acl.Read) == 0 {
		return kerr.TopicAuthorizationFailed
	}
	return nil
}

// Member is a member of a group.
type Member struct {
	Group, GroupType string
	ID, Instance     string // Instance is "" unless the member is static
}

// leaveEpoch is the member epoch of a heartbeat with which a member leaves.
const leaveEpoch = -1

// RemoveMember removes a member from its group. Kafka has no such request for share and streams
// groups, so it sends the heartbeat with which the member would leave. A dry run checks the
// permission, which is the same for all types.
func (c Client) RemoveMember(ctx context.Context, m Member) error {
	if c.DryRun {
		err := c.leave(ctx, Member{Group: m.Group, ID: kafkaapi.NoMember})
		if errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.GroupIDNotFound) {
			return nil
		}
		return err
	}
	if m.GroupType != "share" && m.GroupType != "streams" {
		return c.leave(ctx, m)
	}
	coordinator, err := c.coordinatorOf(ctx, m.Group)
	if err != nil {
		return err
	}
	if m.GroupType == "share" {
		req := kmsg.NewPtrShareGroupHeartbeatRequest()
		req.GroupID, req.MemberID, req.MemberEpoch = m.Group, m.ID, leaveEpoch
		resp, err := req.RequestWith(ctx, c.On(coordinator))
		if err != nil {
			return err
		}
		return Err(resp.ErrorCode, resp.ErrorMessage)
	}
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = m.Group, m.ID, leaveEpoch
	resp, err := req.RequestWith(ctx, c.On(coordinator))
	if err != nil {
		return err
	}
	return Err(resp.ErrorCode, resp.ErrorMessage)
}

func (c Client) leave(ctx context.Context, m Member) error {
	leaving := kmsg.LeaveGroupRequestMember{MemberID: m.ID, Reason: new("removed by an administrator")}
	if m.Instance != "" { // as Kafka's admin client does
		leaving.MemberID, leaving.InstanceID = "", &m.Instance
	}
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group, req.MemberID, req.Members = m.Group, m.ID, []kmsg.LeaveGroupRequestMember{leaving}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	err = Err(resp.ErrorCode, nil)
	for _, left := range resp.Members {
		err = cmp.Or(err, Err(left.ErrorCode, nil))
	}
	return err
}
