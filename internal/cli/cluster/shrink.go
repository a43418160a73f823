package cluster

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/api"
)

func newMayShrink(c *connect.ClusterFlags) *cobra.Command {
	var from uint
	cmd := &cobra.Command{
		Use:   "may-shrink SIZE",
		Short: "Check whether the nodes from an ID on can be stopped for good",
		Long: `May-shrink checks whether a cluster can shrink to SIZE nodes. It is for clusters
whose nodes are numbered from 0, like the pods of a StatefulSet. It succeeds if
the nodes with IDs of SIZE and above have no replicas and get none, and if the
others have a majority of the votes. Otherwise it prints the reasons and exits
with 1.`,
		Example: "  chronik cluster may-shrink 3",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			size, err := strconv.ParseUint(args[0], 10, 31)
			if err != nil || size == 0 {
				return exit.Usagef("%q is not a number of nodes: want at least 1", args[0])
			}
			if cmd.Flags().Changed("from") && from <= uint(size) {
				return output.Println(cmd, "the cluster does not shrink")
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
			defer cancel()
			v, err := getStatus(ctx, c)
			if err != nil {
				return err
			}
			if reasons := mayNotShrink(v, kafka.BrokerID(size)); len(reasons) > 0 {
				return fmt.Errorf("the cluster must not shrink to %s: %s", output.Counted(int(size), "node"), strings.Join(reasons, "; "))
			}
			return output.Printf(cmd, "the cluster may shrink to %s\n", output.Counted(int(size), "node"))
		},
	}
	cmd.Flags().UintVar(&from, "from", 0, "the present number of nodes; if it is at most SIZE, succeed without asking the cluster")
	return cmd
}

// mayNotShrink returns what the cluster would lose with the nodes from the ID first on.
func mayNotShrink(v *api.ClusterView, first kafka.BrokerID) (reasons []string) {
	if v.Controller < 0 {
		return []string{"no controller is elected, so the state of the cluster is unknown"}
	}
	votes := 0
	for _, b := range v.Brokers {
		live := b.State == api.StateLive
		switch remove := fmt.Sprintf("run 'chronik cluster remove %d --wait' first", b.ID); {
		case b.ID < first:
			if b.Voter && live {
				votes++
			}
		case b.Replicas > 0:
			reasons = append(reasons, fmt.Sprintf("node %d has %s: %s", b.ID, output.Counted(b.Replicas, "replica"), remove))
		case live && !b.Draining:
			reasons = append(reasons, fmt.Sprintf("node %d can get replicas at any time: %s", b.ID, remove))
		}
	}
	if votes <= len(v.Voters)/2 {
		reasons = append(reasons, fmt.Sprintf("%d of %d voters would be left, which is no majority: remove one node at a time", votes, len(v.Voters)))
	}
	return reasons
}
