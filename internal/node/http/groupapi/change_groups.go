package groupapi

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
	"chronik/internal/node/http/web"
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
func (a *API) idleKind(ctx context.Context, r *web.Request, name string) (groupKind, error) {
	if a.Metadata.Image().Topic(kafka.OffsetsTopic) == nil {
		return noGroup, nil
	}
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Groups = []string{name}
	resp, err := a.callCoordinator(ctx, r, name, describe)
	if err != nil {
		return noGroup, err
	}
	switch g := resp.(*kmsg.DescribeGroupsResponse).Groups[0]; {
	case g.ErrorCode == kafka.ErrGroupIDNotFound.Code:
		return a.listedKind(ctx, r, name)
	case g.ErrorCode != 0:
		return noGroup, groupError(name, g.ErrorCode)
	case len(g.Members) > 0:
		return noGroup, groupError(name, kafka.ErrNonEmptyGroup.Code)
	}
	return offsetsGroup, nil
}

// listedKind is idleKind for the types of groups that DescribeGroups does not find.
func (a *API) listedKind(ctx context.Context, r *web.Request, name string) (groupKind, error) {
	if a.Metadata.Image().Level() < share.Level {
		return noGroup, nil
	}
	resp, err := a.callCoordinator(ctx, r, name, &kmsg.ListGroupsRequest{TypesFilter: []string{group.ShareType, "streams"}})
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
func (a *API) idleGroup(ctx context.Context, r *web.Request, name string) (offsets committedOffsets, kind groupKind, err error) {
	switch kind, err = a.idleKind(ctx, r, name); kind {
	case offsetsGroup:
		offsets, err = a.fetchOffsets(ctx, r, name)
	case shareGroup:
		offsets, err = a.queueOffsets(ctx, r, name)
	}
	return offsets, kind, err
}

func (a *API) fetchOffsets(ctx context.Context, r *web.Request, name string) (committedOffsets, error) {
	fetch, asked := kmsg.NewPtrOffsetFetchRequest(), kmsg.NewOffsetFetchRequestGroup()
	asked.Group = name
	fetch.Groups = append(fetch.Groups, asked)
	resp, err := a.callCoordinator(ctx, r, name, fetch)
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

func (a *API) callCoordinator(ctx context.Context, r *web.Request, name string, req kmsg.Request) (kmsg.Response, error) {
	node, err := a.coordinatorOf(groupNames(), name)
	if err != nil {
		return nil, err
	}
	return r.Client.Call(ctx, node, req)
}

// groupError returns the refusal for the error code of a coordinator, nil for 0.
func groupError(name string, code int16) error {
	switch code {
	case 0:
		return nil
	case kafka.ErrGroupIDNotFound.Code:
		return groupNames().notFound(name)
	case kafka.ErrNonEmptyGroup.Code, kafka.ErrUnknownMemberID.Code, kafka.ErrRebalanceInProgress.Code:
		return web.Refuse(http.StatusConflict, kafka.ErrNonEmptyGroup.With("group %s has members: stop its consumers first", name))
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

func (a *API) deleteGroup(ctx context.Context, r *web.Request, _ *web.NoBody) (api.ResultView, error) {
	name := r.PathValue("group")
	if err := r.Client.Require(acl.Delete, acl.Group, name); err != nil {
		return api.ResultView{}, err
	}
	offsets, kind, err := a.idleGroup(ctx, r, name)
	if err == nil && kind == noGroup {
		err = groupNames().notFound(name)
	}
	if err != nil {
		return api.ResultView{}, err
	}
	img, topics := a.Metadata.Image(), map[string]bool{}
	for id := range offsets {
		if t := img.TopicByID(id.Topic); t != nil {
			topics[t.Name] = true
		}
	}
	deleted := &api.DeletedGroup{Group: name, Offsets: len(offsets), Topics: api.OrEmpty(slices.Sorted(maps.Keys(topics)))}
	if r.DryRun {
		return api.ResultView{Group: deleted}, nil
	}
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = []string{name}
	resp, err := a.callCoordinator(ctx, r, name, req)
	if err != nil {
		return api.ResultView{}, err
	}
	return api.ResultView{Group: deleted}, changeError(name, resp.(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode)
}

func (a *API) resetOffsets(ctx context.Context, r *web.Request, body *api.OffsetsChange) (api.ResultView, error) {
	name := r.PathValue("group")
	if err := r.Client.Require(acl.Read, acl.Group, name); err != nil {
		return api.ResultView{}, err
	}
	plan, err := a.planReset(ctx, r, name, body)
	if err != nil {
		return api.ResultView{}, err
	}
	view := plan.view(ctx)
	if body.Basis != "" && body.Basis != view.Basis {
		return api.ResultView{}, web.Refuse(http.StatusConflict, kafka.ErrInvalidRequest.With(
			"the offsets of group %s have changed since the dry run: repeat the dry run", name))
	}
	if !r.DryRun {
		err = a.commitWhenLoaded(ctx, r, name, plan)
		r.Client.Audit(fmt.Sprintf("reset %d offsets of group %s", len(plan.rows), web.Clip(name)), err)
	}
	return api.ResultView{Reset: view}, err
}

// loadWait is how long a reset waits for a coordinator. The first group of a cluster always has to.
const loadWait = 5 * time.Second

// commitWhenLoaded repeats commit while the group has no coordinator.
func (a *API) commitWhenLoaded(ctx context.Context, r *web.Request, name string, plan *resetPlan) error {
	var unconfirmed error // of an attempt that may still succeed
	for began := time.Now(); ; {
		err := a.commit(ctx, r, name, plan)
		if err == nil {
			return nil
		}
		if code := web.RefusalOf(err).Problem.Code; code == kafka.ErrRequestTimedOut.Name {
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
func (a *API) commit(ctx context.Context, r *web.Request, name string, plan *resetPlan) error {
	node, err := a.Groups.Coordinator(ctx, name)
	if errors.Is(err, kafka.ErrCoordinatorNotAvailable) {
		return groupNames().unavailable(name)
	} else if err != nil {
		return err
	}
	send := a.commitOffsets
	if plan.share {
		send = a.alterStarts
	}
	codes, err := send(ctx, r, node, name, plan.rows)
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
		refused := web.RefusalOf(err)
		refused.Problem.Error += fmt.Sprintf("; only %d of %d offsets were changed", committed, len(plan.rows))
		return refused
	}
	return err
}

// commitOffsets returns the error code of each partition.
func (a *API) commitOffsets(ctx context.Context, r *web.Request, node kafka.BrokerID, name string, rows []resetRow) ([]int16, error) {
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
	resp, err := r.Client.Call(ctx, node, req)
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

// queueOffsets returns the state of a share group. Kafka's API does not tell which offsets after
// the start are finished, and the dry run of a reset needs that.
func (a *API) queueOffsets(ctx context.Context, r *web.Request, name string) (committedOffsets, error) {
	node, err := a.coordinatorOf(groupNames(), name)
	if err != nil {
		return nil, err
	}
	var g api.GroupView
	if node == a.NodeID {
		g, err = a.visibleGroup(ctx, r, name)
	} else {
		err = r.Client.Get(ctx, node, "/v1/consumer-groups/"+api.PathSegment(name), &g)
	}
	img, offsets := a.Metadata.Image(), committedOffsets{}
	for _, o := range g.Offsets {
		if t := img.Topic(o.Topic); t != nil {
			offsets[t.TopicPartition(o.Partition)] = committedOffset{o.Offset, o.Queue}
		}
	}
	return offsets, err
}

// alterStarts resets a share group, and returns the error code of each partition.
func (a *API) alterStarts(ctx context.Context, r *web.Request, node kafka.BrokerID, name string, rows []resetRow) ([]int16, error) {
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = name
	for i, row := range rows {
		if i == 0 || row.Topic != rows[i-1].Topic {
			req.Topics = append(req.Topics, kmsg.AlterShareGroupOffsetsRequestTopic{Topic: row.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions,
			kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: row.Partition, StartOffset: int64(row.To)})
	}
	resp, err := r.Client.Call(ctx, node, req)
	if err != nil {
		return nil, err
	}
	altered := resp.(*kmsg.AlterShareGroupOffsetsResponse)
	var codes []int16
	for _, t := range altered.Topics {
		for _, p := range t.Partitions {
			codes = append(codes, p.ErrorCode)
		}
	}
	return codes, changeError(name, altered.ErrorCode)
}

// addWindow corrects the counts of a reset for the unfinished records before Queue.Next. For a new
// offset among these, the counts are upper limits.
func (r *resetRow) addWindow() {
	passed := min(r.queue.Unfinished, int64(max(r.To-max(r.From, r.Start), 0)))
	r.Skipped, r.ReadAgain = r.Skipped+passed, max(r.ReadAgain-(r.queue.Unfinished-passed), 0)
}
