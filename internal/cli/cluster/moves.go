package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/coord/coordinator"
	"chronik/internal/node/http/api"
)

// watchMoves prints the progress until done returns true or an error.
func watchMoves(cmd *cobra.Command, c *connect.ClusterFlags, done func(*api.BalanceView) (bool, error)) error {
	last := ""
	for {
		var v *api.BalanceView
		err := patiently(cmd, c, func() (err error) { v, err = getPlan(cmd.Context(), c, ""); return err })
		if err != nil {
			return err
		}
		output.Report(cmd, "plan", v)
		if is, err := done(v); is || err != nil {
			return err
		}
		if text := progressText(v); text != last {
			last = text
			if _, err := io.WriteString(output.Progress(cmd), text); err != nil {
				return err
			}
		}
		if err := clock.Pause(cmd.Context(), 2*time.Second); err != nil {
			return err
		}
	}
}

// patiently repeats f for --timeout while it fails for a reason that may pass, such as the failure
// of a node or an election.
func patiently(cmd *cobra.Command, c *connect.ClusterFlags, f func() error) error {
	for began, said := time.Now(), false; ; said = true {
		err := f()
		if status := api.Status(err); err == nil || status != 0 && status < http.StatusInternalServerError || time.Since(began) > c.Timeout {
			return err
		}
		if !said {
			output.Note(cmd, "%s; trying again", strings.SplitN(err.Error(), "\n", 2)[0])
		}
		if err := clock.Pause(cmd.Context(), time.Second); err != nil {
			return err
		}
	}
}

// mayStart reports whether a planned move starts without an operator.
func mayStart(m api.MoveView) bool { return m.Postponed != api.PostponedDisabled }

// nothingToMove reports whether no move is in progress or planned. It fails if the planned moves
// will not start.
func nothingToMove(v *api.BalanceView) (bool, error) {
	if len(v.Moving) == 0 && len(v.Planned) > 0 && !slices.ContainsFunc(v.Planned, mayStart) {
		return false, fmt.Errorf("%s planned, but none starts: %s ('chronik cluster rebalance --start' changes that)",
			human.Count(len(v.Planned), "move"), api.PostponedDisabled)
	}
	return len(v.Moving)+len(v.Planned) == 0, nil
}

// tellBalance prints the state of a cluster in which nothing is left to move. Unmet goals for racks
// and full disks are not a failure: the cluster works with them.
func tellBalance(w io.Writer, v *api.BalanceView) error {
	p := &output.Lines{W: w}
	if len(v.Unmet) == 0 {
		p.Printf("the cluster is balanced")
		printPlaced(p, v)
		return p.Err
	}
	p.Printf("nothing more can move")
	printUnmet(p, v.Unmet)
	printPlaced(p, v)
	var nodes []kafka.BrokerID
	for _, u := range v.Unmet {
		if u.Goal == api.GoalEvacuate && u.Broker != nil {
			nodes = append(nodes, *u.Broker)
		}
	}
	if len(nodes) == 0 {
		return p.Err
	}
	return fmt.Errorf("replicas remain on nodes that are lost, removed or draining: %s", output.IDs(lists.Set(nodes)))
}

// progressText describes the moves in progress, and why some stand still.
func progressText(v *api.BalanceView) string {
	var copied, moving, planned, rate int64
	var reasons []string
	for _, m := range v.Moving {
		copied, moving, rate = copied+m.Copied, moving+m.Bytes, rate+m.Rate
		for _, reason := range m.Reasons {
			reasons = append(reasons, fmt.Sprintf("%s/%d waits: %s", m.Topic, m.Partition, reason))
		}
	}
	for _, m := range v.Planned {
		planned += m.Bytes
		if m.Postponed != "" {
			reasons = append(reasons, "planned moves wait: "+m.Postponed)
		}
	}
	for _, u := range v.Unmet {
		switch {
		case len(u.WaitsFor) > 0:
			reasons = append(reasons, u.Reason)
		case u.Goal == api.GoalEvacuate:
			reasons = append(reasons, fmt.Sprintf("%s/%d stays: %s", u.Topic, u.Partition, u.Reason))
		}
	}
	var out strings.Builder
	fmt.Fprintf(&out, "%d partitions are moving", len(v.Moving))
	if len(v.Moving) > 0 {
		fmt.Fprintf(&out, ": %s of %s copied, %s/s, %s", human.Size(copied), human.Size(moving), human.Size(rate), leftText(secondsLeft(v.Moving)))
	}
	fmt.Fprintf(&out, "; %d are planned (%s)", len(v.Planned), human.Size(planned))
	if slices.ContainsFunc(v.Planned, mayStart) {
		fmt.Fprintf(&out, "; in all, %s", leftText(secondsInAll(v, rate)))
	}
	out.WriteString("\n")
	for i, reason := range lists.Set(reasons) {
		if i == 5 {
			fmt.Fprintln(&out, "  …")
			break
		}
		fmt.Fprintf(&out, "  %s\n", reason)
	}
	return out.String()
}

// secondsLeft estimates the time until all moves in progress end; -1 if that is unknown. Moves to a
// node share its rate: slow moves become faster when other moves end.
func secondsLeft(moves []api.MovingView) (longest int64) {
	left, rate := map[kafka.BrokerID]float64{}, map[kafka.BrokerID]float64{}
	for _, m := range moves {
		if m.Seconds < 0 && len(m.Reasons) > 0 {
			return -1
		}
		for _, id := range m.WaitsFor {
			bytes := float64(m.Bytes-m.Copied) / float64(len(m.WaitsFor))
			if left[id] += bytes; m.Seconds >= 0 {
				rate[id] += bytes / float64(max(m.Seconds, 1))
			}
		}
	}
	for id, bytes := range left {
		if bytes == 0 {
			continue
		}
		if rate[id] == 0 {
			return -1
		}
		longest = max(longest, int64(math.Round(bytes/rate[id])))
	}
	return longest
}

// secondsInAll is like secondsLeft, but includes the planned moves; -1 if that is unknown. It
// assumes that they run at the rate of the moves in progress, in bytes per second, or at the limits
// of the nodes if that rate is 0.
func secondsInAll(v *api.BalanceView, rate int64) int64 {
	var planned, starting float64
	for _, m := range v.Planned {
		planned += float64(m.Bytes)
		switch m.Postponed {
		case "":
			starting += float64(m.Bytes)
		case api.PostponedDisabled:
		default:
			return -1
		}
	}
	left := secondsLeft(v.Moving)
	switch {
	case left < 0 || starting == 0:
		return left
	case rate > 0:
		return left + int64(math.Round(starting/float64(rate)))
	}
	return left + int64(math.Round(float64(v.Seconds)*starting/planned))
}

func leftText(seconds int64) string {
	if seconds < 0 {
		return "end unknown"
	}
	return (time.Duration(seconds) * time.Second).String() + " left"
}

func printPlan(cmd *cobra.Command, c *connect.ClusterFlags, v *api.BalanceView) error {
	output.Report(cmd, "plan", v)
	p := &output.Lines{W: cmd.OutOrStdout()}
	var rows [][]string
	for _, m := range v.Moving {
		state := fmt.Sprintf("%s copied, %s/s, %s", human.Size(m.Copied), human.Size(m.Rate), leftText(m.Seconds))
		if len(m.Reasons) > 0 {
			state += "; " + strings.Join(m.Reasons, "; ")
		}
		rows = append(rows, []string{fmt.Sprintf("%s/%d", m.Topic, m.Partition), output.IDs(m.From), output.IDs(m.To), human.Size(m.Bytes), state})
	}
	for _, m := range v.Planned {
		state := "planned: " + m.Goal
		if m.Postponed != "" {
			state += "; waits: " + m.Postponed
		}
		rows = append(rows, []string{fmt.Sprintf("%s/%d", m.Topic, m.Partition), output.IDs(m.From), output.IDs(m.To), human.Size(m.Bytes), state})
	}
	if len(rows) == 0 {
		p.Printf("%s", noMoves(v.Unmet))
	} else {
		p.Table([]string{"PARTITION", "FROM", "TO", "BYTES", "STATE"}, rows)
	}
	p.Printf("")
	printLoads(p, v.Loads())
	printUnmet(p, v.Unmet)
	printPlaced(p, v)
	if len(v.Planned) == 0 || p.Err != nil {
		return p.Err
	}
	groups, err := movingGroups(cmd, c, v)
	if err != nil {
		return err
	}
	if len(groups) > 0 {
		p.Printf("coordinators change for %d groups: %s", len(groups), strings.Join(groups[:min(len(groups), 10)], ", "))
	}
	p.Printf("planned at metadata offset %d; with the limits of the nodes, the planned moves take about %v", v.Offset, time.Duration(v.Seconds)*time.Second)
	return p.Err
}

// noMoves returns the text to print for a plan that has no moves.
func noMoves(unmet []api.UnmetView) string {
	if len(unmet) == 0 {
		return "nothing to move"
	}
	if names := blocked(unmet, func(api.UnmetView) bool { return true }); len(names) > 0 {
		return fmt.Sprintf("%s should move and cannot: %s", human.Count(len(names), "partition"), human.List(names, 5))
	}
	return "a disk is too full, and no replica can move off it"
}

// blocked returns the partitions that have an unmet balancing goal for which the condition is true,
// each once.
func blocked(unmet []api.UnmetView, match func(api.UnmetView) bool) (names []string) {
	seen := map[string]bool{}
	for _, u := range unmet {
		if name := fmt.Sprintf("%s/%d", u.Topic, u.Partition); u.Topic != "" && match(u) && !seen[name] {
			names, seen[name] = append(names, name), true
		}
	}
	return names
}

// staysOn returns a condition for [blocked] that matches the replicas which cannot be moved off
// node id now.
func staysOn(id int32) func(api.UnmetView) bool {
	return func(u api.UnmetView) bool {
		return u.Goal == api.GoalEvacuate && (u.Broker == nil || *u.Broker == kafka.BrokerID(id))
	}
}

// printDrain prints the plan of a drain, and whether it would empty the node. It fails if the drain
// would be refused.
func printDrain(cmd *cobra.Command, c *connect.ClusterFlags, v *api.BalanceView, id int32) error {
	if err := errors.Join(printPlan(cmd, c, v), v.CheckDrain(kafka.BrokerID(id))); err != nil {
		return err
	}
	p := &output.Lines{W: cmd.OutOrStdout()}
	if names := blocked(v.Unmet, staysOn(id)); len(names) > 0 {
		p.Printf("node %d would keep %s until other nodes return: %s; nothing was changed", id, human.Count(len(names), "replica"), human.List(names, 5))
	}
	return p.Err
}

func printUnmet(p *output.Lines, unmet []api.UnmetView) {
	for _, u := range unmet {
		name := ""
		if u.Topic != "" {
			name = fmt.Sprintf("%s/%d: ", u.Topic, u.Partition)
		}
		if len(u.WaitsFor) > 0 {
			p.Printf("waits: %s%s", name, u.Reason)
			continue
		}
		p.Printf("not possible: %s%s", name, u.Reason)
	}
}

func printLoads(p *output.Lines, brokers []api.LoadView) {
	var rows [][]string
	for _, b := range brokers {
		disk := "-"
		if b.DiskCapacity > 0 {
			percent := func(n int64) int64 { return n * 100 / b.DiskCapacity }
			disk = fmt.Sprintf("%d%% -> %d%% (peak %d%%)", percent(b.DiskBefore), percent(b.Disk), percent(b.DiskPeak))
		}
		rows = append(rows, output.Row(b.ID, fmt.Sprintf("%d -> %d", b.ReplicasBefore, b.Replicas),
			fmt.Sprintf("%d -> %d", b.PreferredBefore, b.Preferred), disk))
	}
	p.Table([]string{"NODE", "REPLICAS", "LEADERS", "DISK"}, rows)
}

// movingGroups returns the groups whose coordinator is another node after the planned moves,
// sorted.
func movingGroups(cmd *cobra.Command, c *connect.ClusterFlags, v *api.BalanceView) (groups []string, err error) {
	changes := map[int32]bool{}
	for _, m := range v.Planned {
		if m.Topic == kafka.OffsetsTopic && m.From[0] != m.To[0] {
			changes[m.Partition] = true
		}
	}
	if len(changes) == 0 {
		return nil, nil
	}
	err = c.WithAdmin(cmd, func(ctx context.Context, adm *kadm.Client) error {
		topics, err := adm.ListTopicsWithInternal(ctx, kafka.OffsetsTopic)
		if err != nil {
			return err
		}
		all, err := adm.ListGroups(ctx)
		if err != nil {
			return err
		}
		for _, name := range all.Groups() {
			if changes[coordinator.PartitionFor(name, len(topics[kafka.OffsetsTopic].Partitions))] {
				groups = append(groups, name)
			}
		}
		return nil
	})
	return groups, err
}
