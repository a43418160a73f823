package group

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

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
			values, err := input.KeyValues(cmd, "config", set)
			if err == nil {
				err = input.Removals(values, unset, config.CheckGroupKey)
			}
			switch {
			case err != nil:
				return err
			case dryRun && len(values) == 0:
				return exit.Usagef("--dry-run needs --config or --delete-config")
			case c.JSON && len(values) > 0:
				return exit.Usagef("--json is only for showing the configuration")
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
				if len(values) == 0 {
					return showConfig(ctx, cmd, c, a, names[0])
				}
				change := admin.Setting(admin.Group, names[0], values)
				// Without the check, a node would set the valid keys.
				if err := admin.First(a.Dry(true).AlterConfigs(ctx, change)); err != nil {
					return err
				}
				before, _ := Config(ctx, a, names[0]) // the user may lack DESCRIBE_CONFIGS
				own := before.From(config.FromGroup)
				for _, note := range ConfigNotes(ctx, a, change, own, admin.Applied(own, values)) {
					output.Note(cmd, "%s", note)
				}
				if dryRun {
					return output.Printf(cmd, "%s can be altered; nothing was changed\n", names[0])
				}
				if err := admin.First(a.AlterConfigs(ctx, change)); err != nil {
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

// configEntry is the value of a group key.
type configEntry struct {
	Value  string `json:"value"`
	Source string `json:"source"` // group, broker or default
}

// Config returns all keys of a group.
func Config(ctx context.Context, a admin.Client, group string) (admin.Config, error) {
	keys, err := a.Config(ctx, admin.Group, group)
	if err != nil {
		err = fmt.Errorf("configuration of group %s: %w", group, err)
	}
	return keys, err
}

func showConfig(ctx context.Context, cmd *cobra.Command, c *connect.Flags, a admin.Client, group string) error {
	described, err := Config(ctx, a, group)
	if err != nil {
		return err
	}
	sources := map[config.Source]string{config.FromGroup: "group", config.FromDefault: "default"}
	entries := map[string]configEntry{}
	for _, k := range described.Keys {
		entries[k.Name] = configEntry{described.Value(k.Name), cmp.Or(sources[config.Source(k.Source)], "broker")}
	}
	var rows [][]string
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		rows = append(rows, output.Row(key, output.Printable(entries[key].Value), entries[key].Source))
	}
	return c.PrintList(cmd, entries, []string{"KEY", "VALUE", "SOURCE"}, rows)
}
