package user

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/secure"
	"chronik/internal/node/admin"
	"chronik/internal/node/auth"
)

// Command returns `chronik user`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Manage SASL users and their passwords",
		Long: `Manage the users that authenticate with a password.

The cluster stores salted keys for SCRAM-SHA-256 and SCRAM-SHA-512, not the
password. A new user may do nothing until 'chronik acl allow' grants
permissions.`,
		Example: `  chronik user add alice --new-password-file alice.txt
  pwgen 20 1 | chronik user add bob
  chronik user list`,
	}
	c := connect.AddFlags(cmd)
	cmd.AddCommand(newSet(c, true), newSet(c, false), newRemove(c), newList(c))
	return cmd
}

// newSet returns the command that adds a user or, if add is false, changes a password.
func newSet(c *connect.Flags, add bool) *cobra.Command {
	var file string
	var end bool
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user",
		Long: `Add a user. The password is the first line of --new-password-file or of
standard input, or the value of ` + input.EnvNewPassword + `.`,
		Example: `  chronik user add alice --new-password-file alice.txt`,
		Args:    cobra.ExactArgs(1),
	}
	if !add {
		cmd.Use, cmd.Short, cmd.Example = "password NAME", "Change a user's password", "  chronik user password alice --new-password-file alice.txt"
		cmd.Long = strings.Replace(cmd.Long, "Add a user. ",
			"Change a user's password. Open connections stay, unless --end-connections is\nset: use it if the old password has leaked.\n\n", 1)
		cmd.Flags().BoolVar(&end, "end-connections", false, "close the user's open connections on all nodes")
	}
	cmd.Flags().StringVar(&file, "new-password-file", "", "read the user's password from the first line of this `FILE`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := auth.CheckNewUser(args[0]); add && err != nil {
			return exit.Usagef("user %q: %w", args[0], err)
		}
		password, err := input.NewPassword(cmd, file, "--new-password-file")
		if err != nil {
			return exit.Usage(err)
		}
		set := func(ctx context.Context, a admin.Client) error {
			known, err := a.Mechanisms(ctx, args[0])
			switch {
			case err != nil:
				return err
			case add && len(known) > 0:
				return fmt.Errorf("user %s exists: change the password with `chronik user password %s`", args[0], args[0])
			case !add && len(known) == 0:
				return fmt.Errorf("unknown user %s: `chronik user list` shows all users", args[0])
			}
			if settings := cmp.Or(c.CommandConfig, os.Getenv(connect.EnvCommandConfig)); !add &&
				args[0] == c.User && settings != "" && !cmd.Flags().Changed("user") {
				output.Advise(cmd,
					"%s needs the new password, too; for a file of --secure, write it to %s.password and restart the node",
					settings, secure.FirstUser)
			}
			switch err := a.SetPassword(ctx, args[0], password, end); {
			case end && errors.Is(err, kerr.DuplicateResource):
				return errors.New("the password is unchanged: the broker does not support --end-connections; upgrade all nodes")
			case err != nil:
				return fmt.Errorf("user %s: %w", args[0], err)
			case add:
				noteRoles(ctx, cmd, a, args[0])
				return output.Printf(cmd, "added user %s\n", args[0])
			case end:
				return output.Printf(cmd, "changed the password of user %s and ended its connections\n", args[0])
			}
			return output.Printf(cmd, "changed the password of user %s\n", args[0])
		}
		if add {
			return c.Administer(cmd, set)
		}
		return c.ChangeAccess(cmd, args, set)
	}
	return cmd
}

func newRemove(c *connect.Flags) *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME...",
		Short: "Remove users",
		Long: `Remove users, and close their connections on all nodes. Their ACLs remain, and
apply to a new user of the same name; 'chronik acl remove NAME' removes them.`,
		Example: "  chronik user remove alice",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			return c.ChangeAccess(cmd, names, func(ctx context.Context, a admin.Client) error {
				var failed []error
				for _, name := range names {
					err := removeUser(ctx, c, a, name)
					if err == nil {
						if name != c.User { // a user that has removed itself cannot ask
							noteRoles(ctx, cmd, a, name)
						}
						err = output.Printf(cmd, "removed user %s\n", name)
					}
					failed = append(failed, err)
				}
				return errors.Join(failed...)
			})
		},
	}
}

// noteRoles names the memberships of a name, because they pass to the next user who gets it.
func noteRoles(ctx context.Context, cmd *cobra.Command, a admin.Client, name string) {
	members, err := a.Members(ctx, "")
	if err != nil {
		return // the user is changed, whether or not the roles can be listed
	}
	for _, m := range members {
		if m.Principal == acl.Principal(name) {
			output.Note(cmd, "the name %s has the role %s; `chronik role remove` ends that", name, m.Role)
		}
	}
}

func removeUser(ctx context.Context, c *connect.Flags, a admin.Client, name string) error {
	known, err := a.Mechanisms(ctx, name)
	if err != nil {
		return err
	}
	if len(known) == 0 {
		return fmt.Errorf("unknown user %s: `chronik user list` shows all users", name)
	}
	// A node would delete all but the last credential of a super user, so check first. If we may
	// not list the super users, that is left to the node.
	if super, err := a.SuperUsers(ctx); err == nil && slices.Contains(super, acl.Principal(name)) {
		return fmt.Errorf("%s is a super user: run `chronik acl super remove %s` first", name, name)
	}
	// A user that removes itself is disconnected when the credential of its login is deleted, so
	// delete that one last.
	if slices.Sort(known); !strings.EqualFold(c.Mechanism, config.ScramSHA512) {
		slices.Reverse(known)
	}
	if err := a.DeleteUser(ctx, name, known); err != nil {
		return fmt.Errorf("user %s: %w", name, err)
	}
	return nil
}

type userRow struct {
	Name       string   `json:"name"`
	Mechanisms []string `json:"mechanisms"`
}

func newList(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the users that authenticate with a password",
		Example: "  chronik user list --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
				described, err := adm.DescribeUserSCRAMs(ctx)
				if err != nil {
					return err
				}
				rows := []userRow{}
				var table [][]string
				for _, u := range described.Sorted() {
					row := userRow{Name: u.User}
					row.Mechanisms = lists.Map(u.CredInfos, func(info kadm.CredInfo) string { return info.Mechanism.String() })
					rows, table = append(rows, row), append(table, []string{u.User, strings.Join(row.Mechanisms, ", ")})
				}
				return c.PrintList(cmd, rows, []string{"USER", "MECHANISMS"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	return cmd
}
