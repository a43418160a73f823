package group

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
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
		started[p.Topic] = started[p.Topic] || p.hasPosition()
	}
	for topic, ok := range started { // sorted below
		for _, l := range logs[topic] {
			if ok && l.Err == nil && !listed[l.Partition] {
				row := rowOf(topic, l.Index, -1)
				row.Start, row.End = kafka.Offset(l.Start), kafka.Offset(l.End)
				g.Quiet = append(g.Quiet, row)
			}
		}
	}
	slices.SortFunc(g.Quiet, compareRows)
}

// rows returns the partitions that a table lists.
func (g *groupDescription) rows() []committedRow {
	all := slices.Concat(g.Partitions, g.Quiet)
	slices.SortFunc(all, compareRows)
	return all
}

// quietNamedMax limits the other groups that noteQuiet names.
const quietNamedMax = 5

// noteQuiet warns of records that a stopped group may skip when it starts again. Healthy groups
// have such records too, so only the first group gets the whole text.
func noteQuiet(cmd *cobra.Command, all []groupDescription) {
	var groups []string
	for _, g := range all {
		var names []string
		for _, p := range g.Quiet {
			if p.End > p.Start {
				names = append(names, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
			}
		}
		if names == nil || g.Type == "streams" { // Kafka Streams begins at the start of a partition
			continue
		}
		if groups = append(groups, g.Group); len(groups) == 1 {
			output.Advise(cmd, "group %s: %s", g.Group, lag.WithoutOffsetText(names))
		}
	}
	if len(groups) > 1 {
		output.Advise(cmd, "other groups with such partitions: %s", human.List(groups[1:], quietNamedMax))
	}
}
