package group

import (
	"context"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"chronik/internal/base/config"
	"chronik/internal/base/lists"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/lag"
)

// withDeleted adds a column to a table of groups, or of their partitions, if records were deleted
// before a group has read them. It is the last column, so that the others keep their places.
func withDeleted(all []groupDescription, byPartition bool, head []string, rows [][]string) ([]string, [][]string) {
	var cells []string
	shown := false
	for _, g := range all {
		parts := [][]committedRow{g.Partitions}
		if byPartition {
			parts = slices.Collect(slices.Chunk(g.rows(), 1))
		}
		for _, part := range parts {
			var n int64
			for _, p := range part {
				n += p.Deleted
			}
			cell := strconv.FormatInt(n, 10)
			if shown = shown || n > 0; n == 0 && (g.Type == shareType || slices.ContainsFunc(part, func(p committedRow) bool { return p.Lag < 0 })) {
				cell = "-" // unknown; a share group counts them as dead
			}
			cells = append(cells, cell)
		}
	}
	if !shown {
		return head, rows
	}
	for i, cell := range cells {
		rows[i] = append(rows[i], cell)
	}
	return append(head, "DELETED UNREAD"), rows
}

// noteExpiries warns of unread records that are close to retention.ms, once for each group.
func noteExpiries(ctx context.Context, cmd *cobra.Command, a admin.Client, all []groupDescription) {
	var topics []string
	for _, g := range all {
		if g.TotalLag > 0 {
			topics = append(topics, lists.Set(lists.Map(g.Partitions, func(p committedRow) string { return p.Topic }))...)
		}
	}
	configs, _ := a.Configs(ctx, admin.Topic, lists.Set(topics), "retention.ms", "cleanup.policy") // the lag needs no DESCRIBE_CONFIGS
	keys, defaults := map[string]config.Topic{}, config.Default()
	for _, c := range lists.Filter(configs, func(c admin.Config) bool { return c.Err == nil }) {
		keys[c.Name], _ = defaults.ResolveTopic(map[string]string{"retention.ms": c.Value("retention.ms"), "cleanup.policy": c.Value("cleanup.policy")})
	}
	for _, g := range all {
		for _, p := range g.Partitions {
			if e := lag.ExpiryOf(api.GroupOffset{Lag: p.Lag, LagSeconds: p.LagSeconds}, new(keys[p.Topic]), 0); e.Used >= lag.ExpiryWarning && g.Type != shareType {
				output.Note(cmd, "group %s: %s", g.Group, e.Warning(p.Topic))
				break
			}
		}
	}
}
