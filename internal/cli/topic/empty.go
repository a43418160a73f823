package topic

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/retention"
)

// emptying is what `topic empty` was asked to delete.
type emptying struct {
	topic      string
	partitions []int32         // nil for all
	until      *input.Position // nil for all records, including those that arrive until the user confirms
	ends       admin.Ends      // set by preview
	losses     admin.Losses    // set by preview for a damaged internal topic
}

func newEmpty(c *connect.Flags) *cobra.Command {
	var dryRun bool
	var until string
	var partitions []int32
	cmd := &cobra.Command{
		Use:   "empty NAME[/PARTITION]",
		Short: "Delete all records of a topic, or those before an offset or a time",
		Long: `Empty deletes the records of a topic, including those that groups have not read.
The topic keeps its partitions and configuration, and offsets do not restart at
0. The command says how much it deletes and whether that can be restored, and on
a terminal it asks first.

With --until, it deletes the records that 'chronik consume --from start' prints
with the same --until, but it does not stop at an open transaction. For a time,
each partition keeps its first record with that timestamp or a later one, and
all records after it. A group whose offset is below the new start resets it,
even if compaction has removed all the records in between.

Of an internal topic, it deletes only damaged records that no replica has, so
that its groups, transactions or schemas can be loaded again.`,
		Example: `  chronik topic empty orders --dry-run
  chronik topic empty orders --until @7d
  chronik topic empty orders/3 --until 1500`,
		Args: cobra.ExactArgs(1),
	}
	f := cmd.Flags()
	f.StringVar(&until, "until", "", "where to stop deleting: before an offset or TOPIC/PARTITION@OFFSET, "+
		"before the last N offsets with -N, "+
		"or before @TIME (2h or 7d ago, RFC 3339, or ms since 1970)")
	f.Int32SliceVarP(&partitions, "partition", "p", nil, "delete only from these `PARTITIONS`")
	f.BoolVar(&dryRun, "dry-run", false, "count the records, and delete nothing")
	question := input.AddQuestion(cmd)
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		e, err := parseEmptying(cmd, names[0], partitions, until)
		if err != nil {
			return err
		}
		var loss *api.Loss
		err = c.Administer(cmd, func(ctx context.Context, a admin.Client) (err error) {
			loss, err = e.preview(ctx, cmd, a)
			return err
		})
		switch {
		case err != nil:
			return err
		case e.losses != nil:
			return e.acceptLosses(cmd, c, question, dryRun)
		case dryRun:
			return output.Printf(cmd, "%s can be emptied%s; nothing was changed\n", e.name(), e.limit())
		case loss.Deletes():
			if err := question.Ask("empty " + e.name() + e.limit()); err != nil {
				return err
			}
		}
		return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { // start a new --timeout, since the user may have taken long to confirm
			a.Timeout = brokerTimeout(c)
			if _, err := a.EmptyTopic(ctx, e.topic, e.ends); err != nil {
				return fmt.Errorf("empty %s: %w", e.name(), err)
			}
			return output.Printf(cmd, "emptied %s%s\n", e.name(), e.limit())
		})
	}
	return output.AddReport(cmd)
}

func parseEmptying(cmd *cobra.Command, arg string, partitions []int32, until string) (*emptying, error) {
	topic, index, err := api.ParseTopicOrPartition(arg)
	switch {
	case err != nil:
		return nil, exit.Usagef("%s: %w", arg, err)
	case index >= 0 && partitions != nil:
		return nil, exit.Usagef("%s names a partition already; leave out --partition", arg)
	case index >= 0:
		partitions = []int32{index}
	}
	e := &emptying{topic: topic, partitions: lists.Set(partitions)}
	if !cmd.Flags().Changed("until") {
		return e, nil
	}
	if place, err := api.ParseRecordPlace(until); err == nil {
		only := []int32{place.Partition}
		if place.Topic != topic || len(e.partitions) > 0 && !slices.Equal(e.partitions, only) {
			return nil, exit.Usagef("--until %s is not a record of %s", until, e.name())
		}
		e.partitions, until = only, fmt.Sprint(int64(place.Offset))
	}
	// An unset variable in a script must not delete everything, and neither must -0.
	position, err := input.ParsePosition(cmd, "--until", until)
	if err == nil && position.Position == (api.Position{}) && until != "end" {
		err = exit.Usagef("--until %q: want an offset, -N, @TIME or end", until)
	}
	e.until = &position
	return e, err
}

// name returns the topic, or its selected partitions.
func (e *emptying) name() string {
	if len(e.partitions) == 0 {
		return e.topic
	}
	return human.List(lists.Map(e.partitions, func(p int32) string { return fmt.Sprintf("%s/%d", e.topic, p) }), 5)
}

// limit returns the words that follow the name in messages.
func (e *emptying) limit() string {
	if e.until == nil {
		return ""
	}
	return " " + strings.TrimPrefix(e.until.Given, "--")
}

// preview makes the checks of the deletion, fixes its offsets, and prints what it deletes.
func (e *emptying) preview(ctx context.Context, cmd *cobra.Command, a admin.Client) (*api.Loss, error) {
	logs, err := e.selectLogs(ctx, a)
	if err != nil {
		return nil, err
	}
	if err := e.previewLosses(ctx, cmd, a); err != nil || e.losses != nil {
		return nil, err
	}
	undo, err := a.Dry(true).EmptyTopic(ctx, e.topic, e.ends)
	if err != nil {
		return nil, fmt.Errorf("empty %s: %w", e.name(), err)
	}
	if e.until != nil {
		if err := e.resolve(ctx, cmd, a, logs); err != nil {
			return nil, err
		}
	}
	loss := retention.PreviewEmptying(ctx, a, e.topic, e.ends, time.Now())
	output.Report(cmd, "loss", loss)
	if undo != nil {
		output.Report(cmd, "kept_until", undo.RestorableUntil)
	}
	output.Note(cmd, "%s: this %s", e.name(), loss.Amount(human.Size[int64]))
	if undo != nil && loss.Deletes() {
		output.Note(cmd, "%s: %s", e.name(), undoOfEmptying(e.topic, undo.RestorableUntil))
	}
	return loss, nil
}

// previewLosses is preview for a damaged internal topic. It does nothing for other topics.
func (e *emptying) previewLosses(ctx context.Context, cmd *cobra.Command, a admin.Client) (err error) {
	ends := maps.Clone(e.ends)
	if e.until != nil && e.until.Kind == api.AtOffset {
		for p := range ends {
			ends[p] = e.until.N
		}
	}
	e.losses, err = a.Losses(ctx, e.topic, ends)
	switch {
	case err != nil:
		return fmt.Errorf("empty %s: %w", e.name(), err)
	case e.losses == nil:
		return nil
	case e.until != nil && e.until.Kind != api.AtOffset && e.until.Position != (api.Position{}):
		return exit.Usagef("%s: damaged records of an internal topic need an offset, or no --until", e.until.Given)
	}
	for _, line := range e.losses.Describe(e.topic) {
		output.Note(cmd, "%s", line)
		output.ReportItem(cmd, "damage", line)
	}
	return nil
}

func (e *emptying) acceptLosses(cmd *cobra.Command, c *connect.Flags, question input.Question, dryRun bool) error {
	what := "the damaged records of " + e.name()
	if dryRun {
		return output.Printf(cmd, "%s can be deleted; nothing was changed\n", what)
	}
	if err := question.Ask("delete " + what); err != nil {
		return err
	}
	return c.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		a.Timeout = brokerTimeout(c)
		if err := a.AcceptLosses(ctx, e.topic, e.losses); err != nil {
			return fmt.Errorf("delete %s: %w", what, err)
		}
		return output.Printf(cmd, "deleted %s\n", what)
	})
}

// selectLogs returns the logs that the flags concern, and sets their ends to all records. Without
// flags, it leaves the ends nil.
func (e *emptying) selectLogs(ctx context.Context, a admin.Client) ([]*admin.Log, error) {
	if e.until == nil && len(e.partitions) == 0 {
		return nil, nil
	}
	topics, err := a.Topics(ctx, e.topic)
	if err != nil {
		return nil, fmt.Errorf("empty %s: %w", e.name(), err)
	}
	all := topics[e.topic]
	if len(all) == 0 {
		return nil, fmt.Errorf("empty %s: %w", e.name(), topics.Log(e.topic, 0).Err)
	}
	var logs []*admin.Log
	for _, p := range e.partitions {
		if p < 0 || int(p) >= len(all) {
			return nil, input.NoPartition(e.topic, p, len(all))
		}
		logs = append(logs, all[p])
	}
	if logs == nil {
		logs = all
	}
	e.ends = admin.Ends{}
	for _, l := range logs {
		e.ends[l.Index] = admin.Latest
	}
	return logs, nil
}

// resolve sets the ends to the offsets that --until selects now.
func (e *emptying) resolve(ctx context.Context, cmd *cobra.Command, a admin.Client, logs []*admin.Log) error {
	a.Measure(ctx, logs)
	if err := a.Resolve(ctx, logs, e.until.Position, time.Now()); err != nil {
		return fetch.PositionError(*e.until, err)
	}
	if e.until.Kind == api.AtTime {
		if err := a.ConfirmOlder(ctx, logs, e.until.N); err != nil {
			return fmt.Errorf("empty %s: %w; give --until an offset instead", e.name(), err)
		}
		spareGaps(ctx, a, logs)
	}
	outside := fetch.Outside(logs, *e.until)
	reaches := func(l *admin.Log) bool { return l.End >= e.until.N }
	if e.until.Kind == api.AtOffset && !slices.ContainsFunc(logs, reaches) { // a typing mistake would delete everything
		return exit.Usagef("%s: %s; use end to delete all records", e.until.Given, outside)
	}
	if outside != "" {
		output.Note(cmd, "%s", outside)
	}
	for _, l := range logs {
		e.ends[l.Index] = l.To
	}
	return nil
}

// spareGaps leaves the start of a log where it is if no record precedes the log's target. Moving it
// over compacted offsets would delete nothing, but make a consumer that is there reset its offset.
func spareGaps(ctx context.Context, a admin.Client, logs []*admin.Log) {
	a.Waits = false // the first record may be unreadable for good, and deleting it may be the purpose
	for i, first := range a.List(ctx, logs, 0, false) {
		if l := logs[i]; first.Err == nil && first.Offset == l.To && l.To < l.End {
			l.To = l.Start
		}
	}
}

// undoOfEmptying says how the records come back. DeleteRecords waits only so long for their upload.
func undoOfEmptying(name string, until *time.Time) string {
	if until == nil {
		return "this cannot be undone"
	}
	return fmt.Sprintf("until %s, 'chronik topic restore %s --as NEW' brings back the records that have reached the bucket",
		until.Format(time.RFC3339), shell.Word(name))
}
