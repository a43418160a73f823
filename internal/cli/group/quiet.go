package group

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/base/lists"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/deadletter/retry"
	"chronik/internal/node/observe/lag"
)

// addQuiet adds the partitions that have neither an offset nor a member, of the topics in which the
// group has an offset. A stopped consumer may have read them, without a record to commit.
func (g *groupDescription) addQuiet(logs admin.Topics) {
	if g.Type == shareType || retry.QueueOf(g.Group, len(g.Members)) != "" {
		return
	}
	listed, started := map[admin.Partition]bool{}, map[string]bool{}
	for _, p := range g.Partitions {
		listed[admin.Partition{Topic: p.Topic, Index: p.Partition}] = true
		started[p.Topic] = started[p.Topic] || p.Committed >= 0
	}
	for topic, ok := range started { // sorted below
		for _, l := range logs[topic] {
			if ok && l.Err == nil && !listed[l.Partition] {
				row := committedRow{Topic: topic, Partition: l.Index, Committed: -1, quiet: true}
				g.Partitions = append(g.Partitions, row)
			}
		}
	}
	slices.SortFunc(g.Partitions, compareRows)
}

// partitionsInUse returns the number of partitions that have an offset or a member.
func (g *groupDescription) partitionsInUse() int {
	return len(lists.Filter(g.Partitions, func(p committedRow) bool { return !p.quiet }))
}

// noteQuiet warns of records that a stopped group may skip when it starts again.
func noteQuiet(cmd *cobra.Command, all []groupDescription) {
	for _, g := range all {
		var names []string
		for _, p := range g.Partitions {
			if p.quiet && p.End > p.Start {
				names = append(names, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
			}
		}
		if names != nil {
			output.Note(cmd, "group %s: %s", g.Group, lag.WithoutOffsetText(names))
		}
	}
}
