package topic

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/shell"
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
		Short: "Purge all records from a topic, but keep the topic",
		Long: `Empty deletes all records of a topic, including those that groups have not read.
The topic keeps its partitions and configuration, and offsets do not restart at
0. The command says whether the records can be restored, and on a terminal it
asks first.`,
		Example: "  chronik topic empty orders --dry-run\n  chronik topic empty orders",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "count the records, and delete nothing")
	question := input.AddQuestion(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		name := names[0]
		var loss *api.Loss
		err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
			undo, err := a.Dry(true).EmptyTopic(ctx, name)
			if err != nil {
				return fmt.Errorf("empty %s: %w", name, err)
			}
			loss = retention.PreviewEmptying(ctx, a, name, time.Now())
			output.Note(cmd, "%s: this %s", name, loss.Amount(human.Size[int64]))
			if undo != nil && loss.Deletes() {
				output.Note(cmd, "%s: %s", name, undoOfEmptying(name, undo.KeptUntil))
			}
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
			if _, err := a.EmptyTopic(ctx, name); err != nil {
				return fmt.Errorf("empty %s: %w", name, err)
			}
			return output.Printf(cmd, "emptied %s\n", name)
		})
	}
	return cmd
}

// undoOfEmptying says how the records come back. DeleteRecords waits only so long for their upload.
func undoOfEmptying(name string, keptUntil *time.Time) string {
	if keptUntil == nil {
		return "this cannot be undone"
	}
	return fmt.Sprintf("until %s, 'chronik topic restore %s --as NEW' brings back the records that have reached the bucket",
		keptUntil.Format(time.RFC3339), shell.Word(name))
}
