package group

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// queueSource gets the states of a share group's records from the nodes' HTTP API. Kafka's API does
// not report them.
type queueSource struct {
	cmd   *cobra.Command
	flags *connect.ClusterFlags
}

// add adds the states of the records of share groups. Other brokers have no such API, and nodes
// serve it only to their own machines by default, so its lack is an error only with --http.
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
			// Other nodes would answer the same for this group. Keep this node for the next one.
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
		if o.Lag < 0 && p.End >= 0 { // otherwise it is reported already
			unknown.Add(p.Topic, p.Partition, kerr.LeaderNotAvailable)
		}
		p.Committed, p.Start, p.End = int64(o.Offset), int64(o.Start), int64(o.End)
		p.Lag, p.LagSeconds, p.Queue = o.Lag, o.LagSeconds, o.Queue
		if r := o.Queue.Oldest; r != nil && r.Lock != nil {
			p.Member = r.Lock.Member
		}
	}
	return nil
}

func (r *committedRow) counts() *api.QueueCounts {
	if r.Queue == nil {
		return nil
	}
	return &r.Queue.QueueCounts
}

// queueCells formats the records of the group, or of one of its partitions.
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
		cells := output.Row(p.Topic, p.Partition, output.Offset(p.Committed), output.Offset(p.End), g.lagIn(&p), output.Age(p.LagSeconds))
		rows = append(rows, slices.Concat(cells, g.queueCells(p.Committed >= 0, p.counts()), []string{p.Member}))
	}
	head = []string{"TOPIC", "PARTITION", "START", "END", "LAG", "BEHIND"}
	return slices.Concat(head, output.QueueHead(), []string{"OLDEST HELD BY"}), rows
}
