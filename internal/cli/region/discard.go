package region

import (
	"errors"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/cli/takeover"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

func newDiscard(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "discard",
		Short: "Delete the records that the primary has lost, and follow it again",
		Long: `Delete this standby's records that the primary has lost in an unclean election
or a restore. To keep them, promote this cluster instead.

Partitions with such records have stopped following. Afterwards they continue
with the primary's records.`,
		Example: `  chronik region discard --dry-run
  chronik region discard`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print which partitions differ and change nothing")
	question := input.AddQuestion(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		differ, err := differing(cmd, c)
		if err != nil {
			return err
		}
		if len(differ) == 0 {
			return output.Println(cmd, "no partition has records that the followed cluster has lost")
		}
		if err := printDiffering(cmd.OutOrStdout(), differ); err != nil {
			return err
		}
		if dryRun {
			return c.CheckBrokers(cmd, metadata.DiscardsKey, "true")
		}
		if err := question.Ask("remove these records"); err != nil {
			return err
		}
		if err := c.SetBrokers(cmd, metadata.DiscardsKey, "true"); err != nil {
			return err
		}
		defer process.Interruptible(cmd)()
		for late := time.After(takeover.Patience); ; {
			if differ, err = differing(cmd, c); err == nil && len(differ) == 0 {
				return output.Println(cmd, "they continue without these records")
			}
			select {
			case <-time.After(takeover.Poll):
			case <-late:
				output.Note(cmd, "some partitions still differ; 'chronik region status' says what they wait for")
			case <-cmd.Context().Done():
				return errors.New("the removal continues; see 'chronik region status'")
			}
		}
	}
	return cmd
}

// differing returns the partitions with records that the followed cluster has lost.
func differing(cmd *cobra.Command, c *connect.ClusterFlags) ([]api.RegionPartitionView, error) {
	var v api.RegionView
	if err := c.Get(cmd.Context(), "/v1/region", &v); err != nil {
		return nil, err
	}
	if v.Follows == "" {
		return nil, errors.New("this cluster follows no other one")
	}
	return slices.DeleteFunc(v.Partitions, func(p api.RegionPartitionView) bool { return !p.Differs }), nil
}

func printDiffering(w io.Writer, differ []api.RegionPartitionView) error {
	var rows [][]string
	for _, p := range differ {
		rows = append(rows, output.Row(p.Topic, p.Partition, p.End, p.Waits))
	}
	return output.Table(w, []string{"TOPIC", "PARTITION", "END", "DIFFERENCE"}, rows)
}
