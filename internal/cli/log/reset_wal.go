package log

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/vfs"
	"chronik/internal/cli/input"
	"chronik/internal/cli/process"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/metadata"
	"chronik/internal/storage/store"
)

const refill = "Move %s aside, and the WAL directory if wal.dir is set, and start the node again: " +
	"it copies every partition that has another replica"

// knockWait is how long a node has to accept a connection, and then to keep it open.
const knockWait = 2 * time.Second

func newResetWAL() *cobra.Command {
	var acceptLoss bool
	cmd := &cobra.Command{
		Use:   "reset-wal DIR",
		Short: "Let a node start after its WAL was lost or damaged",
		Long: `Reset-wal replaces a lost or damaged write-ahead log (WAL) or checkpoint.
After a clean stop with wal.dir, a lost WAL costs no record. Otherwise it needs
--accept-loss, and keeps the records that are intact in the segments or the WAL.
A crashed member of a running cluster that has lost its WAL disk starts empty
instead. If all nodes have lost theirs, reset them all before you start any.`,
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
	clean, err := store.ResetWAL(cmd.Context(), fsys, dir, false, member)
	gone, needed := errors.Is(err, store.ErrWALGone), errors.Is(err, store.ErrWALNeeded)
	switch {
	case gone && majorityRuns(cmd.Context(), inspected.Image):
		return fmt.Errorf("%w. The cluster is running. "+refill+". But if the other nodes have lost their WAL too, "+
			"stop them, and run this command with --accept-loss", err, dir)
	case gone && !acceptLoss:
		return fmt.Errorf("%w. "+refill+". But that needs intact other nodes. If they have lost their WAL too, "+
			"keep the directory, copy it for safety, and add --accept-loss on each node", err, dir)
	case needed && !acceptLoss:
		return fmt.Errorf("%w. To continue without them, copy %s for safety and add --accept-loss", err, dir)
	case needed:
		clean, err = store.ResetWAL(cmd.Context(), fsys, dir, true, member)
	}
	if err != nil {
		return err
	}
	outcome := "The newest records may be lost, also those of committed transactions.\n" +
		"Where no other replica has them, the node ends the open transactions as it starts. It commits those\n" +
		"whose commit is still on record, and aborts the others. Restart producers that it fences for that."
	start := "the node"
	if gone {
		start = "all nodes: a partition\nwaits for each replica that may have its last records"
	}
	if clean {
		outcome = "The node had stopped cleanly, so no record is lost."
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(),
		"The WAL was reset. %s\nIf wal.dir is set, move the files in that directory aside. Then start %s.\n",
		outcome, start)
	return err
}

// majorityRuns reports whether most voters are running, so that an empty node could be filled.
func majorityRuns(ctx context.Context, img *metadata.Image) bool {
	var running atomic.Int64
	var knocks sync.WaitGroup
	voters := img.Voters()
	for _, v := range voters {
		address := v.Address
		if b := img.Broker(v.ID); b != nil && b.ClusterAddress != "" {
			address = b.ClusterAddress
		}
		knocks.Go(func() {
			if listens(ctx, address) {
				running.Add(1)
			}
		})
	}
	knocks.Wait()
	return 2*int(running.Load()) > len(voters)
}

// listens reports whether a node waits for a greeting at an address. It sends none, because the
// command has no certificates. A proxy whose node is down accepts the connection, but closes it.
func listens(ctx context.Context, address string) bool {
	dial := new(net.Dialer).DialContext
	if sandbox, _ := process.SandboxOf(ctx); sandbox.Dial != nil {
		dial = sandbox.Dial
	}
	ctx, cancel := context.WithTimeout(ctx, knockWait)
	defer cancel()
	conn, err := dial(ctx, "tcp", address)
	if err != nil {
		return false
	}
	defer conn.Close()
	if err := conn.SetReadDeadline(time.Now().Add(knockWait)); err != nil {
		return false
	}
	_, err = conn.Read(make([]byte, 1))
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded)
}
