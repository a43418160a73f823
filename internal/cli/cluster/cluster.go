package cluster

import (
	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
)

// Command returns `chronik cluster`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Show, drain, replace and remove nodes; move replicas; upgrade",
		Long: `Show the state of a cluster; drain, replace and remove nodes; move replicas;
elect leaders; and raise the cluster level after an upgrade.

These commands use the nodes' HTTP API (docs/reference/http.md). They ask the
brokers for the HTTP addresses, unless --http gives them.`,
		Example: `  chronik cluster status
  chronik cluster watch
  chronik cluster elect orders/0
  chronik cluster upgrade --dry-run`,
	}
	c := connect.AddClusterFlags(cmd)
	cmd.AddCommand(newStatus(c), newWatch(c), newElect(c), newUpgrade(c), newUnregister(c), newDrain(c), newUndrain(c),
		newRebalance(c), newMove(c), newRelease(c), newMayStop(c), newMayShrink(c), newRemove(c), newReplace(c), newAdvertise(c))
	connect.CompleteArguments(cmd, c.CompletePartitions(), "elect")
	return cmd
}
