package acl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// Command returns `chronik acl`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "acl",
		Short: "Manage access control lists (ACLs)",
		Long: `ACLs control what users may do. They are enforced only if the nodes run with
acl=true.

Operations are read, write, create, delete, alter, describe, describe-configs,
alter-configs, idempotent-write, cluster-action, create-tokens, describe-tokens
and all. A consumer needs read on its topics and its group. A producer needs
write on its topics and, for transactions, on its transactional ID.`,
		Example: `  chronik acl allow alice read orders --group billing
  chronik acl allow bob write,create 'orders-*'
  chronik acl why alice write orders`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newChange(c, acl.Allow), newChange(c, acl.Deny), newRemove(c), newList(c), newWhy(c), newSuper(c))
	return cmd
}

// resourceFlags are the flags that name resources, in addition to the topics in a command's
// arguments.
type resourceFlags struct {
	groups, txns   []string
	tokens, owners []string
	cluster        bool
	literal        bool
	host           string
}

func (r *resourceFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSliceVar(&r.groups, "group", nil, "select these consumer `GROUPS`")
	f.StringSliceVar(&r.txns, "transactional-id", nil, "select these transactional `IDS`")
	f.StringSliceVar(&r.tokens, "delegation-token", nil, "select the delegation tokens with these `IDS`")
	f.StringArrayVar(&r.owners, "tokens-of", nil, "select the delegation tokens of this `USER`; can be repeated")
	f.BoolVar(&r.cluster, "cluster", false, "select the cluster resource")
	f.StringVar(&r.host, "host", acl.Any, "only clients with this IP `ADDRESS`")
}

func (r *resourceFlags) addLiteral(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&r.literal, "literal", false, "treat a * at the end of a name as part of the name, not as a wildcard")
}

// selection returns the ACLs that the arguments name: the user, then any operations and topics.
func (r *resourceFlags) selection(cmd *cobra.Command, args []string) acl.Selection {
	s := acl.Selection{User: args[0], Groups: r.groups, TransactionalIDs: r.txns, Cluster: r.cluster, Literal: r.literal,
		Tokens: r.tokens, TokenOwners: r.owners}
	if len(args) > 1 {
		s.Operations, s.Topics = strings.Split(args[1], ","), args[2:]
	}
	if cmd.Flags().Changed("host") {
		s.Host = cmp.Or(r.host, `""`) // an empty --host, as from an unset shell variable, must not match all hosts
	}
	return s
}

// usage returns the error of a selection as a usage error.
func usage(err error) error {
	if errors.Is(err, acl.ErrNoResource) {
		return exit.Usagef("%v: name topics, --group, --transactional-id, --tokens-of, --delegation-token or --cluster", err)
	}
	return exit.Usage(err)
}

func newChange(c *connect.Flags, permission acl.Permission) *cobra.Command {
	var r resourceFlags
	verb := strings.ToLower(permission.String())
	cmd := &cobra.Command{
		Use:   verb + " USER OPERATION,... [TOPIC...]",
		Short: "Allow a user to run operations",
		Long: `Allow a user to run operations on topics, groups, transactional IDs or the
cluster. For USER, * means everyone and Role:NAME means a role. A resource name
that ends in * is a prefix; * alone matches all names.`,
		Example: `  chronik acl allow alice read orders --group billing
  chronik acl allow bob write,create 'orders-*'
  chronik acl allow monitor describe --cluster`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			rules, err := r.selection(cmd, args).Rules()
			if err != nil {
				return usage(err)
			}
			for i := range rules {
				rules[i].Permission = permission
				if err := rules[i].Check(); err != nil {
					return exit.Usage(err)
				}
			}
			return c.ChangeAccess(cmd, nil, func(ctx context.Context, a admin.Client) error {
				errs, err := a.CreateACLs(ctx, rules...)
				if err != nil {
					return err
				}
				var failed []error
				for i, err := range errs {
					if err == nil {
						err = output.Println(cmd, rules[i])
					}
					if err != nil {
						failed = append(failed, err)
					}
				}
				if len(failed) == 0 {
					noteUnknownUser(ctx, cmd, a, args[0])
				}
				if permission == acl.Deny {
					noteOtherLogins(ctx, cmd, a, rules[0].Principal)
				}
				return firstOfEach(failed)
			})
		},
	}
	if permission == acl.Deny {
		cmd.Short = "Deny a user operations, whatever other ACLs allow"
		cmd.Long = strings.Replace(cmd.Long, "Allow a user to run operations", "Deny a user operations", 1) + "\n\nA denial overrides every ACL that allows."
		cmd.Example = "  chronik acl deny '*' write audit\n  chronik acl deny alice all --cluster"
	}
	r.add(cmd)
	r.addLiteral(cmd)
	return cmd
}

// noteUnknownUser prints a hint if an ACL names a user that the cluster does not have, which may be
// a typo. An unknown user is not an error: users of certificates, tokens and the configuration are
// not listed.
func noteUnknownUser(ctx context.Context, cmd *cobra.Command, a admin.Client, user string) {
	if role, ok := strings.CutPrefix(user, acl.RolePrefix); ok {
		noteEmptyRole(ctx, cmd, a, role)
		return
	}
	name := strings.TrimPrefix(user, "User:")
	if name == "" || name == acl.Any || name == "ANONYMOUS" || strings.Contains(name, "=") { // a name with "=" is the subject of a certificate
		return
	}
	if known, err := a.Mechanisms(ctx, name); err != nil || len(known) > 0 {
		return // the ACL is stored, whether or not the users can be listed
	}
	if role := name[strings.IndexByte(name, ':')+1:]; hasRole(ctx, a, role) {
		output.Note(cmd, "this names the user %s, whom the cluster does not have; the role is %s", name, shell.Word(acl.RolePrefix+role))
		return
	}
	output.Advise(cmd, "the cluster has no user %s; `chronik user add %s` adds it, and `chronik user list` shows "+
		"all users. Users of certificates, tokens, Kerberos and sasl.jaas.config need not be added",
		name, shell.Word(name))
}

// firstOfEach joins errors, and leaves out those that repeat an earlier message.
func firstOfEach(errs []error) error {
	seen := map[string]bool{}
	return errors.Join(slices.DeleteFunc(errs, func(err error) bool {
		if err == nil {
			return true
		}
		repeated := seen[err.Error()]
		seen[err.Error()] = true
		return repeated
	})...)
}

func newRemove(c *connect.Flags) *cobra.Command {
	var permission string
	var dryRun bool
	var r resourceFlags
	cmd := &cobra.Command{
		Use:   "remove USER [OPERATION,... [TOPIC...]]",
		Short: "Remove ACLs",
		Long: `Remove the ACLs that allow or deny a user these operations on these resources.
Without operations, remove all ACLs of the user, or only those on the given
resources. Write names as 'chronik acl list' shows them.`,
		Example: `  chronik acl remove alice read orders
  chronik acl remove alice --group billing
  chronik acl remove alice`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			selected, known := r.selection(cmd, args), false
			if selected.Permission, known = acl.ParsePermission(permission); !known {
				return exit.Usagef("--permission %s: want allow or deny", permission)
			}
			filters, err := selected.Filters()
			if err != nil {
				return usage(err)
			}
			return c.ChangeOrCheckAccess(cmd, dryRun, nil, func(ctx context.Context, a admin.Client) error {
				return removeACLs(ctx, cmd, a, filters)
			})
		},
	}
	cmd.Flags().StringVar(&permission, "permission", "", "only ACLs of this `KIND`: allow or deny")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "list the ACLs, and remove none")
	r.add(cmd)
	r.addLiteral(cmd)
	return output.AddReport(cmd, "acls")
}

func removeACLs(ctx context.Context, cmd *cobra.Command, a admin.Client, filters []acl.Filter) error {
	removed, errs, err := a.DeleteACLs(ctx, filters...)
	for _, r := range removed {
		output.ReportItem(cmd, "acls", api.RuleOf(r))
		errs = append(errs, output.Println(cmd, output.Did(a.DryRun, "removed:", "remove:"), r))
	}
	if err = firstOfEach(append(errs, err)); err == nil && len(removed) == 0 {
		return errors.New("no such ACL: `chronik acl list` shows all ACLs")
	}
	return err
}

func newList(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [USER]",
		Short: "List ACLs",
		Example: `  chronik acl list
  chronik acl list alice --json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				rules, err := a.ACLs(ctx)
				if err != nil {
					return err
				}
				if len(args) > 0 {
					rules = slices.DeleteFunc(rules, func(r acl.Rule) bool { return r.Principal != acl.Principal(args[0]) })
				}
				rows := []api.RuleView{}
				var table [][]string
				for _, r := range rules {
					row := api.RuleOf(r)
					name := row.Name
					if r.Pattern == acl.Prefixed {
						name += "*"
					}
					rows, table = append(rows, row), append(table, []string{row.Principal, row.Permission, row.Operation, row.Resource, name, row.Host})
				}
				return c.PrintList(cmd, rows, []string{"PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "HOST"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	return cmd
}

func newSuper(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "super",
		Short: "Manage super users, who bypass ACLs",
		Long: `List the super users, who bypass all ACLs. 'add' and 'remove' change the
cluster-wide list. Each node can add more with its super.users setting.`,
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
				table := lists.Map(all, func(u superUser) []string { return []string{u.Principal, u.From} })
				return c.PrintList(cmd, all, []string{"PRINCIPAL", "FROM"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	cmd.AddCommand(newSuperChange(c, true), newSuperChange(c, false))
	return cmd
}

// newSuperChange returns the command that adds cluster-wide super users or, if add is false,
// removes them.
func newSuperChange(c *connect.Flags, add bool) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "add USER...",
		Short:   "Add super users",
		Example: "  chronik acl super add alice",
		Args:    cobra.MinimumNArgs(1),
	}
	var dryRun bool
	op, did := kmsg.IncrementalAlterConfigOpAppend, "is a super user"
	if !add {
		cmd.Use, cmd.Short, cmd.Example = "remove USER...", "Remove users from the super users of the cluster", "  chronik acl super remove admin"
		cmd.Long = `Remove users from the cluster's super users. ACLs then decide what they may do.
At least one super user who can log in must remain.`
		op, did = kmsg.IncrementalAlterConfigOpSubtract, "is no super user of the cluster any more"
		cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the removal, and change nothing")
	}
	cmd.RunE = func(cmd *cobra.Command, users []string) error {
		if dryRun {
			did = "would no longer be a super user of the cluster"
		}
		return c.ChangeOrCheckAccess(cmd, dryRun, nil, func(ctx context.Context, a admin.Client) error {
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
	From      string `json:"from"` // where the user is listed: "cluster", or a node's configuration, as in "node 1"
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

func newWhy(c *connect.Flags) *cobra.Command {
	var roles []string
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
			for i, topic := range topics { // a topic name cannot contain a slash
				if name, partition, ok := strings.Cut(topic, "/"); ok {
					partition, _, _ = strings.Cut(partition, "@")
					if _, err := strconv.ParseUint(partition, 10, 31); err != nil {
						return exit.Usagef("%s: want TOPIC or TOPIC/PARTITION", topic)
					}
					topics[i] = name
				}
			}
			claimed, err := claimedRoles(roles)
			if err != nil {
				return err
			}
			r.literal = true
			questions, err := r.selection(cmd, slices.Concat(args[:2], topics)).Rules()
			if err != nil {
				return usage(err)
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				rules, err := a.Permissions(ctx)
				if err != nil {
					return err
				}
				nodes, err := a.NodeConfigs(ctx, 1) // all nodes should have the same access control
				if err != nil {
					return err
				}
				authorizer := nodes[0].Authorizer()
				for _, user := range acl.Principals(nodes[0].Value(metadata.SuperUsersKey)) { // the value includes the cluster-wide super users
					authorizer.SuperUsers[user] = true
				}
				if len(claimed) == 0 && cmp.Or(nodes[0].Value(config.RolesClaimKey), nodes[0].Value(config.SignOnRolesKey)) != "" {
					output.Note(cmd, "the roles in an OAuth token can change this; name them with --role")
				}
				for _, role := range claimed {
					if !authorizer.SuperUsers[acl.RolePrefix+role] && len(rolesNamed(rules, role)) == 0 {
						output.Note(cmd, "no ACL names the role %q; repeat --role for several roles", role)
					}
				}
				return printDecisions(cmd, c.JSON, questions, rules, authorizer, claimed)
			})
		},
	}
	cmd.Flags().StringArrayVar(&roles, "role", nil, "assume that the user's OAuth token names this `ROLE`; can be repeated")
	r.add(cmd)
	c.AddJSON(cmd)
	return cmd
}

// printDecisions prints whether each request would be allowed. A request (question) is described as
// an ACL without ALLOW or DENY.
func printDecisions(cmd *cobra.Command, asJSON bool, questions []acl.Rule, rules *acl.Set, a *acl.Authorizer, claimed []string) error {
	rows := lists.Map(questions, func(q acl.Rule) api.DecisionView { return api.DecisionOf(a, rules, q, claimed...) })
	withKerberos := *a // nodes do not report the mechanisms of single listeners
	withKerberos.DenyAnyCase = true
	for i, q := range questions {
		if allowed, reason, _ := withKerberos.Why(rules, q, claimed...); rows[i].Allowed && !allowed {
			output.Note(cmd, "a node with a GSSAPI listener refuses this: %s", reason)
		}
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
