package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/http/api"
)

// committedOffsets are the offsets of a group that a client may see.
type committedOffsets map[kafka.TopicPartition]committedOffset

type committedOffset struct {
	offset kafka.Offset
	queue  *api.QueuePartition // only of a share group
}

// groupKind says where a group keeps its progress.
type groupKind int

const (
	noGroup      groupKind = iota
	offsetsGroup           // classic, consumer or streams
	shareGroup
)

// idleKind returns the kind of a group, and refuses one with members.
func (c *changeRequest) idleKind(ctx context.Context, name string) (groupKind, error) {
	if c.Metadata.Image().Topic(kafka.OffsetsTopic) == nil {
		return noGroup, nil
	}
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Groups = []string{name}
	resp, err := c.callCoordinator(ctx, name, describe)
	if err != nil {
		return noGroup, err
	}
	switch g := resp.(*kmsg.DescribeGroupsResponse).Groups[0]; {
	case g.ErrorCode == kafka.ErrGroupIDNotFound.Code:
		return c.listedKind(ctx, name)
	case g.ErrorCode != 0:
		return noGroup, groupError(name, g.ErrorCode)
	case len(g.Members) > 0:
		return noGroup, groupError(name, kafka.ErrNonEmptyGroup.Code)
	}
	return offsetsGroup, nil
}

// listedKind is idleKind for the types of groups that DescribeGroups does not find.
func (c *changeRequest) listedKind(ctx context.Context, name string) (groupKind, error) {
	if c.Metadata.Image().Level() < share.Level {
		return noGroup, nil
	}
	resp, err := c.callCoordinator(ctx, name, &kmsg.ListGroupsRequest{TypesFilter: []string{group.ShareType, "streams"}})
	if err != nil {
		return noGroup, err
	}
	list := resp.(*kmsg.ListGroupsResponse)
	switch i := slices.IndexFunc(list.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return g.Group == name }); {
	case i < 0:
		return noGroup, groupError(name, list.ErrorCode)
	case list.Groups[i].GroupState != group.Empty.String():
		return noGroup, groupError(name, kafka.ErrNonEmptyGroup.Code)
	case list.Groups[i].GroupType == group.ShareType:
		return shareGroup, nil
	}
	return offsetsGroup, nil
}

// idleGroup returns the committed offsets of a group without members.
func (c *changeRequest) idleGroup(ctx context.Context, name string) (offsets committedOffsets, kind groupKind, err error) {
	switch kind, err = c.idleKind(ctx, name); kind {
	case offsetsGroup:
		offsets, err = c.fetchOffsets(ctx, name)
	case shareGroup:
		offsets, err = c.queueOffsets(ctx, name)
	}
	return offsets, kind, err
}

func (c *changeRequest) fetchOffsets(ctx context.Context, name string) (committedOffsets, error) {
	fetch, asked := kmsg.NewPtrOffsetFetchRequest(), kmsg.NewOffsetFetchRequestGroup()
	asked.Group = name
	fetch.Groups = append(fetch.Groups, asked)
	resp, err := c.callCoordinator(ctx, name, fetch)
	if err != nil {
		return nil, err
	}
	fetched := resp.(*kmsg.OffsetFetchResponse).Groups[0]
	offsets := committedOffsets{}
	for _, t := range fetched.Topics {
		for _, p := range t.Partitions {
			if p.Offset >= 0 {
				offsets[kafka.TopicPartition{Topic: t.TopicID, Partition: p.Partition}] = committedOffset{offset: kafka.Offset(p.Offset)}
			}
		}
	}
	return offsets, groupError(name, fetched.ErrorCode)
}

func (c *changeRequest) callCoordinator(ctx context.Context, name string, req kmsg.Request) (kmsg.Response, error) {
	node, err := c.coordinatorOf(groupNames(), name)
	if err != nil {
		return nil, err
	}
	return c.callOn(ctx, node, c.client, req)
}

// groupError returns the refusal for the error code of a coordinator, nil for 0.
func groupError(name string, code int16) error {
	switch code {
	case 0:
		return nil
	case kafka.ErrGroupIDNotFound.Code:
		return groupNames().notFound(name)
	case kafka.ErrNonEmptyGroup.Code, kafka.ErrUnknownMemberID.Code, kafka.ErrRebalanceInProgress.Code:
		return refuse(http.StatusConflict, kafka.ErrNonEmptyGroup.With("group %s has members: stop its consumers first", name))
	case kafka.ErrNotCoordinator.Code, kafka.ErrCoordinatorNotAvailable.Code, kafka.ErrCoordinatorLoadInProgress.Code:
		return groupNames().unavailable(name)
	}
	return fmt.Errorf("group %s: %w", name, kafka.ByCode(code))
}

// changeError is groupError for a request that changes a group. A coordinator that loses its role
// does not know whether the change is committed.
func changeError(name string, code int16) error {
	if code == kafka.ErrNotCoordinator.Code || code == kafka.ErrCoordinatorNotAvailable.Code {
		return kafka.ErrRequestTimedOut.With("the coordinator of group %s has not confirmed the change, which may still succeed", name)
	}
	return groupError(name, code)
}

func deleteGroup(ctx context.Context, c *changeRequest, _ *noBody) (api.ResultView, error) {
	name := c.http.PathValue("group")
	if err := c.checkAccess(c.client, acl.Delete, acl.Group, name); err != nil {
		return api.ResultView{}, err
	}
	offsets, kind, err := c.idleGroup(ctx, name)
	if err == nil && kind == noGroup {
		err = groupNames().notFound(name)
	}
	if err != nil {
		return api.ResultView{}, err
	}
	img, topics := c.Metadata.Image(), map[string]bool{}
	for id := range offsets {
		if t := img.TopicByID(id.Topic); t != nil {
			topics[t.Name] = true
		}
	}
	deleted := &api.DeletedGroup{Group: name, Offsets: len(offsets), Topics: orEmpty(slices.Sorted(maps.Keys(topics)))}
	if c.dryRun {
		return api.ResultView{Group: deleted}, nil
	}
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = []string{name}
	resp, err := c.callCoordinator(ctx, name, req)
	if err != nil {
		return api.ResultView{}, err
	}
	return api.ResultView{Group: deleted}, changeError(name, resp.(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode)
}

func resetOffsets(ctx context.Context, c *changeRequest, body *api.OffsetsChange) (api.ResultView, error) {
	name := c.http.PathValue("group")
	if err := c.checkAccess(c.client, acl.Read, acl.Group, name); err != nil {
		return api.ResultView{}, err
	}
	plan, err := c.planReset(ctx, name, body)
	if err != nil {
		return api.ResultView{}, err
	}
	view := plan.view(ctx)
	if body.Basis != "" && body.Basis != view.Basis {
		return api.ResultView{}, refuse(http.StatusConflict, kafka.ErrInvalidRequest.With(
			"the offsets of group %s have changed since the dry run: repeat the dry run", name))
	}
	if !c.dryRun {
		err = c.commitWhenLoaded(ctx, name, plan)
		c.audit(c.client, fmt.Sprintf("reset %d offsets of group %s", len(plan.rows), clip(name)), err)
	}
	return api.ResultView{Reset: view}, err
}

// loadWait is how long a reset waits for a coordinator. The first group of a cluster always has to.
const loadWait = 5 * time.Second

// commitWhenLoaded repeats commit while the group has no coordinator.
func (c *changeRequest) commitWhenLoaded(ctx context.Context, name string, plan *resetPlan) error {
	var unconfirmed error // of an attempt that may still succeed
	for began := time.Now(); ; {
		err := c.commit(ctx, name, plan)
		if err == nil {
			return nil
		}
		if code := refusalOf(err).problem.Code; code == kafka.ErrRequestTimedOut.Name {
			unconfirmed = err
		} else if code != kafka.ErrCoordinatorNotAvailable.Name {
			return err
		}
		if time.Since(began) > loadWait || !clock.Sleep(ctx, clock.System{}, 50*time.Millisecond) {
			return cmp.Or(unconfirmed, err)
		}
	}
}

// commit commits the new offsets in one request. It creates a group that does not exist.
func (c *changeRequest) commit(ctx context.Context, name string, plan *resetPlan) error {
	node, err := c.Groups.Coordinator(ctx, name)
	if errors.Is(err, kafka.ErrCoordinatorNotAvailable) {
		return groupNames().unavailable(name)
	} else if err != nil {
		return err
	}
	send := c.commitOffsets
	if plan.share {
		send = c.alterStarts
	}
	codes, err := send(ctx, node, name, plan.rows)
	if err != nil {
		return err
	}
	committed := 0
	for _, code := range codes {
		if code == 0 {
			committed++
		} else {
			err = changeError(name, code)
		}
	}
	if err != nil && committed > 0 {
		refused := refusalOf(err)
		refused.problem.Error += fmt.Sprintf("; only %d of %d offsets were changed", committed, len(plan.rows))
		return refused
	}
	return err
}

// commitOffsets returns the error code of each partition.
func (c *changeRequest) commitOffsets(ctx context.Context, node kafka.BrokerID, name string, rows []resetRow) ([]int16, error) {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = name, -1
	for i, row := range rows {
		if i == 0 || row.Topic != rows[i-1].Topic {
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: row.Topic, TopicID: row.id.Topic})
		}
		t, p := &req.Topics[len(req.Topics)-1], kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset = row.Partition, int64(row.To)
		t.Partitions = append(t.Partitions, p)
	}
	resp, err := c.callOn(ctx, node, c.client, req)
	if err != nil {
		return nil, err
	}
	var codes []int16
	for _, t := range resp.(*kmsg.OffsetCommitResponse).Topics {
		for _, p := range t.Partitions {
			codes = append(codes, p.ErrorCode)
		}
	}
	return codes, nil
}
