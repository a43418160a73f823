package acl

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
)

func newSuper(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "super",
		Short: "List and change the super users, who may do everything",
		Long: `List the super users, who may do everything, whatever the ACLs. 'add' and
'remove' change the cluster's super users; super.users in a node's configuration
names more.`,
		Example: `  chronik acl super
  chronik acl super add alice
  chronik acl super remove admin`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				all, err := superUsers(ctx, a)
				if err != nil {
					return err
				}
				var table [][]string
				for _, u := range all {
					table = append(table, []string{u.Principal, u.From})
				}
				return c.PrintList(cmd, all, []string{"PRINCIPAL", "FROM"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	cmd.AddCommand(newSuperChange(c, true), newSuperChange(c, false))
	return cmd
}

// newSuperChange returns the command that adds super users to the cluster's or, if add is false,
// removes them.
func newSuperChange(c *connect.Flags, add bool) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add USER...",
		Short:   "Add super users, who may do everything",
		Example: "  chronik acl super add alice",
		Args:    cobra.MinimumNArgs(1),
	}
	op, did := kmsg.IncrementalAlterConfigOpAppend, "is a super user"
	if !add {
		cmd.Use, cmd.Short, cmd.Example = "remove USER...", "Remove users from the super users of the cluster", "  chronik acl super remove admin"
		cmd.Long = `Remove users from the cluster's super users. ACLs then decide what they may do.
At least one super user who can log in must remain.`
		op, did = kmsg.IncrementalAlterConfigOpSubtract, "is no super user of the cluster any more"
	}
	cmd.RunE = func(cmd *cobra.Command, users []string) error {
		return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
			known, err := a.SuperUsers(ctx)
			if err != nil {
				return err
			}
			var principals []string
			for _, user := range users {
				principals = append(principals, acl.Principal(user))
				if !add && !slices.Contains(known, acl.Principal(user)) {
					return fmt.Errorf("%s is no super user of the cluster: `chronik acl super` shows all", acl.Principal(user))
				}
			}
			// Use one request: a user who has removed itself may lack the permission for
			// a second one.
			if err := admin.First(a.AlterConfigs(ctx, admin.SuperUsersChange(op, principals))); err != nil {
				return fmt.Errorf("set %s: %w", metadata.SuperUsersKey, err)
			}
			for _, principal := range principals {
				if err := output.Println(cmd, principal, did); err != nil {
					return err
				}
				if add {
					noteUnknownUser(ctx, cmd, a, principal)
				}
			}
			return nil
		})
	}
	return cmd
}

// superUser is a row of `acl super --json`.
type superUser struct {
	Principal string `json:"principal"`
	From      string `json:"from"` // "cluster", or "node 1" for its configuration
}

// superUsers returns the super users of the cluster, and the super users in the configuration of
// the live nodes.
func superUsers(ctx context.Context, a admin.Client) ([]superUser, error) {
	nodes, err := a.NodeConfigs(ctx, math.MaxInt)
	if err != nil {
		return nil, err
	}
	from := map[superUser]bool{}
	for _, node := range nodes {
		for _, s := range node.Synonyms(metadata.SuperUsersKey)[metadata.SuperUsersKey] {
			where := "node " + node.Name
			if s.Source == config.FromAllBrokers {
				where = "cluster"
			}
			for _, principal := range acl.Principals(s.Value) {
				from[superUser{principal, where}] = true
			}
		}
	}
	return slices.AppendSeq([]superUser{}, slices.Values(slices.SortedFunc(maps.Keys(from), func(a, b superUser) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Principal, b.Principal))
	}))), nil
}
