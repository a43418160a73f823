package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/bounds"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/lag"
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
	if g.Pause != nil {
		p.Printf("paused %v", g.Pause)
	}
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
	for _, p := range g.rows() {
		rows = append(rows, output.Row(p.Topic, p.Partition, p.committed(), p.end(), output.Offset(p.Lag), p.Member))
	}
	p.Table(withDeleted([]groupDescription{*g}, true, []string{"TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"}, rows))
	return p.Err
}

func newLag(c *connect.Flags) *cobra.Command {
	var byPartition bool
	var queues queueSource
	cmd := &cobra.Command{
		Use:   "lag [GROUP...]",
		Short: "Show consumer lag in records and seconds",
		Long: `Lag shows how many records a group has yet to consume (LAG), and the age of the
oldest one (BEHIND). A partition without a committed offset shows "-". The group
may have read none or all of it, so the total is then a range such as 0..777.
Unknown values are shown as "?". By default, all groups with offsets or assigned
partitions are listed. If records were deleted before a group has read them, the
column DELETED UNREAD counts them. A warning comes at half of retention.ms.

With --partitions, a partition with neither an offset nor a member is listed
too, if the group has an offset in its topic. It adds nothing to the total. If
it has records, a note says that auto.offset.reset=latest would skip them. With
--json, such partitions are in the field quiet_partitions, and there is no note.

Transaction markers and aborted records do not count as lag. To recognize them,
the command reads the first unconsumed records, which requires READ permission
on the topic. It reads at most 4 MiB past a record; all later offsets count.
For many partitions, it asks a node's HTTP API instead, if it reaches one.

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
				head, rows = withDeleted(all, byPartition, head, rows)
				if !c.JSON {
					defer noteQuiet(cmd, all)
					defer notePauses(cmd, all)
				}
				defer noteExpiries(ctx, cmd, admin.Over(client), all)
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

// lagTable builds the table of lag. It has the columns for share groups only if there is such a
// group.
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
		for _, p := range g.rows() {
			age := output.Age(p.LagSeconds)
			cells := output.Row(g.Group, p.Topic, p.Partition, p.committed(), p.end(), g.lagIn(&p), age)
			rows = append(rows, join(cells, g.queueCells(p.Offset >= 0, p.counts()), p.Member))
		}
	}
	head = []string{"GROUP", "TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "BEHIND"}
	return join(head, output.QueueHead(), "MEMBER"), rows
}

// queueSource gets the states of a share group's records from the nodes' HTTP API. Kafka's API does
// not report them.
type queueSource struct {
	cmd   *cobra.Command
	flags *connect.ClusterFlags
}

// add adds the states of the records of share groups. An unreachable HTTP API is an error only with
// --http: other Kafka brokers do not have it, and by default nodes serve it only to their own
// machine.
func (s queueSource) add(ctx context.Context, all []groupDescription) error {
	wanted := func(g groupDescription) bool { return g.Type == shareType && g.committed() }
	if !slices.ContainsFunc(all, wanted) {
		return nil
	}
	nodes, failure := s.flags.Find(ctx)
	var unknown fetch.UnknownOffsets
	for i := range all {
		for g := &all[i]; wanted(*g) && len(nodes) > 0; nodes = nodes[1:] {
			err := g.getQueue(ctx, nodes[0], &unknown)
			if err == nil {
				break
			}
			// Other nodes would give the same response for this group. Keep using this node for the
			// next group.
			if failure = err; slices.Contains([]int{http.StatusNotFound, http.StatusGatewayTimeout}, api.Status(err)) {
				break
			}
		}
	}
	switch {
	case !slices.ContainsFunc(all, func(g groupDescription) bool { return wanted(g) && g.Queue == nil }):
	case s.cmd.Flags().Changed("http"):
		return errors.Join(fmt.Errorf("records of share groups: %w", failure), unknown.Err())
	default:
		output.Note(s.cmd, "waiting, locked, delayed and dead records are unknown without a node's HTTP API (--http): %v", failure)
	}
	return unknown.Err()
}

func (g *groupDescription) getQueue(ctx context.Context, node connect.Node, unknown *fetch.UnknownOffsets) error {
	ctx, cancel := context.WithTimeout(ctx, connect.NodeTimeout)
	defer cancel()
	var v api.GroupView
	if err := node.Get(ctx, "/v1/consumer-groups/"+api.PathSegment(g.Group), &v); err != nil {
		return err
	}
	if v.Queue == nil {
		return fmt.Errorf("%s has no share group %s: it may belong to another cluster", node.URL(), g.Group)
	}
	offsets := map[fetch.TopicPartition]api.GroupOffset{}
	for _, o := range v.Offsets {
		offsets[fetch.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o
	}
	g.Queue, g.TotalLag, g.LagSeconds = v.Queue, v.Lag, v.LagSeconds
	for i := range g.Partitions {
		p := &g.Partitions[i]
		o := offsets[fetch.TopicPartition{Topic: p.Topic, Partition: p.Partition}]
		if o.Queue == nil {
			continue
		}
		if o.Lag < 0 && p.End >= 0 { // an unknown end offset has already been reported
			unknown.Add(p.Topic, p.Partition, kerr.LeaderNotAvailable)
		}
		p.take(o)
		if r := o.Queue.Oldest; r != nil && r.Lock != nil {
			p.Member = r.Lock.Member
		}
	}
	return nil
}

func (r *committedRow) committed() string { return output.Offset(int64(r.Offset)) }

func (r *committedRow) end() string { return output.Offset(int64(r.End)) }

func (r *committedRow) counts() *api.QueueCounts {
	if r.Queue == nil {
		return nil
	}
	return &r.Queue.QueueCounts
}

// queueCells formats the counts of a share group's records by state, for the group or one of its
// partitions.
func (g *groupDescription) queueCells(started bool, c *api.QueueCounts) []string {
	if g.Type != shareType || !started {
		return slices.Repeat([]string{"-"}, len(output.QueueHead()))
	}
	return output.Queue(c)
}

// lagIn formats the lag of a partition.
func (g *groupDescription) lagIn(p *committedRow) string {
	if g.Type == shareType && p.unknownLag() {
		return "?"
	}
	return output.Offset(p.Lag)
}

func queueTable(g *groupDescription) (head []string, rows [][]string) {
	for _, p := range g.Partitions {
		cells := output.Row(p.Topic, p.Partition, p.committed(), p.end(), g.lagIn(&p), output.Age(p.LagSeconds))
		rows = append(rows, slices.Concat(cells, g.queueCells(p.Offset >= 0, p.counts()), []string{p.Member}))
	}
	head = []string{"TOPIC", "PARTITION", "START", "END", "LAG", "BEHIND"}
	return slices.Concat(head, output.QueueHead(), []string{"OLDEST HELD BY"}), rows
}

// addAges adds the age of the first uncommitted record of each partition, if it was read.
func addAges(all []groupDescription, now time.Time) {
	for i := range all {
		g := &all[i]
		if g.Queue != nil { // a share group gets the ages from its coordinator
			continue
		}
		var oldest lag.Age
		for j := range g.Partitions {
			p := &g.Partitions[j]
			p.addTo(&oldest)
			if p.Lag >= 0 {
				var own lag.Age
				p.addTo(&own)
				p.LagSeconds = own.Seconds(now)
			}
		}
		if g.committed() && lag.HasAge(g.TotalLag, g.Uncommitted) {
			g.LagSeconds = oldest.Seconds(now)
		}
	}
}

// addTo adds the first uncommitted record of a partition, if it has one.
func (r *committedRow) addTo(oldest *lag.Age) {
	switch {
	case r.Lag > 0 && r.untimed:
		oldest.Add(bounds.Untimed)
	case r.Lag > 0 && r.first != nil:
		oldest.Add(r.first.UnixMilli())
	case r.Lag > 0, r.unknownLag():
		oldest.AddUnknown()
	}
}
