package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

func newDelete(c *connect.Flags) *cobra.Command {
	var question input.Question
	cmd := &cobra.Command{
		Use:   "delete GROUP...",
		Short: "Delete empty groups, with their committed offsets",
		Long: `Delete empty groups, with their committed offsets.

Retention no longer waits for the records that a deleted share group has not
finished. The command says how many there are, and on a terminal asks first.`,
		Example: "  chronik group delete billing",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, groups []string) error {
			if err := askToDelete(cmd, c, question, groups); err != nil {
				return err
			}
			return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
				deleted, err := adm.DeleteGroups(ctx, groups...)
				var failed []error
				for _, name := range groups {
					g, ok := deleted[name]
					if !ok { // its coordinator has not responded
						g.Err = cmp.Or[error](err, kerr.CoordinatorNotAvailable)
					}
					if g.Err != nil {
						failed = append(failed, fmt.Errorf("delete group %s: %w", name, withMembers(name, g.Err)))
						continue
					}
					failed = append(failed, output.Printf(cmd, "deleted %s\n", name))
				}
				return errors.Join(failed...)
			})
		},
	}
	question = input.AddQuestion(cmd)
	return cmd
}

// askToDelete prints the unfinished records of the share groups among groups, and asks if there are
// any.
func askToDelete(cmd *cobra.Command, c *connect.Flags, question input.Question, groups []string) error {
	var queues []string
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		ctx, cancel := fetch.WithPatience(ctx)
		defer cancel()
		for _, name := range groups {
			g, err := a.Progress(ctx, name)
			if g.Busy || admin.Denied(err) { // the deletion will be refused
				continue
			}
			if loss := unfinished(ctx, a, g, err); loss != "" {
				output.Note(cmd, "%s", loss)
				queues = append(queues, name)
			}
		}
		return nil
	})
	if err != nil || queues == nil {
		return err
	}
	return question.Ask("delete " + output.SomeOf(queues))
}

// HoldLoss returns a sentence about the records that retention may delete once a group's own keys
// change from before to after, or "" if there are none.
func HoldLoss(ctx context.Context, a admin.Client, group string, before, after map[string]string) string {
	was, now := config.Default().ResolveShareGroup(before).Hold, config.Default().ResolveShareGroup(after).Hold
	// auto counts as either value, because only the coordinator knows which one it stands for.
	if was == now || was == config.HoldNever || now == config.HoldAlways {
		return ""
	}
	// Without the topic there is no group yet, and the search for a coordinator would create it.
	if topics, err := a.Topics(ctx, kafka.OffsetsTopic); err == nil && len(topics) == 0 {
		return ""
	}
	g, err := a.Progress(ctx, group)
	return unfinished(ctx, a, g, err)
}

// unfinished returns a sentence about the unfinished records of a share group, or "" if it is known
// to have none. err is the error of reading g.
func unfinished(ctx context.Context, a admin.Client, g *admin.Progress, err error) string {
	var records int64
	if err == nil {
		records, err = a.Unfinished(ctx, g)
	}
	const effect = "after this change, retention and compaction may delete them"
	switch {
	case err != nil:
		return fmt.Sprintf("cannot count the unfinished records of group %s (%v); %s", g.Group, err, effect)
	case records == 0:
		return ""
	}
	return fmt.Sprintf("group %s has %s in %s; %s", g.Group, output.Counted(int(records), "unfinished record"), output.SomeOf(g.Topics()), effect)
}
