package cluster

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

func newUpgrade(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Raise the cluster level after all nodes are upgraded",
		Long: `Upgrade raises the cluster level to that of this release. This cannot be undone:
the nodes then write new formats, so none can return to its previous release.
All registered nodes must run a release that supports the level.

If the level cannot be raised, the exit code is 1 and the error names the
reason, also with --dry-run.`,
		Example: `  chronik cluster upgrade --dry-run
  chronik cluster upgrade`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
			defer cancel()
			v, err := getStatus(ctx, c)
			if err != nil { // HTTP may be off
				output.Note(cmd, "the releases of the nodes are unknown: %v", err)
			} else if err := printReleases(cmd.OutOrStdout(), v); err != nil {
				return err
			}
			if err := raiseLevel(ctx, c, dryRun); err != nil {
				return err
			}
			said := "the cluster is at level %d\n"
			if dryRun && (v == nil || v.Level < compat.Newest) {
				said = "the cluster can be raised to level %d; nothing was changed\n"
			}
			return output.Printf(cmd, said, compat.Newest)
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check whether the level can be raised, without changing it")
	return cmd
}

// printReleases prints the release of each node. It returns an error if the controller's release
// cannot raise the level.
func printReleases(w io.Writer, v *api.ClusterView) error {
	if _, err := fmt.Fprintf(w, "cluster %s: level %d\n\n", v.ClusterID, v.Level); err != nil {
		return err
	}
	var rows [][]string
	var older error
	for i := range v.Brokers {
		b := &v.Brokers[i]
		levels := ""
		if b.Release != nil {
			levels = fmt.Sprintf("%d to %d", b.Release.Lowest, b.Release.Highest)
			if b.ID == v.Controller && b.Release.Highest < compat.Newest {
				older = fmt.Errorf("the cluster stays at level %d: upgrade the controller, node %d, which runs an older release", v.Level, b.ID)
			}
		}
		stored := "no answer"
		if b.Level != nil {
			stored = strconv.Itoa(int(*b.Level))
		}
		rows = append(rows, output.Row(b.ID, b.State, releaseOf(b), levels, stored))
	}
	if err := output.Table(w, []string{"NODE", "STATE", "RELEASE", "SUPPORTS LEVELS", "IS AT LEVEL"}, rows); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(w); err != nil {
		return err
	}
	return older
}

func releaseOf(b *api.BrokerView) string {
	switch {
	case b.Release == nil:
		return "unknown"
	case b.Release.Name == "":
		return "older"
	}
	return b.Release.Name
}

// raiseLevel requests the level of this release from the controller.
func raiseLevel(ctx context.Context, c *connect.ClusterFlags, dryRun bool) error {
	client, err := c.Open()
	if err != nil {
		return err
	}
	defer client.Close()
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.ValidateOnly = dryRun
	update := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
	update.Feature, update.MaxVersionLevel, update.UpgradeType = kafkaapi.LevelFeature, int16(compat.Newest), 1
	req.FeatureUpdates = append(req.FeatureUpdates, update)
	if _, err := kadm.NewClient(client).BrokerMetadata(ctx); err != nil {
		return c.Explain(err)
	}
	// Any node whose release has levels forwards the request to the controller.
	for _, b := range client.DiscoveredBrokers() {
		var resp kmsg.Response
		if resp, err = b.Request(ctx, req); err == nil {
			answer := resp.(*kmsg.UpdateFeaturesResponse)
			return connect.RefusedBy(answer.ErrorCode, answer.ErrorMessage)
		}
	}
	return fmt.Errorf("no node supports raising the cluster level; does one run this release? %w", c.Explain(err))
}

func newUnregister(c *connect.ClusterFlags) *cobra.Command {
	var loseData bool
	cmd := &cobra.Command{
		Use:   "unregister NODE",
		Short: "Remove a permanently failed node from the cluster",
		Long: `Unregister removes a stopped node from the cluster's metadata and voters. A live
node must be stopped first. From cluster level 2 on, other nodes take over its
replicas at once, also if rebalance.enable is false. Replicas that no node can
take stay assigned to its ID: a new node with this ID copies them from the other
nodes.

If one of its partitions has no other in-sync replica, the node is removed only
with --lose-data. Records that only this node has are then lost, even if it
returns. The check covers the topics that you may describe.`,
		Example: `  chronik cluster unregister 3`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return exit.Usage(err)
			}
			if !loseData {
				alone, err := partitionsWith(cmd, c, func(p kadm.PartitionDetail) bool {
					return slices.Contains(p.Replicas, id) && !slices.ContainsFunc(p.ISR, func(other int32) bool { return other != id })
				})
				if err != nil {
					return err
				}
				if len(alone) > 0 {
					return fmt.Errorf("node %d may have the only copy of %s: start the stopped replicas and use 'chronik cluster remove %[1]d --wait', "+
						"or stop it first and give up these records with --lose-data", id, output.SomeOf(alone))
				}
			}
			if err := unregister(cmd, c, id); err != nil {
				return err
			}
			return output.Printf(cmd, "unregistered node %d\n", id)
		},
	}
	cmd.Flags().BoolVar(&loseData, "lose-data", false, "remove the node although it may have the only copy of partitions")
	return cmd
}

func unregister(cmd *cobra.Command, c *connect.ClusterFlags, id int32) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	client, err := c.Open()
	if err != nil {
		return err
	}
	defer client.Close()
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = id
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return fmt.Errorf("unregister node %d: %w", id, c.Explain(err))
	}
	return connect.RefusedBy(resp.ErrorCode, resp.ErrorMessage)
}
