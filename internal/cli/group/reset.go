package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

func newReset(c *connect.Flags) *cobra.Command {
	var topics []string
	var to string
	var dryRun, share bool
	cmd := &cobra.Command{
		Use:   "reset-offsets GROUP",
		Short: "Change the committed offsets of a group without members",
		Long: `Reset-offsets changes the committed offsets of a group without members.

A share group then delivers every record from the new offset on, also those that
it had finished, and forgets their delivery counts and backoffs.`,
		Example: `  chronik group reset-offsets billing --topic orders --to start --dry-run
  chronik group reset-offsets billing --topic orders/0 --topic orders/3 \
    --to 1500
  chronik group reset-offsets billing --to @2026-11-22T08:00:00Z
  chronik group reset-offsets billing --to @2h
  chronik group reset-offsets workers --share --topic jobs --to start`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, groups []string) error {
			if to == "" {
				return exit.Usagef("--to is required: want start, end, an offset, -N or @TIME")
			}
			position, err := input.ParsePosition(cmd, "--to", to)
			if err != nil {
				return err
			}
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				g, err := findProgress(ctx, client, groups[0], share)
				if err != nil {
					return err
				}
				return resetOffsets(ctx, cmd, kadm.NewClient(client), g, topics, position, dryRun)
			})
		},
	}
	f := cmd.Flags()
	f.StringArrayVarP(&topics, "topic", "t", nil, "`TOPIC` or TOPIC/PARTITION; repeatable (default all committed partitions)")
	f.StringVar(&to, "to", "", "new position: start, end, an offset, -N for the last N offsets, or @TIME (2h or 7d ago, RFC 3339, or ms since 1970)")
	f.BoolVar(&dryRun, "dry-run", false, "show the changes without making them")
	f.BoolVar(&share, "share", false, "if the group does not exist, create it as a share group")
	return cmd
}

// progress is a group before a reset.
type progress struct {
	group   string
	share   bool
	offsets kadm.OffsetResponses
}

// findProgress returns a group that need not exist. share is the type of a new one.
func findProgress(ctx context.Context, client *kgo.Client, group string, share bool) (*progress, error) {
	admin := kadm.NewClient(client)
	offsets, err := admin.FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // the commit creates a group
		return nil, fmt.Errorf("offsets of group %s: %w", group, err)
	}
	if len(offsets) > 0 && !share {
		return &progress{group, false, offsets}, nil
	}
	// If the list lacks the group, its coordinator still refuses a reset of the wrong type.
	rows, _ := listGroups(ctx, client, nil, nil)
	switch i := slices.IndexFunc(rows, func(r groupRow) bool { return r.Group == group }); {
	case i >= 0 && rows[i].Type == shareType:
		starts, err := fetchStarts(ctx, admin, group)
		if err = cmp.Or(err, starts.Error()); err != nil {
			return nil, fmt.Errorf("offsets of group %s: %w", group, err)
		}
		return &progress{group, true, asCommitted(starts)}, nil
	case i >= 0 && share:
		return nil, fmt.Errorf("group %s is not a share group: delete it first, or choose another name", group)
	}
	return &progress{group: group, share: share}, nil
}

func (g *progress) commit(ctx context.Context, admin *kadm.Client, targets kadm.Offsets) error {
	committed, err := admin.CommitOffsets(ctx, g.group, targets)
	if err == nil && committed.Error() != nil {
		return fmt.Errorf("reset group %s: %w", g.group, withMembers(g.group, committed.Error()))
	}
	return err
}

// withMembers adds the next step to the refusal of a change that needs an empty group.
func withMembers(group string, err error) error {
	return fmt.Errorf("%w (the group must have no members)\n`chronik group describe %s` lists them; "+
		"one that has died stays until its session times out", err, shell.Word(group))
}

func resetOffsets(ctx context.Context, cmd *cobra.Command, admin *kadm.Client, g *progress, topics []string, to input.Position, dryRun bool) error {
	chosen, err := choose(ctx, cmd, admin, g.offsets, topics)
	if err != nil {
		return err
	}
	if len(chosen) == 0 {
		return fmt.Errorf("group %s has no committed offsets: set --topic", g.group)
	}
	targets, outside, err := fetch.Resolve(ctx, admin, chosen, to)
	if err != nil {
		return err
	}
	if outside != "" {
		output.Note(cmd, "%s", outside)
	}
	var rows [][]string
	for _, o := range targets.Sorted() {
		was := "-"
		if b, ok := g.offsets.Lookup(o.Topic, o.Partition); ok && b.At >= 0 {
			was = strconv.FormatInt(b.At, 10)
		}
		rows = append(rows, output.Row(o.Topic, o.Partition, was, o.At))
	}
	commit := g.commit
	if dryRun {
		commit = g.check
	} else if g.share {
		commit = g.alterStarts
	}
	if err := commit(ctx, admin, targets); err != nil {
		return err
	}
	if err := output.Table(cmd.OutOrStdout(), []string{"TOPIC", "PARTITION", "FROM", "TO"}, rows); err != nil || !dryRun {
		return err
	}
	output.Note(cmd, "nothing was changed")
	return nil
}

// choose returns the partitions of --topic, or all committed partitions of the group.
func choose(ctx context.Context, cmd *cobra.Command, admin *kadm.Client, before kadm.OffsetResponses, topics []string) (kadm.TopicsSet, error) {
	if len(topics) == 0 {
		return committedPartitions(ctx, cmd, admin, before)
	}
	chosen := kadm.TopicsSet{}
	for _, t := range topics {
		name, p, err := api.ParseTopicOrPartition(t)
		if err != nil {
			return nil, exit.Usagef("--topic %s: %w", t, err)
		}
		details, err := admin.ListTopics(ctx, name)
		if err != nil {
			return nil, err
		}
		if err := details[name].Err; err != nil {
			return nil, connect.TopicError("reset", name, err, "")
		}
		parts := details[name].Partitions
		if p < 0 {
			for p := range parts {
				chosen.Add(name, p)
			}
			continue
		}
		if _, ok := parts[p]; !ok {
			return nil, input.NoPartition(name, p, len(parts))
		}
		chosen.Add(name, p)
	}
	return chosen, nil
}

// committedPartitions returns the partitions with a committed offset that still exist.
func committedPartitions(ctx context.Context, cmd *cobra.Command, admin *kadm.Client, before kadm.OffsetResponses) (kadm.TopicsSet, error) {
	chosen := kadm.TopicsSet{}
	if len(before) == 0 { // no names would request all topics
		return chosen, nil
	}
	details, err := admin.ListTopics(ctx, slices.Collect(maps.Keys(before))...)
	if err != nil {
		return nil, err
	}
	for _, o := range before.Sorted() {
		if _, ok := details[o.Topic].Partitions[o.Partition]; ok {
			chosen.Add(o.Topic, o.Partition)
		} else {
			output.Note(cmd, "%s/%d does not exist; its committed offset stays", o.Topic, o.Partition)
		}
	}
	return chosen, nil
}

// check returns why a reset would be refused.
func (g *progress) check(ctx context.Context, admin *kadm.Client, targets kadm.Offsets) error {
	if err := connect.MayCommit(ctx, admin, g.group, slices.Collect(maps.Keys(targets))...); err != nil {
		return fmt.Errorf("reset group %s: %w", g.group, err)
	}
	groups, err := admin.ListGroups(ctx)
	listed, ok := groups[g.group]
	if ok && !strings.EqualFold(listed.State, "empty") && !strings.EqualFold(listed.State, "dead") {
		return fmt.Errorf("reset group %s: %w", g.group, withMembers(g.group, kerr.NonEmptyGroup))
	} else if !ok && err != nil {
		return fmt.Errorf("cannot tell whether group %s has members: %w", g.group, err)
	}
	return nil
}
