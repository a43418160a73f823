package log

import (
	"errors"
	"fmt"
	"path"

	"github.com/spf13/cobra"

	"chronik/internal/base/vfs"
	"chronik/internal/cli/input"
	"chronik/internal/cluster/controller"
	"chronik/internal/storage/store"
)

func newResetWAL() *cobra.Command {
	var acceptLoss bool
	cmd := &cobra.Command{
		Use:   "reset-wal DIR",
		Short: "Let a node start after its WAL was lost or damaged",
		Long: `Reset-wal replaces a lost or damaged write-ahead log (WAL) or checkpoint.
After a clean stop with wal.dir, a lost WAL costs no record. Otherwise it needs
--accept-loss, and keeps the records that are intact in the segments or the WAL.
A crashed cluster member that has lost its WAL disk must start empty instead.`,
		Example: "  chronik log reset-wal ./chronik-data",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return stopped(args[0], func(fsys vfs.FS) error { return resetWAL(cmd, fsys, args[0], acceptLoss) })
		},
	}
	cmd.Flags().BoolVar(&acceptLoss, "accept-loss", false, "continue although acknowledged records may be lost")
	return cmd
}

func resetWAL(cmd *cobra.Command, fsys vfs.FS, dir string, acceptLoss bool) error {
	if err := input.CheckOwner(dir); err != nil {
		return err
	}
	inspected, err := controller.Inspect(fsys, path.Join(dir, "metadata"))
	if err != nil {
		return fmt.Errorf("metadata: %w", err)
	}
	member := inspected.Image.BrokerCount() > 1
	clean, err := store.ResetWAL(cmd.Context(), fsys, dir, acceptLoss, member)
	switch {
	case errors.Is(err, store.ErrWALGone):
		return fmt.Errorf("%w. Move %s aside, and the WAL directory if wal.dir is set, and start the node again: "+
			"it copies every partition that has another replica", err, dir)
	case errors.Is(err, store.ErrWALNeeded):
		return fmt.Errorf("%w. To continue without them, copy %s for safety and add --accept-loss", err, dir)
	case err != nil:
		return err
	}
	outcome := "The newest records may be lost, also those of committed transactions.\n" +
		"Where no other replica has them, the node ends the open transactions as it starts. It commits those\n" +
		"whose commit is still on record, and aborts the others. Restart producers that it fences for that."
	if clean {
		outcome = "The node had stopped cleanly, so no record is lost."
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(),
		"The WAL was reset. %s\nIf wal.dir is set, move the files in that directory aside. Then start the node.\n",
		outcome)
	return err
}
