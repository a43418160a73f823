package group

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

func newConfig(c *connect.Flags) *cobra.Command {
	var set, unset []string
	var dryRun bool
	var question input.Question
	cmd := &cobra.Command{
		Use:   "config GROUP",
		Short: "Show or change a group's configuration",
		Long: `Config shows the keys of a group with their values, or changes them. The group
need not exist yet. If a key is refused, nothing is changed.

A change can let retention delete records that a share group has not finished.
The command then prints their number, and on a terminal asks for confirmation.`,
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
			if len(values) == 0 {
				return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return showConfig(ctx, cmd, c, a, names[0]) })
			}
			return alterConfig(cmd, c, names[0], values, dryRun, question)
		},
	}
	c.AddJSON(cmd)
	question = input.AddQuestion(cmd)
	f := cmd.Flags()
	f.StringArrayVarP(&set, "config", "c", nil, "set `KEY=VALUE`; repeatable")
	f.StringArrayVar(&unset, "delete-config", nil, "reset `KEY` to its default; repeatable")
	f.BoolVar(&dryRun, "dry-run", false, "check the change, and change nothing")
	return cmd
}

func alterConfig(cmd *cobra.Command, c *connect.Flags, group string, values map[string]*string, dryRun bool, question input.Question) error {
	change, loss := admin.Setting(admin.Group, group, values), ""
	err := c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		// Check all keys first: a node would set the valid keys even if it refuses others.
		if err := admin.First(a.Dry(true).AlterConfigs(ctx, change)); err != nil {
			return err
		}
		described, _ := Config(ctx, a, group) // the user may lack DESCRIBE_CONFIGS
		before := described.From(config.FromGroup)
		after := admin.Applied(before, values)
		for _, note := range ConfigNotes(ctx, a, change, before, after) {
			output.Note(cmd, "%s", note)
		}
		ctx, cancel := fetch.WithPatience(ctx)
		defer cancel()
		if loss = HoldLoss(ctx, a, group, before, after); loss != "" {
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
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { // with a new --timeout, after the answer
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

// ConfigNotes describes the effects of a change of a group's keys, and names keys that will have no
// effect. before and after are the values set on the group. A user without DESCRIBE on the group
// gets fewer notes.
func ConfigNotes(ctx context.Context, client admin.Client, change admin.ConfigChange, before, after map[string]string) (notes []string) {
	group := change.ResourceName
	was, now := config.Default().ResolveShareGroup(before), config.Default().ResolveShareGroup(after)
	kind := typeOf(ctx, client, group)
	for _, op := range change.Configs {
		note := func(format string, args ...any) { notes = append(notes, op.Name+" "+fmt.Sprintf(format, args...)) }
		switch k := config.GroupKey(op.Name); {
		case k == nil:
		case op.Name == config.DeadLetterTopicKey && was.DeadLetterTopic != "" && now.DeadLetterTopic == "":
			note("is removed: dead records now leave no letters, including those that wait for theirs")
		case op.Value == nil && op.Name != config.ResetKey:
		case op.Value != nil && k.NoEffect != "":
			note("has no effect: %s", k.NoEffect)
		case op.Value != nil && kind != "" && kind != typeWith(op.Name):
			note("has no effect: it is for %s groups, and this is a %s group", typeWith(op.Name), kind)
		case op.Name == config.ResetKey && kind == shareType:
			topics, rest := startedTopics(ctx, client, group)
			if topics != nil {
				note("has no effect where the group has started already: %s. To move it there, stop its members and run "+
					"`chronik group reset-offsets %s --topic %s --to %s`", human.List(topics, 5), shell.Word(group), topics[0], resetTarget(now))
			}
			if rest != nil {
				note("decides where the group starts in %s, from which no member has fetched yet", human.List(rest, 5))
			}
		case op.Name == config.DeadLetterCopyKey && now.CopyRecord && now.DeadLetterTopic == "":
			note("has no effect without %s", config.DeadLetterTopicKey)
		case op.Name == "chronik.share.backoff.max.ms" && now.Backoff == 0:
			note("has no effect without chronik.share.backoff.ms")
		case op.Name == config.HoldKey && now.Hold == config.HoldNever:
			note("is false: retention and compaction delete records even if the group has not finished them")
		}
	}
	return notes
}

// typeWith returns the type of the groups on which a key acts.
func typeWith(key string) string {
	if kind, _, _ := strings.Cut(key, "."); kind == "consumer" || kind == "streams" {
		return kind
	}
	return shareType
}

// typeOf returns "" for an unknown group.
func typeOf(ctx context.Context, client kmsg.Requestor, group string) string {
	resp, _ := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, client) // has the groups of the nodes that respond
	if resp == nil {
		return ""
	}
	for _, g := range resp.Groups {
		if g.Group == group {
			return strings.ToLower(g.GroupType)
		}
	}
	return ""
}

// startedTopics returns the topics from which a share group has fetched, and those of their
// partitions from which it has not. It returns nothing if it cannot find out.
func startedTopics(ctx context.Context, a admin.Client, group string) (topics, rest []string) {
	g, err := a.Progress(ctx, group)
	if err != nil {
		return nil, nil
	}
	for _, p := range g.Partitions() {
		if g.Offsets[p] >= 0 {
			topics = append(topics, p.Topic)
		}
	}
	topics = slices.Compact(topics)
	for _, p := range g.Partitions() {
		if g.Offsets[p] < 0 && slices.Contains(topics, p.Topic) {
			rest = append(rest, p.String())
		}
	}
	return topics, rest
}

func resetTarget(keys config.ShareGroups) string {
	switch {
	case keys.ResetEarliest:
		return "start"
	case keys.ResetByDuration:
		return "@TIME"
	}
	return "end"
}
