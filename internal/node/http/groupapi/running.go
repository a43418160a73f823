package groupapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/coord/group"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

const (
	// moveTimeout lets a move end within one request, even if it has to remove a member.
	moveTimeout = group.Patience + 2*time.Second
	// moveWait is how long one request waits for a move.
	moveWait  = web.ChangeMax - time.Second
	moveIDMax = 100
)

// move is a request to change the offsets of a group that may have members; see group.Reset.
type move struct {
	group         string
	id            string
	uncommitted   string
	force         bool
	timeoutMillis int64
	awaitSessions bool

	status *group.Status     // the group before the move
	state  *group.ResetState // nil until the move has begun
	view   api.GroupMove
}

// openMove checks a request, and looks up its group. For a repetition, it sets m.state.
func (a *API) openMove(ctx context.Context, m *move) (err error) {
	switch {
	case m.timeoutMillis < 0 || m.timeoutMillis > api.MoveTimeoutMax.Milliseconds():
		return web.RefuseField("timeout_ms", "want at most %v", api.MoveTimeoutMax)
	case len(m.id) > moveIDMax:
		return web.RefuseField("move_id", "want at most %d bytes", moveIDMax)
	}
	if err := checkUncommitted(m.uncommitted); err != nil {
		return err
	}
	if m.status, err = a.operate(ctx, m.group, group.Operation{}); err != nil {
		return err
	}
	m.view = api.GroupMove{Members: m.status.Members, Paused: m.status.Paused}
	m.view.Unjoined = commitsSlowly(m.status.Unjoined)
	if m.id != "" {
		earlier, err := a.operate(ctx, m.group, group.Operation{ResetID: m.id})
		if err != nil {
			return err
		}
		m.state = earlier.Reset
	}
	if m.state != nil {
		return nil
	}
	reason := m.status.Unfit
	if m.status.Members == 0 {
		reason, err = a.keepsCommitting(ctx, m.group, m.status)
	}
	if reason != "" {
		return m.unfit(reason)
	}
	return err
}

func (m *move) unfit(reason string) error {
	return web.Conflict("the offsets of group %s cannot be moved while it runs: %s; stop it first", m.group, reason)
}

// beginMove gives offsets to the partitions that would lose their positions, and begins the reset.
// In a dry run, it only makes the checks.
func (a *API) beginMove(ctx context.Context, r *web.Request, m *move, reset *group.Reset) error {
	if m.status.Waiting != nil {
		return a.refuseSecond(r, m.group, m.status.Waiting)
	}
	moved := map[kafka.TopicPartition]bool{}
	for _, to := range reset.To {
		moved[to.Partition] = true
	}
	others := *m.status
	others.Uncommitted = lists.Filter(others.Uncommitted, func(id kafka.TopicPartition) bool {
		return others.Rejoins && !others.Paused && !moved[id]
	})
	starts, err := a.planStarts(ctx, r, m.group, &others, m.uncommitted)
	if err != nil {
		return err
	}
	for _, l := range starts {
		if l.Start == l.End { // the offset changes nothing for the group
			continue
		}
		if err := r.Client.Require(acl.Read, acl.Topic, l.Topic); err != nil {
			return err
		}
	}
	m.view.Started = startedOf(r, starts)
	if r.DryRun {
		return nil
	}
	m.id = cmp.Or(m.id, rand.Text())
	reset.ID = m.id
	reset.Force = m.force
	reset.Timeout = cmp.Or(time.Duration(m.timeoutMillis)*time.Millisecond, moveTimeout)
	reset.AwaitSessions = m.awaitSessions || m.timeoutMillis == 0
	status, err := a.operate(ctx, m.group, group.Operation{Starts: positionsOf(starts), Reset: reset})
	if err != nil && ctx.Err() != nil {
		return m.unfinished()
	} else if err != nil {
		return err
	}
	m.state = status.Reset
	return nil
}

// refuseSecond says what the move in progress waits for. Its command may have ended long ago.
func (a *API) refuseSecond(r *web.Request, name string, first *group.Waiting) error {
	awaited := "an open transaction, which `chronik txn list` shows"
	if len(first.Holders) > 0 {
		awaited = listHolders(a.holders(r, first.Holders)) + "; to let it finish, stop that member, " +
			"or run `chronik group remove-member`"
	}
	return web.Refuse(http.StatusConflict, kafka.ErrRebalanceInProgress.With(
		"another reset or skip of group %s is in progress, and waits up to %v for %s",
		name, first.Left.Round(time.Second), awaited))
}

// awaitMove waits for the end of a move that has begun. Only a skip can end without an error and
// without a change; its caller must check the outcome.
func (a *API) awaitMove(ctx context.Context, r *web.Request, m *move) error {
	for m.state.Outcome == group.ResetWaits {
		if !clock.Sleep(ctx, clock.System{}, operateEvery) {
			return m.unfinished()
		}
		status, err := a.operate(ctx, m.group, group.Operation{ResetID: m.id})
		switch {
		case err != nil && ctx.Err() != nil:
			return m.unfinished()
		case err != nil:
			return err
		case status.Reset == nil:
			return web.Conflict("group %s was replaced or changed again meanwhile: check its offsets", m.group)
		}
		m.state = status.Reset
	}
	m.view.Fenced = a.holders(r, m.state.Fenced)
	unchanged := "the offsets were not moved"
	if len(m.view.Fenced) > 0 {
		unchanged += ", although " + listHolders(m.view.Fenced) + " was removed"
	}
	switch m.state.Outcome {
	case group.ResetRefused:
		return m.unfit(m.state.Reason)
	case group.ResetHeld:
		return conflictIn("force", "members of group %s have not handed back their partitions in time: %s; %s",
			m.group, listHolders(a.holders(r, m.state.Holders)), unchanged)
	case group.ResetTransaction:
		return web.Conflict("a transaction with offsets of group %s has stayed open, and %s; "+
			"`chronik txn list` shows it", m.group, unchanged)
	}
	return nil
}

func listHolders(all []api.Holder) string { return human.List(lists.Map(all, api.Holder.String), 10) }

// conflictIn is web.Conflict for a state that a field of the request can override.
func conflictIn(field, format string, args ...any) error {
	refusal := web.RefuseField(field, format, args...)
	refusal.Status = http.StatusConflict
	return refusal
}

func (m *move) unfinished() error {
	return web.Refuse(http.StatusGatewayTimeout, kafka.ErrRequestTimedOut.With("the move of group %s has not ended, "+
		"and may still succeed: repeat the request with the move_id %q to wait for it", m.group, m.id))
}

// resetRunning is resetOffsets with the field running, for a group that exists and has offsets.
func (a *API) resetRunning(
	ctx context.Context, r *web.Request, body *api.OffsetsChange, plan *resetPlan, preview *api.ResetView,
) (api.ResultView, error) {
	waiting, cancel := context.WithTimeout(ctx, moveWait)
	defer cancel()
	m := &move{
		group: plan.Group, id: body.MoveID, uncommitted: body.Uncommitted, force: body.Force,
		timeoutMillis: body.TimeoutMillis, awaitSessions: body.AwaitSessions,
	}
	var notes []string
	err := a.openMove(waiting, m)
	if err == nil && m.state == nil {
		notes, err = checkUnread(r, body, plan, preview)
	}
	if err == nil && m.state == nil {
		err = a.beginMove(waiting, r, m, &group.Reset{To: positionsOf(plan.Logs)})
	}
	if !r.DryRun {
		if err == nil {
			err = a.awaitMove(waiting, r, m)
		}
		if err == nil {
			err = a.adoptOutcome(ctx, r, plan, m.state)
		}
		change := fmt.Sprintf("reset %d offsets of running group %s", len(plan.Logs), web.Clip(m.group))
		r.Client.Audit(m.describe(change), err)
	}
	if err != nil {
		return api.ResultView{}, err
	}
	return api.ResultView{Reset: a.resetView(ctx, plan), Move: &m.view, Notes: notes}, nil
}

// checkUnread refuses a reset to a time that would pass unread records. Such a reset is meant as a
// replay, but moves a partition forward that is stuck before that time. A dry run only warns, so
// that its response can show the records.
func checkUnread(r *web.Request, body *api.OffsetsChange, plan *resetPlan, v *api.ResetView) ([]string, error) {
	switch {
	case !plan.toTime || body.WithUnread || v.Skipped == 0:
		return nil, nil
	case r.DryRun:
		return []string{"this is not only a replay, so it needs a confirmation: it gives up " + v.GivesUp()}, nil
	}
	return nil, conflictIn("with_unread", "group %s has not reached that time everywhere, so the reset would give up "+
		"%s; nothing was changed", plan.Group, v.GivesUp())
}

// describe adds the removed members to a change for the audit log. A move outlives its request, so
// the entry of an interrupted one must not read like a refusal.
func (m *move) describe(change string) string {
	if m.state != nil && m.state.Outcome == group.ResetWaits {
		return change + ", which has begun and may still succeed"
	}
	if len(m.view.Fenced) == 0 {
		return change
	}
	ids := lists.Map(m.view.Fenced, func(h api.Holder) string { return web.Clip(h.ID) })
	return change + ", and remove its members " + human.List(ids, 10)
}

// adoptOutcome replaces the offsets of a plan by those of the finished reset. The members have
// committed meanwhile, and the plan of a repeated request may differ from that of the first one.
func (a *API) adoptOutcome(ctx context.Context, r *web.Request, plan *resetPlan, state *group.ResetState) error {
	planned := map[kafka.TopicPartition]*admin.Log{}
	for _, l := range plan.Logs {
		planned[l.ID] = l
	}
	plan.Logs = nil
	for i, to := range state.To {
		logs := a.logsByID([]kafka.TopicPartition{to.Partition})
		if l := planned[to.Partition]; l != nil {
			logs = []*admin.Log{l}
		} else {
			a.findBounds(ctx, logs)
		}
		for _, l := range logs {
			if err := r.Client.Require(acl.Read, acl.Topic, l.Topic); err != nil {
				return err
			}
			l.To = int64(to.Offset)
			l.End = max(l.End, int64(state.Before[i].Offset))
			plan.Offsets[l.Partition] = int64(state.Before[i].Offset)
			plan.Logs = append(plan.Logs, l)
		}
	}
	slices.SortFunc(plan.Logs, func(a, b *admin.Log) int { return a.Compare(b.Partition) })
	return nil
}
