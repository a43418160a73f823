package group

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

func newRemoveMember(c *connect.Flags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "remove-member GROUP MEMBER...",
		Short: "Remove members from a group, and free their partitions",
		Long: `Remove-member ends the wait for a member that is gone. A static member keeps its
partitions until its session times out, even after a clean stop.

MEMBER is a member ID or an instance ID, as 'chronik group describe' shows them.
A member that still runs joins again, so stop it first.`,
		Example: `  chronik group remove-member billing billing-2 --dry-run
  chronik group remove-member billing billing-2`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				return removeMembers(ctx, cmd, client, args[0], args[1:], dryRun)
			})
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the members without removing them")
	return output.AddReport(cmd, "members")
}

func removeMembers(ctx context.Context, cmd *cobra.Command, client *kgo.Client, group string, names []string, dryRun bool) error {
	g, err := describeMembers(ctx, client, group)
	if err != nil {
		return err
	}
	var chosen []int
	for _, name := range names {
		i := slices.IndexFunc(g.Members, func(m memberRow) bool { return m.ID == name || m.Instance == name && name != "" })
		if i < 0 {
			return fmt.Errorf("group %s has no member %s, so none was removed; `chronik group describe %s` lists the members",
				group, name, shell.Word(group))
		}
		if !slices.Contains(chosen, i) {
			chosen = append(chosen, i)
		}
	}
	did := output.Did(dryRun, "removed", "remove")
	a := admin.Over(client).Dry(dryRun)
	for _, i := range chosen {
		m := g.Members[i]
		name := output.Printable(cmp.Or(m.Instance, m.ID))
		if err := a.RemoveMember(ctx, admin.Member{Group: group, GroupType: g.Type, ID: m.ID, Instance: m.Instance}); err != nil {
			return fmt.Errorf("remove member %s: %w", name, err)
		}
		output.ReportItem(cmd, "members", m)
		if err := output.Printf(cmd, "%s %s on %s, with %s\n", did, name, m.Host, human.Count(m.Partitions, "partition")); err != nil {
			return err
		}
	}
	return nil
}

// describeMembers is [describeGroups] for one group.
func describeMembers(ctx context.Context, client *kgo.Client, group string) (*groupDescription, error) {
	all, err := describeGroups(ctx, client, []string{group})
	if err != nil || len(all) != 1 {
		return nil, cmp.Or(err, fmt.Errorf("describe group %s: the response has %d groups", group, len(all)))
	}
	return &all[0], nil
}
