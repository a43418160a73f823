package acl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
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
			return c.WithAdmin(cmd, func(ctx context.Context, admin *kadm.Client) error {
				all, err := superUsers(ctx, admin)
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
	op, did := kadm.AppendConfig, "is a super user"
	if !add {
		cmd.Use, cmd.Short, cmd.Example = "remove USER...", "Remove users from the super users of the cluster", "  chronik acl super remove admin"
		cmd.Long = `Remove users from the cluster's super users. ACLs then decide what they may do.
At least one super user who can log in must remain.`
		op, did = kadm.SubtractConfig, "is no super user of the cluster any more"
	}
	cmd.RunE = func(cmd *cobra.Command, users []string) error {
		return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
			admin := kadm.NewClient(client)
			known, err := SuperUsers(ctx, admin)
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
			// Use one request: a user who has removed itself may lack the right to remove others in
			// a second request.
			all := strings.Join(principals, ";")
			if err := connect.AlterBrokers(ctx, admin, kadm.AlterConfig{Op: op, Name: metadata.SuperUsersKey, Value: &all}); err != nil {
				return err
			}
			for _, principal := range principals {
				if err := output.Println(cmd, principal, did); err != nil {
					return err
				}
				if add {
					noteUnknownUser(ctx, cmd, client, principal)
				}
			}
			return nil
		})
	}
	return cmd
}

// SuperUsers returns the principals in the metadata.
func SuperUsers(ctx context.Context, admin *kadm.Client) ([]string, error) {
	described, err := brokerConfigs(ctx, admin)
	if err != nil {
		return nil, err
	}
	var all []string
	for _, r := range described {
		for _, key := range r.Configs {
			if key.Key == metadata.SuperUsersKey {
				all = acl.Principals(key.MaybeValue())
			}
		}
	}
	return all, nil
}

// superUser is a row of `acl super --json`.
type superUser struct {
	Principal string `json:"principal"`
	From      string `json:"from"` // "cluster", or "node 1" for its configuration
}

// superUsers returns the super users of the cluster, and the super users in the configuration of
// the live nodes.
func superUsers(ctx context.Context, admin *kadm.Client) ([]superUser, error) {
	brokers, err := liveBrokers(ctx, admin)
	if err != nil {
		return nil, err
	}
	described, err := brokerConfigs(ctx, admin, brokers.NodeIDs()...)
	if err != nil {
		return nil, err
	}
	from := map[superUser]bool{}
	for _, node := range described {
		for _, key := range node.Configs {
			if key.Key != metadata.SuperUsersKey {
				continue
			}
			for _, s := range key.Synonyms {
				where := "node " + node.Name
				if s.Source == kmsg.ConfigSourceDynamicDefaultBrokerConfig {
					where = "cluster"
				}
				if s.Value != nil {
					for _, principal := range acl.Principals(*s.Value) {
						from[superUser{principal, where}] = true
					}
				}
			}
		}
	}
	return slices.AppendSeq([]superUser{}, slices.Values(slices.SortedFunc(maps.Keys(from), func(a, b superUser) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Principal, b.Principal))
	}))), nil
}

// brokerConfigs returns the configuration of nodes, or the cluster's defaults without any.
func brokerConfigs(ctx context.Context, admin *kadm.Client, nodes ...int32) (kadm.ResourceConfigs, error) {
	described, err := admin.DescribeBrokerConfigs(ctx, nodes...)
	if err != nil {
		return nil, err
	}
	for _, r := range described {
		if r.Err != nil {
			return nil, connect.WithMessage(r.Err, r.ErrMessage)
		}
	}
	return described, nil
}

// liveBrokers returns at least one broker, or an error.
func liveBrokers(ctx context.Context, admin *kadm.Client) (kadm.BrokerDetails, error) {
	brokers, err := admin.ListBrokers(ctx)
	if err == nil && len(brokers) == 0 {
		err = errors.New("no broker is live")
	}
	return brokers, err
}
