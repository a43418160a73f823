package groupapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// adminOf is like [web.Request.Admin], but sends the requests about a group to its coordinator.
func (a *API) adminOf(r *web.Request, name string) admin.Client {
	c := r.Admin()
	send := c.Send
	c.Send = func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		var err error
		switch req.(type) {
		case *kmsg.MetadataRequest, *kmsg.ListOffsetsRequest:
		// Answer here: Kafka's handler would need the coordinator's address on the client's
		// listener, which an HTTP client does not have.
		case *kmsg.FindCoordinatorRequest:
			node, err = a.coordinatorOf(groupNames(), name)
			return &kmsg.FindCoordinatorResponse{Coordinators: []kmsg.FindCoordinatorResponseCoordinator{{NodeID: int32(node)}}}, err
		case *kmsg.OffsetCommitRequest, *kmsg.AlterShareGroupOffsetsRequest: // may have to create the offsets topic first
			if node, err = a.Groups.Coordinator(ctx, name); errors.Is(err, kafka.ErrCoordinatorNotAvailable) {
				err = groupNames().unavailable(name)
			}
		default:
			node, err = a.coordinatorOf(groupNames(), name)
		}
		if err != nil {
			return nil, err
		}
		return send(ctx, node, req)
	}
	return c
}

// changedGroup is a group that a request changes, with the offsets that the client may see.
type changedGroup struct {
	*admin.Progress
	// queue has the state of a share group. Kafka's API does not tell which offsets after the start
	// are finished, and the dry run of a reset needs that.
	queue map[admin.Partition]*api.QueuePartition
}

// groupToChange returns a group, which need not exist. It returns an error if the group has
// members, unless mayRun is set.
func (a *API) groupToChange(ctx context.Context, r *web.Request, name string, mayRun bool) (g changedGroup, err error) {
	if a.Metadata.Image().Topic(kafka.OffsetsTopic) == nil {
		return changedGroup{Progress: &admin.Progress{Group: name}}, nil
	}
	if g.Progress, err = a.adminOf(r, name).Progress(ctx, name); g.Busy && !mayRun {
		err = admin.Err(kafka.ErrNonEmptyGroup.Code, nil)
	}
	if err != nil || !g.Share {
		return g, groupError(name, err)
	}
	v, err := a.anyGroup(ctx, r, name)
	g.Offsets, g.queue = map[admin.Partition]int64{}, map[admin.Partition]*api.QueuePartition{}
	for _, o := range v.Offsets {
		p := admin.Partition{Topic: o.Topic, Index: o.Partition}
		g.Offsets[p], g.queue[p] = int64(o.Offset), o.Queue
	}
	return g, err
}

// anyGroup is like visibleGroup, for a group of any coordinator.
func (a *API) anyGroup(ctx context.Context, r *web.Request, name string) (v api.GroupView, _ error) {
	node, err := a.coordinatorOf(groupNames(), name)
	if err != nil {
		return v, err
	} else if node == a.NodeID {
		return a.visibleGroup(ctx, r, name)
	}
	err = r.Client.Get(ctx, node, "/v1/consumer-groups/"+api.PathSegment(name), &v)
	return v, err
}

// groupError returns the refusal for the error code of a coordinator. Other errors are returned
// unchanged.
func groupError(name string, err error) error {
	refused, ok := errors.AsType[*admin.Error](err)
	if !ok {
		return err
	}
	switch code := refused.Code; {
	case code == kafka.ErrGroupIDNotFound.Code:
		return groupNames().notFound(name)
	case admin.HasMembers(err):
		return web.Refuse(http.StatusConflict, kafka.ErrNonEmptyGroup.With("group %s has members: stop its consumers first", name))
	case lostCoordinator(err), code == kafka.ErrCoordinatorLoadInProgress.Code:
		return groupNames().unavailable(name)
	}
	return fmt.Errorf("group %s: %w", name, err)
}

func lostCoordinator(err error) bool {
	return errors.Is(err, kerr.NotCoordinator) || errors.Is(err, kerr.CoordinatorNotAvailable)
}

// changeError is like groupError, for a request that changes a group. A coordinator that loses its
// role does not know whether the change is committed.
func changeError(name string, err error) error {
	if lostCoordinator(err) {
		return kafka.ErrRequestTimedOut.With("the coordinator of group %s has not confirmed the change, which may still succeed", name)
	}
	return groupError(name, err)
}

func (a *API) deleteGroup(ctx context.Context, r *web.Request, _ *web.NoBody) (api.ResultView, error) {
	name := r.PathValue("group")
	g, err := a.groupToChange(ctx, r, name, false)
	if err == nil && !g.Exists {
		err = groupNames().notFound(name)
	}
	if err != nil {
		return api.ResultView{}, err
	}
	c, deleted := a.adminOf(r, name), &api.DeletedGroup{Group: name, Offsets: len(g.Offsets), Topics: g.Topics()}
	if err := c.CheckRetries(ctx, name, ""); err != nil {
		return api.ResultView{}, groupError(name, err)
	}
	if deleted.Unfinished, err = c.Unfinished(ctx, g.Progress); err != nil { // a missing leader must not block the deletion
		deleted.Unfinished = -1
	}
	if r.DryRun {
		return api.ResultView{Group: deleted}, nil
	}
	return api.ResultView{Group: deleted}, changeError(name, c.DeleteGroup(ctx, name))
}

func (a *API) resetOffsets(ctx context.Context, r *web.Request, body *api.OffsetsChange) (api.ResultView, error) {
	name := r.PathValue("group")
	plan, err := a.planReset(ctx, r, name, body)
	if err != nil {
		return api.ResultView{}, err
	}
	view := a.resetView(ctx, plan)
	if body.Basis != "" && body.Basis != view.Basis {
		return api.ResultView{}, web.Conflict(
			"the offsets of group %s have changed since the dry run: repeat the dry run", name)
	}
	moves := plan.Busy || plan.Exists && !plan.Share && a.Metadata.Image().Has(compat.RunningMoves)
	if body.Running && moves {
		return a.resetRunning(ctx, r, body, plan, view)
	}
	if plan.Busy { // only in a dry run
		note := fmt.Sprintf("group %s has members, so the reset itself is refused unless they stop", name)
		if !plan.Share {
			note += ", or you move the group while it runs"
		}
		return api.ResultView{Reset: view, Notes: []string{note}, Refused: true}, nil
	}
	if !r.DryRun {
		err = commitWhenLoaded(ctx, a.adminOf(r, name), plan.ResetPlan)
		r.Client.Audit(fmt.Sprintf("reset %d offsets of group %s", len(plan.Logs), web.Clip(name)), err)
	}
	return api.ResultView{Reset: view}, err
}

// loadWait is how long a reset waits for a coordinator. A reset of the cluster's first group always
// waits, because the offsets topic is only then created.
const loadWait = 5 * time.Second

// commitWhenLoaded commits the new offsets, and tries again while the group has no coordinator.
func commitWhenLoaded(ctx context.Context, c admin.Client, plan *admin.ResetPlan) error {
	var unconfirmed error // the error of an earlier attempt that may still take effect
	for began := time.Now(); ; {
		changed, err := c.Commit(ctx, plan)
		if err == nil {
			return nil
		}
		if err = changeError(plan.Group, err); changed > 0 {
			refused := web.RefusalOf(err)
			refused.Problem.Error += fmt.Sprintf("; only %d of %d offsets were changed", changed, len(plan.Logs))
			err = refused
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

// resetPlan is a change of committed offsets.
type resetPlan struct {
	*admin.ResetPlan
	queue  map[admin.Partition]*api.QueuePartition // a share group's state in each partition; see changedGroup
	toTime bool                                    // the position is a time
}

type resetRow struct {
	api.PartitionReset
	id    kafka.TopicPartition
	queue *api.QueuePartition // nil unless a share group has a state in the partition
}

// planReset returns the old and the new offset of each partition that a request names.
func (a *API) planReset(ctx context.Context, r *web.Request, group string, body *api.OffsetsChange) (*resetPlan, error) {
	exact := body.Offsets != nil
	position, err := api.ParsePosition(body.To, a.Now())
	switch {
	case exact == (body.To != ""):
		return nil, web.RefuseField("to", "want either to (start, end, an offset, -N or @TIME) or offsets")
	case err != nil:
		return nil, web.RefuseField("to", "%v", err)
	case !body.Running && (body.Force || body.Uncommitted != "" || body.TimeoutMillis != 0 || body.MoveID != ""):
		return nil, web.RefuseField("running", "must be true for force, uncommitted, timeout_ms and move_id")
	case !body.Running && (body.WithUnread || body.AwaitSessions):
		return nil, web.RefuseField("running", "must be true for with_unread and await_sessions")
	case exact && body.Topics != nil:
		return nil, web.RefuseField("topics", "applies only to the field to")
	}
	named, offsets, err := a.namedPartitions(r, body)
	if err != nil {
		return nil, err
	}
	g, err := a.groupToChange(ctx, r, group, body.Running || r.DryRun)
	if err != nil {
		return nil, err
	}
	if body.Running && !g.Exists && !body.Share {
		return nil, web.Refuse(http.StatusNotFound, kafka.ErrGroupIDNotFound.With(
			"there is no group %s: check its name, or create it with a reset without --running", group))
	}
	if g.Busy && g.Share && body.Running {
		return nil, conflictIn("running", "group %s is a share group with members: stop them first", group)
	}
	if len(named) == 0 {
		for _, topic := range g.Topics() {
			if err := r.Client.Require(acl.Read, acl.Topic, topic); err != nil {
				return nil, err
			}
		}
	}
	plan, err := a.adminOf(r, group).PlanReset(ctx, g.Progress, admin.Reset{
		Partitions: named, To: position, Now: a.Now(), Share: body.Share, Measure: a.findBounds, MayRun: true,
	})
	if err != nil {
		return nil, resetError(err)
	}
	for _, l := range plan.Logs {
		// Refuse an offset outside the log: consumers would continue wherever auto.offset.reset
		// says.
		if to, ok := offsets[l.Partition]; ok && (to < l.Start || to > l.End) {
			return nil, web.Refuse(http.StatusConflict, kafka.ErrOffsetOutOfRange.With(
				"offset %d is outside of %v, which now has the offsets %d to %d: repeat the dry run", to, l.Partition, l.Start, l.End))
		} else if ok {
			l.To = to
		}
	}
	return &resetPlan{plan, g.queue, position.Kind == api.AtTime}, nil
}

// namedPartitions returns the partitions that a request names, and the exact offsets that it has
// for them. The client must be allowed to read their topics.
func (a *API) namedPartitions(r *web.Request, body *api.OffsetsChange) (named []admin.Partition, offsets map[admin.Partition]int64, _ error) {
	offsets = map[admin.Partition]int64{}
	for _, topic := range slices.Sorted(maps.Keys(body.Offsets)) {
		for key, offset := range body.Offsets[topic] {
			n, err := strconv.ParseInt(key, 10, 32)
			if err != nil || n < 0 || strconv.FormatInt(n, 10) != key {
				return nil, nil, web.RefuseField("offsets."+topic, "%q is not a partition number", key)
			}
			p := admin.Partition{Topic: topic, Index: int32(n)}
			named, offsets[p] = append(named, p), int64(offset)
		}
	}
	for _, text := range body.Topics {
		topic, index, err := api.ParseTopicOrPartition(text)
		if err != nil {
			return nil, nil, web.RefuseField("topics", "%s: %v", text, err)
		}
		named = append(named, admin.Partition{Topic: topic, Index: index})
	}
	switch {
	case len(named) > 0:
	case body.Offsets != nil:
		return nil, nil, web.RefuseField("offsets", "want at least one partition")
	case body.Topics != nil: // a script whose list came out empty must not reset everything
		return nil, nil, web.RefuseField("topics", "want at least one topic; leave the field out for all committed partitions")
	}
	for _, p := range named {
		_, missing := web.FindTopic(a.Metadata.Image(), p.Topic)
		if err := cmp.Or(r.Client.Require(acl.Read, acl.Topic, p.Topic), missing); err != nil {
			return nil, nil, err
		}
	}
	return named, offsets, nil
}

// findBounds gets the start and end offsets of logs from their leaders, because a follower may lack
// the last records.
func (a *API) findBounds(ctx context.Context, logs []*admin.Log) {
	ids := lists.Map(logs, func(l *admin.Log) kafka.TopicPartition { return l.ID })
	found := a.Bounds.AtLeaders(ctx, ids)
	for _, l := range logs {
		b, ok := found[l.ID]
		if l.Start, l.End = int64(b.Start), int64(b.End); !ok {
			l.Err = errors.New("its leader does not respond")
		}
	}
}

// resetError returns the refusal for an error of [admin.Client.PlanReset].
func resetError(err error) error {
	if l, ok := errors.AsType[*admin.LogError](err); ok {
		return web.Refuse(http.StatusServiceUnavailable, kafka.ErrLeaderNotAvailable.With(
			"the offsets of %v are unknown: %v; `chronik explain %[1]v` shows what it waits for", l.Partition, l.Err))
	}
	switch mistake, ok := errors.AsType[*admin.InputError](err); {
	case !ok:
		return err
	case mistake.Kind == admin.NoPartition:
		return kafka.ErrUnknownTopicOrPartition.With("%v", err)
	case mistake.Kind == admin.NoOffsets:
		return web.RefuseField("topics", "%v: name a topic", err)
	case mistake.Kind == admin.NotShareGroup:
		return web.RefuseField("share", "%v", err)
	}
	return web.RefuseField("to", "%v", err)
}

// moved returns the offsets between the group's old position and its new one.
func (r *resetRow) moved() (s bounds.Span, forward bool) {
	from := r.From
	if r.queue != nil {
		from = r.queue.Next
	}
	from = min(max(from, r.Start), r.End)
	return bounds.Span{ID: r.id, From: min(from, r.To), To: max(from, r.To)}, r.To > from
}

func (r *resetRow) left() bounds.Span { return bounds.Span{ID: r.id, From: r.To, To: r.End} }

// resetView returns how many records a group would skip, and read again, after a planned offset
// reset.
func (a *API) resetView(ctx context.Context, p *resetPlan) *api.ResetView {
	var rows []resetRow
	var moved, left []bounds.Span
	basis := sha256.New()
	for _, l := range p.Logs {
		r := resetRow{api.PartitionReset{
			Topic: l.Topic, Partition: l.Index,
			From: kafka.Offset(p.From(l)), To: kafka.Offset(l.To), Start: kafka.Offset(l.Start), End: kafka.Offset(l.End),
		}, l.ID, p.queue[l.Partition]}
		rows = append(rows, r)
		s, _ := r.moved()
		moved, left = append(moved, s), append(left, r.left())
		_, _ = fmt.Fprintln(basis, r.id.Topic, r.Partition, r.From)
		if r.queue != nil {
			_, _ = fmt.Fprintln(basis, r.queue.Next, r.queue.Unfinished)
		}
	}
	notRecords, times := a.Bounds.Skipped(ctx, moved), a.Bounds.FirstTimes(ctx, left)
	v := &api.ResetView{Basis: hex.EncodeToString(basis.Sum(nil)[:12])}
	for _, r := range rows {
		if s, forward := r.moved(); forward {
			r.Skipped = int64(s.To-s.From) - notRecords[s]
		} else {
			r.ReadAgain = int64(s.To-s.From) - notRecords[s]
		}
		if r.queue != nil {
			// So far the counts ignore which records before the share group's offset Next are
			// unfinished; correct them. If the new offset lies among those records, the counts are
			// upper limits.
			passed := min(r.queue.Unfinished, int64(max(r.To-max(r.From, r.Start), 0)))
			r.Skipped, r.ReadAgain = r.Skipped+passed, max(r.ReadAgain-(r.queue.Unfinished-passed), 0)
		}
		if millis, ok := times[r.left()]; ok {
			r.Time = recordTime(millis)
		}
		v.Skipped, v.ReadAgain = v.Skipped+r.Skipped, v.ReadAgain+r.ReadAgain
		v.Partitions = append(v.Partitions, r.PartitionReset)
	}
	return v
}

// recordTime returns a producer's timestamp; nil if there is none, or JSON cannot represent it.
func recordTime(millis int64) *time.Time {
	if t := time.UnixMilli(millis).UTC(); millis >= 0 && t.Year() <= 9999 {
		return &t
	}
	return nil
}
