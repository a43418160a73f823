package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

func newRelease(c *connect.ClusterFlags) *cobra.Command {
	var nodes []int32
	var all, dryRun bool
	cmd := &cobra.Command{
		Use:   "release [TOPIC | TOPIC/PARTITION]...",
		Short: "Let the cluster rebalance replicas that you have placed",
		Long: `Release lets the cluster rebalance replicas that you have placed. Until then
they stay where you put them with 'chronik cluster move', with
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
		p.Printf("nothing to release: no operator has placed that")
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
	p.Printf("released %s; %s planned", what, output.Counted(len(plan.Planned), "move"))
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

func releasePartitions(ctx context.Context, client *kgo.Client, topics []api.PlacedTopicView) error {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	for _, t := range topics {
		topic := kmsg.NewAlterPartitionAssignmentsRequestTopic()
		topic.Topic = t.Name
		for _, index := range t.Partitions {
			p := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
			p.Partition = index
			kafkaapi.SetRelease(&p)
			topic.Partitions = append(topic.Partitions, p)
		}
		req.Topics = append(req.Topics, topic)
	}
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = connect.RefusedBy(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return err
	}
	var errs []error
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := connect.RefusedBy(p.ErrorCode, p.ErrorMessage); err != nil {
				errs = append(errs, fmt.Errorf("release %s/%d: %w", t.Topic, p.Partition, err))
			}
		}
	}
	return errors.Join(errs...)
}

// placedText names placed partitions and emptied nodes; "" if there are none.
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
		parts = append(parts, output.Counted(partitions, "partition")+" of "+output.SomeOf(names))
	}
	if len(v.Emptied) == 1 {
		parts = append(parts, "the emptied node "+output.IDs(v.Emptied))
	} else if len(v.Emptied) > 1 {
		parts = append(parts, "the emptied nodes "+output.IDs(v.Emptied))
	}
	return strings.Join(parts, ", and ")
}

// printPlaced tells which placements of an operator the plan keeps.
func printPlaced(p *output.Lines, v *api.BalanceView) {
	if v.Placed == nil { // from an older release
		return
	}
	if what := placedText(v.Placed); what != "" {
		p.Printf("kept as an operator has placed them, until 'chronik cluster release': %s", what)
	}
	for _, b := range v.Brokers {
		if b.Vacated > 0 && !b.Leaves && !slices.Contains(v.Placed.Emptied, b.ID) {
			p.Printf("node %d is not filled up: an operator has moved %s off it", b.ID, output.Counted(b.Vacated, "replica"))
		}
	}
}

// notePlacedLevel warns if the cluster's level is too low to keep an operator's placement of
// replicas.
func notePlacedLevel(cmd *cobra.Command, c *connect.ClusterFlags) {
	if v, err := quickStatus(cmd, c); err == nil && v.Level > 0 && v.Level < metadata.PlacedLevel { // a move needs no HTTP
		output.Note(cmd, "at level %d, the cluster may undo this move; "+
			"to keep it, first run 'chronik cluster upgrade', or 'chronik cluster rebalance --stop'", v.Level)
	}
}
