package connect

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

// ChangeAccess is like [Flags.Administer], for a change that may take access away. It also names
// the nodes where the change has not arrived. users are those who lose their passwords.
func (c *Flags) ChangeAccess(cmd *cobra.Command, users []string, change func(context.Context, admin.Client) error) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		if slices.Contains(users, c.User) { // afterwards, the command cannot log in
			NoteUnconfirmed(ctx, cmd, a)
			return change(ctx, a)
		}
		err := change(ctx, a)
		if err == nil || len(users) > 1 { // the other users may have changed
			NoteUnconfirmed(ctx, cmd, a)
		}
		return err
	})
}

// NoteUnconfirmed prints the warning of [admin.Client.Unconfirmed], if there is one.
func NoteUnconfirmed(ctx context.Context, cmd *cobra.Command, a admin.Client) {
	if note := a.Unconfirmed(ctx); note != "" {
		output.Note(cmd, "%s", note)
	}
}

// ChangeOrCheckAccess is [Flags.ChangeAccess], or its dry run.
func (c *Flags) ChangeOrCheckAccess(
	cmd *cobra.Command, dryRun bool, users []string, change func(context.Context, admin.Client) error,
) error {
	if !dryRun {
		return c.ChangeAccess(cmd, users, change)
	}
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return change(ctx, a.Dry(true)) })
}
