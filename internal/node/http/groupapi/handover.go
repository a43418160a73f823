package groupapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// operateEvery is the time between two requests to a coordinator that changes, or waits for
// members.
const operateEvery = 100 * time.Millisecond

// operate runs an operation at a group's coordinator. It repeats the operation until ctx ends,
// unless the coordinator refuses it.
func (a *API) operate(ctx context.Context, name string, op group.Operation) (*group.Status, error) {
	if a.Metadata.Image().Topic(kafka.OffsetsTopic) == nil {
		return nil, groupNames().notFound(name)
	}
	op.Group = []byte(name)
	for {
		attempt, cancel := context.WithTimeout(ctx, groupsWait)
		status, err := a.Groups.Operate(attempt, &op)
		cancel()
		switch code, _ := errors.AsType[*kafka.Error](err); {
		case err == nil:
			return status, nil
		case errors.Is(err, kafka.ErrGroupIDNotFound), errors.Is(err, kafka.ErrInvalidGroupID):
			return nil, groupNames().notFound(name)
		case errors.Is(err, kafka.ErrInvalidRequest), errors.Is(err, kafka.ErrRebalanceInProgress),
			errors.Is(err, kafka.ErrUnsupportedVersion):
			return nil, web.Refuse(http.StatusConflict, code)
		case !clock.Sleep(ctx, clock.System{}, operateEvery):
			return nil, a.withSpaceWaits(groupNames(), name, groupNames().unavailable(name))
		}
	}
}

func (a *API) handoverOf(r *web.Request, s *group.Status) api.Handover {
	return api.Handover{Type: s.Type, Members: s.Members, Holders: a.holders(r, s.Holders), Refusal: s.Unfit}
}

// holders converts members, and keeps the partitions that the client may describe.
func (a *API) holders(r *web.Request, all []group.Holder) []api.Holder {
	visible := r.Describable(acl.Topic)
	return api.OrEmpty(lists.Map(all, func(h group.Holder) api.Holder {
		row := api.Holder{ID: h.ID, Instance: h.Instance, Client: h.Client, Host: h.Host}
		for _, l := range a.logsByID(h.Partitions) {
			if visible(l.Topic) {
				row.Partitions = append(row.Partitions, l.Partition.String())
			}
		}
		return row
	}))
}

// logsByID returns the partitions that exist, sorted by name and without their offsets.
func (a *API) logsByID(ids []kafka.TopicPartition) (logs []*admin.Log) {
	img := a.Metadata.Image()
	for _, id := range ids {
		if topic := img.TopicByID(id.Topic); topic != nil {
			logs = append(logs, &admin.Log{Partition: admin.Partition{Topic: topic.Name, Index: id.Partition}, ID: id})
		}
	}
	slices.SortFunc(logs, func(a, b *admin.Log) int { return a.Compare(b.Partition) })
	return logs
}

// preparePause checks that a group can be paused, and gives offsets to partitions that have none.
func (a *API) preparePause(ctx context.Context, r *web.Request, name, uncommitted string) (api.Handover, error) {
	if err := checkUncommitted(uncommitted); err != nil {
		return api.Handover{}, err
	}
	status, err := a.operate(ctx, name, group.Operation{})
	if err != nil {
		return api.Handover{}, err
	}
	reason := cmp.Or(status.Unfit, commitsSlowly(status.Unjoined))
	if reason == "" {
		if reason, err = a.keepsCommitting(ctx, name, status); err != nil {
			return api.Handover{}, err
		}
	}
	remedy := "stop it"
	if status.Unfit != "" && status.Members == 0 {
		remedy = "keep it stopped"
	}
	if reason != "" {
		return api.Handover{}, web.Conflict("group %s cannot be paused: %s; %s instead", name, reason, remedy)
	}
	logs, err := a.planStarts(ctx, r, name, status, uncommitted)
	if err != nil {
		return api.Handover{}, err
	}
	if len(logs) > 0 && !r.DryRun {
		if _, err := a.operate(ctx, name, group.Operation{Starts: positionsOf(logs)}); err != nil {
			return api.Handover{}, err
		}
	}
	h := a.handoverOf(r, status)
	h.Started = startedOf(r, logs)
	return h, nil
}

func checkUncommitted(choice string) error {
	if choice != "" && choice != "start" && choice != "end" {
		return web.RefuseField("uncommitted", "want start or end")
	}
	return nil
}

// planStarts chooses an offset for each partition of status.Uncommitted. The coordinator does not
// know auto.offset.reset, so the operator must choose for partitions that have records. That is not
// required of a group without members, which has no positions to lose.
func (a *API) planStarts(
	ctx context.Context, r *web.Request, name string, status *group.Status, choice string,
) (planned []*admin.Log, _ error) {
	logs := a.logsByID(status.Uncommitted)
	a.findBounds(ctx, logs)
	whole := func(l *admin.Log) bounds.Span {
		return bounds.Span{ID: l.ID, From: kafka.Offset(l.Start), To: kafka.Offset(l.End)}
	}
	notRecords := a.Bounds.Skipped(ctx, lists.Map(logs, whole))
	var undecided []*admin.Log
	for _, l := range logs {
		switch l.To = l.Start; {
		case l.Err != nil && status.Members == 0:
			continue
		case l.Err != nil && !r.Describable(acl.Topic)(l.Topic):
			return nil, web.Refuse(http.StatusServiceUnavailable,
				kafka.ErrLeaderNotAvailable.With("a partition of group %s has no leader; try again", name))
		case l.Err != nil:
			return nil, resetError(l.Failure())
		case choice == "end":
			l.To = l.End
		case choice == "" && l.End-l.Start > notRecords[whole(l)]:
			undecided = append(undecided, l)
			continue
		}
		planned = append(planned, l)
	}
	if len(undecided) > 0 && status.Members > 0 {
		return nil, web.RefuseField("uncommitted", "group %s has no committed offset in %s; its members would "+
			"continue by auto.offset.reset and could skip records, so choose start or end",
			name, namesOf(r, undecided))
	}
	return planned, nil
}

// namesOf lists partitions, and only counts those that the client may not describe.
func namesOf(r *web.Request, logs []*admin.Log) string {
	visible := r.Describable(acl.Topic)
	shown := lists.Filter(logs, func(l *admin.Log) bool { return visible(l.Topic) })
	names := human.List(lists.Map(shown, func(l *admin.Log) string { return l.Partition.String() }), 20)
	hidden := human.Count(int64(len(logs)-len(shown)), "partition") + " that you may not describe"
	switch len(shown) {
	case len(logs):
		return names
	case 0:
		return hidden
	}
	return fmt.Sprintf("%s, nor in %s", names, hidden)
}

func positionsOf(logs []*admin.Log) []group.Position {
	all := lists.Map(logs, func(l *admin.Log) group.Position {
		return group.Position{Partition: l.ID, Offset: kafka.Offset(l.To)}
	})
	slices.SortFunc(all, func(a, b group.Position) int { return a.Partition.Compare(b.Partition) })
	return all
}

func startedOf(r *web.Request, logs []*admin.Log) (all []api.StartedPartition) {
	visible := r.Describable(acl.Topic)
	for _, l := range logs {
		if visible(l.Topic) {
			all = append(all, api.StartedPartition{Topic: l.Topic, Partition: l.Index, Offset: kafka.Offset(l.To)})
		}
	}
	return all
}
