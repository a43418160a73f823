package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

func explainGroup(cmd *cobra.Command, c *connect.ClusterFlags, name string) error {
	return c.WithNodes(cmd, func(ctx context.Context, found []connect.Node) error {
		g, err := askGroup(ctx, found, name)
		if err != nil {
			return err
		}
		return c.Print(cmd, g, func(w io.Writer) error { return printGroupExplanation(w, g, time.Now()) })
	})
}

// askGroup returns the response of the group's coordinator. If there is none, it returns the most
// specific error: the group does not exist, it has no coordinator, or its coordinator is a node
// that did not respond.
func askGroup(ctx context.Context, found []connect.Node, name string) (*api.GroupView, error) {
	answers, errs := connect.GetEach(ctx, found, "/v1/groups/"+api.PathSegment(name), func(g *api.GroupView) kafka.BrokerID { return g.Node })
	for _, g := range answers {
		if g != nil {
			return g, nil
		}
	}
	for _, status := range []int{http.StatusNotFound, http.StatusServiceUnavailable, http.StatusMisdirectedRequest} {
		for _, err := range errs {
			if api.Status(err) != status {
				continue
			}
			if status == http.StatusNotFound {
				if isTopic(ctx, found, name) {
					return nil, exit.Usagef("%s is a topic, not a group: want TOPIC/PARTITION, for example %s/0", name, name)
				}
				return nil, fmt.Errorf("%w; `chronik group list` lists the groups; for a partition, give TOPIC/PARTITION", err)
			}
			return nil, err
		}
	}
	return nil, errors.Join(errs...)
}

func isTopic(ctx context.Context, found []connect.Node, name string) bool {
	for _, n := range found {
		var t api.TopicDetail
		if n.Get(ctx, "/v1/topics/"+api.PathSegment(name), &t) == nil {
			return true
		}
	}
	return false
}

func printGroupExplanation(w io.Writer, g *api.GroupView, now time.Time) error {
	p := &output.Lines{W: w}
	epoch := "epoch"
	if g.Type == "classic" {
		epoch = "generation"
	}
	lag := "nothing committed"
	if len(g.Offsets) > 0 || g.Uncommitted > 0 {
		lag = "lag " + output.Lag(g.Lag, g.Uncommitted)
	}
	if g.LagPartial() && g.Queue != nil && g.Lag == 0 {
		lag = "lag unknown"
	} else if g.LagPartial() {
		lag += " or more (the end of a partition is unknown)"
	}
	p.Printf("group %s: %s (%s protocol), %s %d, %d members, coordinator node %d, %s", g.Group, g.State, g.Type, epoch, g.Epoch, len(g.MemberRows), g.Node, lag)
	if g.StateSince != nil {
		p.Printf("  since    %s (%s ago)", output.Time(*g.StateSince), output.Duration(now.Sub(*g.StateSince)))
	}
	switch n := len(g.History); {
	case n == 0:
		p.Printf("  cause    no rebalance since node %d became the coordinator", g.Node)
	default:
		p.Printf("  cause    %s ago: %s", output.Duration(now.Sub(g.History[n-1].Time)), g.History[n-1].Why())
	}
	for _, what := range g.WaitsFor {
		p.Printf("  waits:   %s", what)
	}
	if len(g.WaitsFor) == 0 {
		p.Printf("  waits for nothing")
	}
	if g.Queue != nil && len(g.Offsets) > 0 {
		printQueue(p, g.Offsets)
	}
	if len(g.MemberRows) > 0 {
		p.Printf("\nmembers")
		var rows [][]string
		for _, m := range g.MemberRows {
			partitions := 0
			for _, n := range m.Assigned {
				partitions += n
			}
			name := m.ID
			if m.Instance != "" {
				name = m.Instance + " (" + m.ID + ")"
			}
			rows = append(rows, output.Row(name, m.Client, m.Host, m.Epoch, partitions, m.Waits))
		}
		p.Table([]string{"MEMBER", "CLIENT", "HOST", "EPOCH", "PARTITIONS", "AWAITED"}, rows)
	}
	p.Printf("\nlast rebalances")
	var rows [][]string
	for i := range slices.Backward(g.History) {
		r := &g.History[i]
		took := "in progress"
		if r.Took > 0 {
			took = time.Duration(r.Took * float64(time.Second)).Round(time.Millisecond).String()
		}
		rows = append(rows, output.Row(output.Time(r.Time), r.Epoch, took, cmp.Or(r.Who(), "-"), r.Cause, r.Reason))
	}
	p.Table([]string{"TIME", "EPOCH", "DURATION", "MEMBER", "CAUSE", "REASON"}, rows)
	return p.Err
}

func printQueue(p *output.Lines, offsets []api.GroupOffset) {
	var rows [][]string
	for _, o := range offsets {
		oldest := []string{"-", "-", "-"}
		if r := o.Queue.Oldest; r != nil {
			if oldest = output.Row(r.Offset, r.Deliveries, "-"); r.Lock != nil {
				oldest[2] = r.Lock.Who()
			}
		}
		name := fmt.Sprintf("%s/%d", o.Topic, o.Partition)
		rows = append(rows, slices.Concat([]string{name}, output.Queue(&o.Queue.QueueCounts), []string{output.Age(o.LagSeconds)}, oldest))
	}
	p.Printf("\nrecords")
	p.Table(slices.Concat([]string{"PARTITION"}, output.QueueHead(), []string{"BEHIND", "OLDEST", "DELIVERIES", "HELD BY"}), rows)
}
