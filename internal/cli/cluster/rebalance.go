package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// enableKey is the cluster-wide broker key that lets the cluster start moves by itself.
const enableKey = "rebalance.enable"

func newRebalance(c *connect.ClusterFlags) *cobra.Command {
	var dryRun, wait, stop, start bool
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Show or stop partition reassignments",
		Long: `Rebalance shows running and planned partition reassignments (moves). The cluster
moves replicas automatically after a node has joined, is drained or has been
down for rebalance.lost.ms, unless rebalance.enable is false.

With --wait, it returns once nothing is left to move, and prints any balancing
goals that are not met. It exits with 1 if replicas remain on a node that is
lost, removed or draining.

With --stop, the moves in progress are cancelled, and rebalance.enable becomes
false. Drains continue; 'chronik cluster undrain' ends them. --start sets
rebalance.enable to true again.`,
		Example: `  chronik cluster rebalance --dry-run
  chronik cluster rebalance --wait
  chronik cluster rebalance --stop
  chronik cluster rebalance --start`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case stop:
				return stopMoves(cmd, c, dryRun)
			case start && dryRun:
				if err := c.CheckBrokers(cmd, enableKey, "true"); err != nil {
					return err
				}
			case start:
				if err := c.SetBrokers(cmd, enableKey, "true"); err != nil {
					return err
				}
				if err := output.Println(cmd, "moves may start"); err != nil || !wait {
					return err
				}
			}
			plan, err := getPlan(cmd.Context(), c, "")
			if err != nil {
				return err
			}
			if !wait || dryRun {
				return printPlan(cmd, c, plan)
			}
			err = watchMoves(cmd, c, func(v *api.BalanceView) (bool, error) {
				plan = v
				return nothingToMove(v)
			})
			if err != nil {
				return err
			}
			return tellBalance(cmd.OutOrStdout(), plan)
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "change nothing; print the planned moves or, with --stop, the moves that would be cancelled")
	cmd.Flags().BoolVar(&wait, "wait", false, "print the progress and return once nothing is left to move")
	connect.LimitWait(cmd, &wait)
	cmd.Flags().BoolVar(&stop, "stop", false, "cancel the moves in progress and start no others")
	cmd.Flags().BoolVar(&start, "start", false, "let the cluster start moves again after --stop")
	cmd.MarkFlagsMutuallyExclusive("stop", "start")
	cmd.MarkFlagsMutuallyExclusive("stop", "wait")
	return cmd
}

func newMayStop(c *connect.ClusterFlags) *cobra.Command {
	return &cobra.Command{
		Use:   "may-stop NODE",
		Short: "Check whether a node can be stopped safely",
		Long: `May-stop succeeds if, without this node, the cluster would still have its
metadata quorum, a leader for every partition, and enough in-sync replicas for
acks=all. Nodes that were stopped earlier must have recovered. Otherwise it
prints the reasons and exits with 1. A demoted node may also stop if the
partitions that depend on it are failing already.`,
		Example: "  chronik cluster may-stop 2 && ssh node2 systemctl restart chronik",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := nodeID(args[0]); err != nil {
				return err
			}
			var v api.MayStopView
			if err := c.Get(cmd.Context(), "/v1/may-stop/"+args[0], &v); err != nil {
				return err
			}
			reportMayStop(cmd, v)
			if !v.MayStop {
				return fmt.Errorf("node %s must not be stopped now: %s", args[0], strings.Join(v.Reasons, "; "))
			}
			return output.Printf(cmd, "node %s may be stopped\n", args[0])
		},
	}
}

func reportMayStop(cmd *cobra.Command, v api.MayStopView) {
	output.Report(cmd, "may_stop", v.MayStop)
	output.Report(cmd, "reasons", api.OrEmpty(v.Reasons))
}

func nodeID(arg string) (int32, error) {
	id, err := strconv.ParseInt(arg, 10, 32)
	if err != nil || id < 0 {
		return 0, exit.Usagef("%q is not a node ID", arg)
	}
	return int32(id), nil
}

// unavailableMax limits the wait for a plan. It exceeds the time to detect a failed node, during
// which no node can make a plan.
const unavailableMax = 5 * time.Second

func getPlan(ctx context.Context, c *connect.ClusterFlags, query string) (*api.BalanceView, error) {
	for began := time.Now(); ; {
		var v api.BalanceView
		err := c.Get(ctx, "/v1/rebalance"+query, &v)
		if api.Status(err) != http.StatusServiceUnavailable || time.Since(began) > unavailableMax {
			return &v, err
		}
		if err := clock.Pause(ctx, unavailableMax/10); err != nil {
			return nil, err
		}
	}
}

// stopMoves cancels the moves in progress. It must work during an outage, so it needs only the
// controller and no HTTP. Without HTTP it also cancels the moves of drains, which then start again.
func stopMoves(cmd *cobra.Command, c *connect.ClusterFlags, dryRun bool) error {
	set := c.SetBrokers
	if dryRun {
		set = c.CheckBrokers
	}
	if err := set(cmd, enableKey, "false"); err != nil {
		return err
	}
	v, unknown := quickStatus(cmd, c)
	var cancelled []string
	err := c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
		moving, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(ctx, client)
		if err == nil {
			err = connect.RefusedBy(moving.ErrorCode, moving.ErrorMessage)
		}
		if err != nil {
			return err
		}
		var moves kadm.AlterPartitionAssignmentsReq
		for _, t := range moving.Topics {
			for _, p := range t.Partitions {
				if unknown != nil || !evacuates(v, &p) {
					moves.CancelAssign(t.Topic, p.Partition)
					cancelled = append(cancelled, fmt.Sprintf("%s/%d", t.Topic, p.Partition))
				}
			}
		}
		if dryRun && len(cancelled) > 0 {
			return admin.Over(client).MayAlter(ctx)
		} else if dryRun {
			return nil
		}
		return reassign(ctx, kadm.NewClient(client), moves, kerr.NoReassignmentInProgress) // a move may have ended meanwhile
	})
	if err != nil {
		return err
	}
	output.Report(cmd, "cancelled", api.OrEmpty(cancelled))
	said := human.Count(len(cancelled), "move") + " cancelled; 'chronik cluster rebalance --start' allows moves again"
	if dryRun {
		said = strings.Join(append(cancelled, human.Count(len(cancelled), "move")+" would be cancelled; nothing was changed"), "\n")
	}
	if _, err := fmt.Fprintln(cmd.OutOrStdout(), said); err != nil {
		return err
	}
	if unknown != nil {
		output.Note(cmd, "moves off nodes that drain continue; 'chronik cluster undrain' ends a drain")
		return nil
	}
	for _, b := range v.Brokers {
		if b.Draining && b.Replicas > 0 {
			output.Note(cmd, "node %d drains, and its replicas continue to move; 'chronik cluster undrain %d' ends that", b.ID, b.ID)
		}
	}
	return nil
}

// evacuates reports whether a move must continue: it takes a replica off a draining node, or
// cancelling it would put the replica back on a removed node.
func evacuates(v *api.ClusterView, p *kmsg.ListPartitionReassignmentsResponseTopicPartition) bool {
	return slices.ContainsFunc(p.Replicas, func(id int32) bool {
		node := v.Broker(kafka.BrokerID(id))
		if node == nil {
			return !slices.Contains(p.AddingReplicas, id)
		}
		return node.Draining && slices.Contains(p.RemovingReplicas, id)
	})
}

func newRelease(c *connect.ClusterFlags) *cobra.Command {
	var nodes []int32
	var all, dryRun bool
	cmd := &cobra.Command{
		Use:   "release [TOPIC | TOPIC/PARTITION]...",
		Short: "Return manually assigned replicas to automatic balancing",
		Long: `Release returns manually assigned (placed) replicas to automatic balancing.
Until then they stay where you put them with 'chronik cluster move', with
kafka-reassign-partitions.sh or when you created the topic, and a node that you
emptied in this way stays empty.

With --node, the node gets its share of the replicas again, and the partitions
that you have moved off it are released. 'chronik cluster rebalance' shows what
is placed.`,
		Example: `  chronik cluster release orders/0
  chronik cluster release --node 4 --dry-run
  chronik cluster release --all`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if all == (len(args)+len(nodes) > 0) {
				return exit.Usagef("want topics, partitions or --node, or else --all")
			}
			query := url.Values{"release": args}
			for _, id := range nodes {
				query.Add("release_node", fmt.Sprint(id))
			}
			if all {
				query.Set("release_all", "true")
			}
			plan, err := getPlan(cmd.Context(), c, "?"+query.Encode())
			if err != nil {
				return err
			}
			return release(cmd, c, plan, dryRun)
		},
	}
	cmd.Flags().Int32SliceVar(&nodes, "node", nil, "IDs of nodes that get their share of the replicas again")
	cmd.Flags().BoolVar(&all, "all", false, "release all partitions and nodes")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print the moves that would follow and change nothing")
	return cmd
}

func release(cmd *cobra.Command, c *connect.ClusterFlags, plan *api.BalanceView, dryRun bool) error {
	p := &output.Lines{W: cmd.OutOrStdout()}
	what := placedText(plan.Released)
	switch {
	case what == "":
		p.Printf("nothing to release: these replicas were not placed by hand")
		return p.Err
	case dryRun:
		if err := cmp.Or(printPlan(cmd, c, plan), checkRelease(cmd, c, plan.Released)); err != nil {
			return err
		}
		p.Printf("would release %s; nothing was changed", what)
		return p.Err
	}
	if len(plan.Released.Topics) > 0 {
		err := c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
			return releasePartitions(ctx, client, plan.Released.Topics)
		})
		if err != nil {
			return err
		}
	}
	for _, id := range plan.Released.Emptied {
		if err := c.AlterNode(cmd, int32(id), map[string]string{metadata.EmptiedKey: ""}); err != nil {
			return err
		}
	}
	output.Report(cmd, "plan", plan)
	p.Printf("released %s; %s planned", what, human.Count(len(plan.Planned), "move"))
	return p.Err
}

func checkRelease(cmd *cobra.Command, c *connect.ClusterFlags, v *api.PlacedView) (err error) {
	if len(v.Topics) > 0 {
		err = c.CheckAlter(cmd)
	}
	for _, id := range v.Emptied {
		err = cmp.Or(err, c.CheckNode(cmd, int32(id), map[string]string{metadata.EmptiedKey: ""}))
	}
	return err
}

func releasePartitions(ctx context.Context, client *kgo.Client, placed []api.PlacedTopicView) error {
	var topics []kmsg.AlterPartitionAssignmentsRequestTopic
	for _, t := range placed {
		topic := kmsg.AlterPartitionAssignmentsRequestTopic{Topic: t.Name}
		for _, index := range t.Partitions {
			p := kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: index}
			kafkaapi.SetRelease(&p)
			topic.Partitions = append(topic.Partitions, p)
		}
		topics = append(topics, topic)
	}
	return alterAssignments(ctx, client, topics, func(name string, refusal error) error { return fmt.Errorf("release %s: %w", name, refusal) })
}

// placedText names the partitions whose replicas an operator has chosen, and the nodes off which an
// operator has moved all replicas; "" if there are none.
func placedText(v *api.PlacedView) string {
	if v == nil {
		return ""
	}
	var parts, names []string
	partitions := 0
	for _, t := range v.Topics {
		names, partitions = append(names, t.Name), partitions+len(t.Partitions)
	}
	if partitions > 0 {
		parts = append(parts, human.Count(partitions, "partition")+" of "+human.List(names, 5))
	}
	if len(v.Emptied) == 1 {
		parts = append(parts, "the emptied node "+output.IDs(v.Emptied))
	} else if len(v.Emptied) > 1 {
		parts = append(parts, "the emptied nodes "+output.IDs(v.Emptied))
	}
	return strings.Join(parts, ", and ")
}

// printPlaced prints the manual placements that the plan leaves alone.
func printPlaced(p *output.Lines, v *api.BalanceView) {
	if what := placedText(&v.Placed); what != "" {
		p.Printf("kept as an operator has placed them, until 'chronik cluster release': %s", what)
	}
	for _, b := range v.Brokers {
		if b.Vacated > 0 && !b.Leaves && !slices.Contains(v.Placed.Emptied, b.ID) {
			p.Printf("node %d is not filled up: an operator has moved %s off it", b.ID, human.Count(b.Vacated, "replica"))
		}
	}
}
