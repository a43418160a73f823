package acl

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/acl"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// RoleCommand returns `chronik role`.
func RoleCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "role",
		Short: "Manage roles, which give several users the same ACLs",
		Long: `ACLs for Role:NAME apply to the role's members, and to clients whose OAuth token
lists the role. A role exists as long as it has members or ACLs.`,
		Example: `  chronik role add billing alice bob
  chronik acl allow Role:billing read orders --group billing
  chronik role list`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newRoleAdd(c), newRoleRemove(c), newRoleList(c))
	return cmd
}

func newRoleAdd(c *connect.Flags) *cobra.Command {
	return &cobra.Command{
		Use:     "add ROLE USER...",
		Short:   "Add users to a role",
		Example: "  chronik role add billing alice bob",
		Args:    cobra.MinimumNArgs(2),
		RunE: changeMembers(c, "added:", "add:", func(
			ctx context.Context, cmd *cobra.Command, a admin.Client, members []acl.Member,
		) error {
			if err := admin.First(a.AddMembers(ctx, members...)); err != nil {
				return err
			}
			for _, m := range members {
				noteUnknownUser(ctx, cmd, a, m.Principal)
			}
			noteOtherLogins(ctx, cmd, a, lists.Map(members, func(m acl.Member) string { return m.Principal })...)
			return nil
		}),
	}
}

func newRoleRemove(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove ROLE USER...",
		Short: "Remove users from a role",
		Long: `Remove users from a role. Its allow and deny rules no longer apply to them,
unless their OAuth tokens list the role. 'chronik acl remove Role:NAME' removes
the role's ACLs.`,
		Example: "  chronik role remove billing bob",
		Args:    cobra.MinimumNArgs(2),
		RunE: changeMembers(c, "removed:", "remove:", func(
			ctx context.Context, cmd *cobra.Command, a admin.Client, members []acl.Member,
		) error {
			if err := a.CheckMembers(ctx, members); err != nil {
				return err
			}
			if err := admin.First(a.RemoveMembers(ctx, members...)); err != nil {
				return err
			}
			noteOtherLogins(ctx, cmd, a, acl.RolePrefix+members[0].Role)
			return nil
		}),
	}
	cmd.Flags().Bool("dry-run", false, "check the removal, and change nothing")
	return cmd
}

// changeMembers returns the body of a command whose arguments are a role and users.
func changeMembers(c *connect.Flags, past, verb string,
	change func(context.Context, *cobra.Command, admin.Client, []acl.Member) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		members, err := acl.MembersOf(args[0], args[1:]...)
		if err != nil {
			return exit.Usage(err)
		}
		dryRun, _ := cmd.Flags().GetBool("dry-run") // false for a command without the flag
		return c.ChangeOrCheckAccess(cmd, dryRun, nil, func(ctx context.Context, a admin.Client) error {
			if err := change(ctx, cmd, a, members); err != nil {
				return err
			}
			for _, m := range members {
				if err := output.Println(cmd, output.Did(dryRun, past, verb), m); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

func newRoleList(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [USER]",
		Short: "List all roles, or those of a user",
		Example: `  chronik role list
  chronik role list alice --json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				permissions, err := a.Permissions(ctx)
				if err != nil {
					return err
				}
				roles := api.RolesOf(permissions, strings.Join(args, ""))
				if role, ok := strings.CutPrefix(strings.Join(args, ""), acl.RolePrefix); ok {
					roles = rolesNamed(permissions, role)
				}
				table := lists.Map(roles, func(r api.RoleView) []string {
					return []string{r.Name, strconv.Itoa(r.ACLs), strings.Join(r.Members, "; ")}
				})
				return c.PrintList(cmd, roles, []string{"ROLE", "ACLS", "MEMBERS"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	return cmd
}

// rolesNamed returns the role with a name, or none.
func rolesNamed(permissions *acl.Set, name string) []api.RoleView {
	return slices.DeleteFunc(api.RolesOf(permissions, ""), func(r api.RoleView) bool { return r.Name != name })
}

// hasRole reports whether a role is known to exist.
func hasRole(ctx context.Context, a admin.Client, name string) bool {
	permissions, err := a.Permissions(ctx)
	return err == nil && len(rolesNamed(permissions, name)) > 0
}

// noteEmptyRole prints a hint if a role has no members, because its name may be a typo.
func noteEmptyRole(ctx context.Context, cmd *cobra.Command, a admin.Client, role string) {
	if err := acl.CheckRole(role); err != nil {
		output.Note(cmd, "this applies to nobody, because %v", err)
	} else if members, err := a.Members(ctx, role); err == nil && len(members) == 0 {
		output.Advise(cmd, "the role %s has no members; `chronik role add %s USER` adds one. "+
			"Roles from OAuth tokens need none", role, shell.Word(role))
	}
}

// noteOtherLogins prints how the denials of these principals can be escaped.
func noteOtherLogins(ctx context.Context, cmd *cobra.Command, a admin.Client, principals ...string) {
	permissions, err := a.Permissions(ctx)
	if err != nil {
		return // the change is stored, and may have taken away the permission to list ACLs
	}
	for _, note := range a.OtherLoginNotes(ctx, permissions, principals) {
		output.Note(cmd, "%s", note)
	}
}

// claimedRoles returns the names in the flag --role.
func claimedRoles(given []string) ([]string, error) {
	roles := lists.Map(given, acl.RoleName)
	for _, role := range roles {
		if err := acl.CheckRole(role); err != nil {
			return nil, exit.Usagef("--role: %v", err)
		}
	}
	return roles, nil
}
