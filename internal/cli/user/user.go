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
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/secure"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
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
	var question input.Question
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
			"Change a user's password. Open connections and delegation tokens stay, unless\n"+
				"--end-connections is set: use it if the old password has leaked.\n\n", 1)
		cmd.Flags().BoolVar(&end, "end-connections", false, "close the user's open connections on all nodes")
	} else {
		question = addRightsQuestion(cmd)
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
		if add {
			if err := askToHandOn(cmd, c, question, args[0]); err != nil {
				return err
			}
		}
		set := func(ctx context.Context, a admin.Client) error {
			if err := checkExists(ctx, a, args[0], !add); err != nil {
				return err
			}
			if !add && args[0] == c.User {
				adviseOwnFile(cmd, c)
			}
			note, err := a.SetPassword(ctx, args[0], password, end)
			if note != "" {
				output.Note(cmd, "%s", note)
			}
			switch {
			case end && errors.Is(err, kerr.DuplicateResource):
				return errors.New("the password is unchanged: the broker does not support --end-connections; upgrade all nodes")
			case err != nil:
				return fmt.Errorf("user %s: %w", args[0], err)
			case add:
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

// checkExists returns an error unless the user exists or, if want is false, does not.
func checkExists(ctx context.Context, a admin.Client, name string, want bool) error {
	known, err := a.Mechanisms(ctx, name)
	switch {
	case err != nil:
		return err
	case !want && len(known) > 0:
		return fmt.Errorf("user %s exists: change the password with `chronik user password %s`", name, name)
	case want && len(known) == 0:
		return fmt.Errorf("unknown user %s: `chronik user list` shows all users", name)
	}
	return nil
}

// adviseOwnFile reminds a user who changes its own password of the file with which it logs in.
func adviseOwnFile(cmd *cobra.Command, c *connect.Flags) {
	settings := cmp.Or(c.CommandConfig, os.Getenv(connect.EnvCommandConfig))
	if settings != "" && !cmd.Flags().Changed("user") {
		output.Advise(cmd,
			"%s needs the new password, too; for a file of --secure, write it to %s.password and restart the node",
			settings, secure.FirstUser)
	}
}

// removedUser is a user in the output of `user remove --json`.
type removedUser struct {
	Name  string         `json:"name"`
	Roles []string       `json:"roles"`
	ACLs  []api.RuleView `json:"acls"` // those of the name, and of its roles
}

func newRemove(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME...",
		Short: "Remove users",
		Long: `Remove users, and close their connections on all nodes. Their ACLs and roles
remain, because a certificate or a token may have the same name. The command
lists them; 'chronik acl remove' and 'chronik role remove' remove them.`,
		Example: "  chronik user remove alice --dry-run\n  chronik user remove alice",
		Args:    cobra.MinimumNArgs(1),
	}
	dryRun := cmd.Flags().Bool("dry-run", false, "check the removal and list the users' permissions; remove nothing")
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		return c.ChangeOrCheckAccess(cmd, *dryRun, names, func(ctx context.Context, a admin.Client) error {
			all := askRights(ctx, cmd, a) // a user that has removed itself cannot ask
			var failed []error
			for _, name := range names {
				err := removeUser(ctx, c, a, name)
				if err == nil {
					r := all.of(name)
					r.noteRemaining(cmd)
					acls := api.OrEmpty(lists.Map(r.rules, api.RuleOf))
					output.ReportItem(cmd, "users", removedUser{name, api.OrEmpty(r.roles), acls})
					err = output.Printf(cmd, "%s user %s\n", output.Did(*dryRun, "removed", "remove"), name)
				}
				failed = append(failed, err)
			}
			return errors.Join(failed...)
		})
	}
	return output.AddReport(cmd, "users")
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
	Name        string   `json:"name"`
	Mechanisms  []string `json:"mechanisms"`
	OldPassword string   `json:"old_password,omitempty"` // see [api.UserView]
}

func newList(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the users that authenticate with a password",
		Example: "  chronik user list --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				users, err := a.Users(ctx)
				if err != nil {
					return err
				}
				rows := []userRow{}
				var table [][]string
				for _, u := range users {
					mechanisms := lists.Map(u.Mechanisms, metadata.ScramMechanism)
					rows = append(rows, userRow{u.Name, mechanisms, metadata.ScramMechanism(u.OldPassword)})
					table = append(table, []string{u.Name, strings.Join(mechanisms, ", ")})
				}
				defer noteOldPasswords(cmd, rows)
				return c.PrintList(cmd, rows, []string{"USER", "MECHANISMS"}, table)
			})
		},
	}
	c.AddJSON(cmd)
	return cmd
}

func noteOldPasswords(cmd *cobra.Command, users []userRow) {
	for _, u := range users {
		if u.OldPassword != "" {
			output.Note(cmd, "only the %s password of user %s was changed, so the old one still works with %s; "+
				"`chronik user password %s` sets both",
				metadata.OtherScram(u.OldPassword), u.Name, u.OldPassword, shell.Word(u.Name))
		}
	}
}
