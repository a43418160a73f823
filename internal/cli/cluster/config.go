package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/retention"
)

func newConfig(c *connect.ClusterFlags) *cobra.Command {
	var change input.ConfigChange
	cmd := &cobra.Command{
		Use:   "config [NODE]",
		Short: "Show or change the configuration of running nodes",
		Long: `Config shows or changes a node's settings. Without NODE, it works on the
cluster-wide defaults. Changes are stored in the cluster, survive restarts, and
override the node's configuration file and flags.

If a change deletes records, backups or the offsets of groups, the command says
so, and on a terminal asks for confirmation.`,
		Example: `  chronik cluster config 1
  chronik cluster config --config log.retention.ms=30d --dry-run
  chronik cluster config 1 --delete-config log.retention.ms`,
		Args: cobra.MaximumNArgs(1),
	}
	c.AddJSON(cmd)
	question := input.AddQuestion(cmd)
	change.Add(cmd, "remove the override for `KEY`; repeatable")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		node := admin.Routed
		if len(args) > 0 {
			id, err := nodeID(args[0])
			if node = kafka.BrokerID(id); err != nil {
				return err
			}
		}
		values, err := change.Values(cmd, admin.CheckNodeKey, c.JSON)
		if err != nil {
			return err
		}
		if len(values) == 0 {
			return showConfig(cmd, c, node)
		}
		return alterConfig(cmd, c, node, values, change.DryRun, question)
	}
	return cmd
}

func showConfig(cmd *cobra.Command, c *connect.ClusterFlags, node kafka.BrokerID) error {
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		client, name := a.Node(node)
		view, err := client.Keys(ctx, admin.Broker, name)
		if err != nil {
			return err
		}
		var rows [][]string
		for _, k := range view.Keys {
			changes := "at run time"
			if k.ReadOnly {
				changes = "at the start"
			}
			if k.Secret && k.Value == "" {
				k.Value = "(hidden)"
			}
			rows = append(rows, output.Row(k.Name, k.Source, changes, output.Printable(k.Value)))
		}
		return c.PrintList(cmd, view.Keys, []string{"KEY", "SOURCE", "CHANGES", "VALUE"}, rows)
	})
}

func alterConfig(
	cmd *cobra.Command, c *connect.ClusterFlags, node kafka.BrokerID, values map[string]*string, dryRun bool, question input.Question,
) error {
	var loss *api.Loss
	nodes := "all nodes"
	if node != admin.Routed {
		nodes = fmt.Sprint("node ", node)
	}
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		if err := a.Dry(true).SetNodeConfig(ctx, node, values); err != nil {
			return err
		}
		deleted := func() []api.DeletedTopicView {
			var v api.ProtectionView
			if err := c.Get(ctx, "/v1/backups/topics", &v); err != nil {
				output.Note(cmd, "cannot list the deleted topics: %v", err)
			}
			return v.Deleted
		}
		if loss = retention.PreviewDefaults(ctx, a, node, values, time.Now(), deleted); loss != nil {
			for _, reason := range loss.Reasons {
				output.Note(cmd, "%s", reason)
			}
			output.Note(cmd, "this %s", loss.Amount(human.Size[int64]))
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case dryRun:
		return output.Printf(cmd, "%s can be altered; nothing was changed\n", nodes)
	case loss.Deletes():
		if err := question.Ask("alter " + nodes); err != nil {
			return err
		}
	}
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { // start a new --timeout, since the user may have taken long to confirm
		if err := a.SetNodeConfig(ctx, node, values); err != nil {
			return err
		}
		if _, ok := values[metadata.SuperUsersKey]; ok {
			connect.NoteUnconfirmed(ctx, cmd, a)
		}
		return output.Printf(cmd, "altered %s\n", nodes)
	})
}
