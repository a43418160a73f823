package acl

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/acl"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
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
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				rules, err := DescribeRules(ctx, client)
				if err != nil {
					return err
				}
				authorizer, err := authorizerOf(ctx, client)
				if err != nil {
					return err
				}
				return explainRights(cmd, c.JSON, questions, (*acl.Set)(nil).With(rules, nil), authorizer)
			})
		},
	}
	r.add(cmd)
	c.AddJSON(cmd)
	return cmd
}

// authorizerOf returns the configuration of access control of the broker that answers first. All
// nodes should have the same configuration.
func authorizerOf(ctx context.Context, client *kgo.Client) (*acl.Authorizer, error) {
	admin := kadm.NewClient(client)
	brokers, err := liveBrokers(ctx, admin)
	if err != nil {
		return nil, err
	}
	described, err := brokerConfigs(ctx, admin, brokers[0].NodeID)
	if err != nil {
		return nil, err
	}
	a := &acl.Authorizer{SuperUsers: map[string]bool{}}
	for _, broker := range described {
		for _, key := range broker.Configs {
			switch key.Key {
			case "super.users":
				for _, user := range acl.Principals(key.MaybeValue()) {
					a.SuperUsers[user] = true
				}
			case "allow.everyone.if.no.acl.found":
				a.AllowUncovered = key.MaybeValue() == "true"
			}
		}
	}
	return a, nil
}

// explainRights prints the decision about each question. The questions are rules without a
// permission.
func explainRights(cmd *cobra.Command, asJSON bool, questions []acl.Rule, rules *acl.Set, a *acl.Authorizer) error {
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
