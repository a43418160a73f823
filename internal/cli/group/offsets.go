package group

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/acl"
	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

func newCopyOffsets(c *connect.Flags) *cobra.Command {
	var topics []string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "copy-offsets SOURCE TARGET",
		Short: "Copy the committed offsets of a group to another group",
		Long: `Copy-offsets lets the group TARGET continue where SOURCE is, for example after
you rename an application. TARGET must have no members, and is created if it
does not exist. It keeps its offsets in other partitions.

The metadata that clients store with an offset are not copied. The offset of a
share group is that of its first unfinished record.`,
		Example: `  chronik group copy-offsets billing billing-v2 --dry-run
  chronik group copy-offsets billing billing-v2 --topic orders`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, groups []string) error {
			if groups[0] == groups[1] || groups[1] == "" {
				return exit.Usagef("want the names of two different groups")
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				plan, err := copyOffsets(ctx, cmd, a.Dry(dryRun), groups[0], groups[1], topics)
				if err != nil {
					return fmt.Errorf("copy offsets to group %s: %w", groups[1], withMembers(groups[1], err))
				}
				return printReset(cmd, plan, input.Position{}, dryRun)
			})
		},
	}
	cmd.Flags().StringArrayVarP(&topics, "topic", "t", nil, "only this `TOPIC`; repeatable")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the changes without making them")
	return output.AddReport(cmd, "partitions")
}

func copyOffsets(ctx context.Context, cmd *cobra.Command, a admin.Client, source, target string, topics []string) (*admin.ResetPlan, error) {
	from, err := a.Progress(ctx, source)
	if err != nil {
		return nil, fmt.Errorf("read group %s: %w", source, admin.Needs(err, "describe", acl.Group, source))
	}
	to, err := a.Progress(ctx, target)
	if err != nil {
		return nil, err
	}
	plan, err := a.PlanCopy(ctx, from, to, topics)
	if err != nil {
		return nil, err
	}
	if from.Busy {
		output.Advise(cmd, "group %s has members, so its offsets may move on; %s then gets those records too", source, target)
	}
	if a.DryRun {
		return plan, admin.Needs(a.MayCommit(ctx, target, plan.Logs), "read", acl.Group, target)
	}
	_, err = a.Commit(ctx, plan)
	return plan, admin.Needs(err, "read", acl.Group, target)
}

func newDeleteOffsets(c *connect.Flags) *cobra.Command {
	var topics []string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "delete-offsets GROUP --topic TOPIC",
		Short: "Delete a group's committed offsets in a topic",
		Long: `Delete-offsets makes a group forget a topic that it no longer reads, which ends
its lag there. The group may have members. If one subscribes to the topic, the
command deletes only the offsets that chronik has stored by itself, and fails if
others remain. A share group must have no members.

The command prints the deleted offsets; reset-offsets can set them again.`,
		Example: `  chronik group delete-offsets billing --topic orders --dry-run
  chronik group delete-offsets billing --topic orders`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, groups []string) error {
			if len(topics) != 1 {
				return exit.Usagef("want --topic once, with the topic whose offsets to delete")
			}
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				if err := deleteOffsets(ctx, cmd, client, groups[0], topics[0], dryRun); err != nil {
					return fmt.Errorf("delete offsets of group %s: %w", groups[0], withMembers(groups[0], err))
				}
				return nil
			})
		},
	}
	cmd.Flags().StringArrayVarP(&topics, "topic", "t", nil, "the `TOPIC` whose offsets to delete")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the offsets without deleting them")
	return output.AddReport(cmd, "partitions")
}

// deletedJSON is a partition in the output of `delete-offsets --json`.
type deletedJSON struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Deleted   int64  `json:"deleted"` // the committed offset
}

func deleteOffsets(ctx context.Context, cmd *cobra.Command, client *kgo.Client, group, topic string, dryRun bool) error {
	a := admin.Over(client).Dry(dryRun)
	g, err := a.Progress(ctx, group)
	if err != nil {
		return err
	}
	partitions, err := g.OffsetsIn([]string{topic})
	if err != nil {
		return err
	}
	var kept error // why some offsets stay
	if g.Busy && !g.Share {
		if partitions, kept = deletable(ctx, client, g, partitions); len(partitions) == 0 {
			return kept
		}
	}
	if err := a.DeleteOffsets(ctx, g, topic, partitions); err != nil {
		return admin.Needs(err, "read", acl.Topic, topic)
	}
	if g.Share {
		output.Note(cmd, "without its offsets, the group no longer keeps retention from deleting its unfinished records in %s", topic)
	}
	for _, p := range partitions {
		output.ReportItem(cmd, "partitions", deletedJSON{p.Topic, p.Index, g.Offsets[p]})
	}
	rows := lists.Map(partitions, func(p admin.Partition) []string { return output.Row(p.Topic, p.Index, g.Offsets[p]) })
	if err := output.Table(cmd.OutOrStdout(), []string{"TOPIC", "PARTITION", "DELETED"}, rows); err != nil {
		return err
	}
	if dryRun {
		output.Note(cmd, "nothing was changed")
	}
	return kept
}

// deletable returns the partitions of one topic in which a group with members can lose its offsets,
// and why it keeps the others.
func deletable(ctx context.Context, client *kgo.Client, g *admin.Progress, all []admin.Partition) ([]admin.Partition, error) {
	err := checkUnsubscribed(ctx, client, g.Group, all[0].Topic)
	switch {
	case err == nil:
		return all, nil
	case !errors.Is(err, kerr.GroupSubscribedToTopic):
		return nil, err
	}
	marked := lists.Filter(all, func(p admin.Partition) bool { return g.Marked[p] })
	held := func(p admin.Partition) bool {
		deletable, marked := g.Marked[p]
		return marked && !deletable
	}
	switch {
	case len(marked) == len(all):
		return all, nil
	case slices.ContainsFunc(all, held):
		return marked, fmt.Errorf("%w\nthe offsets that chronik has stored can be deleted once the group's "+
			"pause, reset or transaction has ended", err)
	case len(marked) > 0:
		return marked, fmt.Errorf("the offsets that were committed in %s stay: %w",
			human.Count(len(all)-len(marked), "other partition"), err)
	}
	return nil, err
}

// checkUnsubscribed returns an error that names a member which subscribes to the topic.
func checkUnsubscribed(ctx context.Context, client *kgo.Client, group, topic string) error {
	g, err := describeMembers(ctx, client, group)
	if err != nil {
		return err
	}
	readers := map[string]bool{}
	for at, member := range g.owners { // a pattern or a topology does not list its topics
		readers[member] = readers[member] || at.Topic == topic
	}
	for _, m := range g.Members {
		if readers[m.ID] || slices.Contains(m.topics, topic) {
			return connect.WithMessage(kerr.GroupSubscribedToTopic,
				fmt.Sprintf("member %s on %s subscribes to %s; stop it, or change its subscription",
					output.Printable(m.ID), m.Host, topic))
		}
	}
	return nil
}
