package group

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
)

type configOperation = kmsg.IncrementalAlterConfigsRequestResourceConfig

func newConfig(c *connect.Flags) *cobra.Command {
	var set, unset []string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "config GROUP",
		Short: "Show or change a group's configuration",
		Long: `Config shows the keys of a group with their values, or changes them. The group
need not exist yet. If a key is refused, nothing is changed.`,
		Example: `  chronik group config workers
  chronik group config workers -c share.auto.offset.reset=earliest \
    -c chronik.share.backoff.ms=1000
  chronik group config workers --delete-config chronik.share.backoff.ms`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteGroups(),
		RunE: func(cmd *cobra.Command, names []string) error {
			operations, err := configOperations(cmd, set, unset)
			switch {
			case err != nil:
				return err
			case dryRun && len(operations) == 0:
				return exit.Usagef("--dry-run needs --config or --delete-config")
			case c.JSON && len(operations) > 0:
				return exit.Usagef("--json is only for showing the configuration")
			}
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				if len(operations) == 0 {
					return showConfig(ctx, cmd, c, client, names[0])
				}
				// Without the check, a node would set the valid keys.
				if err := alterConfig(ctx, client, names[0], operations, true); err != nil {
					return err
				}
				for _, note := range ConfigNotes(ctx, client, names[0], ownConfig(ctx, client, names[0]), operations) {
					output.Note(cmd, "%s", note)
				}
				if dryRun {
					return output.Printf(cmd, "%s can be altered; nothing was changed\n", names[0])
				}
				if err := alterConfig(ctx, client, names[0], operations, false); err != nil {
					return err
				}
				return output.Printf(cmd, "altered %s\n", names[0])
			})
		},
	}
	c.AddJSON(cmd)
	f := cmd.Flags()
	f.StringArrayVarP(&set, "config", "c", nil, "set `KEY=VALUE`; repeatable")
	f.StringArrayVar(&unset, "delete-config", nil, "reset `KEY` to its default; repeatable")
	f.BoolVar(&dryRun, "dry-run", false, "check the change, and change nothing")
	return cmd
}

func configOperations(cmd *cobra.Command, set, unset []string) (operations []configOperation, _ error) {
	values, err := input.KeyValues(cmd, "config", set)
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		operations = append(operations, configOperation{Name: key, Value: values[key]})
	}
	for _, key := range unset {
		if err := config.CheckGroupKey(key); err != nil { // a node deletes any name without an error
			return nil, exit.Usagef("--delete-config: %w", err)
		}
		if values[key] != nil {
			return nil, exit.Usagef("%s is in both --config and --delete-config", key)
		}
		operations = append(operations, configOperation{Name: key, Op: kmsg.IncrementalAlterConfigOpDelete})
	}
	return operations, nil
}

func alterConfig(ctx context.Context, client *kgo.Client, group string, operations []configOperation, check bool) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = check
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, Configs: operations},
	}
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	if len(resp.Resources) != 1 {
		return fmt.Errorf("the response lacks group %s", group)
	}
	return connect.BrokerError(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}

// ConfigEntry is the value of a group key.
type ConfigEntry struct {
	Value  string `json:"value"`
	Source string `json:"source"` // group, broker or default
}

// Config returns all keys of a group.
func Config(ctx context.Context, client *kgo.Client, group string) (map[string]ConfigEntry, error) {
	resp, err := connect.ConfigsRequest(kmsg.ConfigResourceTypeGroupConfig, []string{group}).RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	entries := map[string]ConfigEntry{}
	for _, r := range resp.Resources {
		if err := connect.BrokerError(r.ErrorCode, r.ErrorMessage); err != nil {
			return nil, fmt.Errorf("configuration of group %s: %w", group, err)
		}
		for _, k := range r.Configs {
			e := ConfigEntry{Source: "broker"}
			switch config.Source(k.Source) {
			case config.FromGroup:
				e.Source = "group"
			case config.FromDefault:
				e.Source = "default"
			}
			if k.Value != nil {
				e.Value = *k.Value
			}
			entries[k.Name] = e
		}
	}
	return entries, nil
}

// ownConfig returns the values that are set on a group, as far as the user may read them.
func ownConfig(ctx context.Context, client *kgo.Client, group string) map[string]string {
	entries, _ := Config(ctx, client, group)
	own := map[string]string{}
	for key, e := range entries {
		if e.Source == "group" {
			own[key] = e.Value
		}
	}
	return own
}

func showConfig(ctx context.Context, cmd *cobra.Command, c *connect.Flags, client *kgo.Client, group string) error {
	entries, err := Config(ctx, client, group)
	if err != nil {
		return err
	}
	var rows [][]string
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		rows = append(rows, output.Row(key, output.Printable(entries[key].Value), entries[key].Source))
	}
	return c.PrintList(cmd, entries, []string{"KEY", "VALUE", "SOURCE"}, rows)
}
