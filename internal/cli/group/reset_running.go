package group

import (
	"crypto/rand"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// runningReset is `group reset-offsets --running`.
type runningReset struct {
	cmd      *cobra.Command
	flags    *moveFlags
	question input.Question
	group    string
	to       input.Position
}

func (r *runningReset) run(body api.OffsetsChange, dryRun bool) (err error) {
	body.Running = true
	body.Uncommitted = r.flags.uncommitted
	body.Force = r.flags.force
	body.TimeoutMillis = r.flags.Timeout.Milliseconds()
	body.MoveID = rand.Text()
	toTime := r.to.Kind == api.AtTime
	if toTime { // the node would read it in another time zone, and anew in each repetition
		body.To = "@" + time.UnixMilli(r.to.N).UTC().Format(time.RFC3339Nano)
	}
	body.WithUnread = toTime && r.question.Answered()
	unconfirmed := toTime && !body.WithUnread
	if unconfirmed && !dryRun {
		if body.WithUnread, err = r.confirm(body); err != nil {
			return err
		}
	}
	result, err := r.send(body, dryRun)
	if err != nil {
		return err
	}
	noteUnread(r.cmd, result.Reset, false, dryRun)
	if unconfirmed && dryRun && result.Reset.Skipped > 0 {
		output.Note(r.cmd, "that needs --yes, or a confirmation")
	}
	return r.print(result, dryRun)
}

// confirm asks whether the reset may give up unread records, if it has to. A time is meant as a
// replay, but moves a partition forward that is stuck before that time.
func (r *runningReset) confirm(body api.OffsetsChange) (confirmed bool, _ error) {
	preview, err := r.send(body, true)
	if err != nil || preview.Reset.Skipped == 0 {
		return false, err
	}
	if !r.question.Due() {
		return false, fmt.Errorf("group %s has not reached that time everywhere, so the reset would give up %s; "+
			"nothing was changed\n%s", output.Printable(r.group), preview.Reset.GivesUp(), unreadAdvice)
	}
	noteUnread(r.cmd, preview.Reset, false, true)
	return true, input.Confirm(r.cmd, "give them up")
}

func (r *runningReset) send(body api.OffsetsChange, dryRun bool) (api.ResultView, error) {
	plain := body
	plain.WithUnread = false
	body.AwaitSessions = awaitsSessions(r.cmd)
	result, err := r.flags.send(r.cmd, "offsets", r.group, dryRun, body, plain)
	if err != nil {
		return result, fmt.Errorf("reset group %s: %w", r.group, err)
	}
	return result, nil
}

func (r *runningReset) print(result api.ResultView, dryRun bool) error {
	plan := &admin.ResetPlan{Progress: &admin.Progress{Group: r.group, Offsets: map[admin.Partition]int64{}}}
	for _, p := range result.Reset.Partitions {
		at := admin.Partition{Topic: p.Topic, Index: p.Partition}
		plan.Offsets[at] = int64(p.From)
		l := &admin.Log{Partition: at, Start: int64(p.Start), End: int64(p.End), To: int64(p.To)}
		plan.Logs = append(plan.Logs, l)
	}
	if result.Move != nil {
		for _, effect := range result.Move.Effects(dryRun) {
			output.Note(r.cmd, "%s", output.Printable(effect))
		}
	}
	return printReset(r.cmd, plan, r.to, dryRun)
}
