package acl

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/acl"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

func newWhy(c *connect.Flags) *cobra.Command {
	var r resourceFlags
	cmd := &cobra.Command{
		Use:   "why USER OPERATION [TOPIC...]",
		Short: "Show which ACL allows or denies a request",
		Long: `Show whether a user may run an operation, and which ACL decides. TOPIC may have
a partition, as in orders/3. You need permission to read the cluster's state and
configuration.`,
		Example: `  chronik acl why alice write orders
  chronik acl why alice read --group billing --host 10.0.0.7`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			topics := slices.Clone(args[2:])
			for i, topic := range topics { // a name has no slash
				if name, partition, ok := strings.Cut(topic, "/"); ok {
					if _, err := strconv.ParseUint(partition, 10, 31); err != nil {
						return exit.Usagef("%s: want TOPIC or TOPIC/PARTITION", topic)
					}
					topics[i] = name
				}
			}
			r.literal = true
			questions, err := r.selection(cmd, slices.Concat(args[:2], topics)).Rules()
			if err != nil {
				return usage(err)
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				rules, err := a.ACLs(ctx)
				if err != nil {
					return err
				}
				nodes, err := a.NodeConfigs(ctx, 1) // all nodes should have the same access control
				if err != nil {
					return err
				}
				authorizer := nodes[0].Authorizer()
				for _, user := range acl.Principals(nodes[0].Value(metadata.SuperUsersKey)) { // includes the cluster's
					authorizer.SuperUsers[user] = true
				}
				return printDecisions(cmd, c.JSON, questions, (*acl.Set)(nil).With(rules, nil), authorizer)
			})
		},
	}
	r.add(cmd)
	c.AddJSON(cmd)
	return cmd
}

// printDecisions prints the decision about each question. A question is an ACL without a
// decision to allow or deny.
func printDecisions(cmd *cobra.Command, asJSON bool, questions []acl.Rule, rules *acl.Set, a *acl.Authorizer) error {
	var rows []api.DecisionView
	for _, q := range questions {
		rows = append(rows, api.DecisionOf(a, rules, q))
	}
	if asJSON {
		return output.JSON(cmd.OutOrStdout(), rows)
	}
	for i, d := range rows {
		word := "refused"
		if d.Allowed {
			word = "allowed"
		}
		on := questions[i].String()
		on = on[strings.Index(on, questions[i].Principal):]
		if err := output.Printf(cmd, "%s: %s\n  because: %s\n", word, on, d.Reason); err != nil {
			return err
		}
	}
	return nil
}
