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
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

func newConfig(c *connect.Flags) *cobra.Command {
	var change input.ConfigChange
	var question input.Question
	cmd := &cobra.Command{
		Use:   "config GROUP",
		Short: "Show or change a group's configuration",
		Long: `Config shows or changes a group's settings. The group does not have to exist
yet. If any setting is rejected, nothing is changed.

A change can let retention delete records that a share group has not finished.
The command then prints their number, and on a terminal asks for confirmation.`,
		Example: `  chronik group config workers
  chronik group config workers -c share.auto.offset.reset=earliest \
    -c chronik.share.backoff.ms=1000
  chronik group config workers --delete-config chronik.share.backoff.ms`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteGroups(),
		RunE: func(cmd *cobra.Command, names []string) error {
			values, err := change.Values(cmd, config.CheckGroupKey, c.JSON)
			if err != nil {
				return err
			}
			if len(values) == 0 {
				return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return showConfig(ctx, cmd, c, a, names[0]) })
			}
			return alterConfig(cmd, c, names[0], values, change.DryRun, question)
		},
	}
	c.AddJSON(cmd)
	question = input.AddQuestion(cmd)
	change.Add(cmd, "reset `KEY` to its default; repeatable")
	return cmd
}

func alterConfig(cmd *cobra.Command, c *connect.Flags, group string, values map[string]*string, dryRun bool, question input.Question) error {
	change, loss := admin.Setting(admin.Group, group, values), ""
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		// Check all keys before the notes and the question.
		if err := admin.First(a.Dry(true).AlterConfigs(ctx, change)); err != nil {
			return err
		}
		described, _ := Config(ctx, a, group) // the user may lack DESCRIBE_CONFIGS
		before := described.From(config.FromGroup)
		after := admin.Applied(before, values)
		for _, note := range a.GroupConfigNotes(ctx, change, before, after) {
			output.Note(cmd, "%s", note)
		}
		ctx, cancel := fetch.WithPatience(ctx)
		defer cancel()
		if loss = a.HoldLoss(ctx, group, before, after); loss != "" {
			output.Note(cmd, "%s", loss)
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case dryRun:
		return output.Printf(cmd, "%s can be altered; nothing was changed\n", group)
	case loss != "":
		if err := question.Ask("alter " + group); err != nil {
			return err
		}
	}
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { // start a new --timeout, since the user may have taken long to confirm
		if err := admin.First(a.AlterConfigs(ctx, change)); err != nil {
			return err
		}
		return output.Printf(cmd, "altered %s\n", group)
	})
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
