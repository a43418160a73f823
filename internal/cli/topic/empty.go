package topic

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/retention"
)

func newEmpty(c *connect.Flags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "empty NAME",
		Short: "Delete all records of a topic, and keep the topic",
		Long: `Empty deletes all records of a topic, including those that groups have not read.
The topic keeps its partitions and configuration, and new records continue its
offsets. On a terminal, the command asks first.`,
		Example: "  chronik topic empty orders --dry-run\n  chronik topic empty orders",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "count the records, and delete nothing")
	question := input.AddQuestion(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		name := names[0]
		var loss *api.Loss
		err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
			if err := a.Dry(true).EmptyTopic(ctx, name); err != nil {
				return fmt.Errorf("empty %s: %w", name, err)
			}
			loss = retention.PreviewEmptying(ctx, a, name, time.Now())
			output.Note(cmd, "%s: this %s", name, loss.Amount(human.Size[int64]))
			return nil
		})
		switch {
		case err != nil:
			return err
		case dryRun:
			return output.Printf(cmd, "%s can be emptied; nothing was changed\n", name)
		case loss.Deletes():
			if err := question.Ask("empty " + name); err != nil {
				return err
			}
		}
		return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { // start a new --timeout, since the user may have taken long to confirm
			a.Timeout = brokerTimeout(c)
			if err := a.EmptyTopic(ctx, name); err != nil {
				return fmt.Errorf("empty %s: %w", name, err)
			}
			return output.Printf(cmd, "emptied %s\n", name)
		})
	}
	return cmd
}
