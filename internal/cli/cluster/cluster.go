package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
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
	cmd.AddCommand(newStatus(c), newWatch(c), newUnregister(c), newAdvertise(c), newConfig(c))
	for _, sub := range []*cobra.Command{
		newUpgrade(c), newDrain(c), newUndrain(c), newRebalance(c), newMove(c), newRelease(c),
		newMayStop(c), newMayShrink(c), newRemove(c), newReplace(c),
	} {
		cmd.AddCommand(output.AddReport(sub))
	}
	cmd.AddCommand(output.AddReport(newElect(c), "partitions"))
	connect.CompleteArguments(cmd, c.CompletePartitions(), "elect")
	return cmd
}

func newAdvertise(c *connect.ClusterFlags) *cobra.Command {
	var reset bool
	cmd := &cobra.Command{
		Use:   "advertise NODE [[LISTENER://]HOST:PORT...]",
		Short: "Change a running node's advertised address",
		Long: `Advertise sets the address at which clients reach a node, for example after a
container's port was published on a random host port. LISTENER is a listener's
name, as given in the node's --kafka. A listener without a name is identified by
its protocol: PLAINTEXT (the default), SSL, SASL_PLAINTEXT or SASL_SSL. Other
listeners keep the address with which the node was started.

The cluster stores the addresses in the node's advertised.listeners setting.
They override --advertise, even after a restart, until --reset.

The command connects only to the bootstrap address, so it also works while the
advertised addresses are unreachable.`,
		Example: `  chronik cluster advertise 1 localhost:32768 -b localhost:32768
  chronik cluster advertise 2 EXTERNAL://kafka.example.com:31002
  chronik cluster advertise 1 --reset`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return err
			}
			if reset == (len(args) > 1) {
				return exit.Usagef("give either the addresses of the node or --reset")
			}
			value, err := advertisedValue(args[1:])
			if err != nil {
				return exit.Usage(err)
			}
			if err := c.AlterNodeAtBootstrap(cmd, id, map[string]string{config.AdvertisedKey: value}); err != nil {
				return err
			}
			if reset {
				value = "the addresses of its start"
			}
			return output.Println(cmd, fmt.Sprintf("node %d advertises %s", id, value))
		},
	}
	cmd.Flags().BoolVar(&reset, "reset", false, "return to the addresses with which the node was started")
	return cmd
}

// advertisedValue returns the value of advertised.listeners for the addresses in the arguments.
func advertisedValue(args []string) (string, error) {
	list := config.SplitList(strings.Join(args, ","))
	if len(list) == 0 && len(args) > 0 {
		return "", errors.New("the address is empty: want HOST:PORT")
	}
	for i, e := range list {
		name, addr, named := strings.Cut(e, "://")
		if !named {
			name, addr = "PLAINTEXT", e
		}
		if _, _, err := config.SplitHostPort(addr); err != nil {
			return "", err
		}
		list[i] = config.KafkaListener(name) + "://" + addr
	}
	return strings.Join(list, ","), nil
}

func newUpgrade(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	var without []string
	cmd := &cobra.Command{
		Use:   "upgrade",
		Short: "Raise the cluster level after all nodes are upgraded",
		Long: `Upgrade finalizes a rolling upgrade by raising the cluster level, chronik's
counterpart of Kafka's metadata.version. This cannot be undone: the nodes start
writing new formats, so you can no longer downgrade. All registered nodes must
run a release that supports the new level.

If the level cannot be raised, the command prints the reason and exits with 1.
--dry-run does the same.

Below level 17, upgraded nodes wait at their start for nodes that are down and
last ran a release before 0.17.0. --without ends that wait, and raises the level
only to 17. The nodes that it names keep their replicas. Waiting nodes serve no
Kafka clients, so give the address of one with --http.`,
		Example: `  chronik cluster upgrade --dry-run
  chronik cluster upgrade
  chronik cluster upgrade --without 3 --http 127.0.0.1:6092`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("without") {
				return raiseWithout(cmd, c, without, dryRun)
			}
			v, err := getStatus(cmd.Context(), c)
			if err != nil { // HTTP may be off
				output.Note(cmd, "the releases of the nodes are unknown: %v", err)
			} else {
				output.Report(cmd, "nodes", v.Brokers)
				if err := printReleases(cmd.OutOrStdout(), v); err != nil {
					return err
				}
			}
			if err := RaiseLevel(cmd.Context(), c, compat.Newest, dryRun); err != nil {
				return err
			}
			output.Report(cmd, "level", compat.Newest)
			said := "the cluster is at level %d\n"
			if dryRun && (v == nil || v.Level < compat.Newest) {
				said = "the cluster can be raised to level %d; nothing was changed\n"
			}
			return output.Printf(cmd, said, compat.Newest)
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check whether the level can be raised, without changing it")
	cmd.Flags().StringSliceVar(&without, "without", nil, "IDs of nodes that are down: stop waiting for them")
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

// RaiseLevel requests a level from the controller.
func RaiseLevel(ctx context.Context, c *connect.ClusterFlags, to compat.Level, dryRun bool) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	client, err := c.Open()
	if err != nil {
		return err
	}
	defer client.Close()
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.ValidateOnly = dryRun
	update := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
	update.Feature, update.MaxVersionLevel, update.UpgradeType = kafkaapi.LevelFeature, int16(to), 1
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
	var loseData, dryRun bool
	cmd := &cobra.Command{
		Use:   "unregister NODE",
		Short: "Remove a permanently failed node from the cluster",
		Long: `Unregister removes a stopped node from the cluster's metadata and quorum. A live
node must be stopped first. Other nodes take over its replicas at once, even if
rebalance.enable is false. Replicas that no node can take stay assigned to its
ID: a new node with this ID copies them from the other nodes.

If one of its partitions has no other in-sync replica, the node is removed only
with --lose-data. Records that only this node has are then lost, even if it
returns. The check covers the topics that you may describe.`,
		Example: `  chronik cluster unregister 3`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			id, err := nodeID(args[0])
			if err != nil {
				return err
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
						"or stop it first and give up these records with --lose-data", id, human.List(alone, 5))
				}
			}
			run := unregister
			if dryRun {
				run = checkUnregistration
			}
			if err := run(cmd, c, id); err != nil {
				return err
			}
			return output.Printf(cmd, "%s node %d\n", output.Did(dryRun, "unregistered", "unregister"), id)
		},
	}
	cmd.Flags().BoolVar(&loseData, "lose-data", false, "remove the node although it may have the only copy of partitions")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the removal, and change nothing")
	return cmd
}

// checkUnregistration is the dry run of unregister, whose request has none.
func checkUnregistration(cmd *cobra.Command, c *connect.ClusterFlags, id int32) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		if err := a.MayAlter(ctx); err != nil {
			return err
		}
		req := kmsg.NewPtrDescribeClusterRequest()
		req.IncludeFencedBrokers = true
		resp, err := req.RequestWith(ctx, a)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(resp.Brokers, func(b kmsg.DescribeClusterResponseBroker) bool { return b.NodeID == id })
		switch {
		case resp.ErrorCode != 0:
			return admin.Err(resp.ErrorCode, resp.ErrorMessage)
		case i < 0:
			return fmt.Errorf("broker ID %d is not currently registered", id)
		case !resp.Brokers[i].IsFenced:
			return fmt.Errorf("broker %d is live: stop it first", id)
		}
		return nil
	})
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
