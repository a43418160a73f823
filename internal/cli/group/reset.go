package group

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

const resetHelp = `Reset-offsets changes the committed offsets of a group with no active members.

With --running, a consumer group may have members. They hand back the partitions
and commit, and then continue at the new offsets. The command waits up to
--timeout for them; by default also until the session of one that has died is
over.

The command names the unread records that a reset gives up. With --running and a
time, it then asks for confirmation, or needs --yes.

A share group delivers every record from the new offset on, including those that
it had finished, and forgets their delivery counts and backoffs.`

const resetExample = `  chronik group reset-offsets billing --topic orders --to start --dry-run
  chronik group reset-offsets billing --topic orders/0 --topic orders/3 \
    --to 1500
  chronik group reset-offsets billing --to @2026-11-22T08:00:00Z
  chronik group reset-offsets billing --to orders/0@17
  chronik group reset-offsets billing --to @2h --running
  chronik group reset-offsets workers --share --topic jobs --to start`

func newReset(c *connect.Flags) *cobra.Command {
	var topics []string
	var to string
	var dryRun, share, running bool
	var move *moveFlags
	var question input.Question
	cmd := &cobra.Command{
		Use:     "reset-offsets GROUP",
		Short:   "Reset the committed offsets of a group",
		Long:    resetHelp,
		Example: resetExample,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, groups []string) error {
			if to == "" {
				return exit.Usagef("--to is required: want start, end, an offset, -N or @TIME")
			}
			if place, err := api.ParseRecordPlace(to); err == nil {
				if len(topics) > 0 {
					return exit.Usagef("--to %s names a partition already; leave out --topic", to)
				}
				topics = []string{fmt.Sprintf("%s/%d", place.Topic, place.Partition)}
				to = fmt.Sprint(int64(place.Offset))
			}
			position, err := input.ParsePosition(cmd, "--to", to)
			if err != nil {
				return err
			}
			reset := admin.Reset{To: position.Position, Now: time.Now(), Share: share, MayRun: dryRun}
			for _, text := range topics {
				topic, index, err := api.ParseTopicOrPartition(text)
				if err != nil {
					return exit.Usagef("--topic %s: %w", text, err)
				}
				reset.Partitions = append(reset.Partitions, admin.Partition{Topic: topic, Index: index})
			}
			if running {
				body := api.OffsetsChange{To: to, Topics: topics, Share: share}
				r := runningReset{cmd: cmd, flags: move, question: question, group: groups[0], to: position}
				return r.run(body, dryRun)
			}
			if move.force || move.uncommitted != "" {
				return exit.Usagef("--force and --uncommitted need --running")
			}
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				plan, err := resetOffsets(ctx, client, groups[0], reset, dryRun)
				if err != nil {
					return resetError(groups[0], position, err)
				}
				if plan.Busy {
					output.Report(cmd, "refused", true)
					output.Note(cmd, "the group has members, so a real reset is refused%s", unlessRunning(plan.Share))
				}
				noteUnread(cmd, unreadOf(ctx, client, plan), plan.Share, dryRun)
				return printReset(cmd, plan, position, dryRun)
			})
		},
	}
	f := cmd.Flags()
	f.StringArrayVarP(&topics, "topic", "t", nil, "`TOPIC` or TOPIC/PARTITION; repeatable (default all committed partitions)")
	f.StringVar(&to, "to", "", "new position: start, end, an offset, TOPIC/PARTITION@OFFSET, "+
		"-N for the last N offsets, or @TIME (2h or 7d ago, RFC 3339, or ms since 1970)")
	f.BoolVar(&dryRun, "dry-run", false, "show the changes without making them")
	f.BoolVar(&share, "share", false, "if the group does not exist, create it as a share group")
	f.BoolVar(&running, "running", false, "move a consumer group even if it has members")
	move = addMoveFlags(cmd, c)
	question = input.AddQuestion(cmd)
	cmd.Flags().Lookup("yes").Usage = "let a reset to a time with --running give up unread records"
	return output.AddReport(cmd, "partitions")
}

func unlessRunning(share bool) string {
	if share {
		return ""
	}
	return " without --running"
}

func resetOffsets(ctx context.Context, client *kgo.Client, group string, reset admin.Reset, dryRun bool) (*admin.ResetPlan, error) {
	a := admin.Over(client)
	g, err := a.Progress(ctx, group)
	if err != nil {
		return nil, err
	}
	plan, err := a.PlanReset(ctx, g, reset)
	if err != nil {
		return nil, err
	}
	if dryRun {
		return plan, a.MayCommit(ctx, group, plan.Logs)
	}
	_, err = a.Commit(ctx, plan)
	return plan, err
}

// unreadOf counts the records that a reset passes. A new group has none that it was going to read.
func unreadOf(ctx context.Context, client *kgo.Client, plan *admin.ResetPlan) *api.ResetView {
	passed := []groupDescription{{}}
	for _, l := range plan.Logs {
		row := rowOf(l.Topic, l.Index, plan.From(l))
		row.Start, row.End = kafka.Offset(l.Start), kafka.Offset(l.To)
		if row.Lag = l.To - row.next(); row.Lag > 0 && plan.Exists {
			passed[0].Partitions = append(passed[0].Partitions, row)
		}
	}
	readBacklogs(ctx, client, passed)
	return &api.ResetView{Partitions: lists.Map(passed[0].Partitions, func(p committedRow) api.PartitionReset {
		return api.PartitionReset{
			Topic: p.Topic, Partition: p.Partition, Skipped: p.Lag,
			From: kafka.Offset(p.next()), To: p.End,
		}
	})}
}

// noteUnread names the records that a reset gives up. A share group may have finished some of them.
func noteUnread(cmd *cobra.Command, v *api.ResetView, share, dryRun bool) {
	records, verb := v.GivesUp(), "gives up"
	if dryRun {
		verb = "would give up"
	}
	if share {
		verb += " at most"
	}
	var skipped int64
	for _, p := range v.Partitions {
		skipped += p.Skipped
	}
	output.Report(cmd, "skipped", skipped)
	if records != "" {
		output.Note(cmd, "the reset %s %s", verb, records)
	}
}

// resetError adds the exit code and the next step to the error of a reset.
func resetError(group string, position input.Position, err error) error {
	if mistake, ok := errors.AsType[*admin.InputError](err); ok {
		switch mistake.Kind {
		case admin.NoPartition:
			return exit.Usage(err)
		case admin.NoOffsets:
			return fmt.Errorf("%w: set --topic", err)
		}
		return fetch.PositionError(position, err)
	}
	if errors.Is(err, kerr.UnsupportedVersion) {
		err = fmt.Errorf("%w (`chronik cluster upgrade` enables share groups)", err)
	} else if errors.Is(err, kerr.UnknownTopicOrPartition) { // the error names the topic
		return err
	}
	if admin.HasMembers(err) {
		err = fmt.Errorf("%w\n--running moves a consumer group without stopping its members", withMembers(group, err))
	}
	return fmt.Errorf("reset group %s: %w", group, err)
}

// withMembers adds the next step to an error if it means that the group has members.
func withMembers(group string, err error) error {
	if !admin.HasMembers(err) {
		return err
	}
	return fmt.Errorf("%w (the group must have no members)\n`chronik group describe %s` lists them; "+
		"a member that has died stays until its session times out", err, shell.Word(group))
}

// resetJSON is a partition in the output of `reset-offsets --json` and `copy-offsets --json`.
type resetJSON struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      int64  `json:"from"` // -1 without a committed offset
	To        int64  `json:"to"`
}

func printReset(cmd *cobra.Command, plan *admin.ResetPlan, position input.Position, dryRun bool) error {
	for _, p := range plan.Gone {
		output.Note(cmd, "%v does not exist; its committed offset stays", p)
	}
	if outside := fetch.Outside(plan.Logs, position); outside != "" {
		output.Note(cmd, "%s", outside)
	}
	output.Report(cmd, "group", plan.Group)
	for _, l := range plan.Logs {
		output.ReportItem(cmd, "partitions", resetJSON{l.Topic, l.Index, plan.From(l), l.To})
	}
	rows := lists.Map(plan.Logs, func(l *admin.Log) []string { return output.Row(l.Topic, l.Index, output.Offset(plan.From(l)), l.To) })
	if err := output.Table(cmd.OutOrStdout(), []string{"TOPIC", "PARTITION", "FROM", "TO"}, rows); err != nil || !dryRun {
		return err
	}
	output.Note(cmd, "nothing was changed")
	return nil
}
