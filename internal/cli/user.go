package cli

import (
	"bufio"
	"cmp"
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/textfile"
	"chronik/internal/node/kafkaapi"
)

// envNewPassword is the environment variable with the password that `chronik user` sets.
const envNewPassword = "CHRONIK_NEW_PASSWORD"

// scramIterations is the cost of guessing a password. Apache Kafka's default is the minimum, 4096.
const scramIterations = 8192

// scramSaltBytes is the length of the salts of package kadm.
const scramSaltBytes = 24

var scramMechanisms = []kadm.ScramMechanism{kadm.ScramSha256, kadm.ScramSha512}

func newUser() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Manage the users that authenticate with a password",
		Long: `Manage the users that authenticate with a password.

The cluster stores salted keys for SCRAM-SHA-256 and SCRAM-SHA-512, not the
password. A new user may do nothing until 'chronik acl allow' grants rights.`,
		Example: `  chronik user add alice --new-password-file alice.txt
  pwgen 20 1 | chronik user add bob
  chronik user list`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	c := addClientFlags(cmd)
	cmd.AddCommand(newUserSet(c, true), newUserSet(c, false), newUserRemove(c), newUserList(c))
	return cmd
}

// newUserSet returns the command that adds a user or, if add is false, changes a password.
func newUserSet(c *clientFlags, add bool) *cobra.Command {
	var file string
	var end bool
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user",
		Long: `Add a user. The password is the first line of --new-password-file or of
standard input, or the value of ` + envNewPassword + `.`,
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
		password, err := newPassword(cmd, file, "--new-password-file")
		if err != nil {
			return usage(err)
		}
		return c.asking(cmd, func(ctx context.Context, client *kgo.Client) error {
			admin := kadm.NewClient(client)
			known, err := userMechanisms(ctx, admin, args[0])
			switch {
			case err != nil:
				return err
			case add && len(known) > 0:
				return fmt.Errorf("user %s exists: change the password with `chronik user password %s`", args[0], args[0])
			case !add && len(known) == 0:
				return fmt.Errorf("unknown user %s: `chronik user list` shows all users", args[0])
			}
			if settings := cmp.Or(c.commandConfig, os.Getenv(envCommandConfig)); !add && args[0] == c.user && settings != "" && !cmd.Flags().Changed("user") {
				note(cmd, "%s needs the new password, too; for a file of --secure, write it to %s.password and restart the node", settings, firstUser)
			}
			if end {
				if err := replacePassword(ctx, client, args[0], password); err != nil {
					return err
				}
				_, err = fmt.Fprintf(cmd.OutOrStdout(), "changed the password of user %s and ended its connections\n", args[0])
				return err
			}
			for _, m := range scramMechanisms { // one request each: a request can change a user only once
				set := kadm.UpsertSCRAM{User: args[0], Mechanism: m, Iterations: scramIterations, Password: password}
				if err := alterUser(ctx, admin, nil, []kadm.UpsertSCRAM{set}); err != nil {
					return err
				}
			}
			did := "added"
			if !add {
				did = "changed the password of"
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s user %s\n", did, args[0])
			return err
		})
	}
	return cmd
}

// replacePassword sets the password for all mechanisms in one request, which also ends the user's
// connections. The command's own connection may be one of them.
func replacePassword(ctx context.Context, client *kgo.Client, user, password string) error {
	req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
	kafkaapi.EndConnections(req)
	for m, digest := range []func() hash.Hash{kadm.ScramSha256: sha256.New, kadm.ScramSha512: sha512.New} {
		if digest == nil {
			continue
		}
		salt := make([]byte, scramSaltBytes)
		_, _ = rand.Read(salt) // never fails
		salted, err := pbkdf2.Key(digest, password, salt, scramIterations, digest().Size())
		if err != nil {
			return fmt.Errorf("derive the credential of user %s: %w", user, err)
		}
		req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name: user, Mechanism: int8(m), Iterations: scramIterations, Salt: salt, SaltedPassword: salted})
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, r := range resp.Results {
		switch err := kerr.ErrorForCode(r.ErrorCode); {
		case errors.Is(err, kerr.DuplicateResource):
			return errors.New("the password is unchanged: the broker does not support --end-connections; upgrade all nodes")
		case err != nil:
			return fmt.Errorf("user %s: %w", user, withMessage(err, *cmp.Or(r.ErrorMessage, new(""))))
		}
	}
	return nil
}

// newPassword reads the password to set from the file that an option names, the environment or
// standard input. It is never an argument, which other users of the machine could see.
func newPassword(cmd *cobra.Command, file, option string) (string, error) {
	text, from := os.Getenv(envNewPassword), envNewPassword
	switch {
	case file != "":
		data, err := os.ReadFile(file)
		if err == nil {
			data, err = textfile.Decode(data)
		}
		if err != nil {
			return "", fmt.Errorf("%s: %w", option, err)
		}
		text, from = string(data), file
	case text == "":
		var line string
		var err error
		if terminal, _ := cmd.InOrStdin().(*os.File); isTerminal(terminal) {
			line, err = askPassword(terminal, cmd.ErrOrStderr())
		} else {
			line, err = bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return "", fmt.Errorf("read the password from standard input: %w", err)
		}
		text, from = line, "standard input"
	}
	if text = passwordIn(text); text == "" {
		return "", fmt.Errorf("the first line of %s has no password: use %s, standard input or %s", from, option, envNewPassword)
	}
	return text, nil
}

// passwordIn returns the password in the text of a file or another source.
func passwordIn(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return strings.TrimSuffix(line, "\r")
}

// userMechanisms returns the mechanisms for which the user has a password; none for an unknown
// user.
func userMechanisms(ctx context.Context, admin *kadm.Client, name string) ([]kadm.ScramMechanism, error) {
	described, err := admin.DescribeUserSCRAMs(ctx, name)
	if err != nil {
		return nil, err
	}
	user := described[name]
	if user.Err != nil && !errors.Is(user.Err, kerr.ResourceNotFound) {
		return nil, withMessage(user.Err, user.ErrMessage)
	}
	var known []kadm.ScramMechanism
	for _, info := range user.CredInfos {
		known = append(known, info.Mechanism)
	}
	return known, nil
}

func alterUser(ctx context.Context, admin *kadm.Client, remove []kadm.DeleteSCRAM, set []kadm.UpsertSCRAM) error {
	altered, err := admin.AlterUserSCRAMs(ctx, remove, set)
	if err != nil {
		return err
	}
	for _, u := range altered {
		if u.Err != nil {
			return fmt.Errorf("user %s: %w", u.User, withMessage(u.Err, u.ErrMessage))
		}
	}
	return nil
}

// refusalError is an error code with the broker's message in place of the general description.
type refusalError struct {
	code    *kerr.Error
	message string
}

func (e refusalError) Error() string { return e.code.Message + ": " + e.message }
func (e refusalError) Unwrap() error { return e.code }

// withMessage adds the broker's message to an error.
func withMessage(err error, message string) error {
	if message == "" {
		return err
	}
	var code *kerr.Error
	if errors.As(err, &code) {
		return refusalError{code, message}
	}
	return fmt.Errorf("%w: %s", err, message)
}

func newUserRemove(c *clientFlags) *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME...",
		Short: "Remove users",
		Long: `Remove users. Their rights stay, for a user with the same name; 'chronik acl
remove NAME' removes them. All nodes close their open connections.`,
		Example: "  chronik user remove alice",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			return c.admin(cmd, func(ctx context.Context, admin *kadm.Client) error {
				var failed []error
				for _, name := range names {
					err := c.removeUser(ctx, admin, name)
					if err == nil {
						_, err = fmt.Fprintf(cmd.OutOrStdout(), "removed user %s\n", name)
					}
					failed = append(failed, err)
				}
				return errors.Join(failed...)
			})
		},
	}
}

func (c *clientFlags) removeUser(ctx context.Context, admin *kadm.Client, name string) error {
	known, err := userMechanisms(ctx, admin, name)
	if err != nil {
		return err
	}
	if len(known) == 0 {
		return fmt.Errorf("unknown user %s: `chronik user list` shows all users", name)
	}
	// The node refuses only the last credential. Without the right to see the super users, the node
	// decides.
	if super, err := clusterSuperUsers(ctx, admin); err == nil && slices.Contains(super, principalOf(name)) {
		return fmt.Errorf("%s is a super user: run `chronik acl super remove %s` first", name, name)
	}
	// Users that remove themselves lose the connection with the credential that the connection
	// uses.
	if slices.Sort(known); !strings.EqualFold(c.mechanism, config.ScramSHA512) {
		slices.Reverse(known)
	}
	for _, m := range known {
		if err := alterUser(ctx, admin, []kadm.DeleteSCRAM{{User: name, Mechanism: m}}, nil); err != nil {
			return err
		}
	}
	return nil
}

type userRow struct {
	Name       string   `json:"name"`
	Mechanisms []string `json:"mechanisms"`
}

func newUserList(c *clientFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the users that authenticate with a password",
		Example: "  chronik user list --json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.admin(cmd, func(ctx context.Context, admin *kadm.Client) error {
				described, err := admin.DescribeUserSCRAMs(ctx)
				if err != nil {
					return err
				}
				rows := []userRow{}
				var table [][]string
				for _, u := range described.Sorted() {
					row := userRow{Name: u.User}
					for _, info := range u.CredInfos {
						row.Mechanisms = append(row.Mechanisms, info.Mechanism.String())
					}
					rows, table = append(rows, row), append(table, []string{u.User, strings.Join(row.Mechanisms, ", ")})
				}
				if c.json {
					return printJSON(cmd.OutOrStdout(), rows)
				}
				return printTable(cmd.OutOrStdout(), []string{"USER", "MECHANISMS"}, table)
			})
		},
	}
	c.addJSON(cmd)
	return cmd
}
