package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
)

func newDescribe(c *connect.Flags) *cobra.Command {
	var queues queueSource
	cmd := &cobra.Command{
		Use:     "describe GROUP...",
		Short:   "Show members, committed offsets and lag of groups",
		Example: "  chronik group describe billing",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, groups []string) error {
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				all, err := inspectGroups(ctx, client, queues, groups)
				if all == nil {
					return err
				}
				if c.JSON {
					return errors.Join(output.JSON(cmd.OutOrStdout(), all), err)
				}
				for i := range all {
					err = errors.Join(printGroup(cmd, &all[i]), err)
				}
				return err
			})
		},
	}
	queues = queueSource{cmd, c.AddHTTP(cmd)}
	c.AddJSON(cmd)
	return cmd
}

func printGroup(cmd *cobra.Command, g *groupDescription) error {
	epoch := ""
	if g.Epoch != nil {
		epoch = fmt.Sprintf(" in epoch %d", *g.Epoch)
	}
	p := &output.Lines{W: cmd.OutOrStdout()}
	p.Printf("%s  %s%s, %d members, %s protocol, assignor %q, coordinator %d, lag %s",
		g.Group, g.State, epoch, len(g.Members), g.Type, g.Protocol, g.Coordinator, g.lag())
	var members [][]string
	for _, m := range g.Members {
		epoch := "-"
		if m.Epoch != nil {
			epoch = strconv.Itoa(int(*m.Epoch))
		}
		members = append(members, output.Row(m.ID, cmp.Or(m.Instance, "-"), m.Client, m.Host, epoch, m.Partitions))
	}
	if len(members) > 0 {
		p.Table([]string{"MEMBER", "INSTANCE", "CLIENT", "HOST", "EPOCH", "PARTITIONS"}, members)
	}
	if g.Type == shareType {
		p.Table(queueTable(g))
		return p.Err
	}
	var rows [][]string
	for _, p := range g.Partitions {
		rows = append(rows, output.Row(p.Topic, p.Partition, output.Offset(p.Committed), output.Offset(p.End), output.Offset(p.Lag), p.Member))
	}
	p.Table([]string{"TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"}, rows)
	return p.Err
}

func newLag(c *connect.Flags) *cobra.Command {
	var byPartition bool
	var queues queueSource
	cmd := &cobra.Command{
		Use:   "lag [GROUP...]",
		Short: "Show the lag of groups in records and seconds",
		Long: `Lag shows the number of records after the committed offsets of a group (LAG) and
the age of the first of them (BEHIND). A partition without a committed offset
has no lag ("-"). Its member may be anywhere in it, so the lag of the group is
then a range such as 0..777. Unknown values are shown as "?". By default, all
groups with offsets or partitions are shown.

Transaction markers and aborted records are not lag. To recognize them, the
command reads the first unconsumed records, which needs READ permission on the
topic. It reads at most 4 MiB past a record; all later offsets count as lag.

The lag of a share group is its unfinished records: WAITING for a member, LOCKED
by one, DELAYED, or ARCHIVING until their dead letters are written. DEAD records
were rejected or reached the delivery limit. MEMBER holds the oldest record.
These columns come from the HTTP API of the nodes.`,
		Example: `  chronik group lag
  chronik group lag billing --partitions
  chronik group lag billing --json`,
		RunE: func(cmd *cobra.Command, groups []string) error {
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				all, err := groupLags(ctx, client, queues, groups)
				if all == nil {
					return err
				}
				head, rows := lagTable(all, byPartition)
				return errors.Join(c.PrintList(cmd, all, head, rows), err)
			})
		},
	}
	cmd.Flags().BoolVarP(&byPartition, "partitions", "p", false, "show each partition")
	queues = queueSource{cmd, c.AddHTTP(cmd)}
	c.AddJSON(cmd)
	return cmd
}

// groupLags returns the groups, or all if none is named. It also returns an error if something is
// missing.
func groupLags(ctx context.Context, client *kgo.Client, queues queueSource, groups []string) ([]groupDescription, error) {
	named := len(groups) > 0
	var missing error
	if !named {
		var rows []groupRow
		if rows, missing = listGroups(ctx, client, nil, nil); len(rows) == 0 && missing != nil {
			return nil, missing
		}
		for _, r := range rows {
			if slices.Contains(groupTypes, r.Type) || r.Type == "" {
				groups = append(groups, r.Group)
			}
		}
	}
	all, err := inspectGroups(ctx, client, queues, groups)
	if all == nil {
		return nil, err
	}
	if !named {
		all = slices.DeleteFunc(all, func(g groupDescription) bool { return len(g.Partitions) == 0 })
	}
	addAges(all, time.Now())
	return all, errors.Join(missing, err)
}

// lagTable has the columns of share groups only if there is such a group.
func lagTable(all []groupDescription, byPartition bool) (head []string, rows [][]string) {
	queues := slices.ContainsFunc(all, func(g groupDescription) bool { return g.Type == shareType })
	join := func(cells, ofQueue []string, member ...string) []string {
		if !queues {
			ofQueue = nil
		}
		return slices.Concat(cells, ofQueue, member)
	}
	if !byPartition {
		for _, g := range all {
			cells := output.Row(g.Group, g.State, len(g.Members), len(g.Partitions), g.lag(), output.Age(g.LagSeconds))
			rows = append(rows, join(cells, g.queueCells(g.committed(), g.Queue)))
		}
		return join([]string{"GROUP", "STATE", "MEMBERS", "PARTITIONS", "LAG", "BEHIND"}, output.QueueHead()), rows
	}
	for _, g := range all {
		for _, p := range g.Partitions {
			cells := output.Row(g.Group, p.Topic, p.Partition, output.Offset(p.Committed), output.Offset(p.End), g.lagIn(&p), output.Age(p.LagSeconds))
			rows = append(rows, join(cells, g.queueCells(p.Committed >= 0, p.counts()), p.Member))
		}
	}
	return join([]string{"GROUP", "TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "BEHIND"}, output.QueueHead(), "MEMBER"), rows
}
