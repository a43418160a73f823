package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

func newDrain(c *connect.ClusterFlags) *cobra.Command {
	var dryRun, wait bool
	cmd := &cobra.Command{
		Use:   "drain NODE",
		Short: "Move all replicas of a node to other nodes",
		Long: `Drain moves all replicas of a node to other nodes, and stops assigning new ones
to it. The node keeps serving clients while it drains. Once it is empty, it can
be stopped and removed with 'chronik cluster remove'.

The command refuses to drain a node if the other nodes cannot take all replicas.
If a node that must take replicas is down, these replicas move once it returns.`,
		Example: `  chronik cluster drain 4 --dry-run
  chronik cluster drain 4 --wait`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return err
			}
			plan, err := getPlan(cmd.Context(), c, "?drain="+args[0])
			if err != nil {
				return err
			}
			if dryRun {
				return cmp.Or(printDrain(cmd, c, plan, id), c.CheckNode(cmd, id, drainKeys("true", "")))
			}
			if err := plan.CheckDrain(kafka.BrokerID(id)); err != nil {
				return err
			}
			if err := setDrain(cmd, c, id, "true", ""); err != nil {
				return err
			}
			output.Report(cmd, "plan", plan)
			said := fmt.Sprintf("node %d is draining", id)
			if n, nodes := delayed(plan); n > 0 {
				said += fmt.Sprintf("; it keeps %s until node %s returns", human.Count(n, "replica"), strings.ReplaceAll(output.IDs(nodes), ",", " or "))
			}
			if err := output.Println(cmd, said); err != nil || !wait {
				return err
			}
			if err := watchMoves(cmd, c, drained(id)); err != nil {
				return err
			}
			return tellMayStop(cmd, c, id)
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the planned moves and change nothing")
	cmd.Flags().BoolVar(&wait, "wait", false, "print the progress and return once the node is empty")
	connect.LimitWait(cmd, &wait)
	return cmd
}

// delayed returns the number of replicas that cannot move until other nodes are running, and these
// nodes.
func delayed(v *api.BalanceView) (replicas int, nodes []int32) {
	for _, u := range v.Unmet {
		if len(u.WaitsFor) > 0 {
			replicas++
		}
		for _, id := range u.WaitsFor {
			if !slices.Contains(nodes, int32(id)) {
				nodes = append(nodes, int32(id))
			}
		}
	}
	return replicas, nodes
}

func newUndrain(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "undrain NODE",
		Short: "Allow replicas on a node again",
		Example: `  chronik cluster undrain 4 --dry-run
  chronik cluster undrain 4`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return err
			}
			if dryRun {
				plan, err := getPlan(cmd.Context(), c, "?undrain="+args[0])
				if err != nil {
					return err
				}
				return cmp.Or(printPlan(cmd, c, plan), c.CheckNode(cmd, id, drainKeys("", "")))
			}
			return undrain(cmd, c, id)
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the planned moves and change nothing")
	return cmd
}

// undrain ends a drain over Kafka's protocol. If HTTP is available, it also reports whether the
// node will still get no replicas.
func undrain(cmd *cobra.Command, c *connect.ClusterFlags, id int32) error {
	if err := setDrain(cmd, c, id, "", ""); err != nil {
		return err
	}
	output.Report(cmd, "node", id)
	said := fmt.Sprintf("node %d may have replicas", id)
	if v, err := quickStatus(cmd, c); err == nil {
		if node := v.Broker(kafka.BrokerID(id)); node != nil && node.Emptied {
			said = fmt.Sprintf("node %d does not drain%s", id, metadata.EmptiedAdvice(node.ID))
		}
	}
	return output.Println(cmd, said)
}

// setDrain sets whether a node drains, and which node takes its replicas; "" removes the key.
func setDrain(cmd *cobra.Command, c *connect.ClusterFlags, id int32, drain, to string) error {
	return c.AlterNode(cmd, id, drainKeys(drain, to))
}

func drainKeys(drain, to string) map[string]string {
	return map[string]string{metadata.DrainKey: drain, metadata.DrainToKey: to}
}

// drained returns a condition for watchMoves: the node has no replicas. It fails if the drain is
// cancelled or cannot finish.
func drained(id int32) func(*api.BalanceView) (bool, error) {
	drains := false
	node := kafka.BrokerID(id)
	return func(v *api.BalanceView) (bool, error) {
		if isEmpty(v, id) {
			return true, nil
		}
		leaves := slices.ContainsFunc(v.Brokers, func(b api.LoadView) bool { return b.ID == node && b.Leaves })
		if drains && !leaves {
			return false, fmt.Errorf("node %d no longer drains: somebody has ended it with 'chronik cluster undrain'", id)
		}
		drains = leaves
		moves := slices.ContainsFunc(v.Moving, func(m api.MovingView) bool { return slices.Contains(m.From, node) }) ||
			slices.ContainsFunc(v.Planned, func(m api.MoveView) bool { return slices.Contains(m.From, node) && !slices.Contains(m.To, node) })
		if moves {
			return false, nil
		}
		return false, v.CheckDrain(node)
	}
}

// tellMayStop tells whether a node that has been emptied can be stopped: it may still have a vote
// that the cluster needs, or the only copy of records.
func tellMayStop(cmd *cobra.Command, c *connect.ClusterFlags, id int32) error {
	var may api.MayStopView
	if err := patiently(cmd, c, func() error { return c.Get(cmd.Context(), fmt.Sprintf("/v1/may-stop/%d", id), &may) }); err != nil {
		return err
	}
	reportMayStop(cmd, may)
	said := fmt.Sprintf("node %d is empty and may be stopped", id)
	if !may.MayStop {
		said = fmt.Sprintf("node %d is empty, but must not be stopped now: %s", id, strings.Join(may.Reasons, "; "))
	}
	if v, err := quickStatus(cmd, c); err == nil {
		if node := v.Broker(kafka.BrokerID(id)); node != nil && node.KeptFiles > 0 {
			said = fmt.Sprintf("node %d has no replicas, but must not be removed yet: it %s", id, api.KeptAdvice)
		}
	}
	return output.Println(cmd, said)
}
