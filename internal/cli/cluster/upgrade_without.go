package cluster

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/base/compat"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// raiseWithout asks a node whose start waits to raise the cluster to the floor without some nodes.
func raiseWithout(cmd *cobra.Command, c *connect.ClusterFlags, without []string, dryRun bool) error {
	change := api.ClusterChange{Level: new(compat.Floor)}
	for _, text := range without {
		id, err := nodeID(text)
		if err != nil {
			return err
		}
		change.Without = append(change.Without, kafka.BrokerID(id))
	}
	if len(change.Without) == 0 {
		return exit.Usagef("--without needs the ID of a node")
	}
	if !cmd.Flags().Changed("http") {
		return exit.Usagef("--without needs --http with the address of a waiting node, which its log names")
	}
	before, err := getStatus(cmd.Context(), c)
	switch {
	case err != nil: // the permission to alter the cluster is enough for the raise
		output.Note(cmd, "the partitions that stay offline are unknown: %v", err)
	case before.Level >= compat.Floor:
		output.Report(cmd, "level", before.Level)
		return output.Printf(cmd, "the cluster is at level %d\n", before.Level)
	default:
		if err := printOnlyCopies(cmd, before, change.Without); err != nil {
			return err
		}
	}
	err = c.WithNodes(cmd, func(ctx context.Context, nodes []connect.Node) error {
		return connect.AskAny(nodes, func(n connect.Node) error {
			n.Patience = c.Timeout
			_, err := n.Change(ctx, http.MethodPatch, fmt.Sprintf("/v1/cluster?dry_run=%t", dryRun), change)
			return err
		})
	})
	if err != nil {
		return err
	}
	output.Report(cmd, "level", compat.Floor)
	if dryRun {
		return output.Printf(cmd, "the cluster can be raised to level %d; nothing was changed\n", compat.Floor)
	}
	return output.Printf(cmd, "the cluster is at level %d\n", compat.Floor)
}

// printOnlyCopies says which partitions cannot serve without the nodes.
func printOnlyCopies(cmd *cobra.Command, v *api.ClusterView, without []kafka.BrokerID) error {
	for _, b := range v.Brokers {
		if b.OnlyCopies == 0 || !slices.Contains(without, b.ID) {
			continue
		}
		output.ReportItem(cmd, "only_copies", map[string]int{"node": int(b.ID), "partitions": b.OnlyCopies})
		const text = "node %d has the only complete copy of %s, which can stay offline until it returns\n"
		if err := output.Printf(cmd, text, b.ID, human.Count(b.OnlyCopies, "partition")); err != nil {
			return err
		}
	}
	return nil
}
