package link

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// Limits on the output of the status without --all, so that it fits on a screen.
const (
	rowsMax  = 20
	linesMax = 10
)

func newList(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{Use: "list", Short: "List the links", Example: "  chronik link list", Args: cobra.NoArgs}
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var all api.LinksView
		if err := c.Get(cmd.Context(), "/v1/links", &all); err != nil {
			return err
		}
		var rows [][]string
		for _, l := range all.Links {
			topics := 0
			for _, n := range l.States {
				topics += n
			}
			rows = append(rows, output.Row(l.Name, strings.Join(l.Source, ","), topics, l.States["open"], l.Stopped, l.Paused))
		}
		return c.PrintList(cmd, all.Links, []string{"LINK", "SOURCE", "TOPICS", "OPEN", "STOPPED", "PAUSED"}, rows)
	}
	return cmd
}

func newStatus(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status [LINK]", Short: "Show a link's lag, and why partitions have stopped",
		Long: `Show the lag of a link in records, bytes and seconds, the time left, and why
partitions have stopped or wait. Long lists show only the topics or partitions
that need attention or are furthest behind; --all and --json show all.`,
		Example: `  chronik link status
  chronik link status --topic orders`,
		Args: cobra.MaximumNArgs(1),
	}
	var o statusOptions
	cmd.Flags().StringVar(&o.topic, "topic", "", "list the partitions of this `TOPIC`")
	cmd.Flags().BoolVar(&o.all, "all", false, "list all topics or partitions, and all problems")
	c.AddJSON(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		l, err := theLink(cmd, c, args)
		if err != nil {
			return err
		}
		var status api.LinkStatusView
		if err := c.Get(cmd.Context(), linkPath(l.Name)+"?topic="+url.QueryEscape(o.topic), &status); err != nil {
			return err
		}
		if o.topic != "" && len(status.Topics) == 0 {
			return fmt.Errorf("link %s has no topic %q; `chronik link status --all` shows its topics", l.Name, o.topic)
		}
		return c.Print(cmd, status, func(w io.Writer) error { return printStatus(w, &status, o) })
	}
	return cmd
}

type statusOptions struct {
	topic string
	all   bool
}

// statusRow is a topic or a partition.
type statusRow struct {
	cells []string
	lag   api.LinkLag
}

func printStatus(w io.Writer, s *api.LinkStatusView, o statusOptions) error {
	header, noun, rows := []string{"TOPIC", "STATE", "PARTITIONS"}, "topic", topicRows(s.Topics)
	if o.topic != "" {
		header, noun, rows = []string{"PARTITION", "STATE", "END", "SOURCE"}, "partition", partitionRows(&s.Topics[0])
	}
	var notes []string
	if n := len(rows); n > rowsMax && !o.all {
		slices.SortStableFunc(rows, func(a, b statusRow) int {
			return cmp.Or(b.lag.Stopped-a.lag.Stopped, b.lag.Waiting-a.lag.Waiting,
				cmp.Compare(b.lag.Records, a.lag.Records), min(1, b.lag.Partitions)-min(1, a.lag.Partitions))
		})
		rows, notes = rows[:rowsMax], []string{"and " + human.Count(n-rowsMax, "more "+noun) + "; --all lists them"}
	}
	cells := lists.Map(rows, func(row statusRow) []string { return append(row.cells, lagCells(row.lag)...) })
	if err := printLines(w, append(statusSummary(s), "")); err != nil {
		return err
	}
	if err := output.Table(w, append(header, "LAG", "BYTES", "BEHIND"), cells); err != nil {
		return err
	}
	for _, lines := range [][]string{holdLines(s.Holds), s.Problems, s.Notes} {
		if n := len(lines); n > linesMax && !o.all {
			lines = append(lines[:linesMax:linesMax], fmt.Sprintf("and %d more; --all lists them", n-linesMax))
		}
		if len(lines) > 0 {
			notes = slices.Concat(notes, []string{""}, lines)
		}
	}
	return printLines(w, notes)
}

func printLines(w io.Writer, lines []string) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(w, output.Printable(line)); err != nil {
			return err
		}
	}
	return nil
}

func statusSummary(s *api.LinkStatusView) []string {
	lines := []string{fmt.Sprintf("link %s copies cluster %s at %s", s.Link.Name, s.Link.Cluster, strings.Join(s.Link.Source, ","))}
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	if s.Lag.Skipped > 0 {
		add("skipped: %s that the source deleted before they were copied", human.Count(s.Lag.Skipped, "offset"))
	}
	if s.Idle != "" || s.Lag.Partitions == 0 {
		return append(lines, cmp.Or(s.Idle, "no topic follows the source"))
	}
	known := fmt.Sprintf("%s, %s, %s", human.Count(s.Lag.Records, "record"), human.Size(s.Lag.Bytes), secondsOr(s.Lag.Seconds, "unknown time"))
	switch s.Lag.Unknown {
	case 0:
		add("lag:     %s", known)
	case s.Lag.Partitions:
		add("lag:     unknown")
	default:
		add("lag:     %s; unknown in %d of %d partitions", known, s.Lag.Unknown, s.Lag.Partitions)
	}
	limit, left := "", "unknown"
	if s.Link.BytesPerSecond > 0 {
		limit = fmt.Sprintf(" (at most %s/s)", human.Size(s.Link.BytesPerSecond))
	}
	if s.CopiedPerSecond > 0 && s.GrowthPerSecond >= s.CopiedPerSecond {
		left = "the copy does not catch up at this rate"
	}
	add("rate:    %s/s%s; the source grows by %s/s", human.Size(s.CopiedPerSecond), limit, human.Size(s.GrowthPerSecond))
	add("left:    %s", secondsOr(s.SecondsLeft, left))
	return lines
}

func topicRows(topics []api.LinkedTopicView) (rows []statusRow) {
	for _, t := range topics {
		state := t.State
		if t.Lag.Stopped > 0 {
			state += fmt.Sprintf(", %d stopped", t.Lag.Stopped)
		}
		if t.Lag.Waiting > 0 {
			state += fmt.Sprintf(", %d waiting", t.Lag.Waiting)
		}
		rows = append(rows, statusRow{output.Row(t.Name, state, t.PartitionCount), t.Lag})
	}
	return rows
}

func partitionRows(t *api.LinkedTopicView) (rows []statusRow) {
	for _, p := range t.Partitions {
		state, lag := t.State, api.LinkLag{Partitions: 1, Unknown: 1, Bytes: p.LagBytes, Seconds: p.LagSeconds}
		if p.LagRecords != nil {
			lag.Records, lag.Unknown = *p.LagRecords, 0
		}
		switch {
		case p.Stopped != "":
			state, lag.Stopped = "stopped: "+p.Stopped, 1
		case p.Waits != "":
			state, lag.Waiting = "waiting", 1
		case p.Cutover != nil:
			state += fmt.Sprintf(", cut over at %d", *p.Cutover)
		}
		rows = append(rows, statusRow{output.Row(p.Partition, state, output.Offset(int64(p.End)), output.Offset(int64(p.SourceEnd))), lag})
	}
	return rows
}

func lagCells(lag api.LinkLag) []string {
	if lag.Unknown == lag.Partitions {
		return output.Row("-", "-", secondsOr(lag.Seconds, "-"))
	}
	atLeast := ""
	if lag.Unknown > 0 {
		atLeast = ">="
	}
	return output.Row(fmt.Sprint(atLeast, lag.Records), atLeast+human.Size(lag.Bytes), secondsOr(lag.Seconds, "-"))
}

func holdLines(holds []api.LinkHold) (lines []string) {
	for _, h := range holds {
		verb, others := "waits", ""
		if h.Stopped != "" {
			verb = "has stopped"
		}
		if h.Partitions > 1 {
			others = "; likewise " + strings.Join(h.Examples[1:], ", ")
		}
		if more := h.Partitions - len(h.Examples); more > 0 {
			others += fmt.Sprintf(" and %d more", more)
		}
		lines = append(lines, fmt.Sprintf("%s %s: %s%s", h.Examples[0], verb, h.Why, others))
	}
	return lines
}

// secondsOr formats seconds, or returns unknown for nil.
func secondsOr(seconds *float64, unknown string) string {
	if seconds == nil {
		return unknown
	}
	const century = 100 * 365 * 86400 // more would overflow
	return output.Duration(time.Duration(min(*seconds, century) * float64(time.Second)))
}

func newResume(c *connect.ClusterFlags) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "resume TOPIC[/PARTITION]",
		Short: "Resume copying stopped partitions",
		Long: `Continue to copy partitions that have stopped. Each of --skip, --discard and
--recopy can delete records here; 'chronik link status' says which one helps.
Without a flag, the partitions stop again if the cause remains.`,
		Example: `  chronik link resume orders/3 --skip`,
		Args:    cobra.ExactArgs(1),
	}
	f := cmd.Flags()
	actions := map[string]*bool{
		"skip":    f.Bool("skip", false, "go on without the records that the source has deleted"),
		"discard": f.Bool("discard", false, "remove the copied records that the source has lost"),
		"recopy":  f.Bool("recopy", false, "delete the topic in this cluster, and copy it anew"),
	}
	dryRun := f.Bool("dry-run", false, dryRunHelp)
	question := input.AddQuestion(cmd)
	cmd.MarkFlagsMutuallyExclusive("skip", "discard", "recopy")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		body := api.LinkResumption{Topic: args[0]}
		if strings.Contains(args[0], "/") {
			topic, partition, err := input.ParsePartition(args[0])
			if err != nil {
				return err
			}
			body.Topic, body.Partition = topic, &partition
		}
		for action, set := range actions {
			if *set {
				body.Action = action
			}
		}
		status, err := statusOfTopic(cmd, c, body.Topic)
		if err != nil {
			return err
		}
		r := request{method: http.MethodPost, path: linkPath(status.Link.Name) + "/resume", body: body, dryRun: *dryRun}
		result, err := sendAsking(cmd, c, r, question, func(plan *api.LinkResult) string {
			if body.Action == "" || body.Action != "recopy" && len(plan.Resumed) == 0 {
				return ""
			}
			return "delete records of " + args[0] + " in this cluster"
		})
		if err != nil {
			return err
		}
		if noteFindings(cmd, result.Link); *actions["recopy"] {
			return output.Printf(cmd, "%s topic %s, which link %s then copies anew\n",
				output.Did(*dryRun, "deleted", "delete"), body.Topic, status.Link.Name)
		}
		return output.Printf(cmd, "%s %s of topic %s\n", output.Did(*dryRun, "resumed", "resume"),
			human.Count(len(result.Link.Resumed), "partition"), body.Topic)
	}
	return cmd
}

// statusOfTopic returns the status of the link that has a topic.
func statusOfTopic(cmd *cobra.Command, c *connect.ClusterFlags, topic string) (*api.LinkStatusView, error) {
	var all api.LinksView
	if err := c.Get(cmd.Context(), "/v1/links", &all); err != nil {
		return nil, err
	}
	for _, l := range all.Links {
		var status api.LinkStatusView
		if err := c.Get(cmd.Context(), linkPath(l.Name)+"?topic="+url.QueryEscape(topic), &status); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(status.Topics, func(t api.LinkedTopicView) bool { return t.Name == topic }) {
			return &status, nil
		}
	}
	return nil, fmt.Errorf("no link has a topic %q; see `chronik link status`", topic)
}
