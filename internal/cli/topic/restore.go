package topic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/undo"
)

// restoreJSON is the output of `topic restore --json`.
type restoreJSON struct {
	Name string     `json:"name"`
	ID   string     `json:"id,omitempty"` // absent after a dry run
	At   *time.Time `json:"at,omitempty"`
	*api.RestoredTopicView
}

type restoreFlags struct {
	forkFlags
	as         string
	noWait     bool
	acceptLoss bool
}

func newRestore(c *connect.Flags) *cobra.Command {
	f := restoreFlags{forkFlags: forkFlags{Flags: c}}
	cmd := &cobra.Command{
		Use:   "restore NAME",
		Short: "Bring back a deleted topic, or deleted records",
		Long: `Restore creates a topic from the backup, which keeps deleted data for
backup.keep.ms. It never changes an existing topic. Records keep their offsets.

A deleted topic comes back with its settings and consumer offsets. If the topic
still exists, use --as to restore all its records into a new topic, including
those deleted by retention or by a client. Use --at for a point-in-time restore,
which goes by the records' timestamps, not by when they were written.
In these two cases, the new topic has unlimited retention.

NAME may be the ID of a topic. You need permission to read the old topic and to
create the new one.`,
		Example: `  chronik topic restore orders
  chronik topic restore orders --as orders-whole
  chronik topic restore orders --at 2h --as orders-then --dry-run`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0]) },
	}
	flags := cmd.Flags()
	flags.StringVar(&f.as, "as", "", "create the topic under this `NAME`")
	flags.StringVar(&f.at, "at", "",
		"stop before the first timestamp at or after this `TIME`: 2h or 7d ago, 2026-12-01T08:00Z, or ms since 1970")
	flags.Int16VarP(&f.replicas, "replicas", "r", -1, "replication factor; -1 for that of the old topic")
	flags.StringArrayVarP(&f.config, "config", "c", nil, "topic setting, as `KEY=VALUE` or KEY=@FILE; repeatable")
	flags.BoolVar(&f.dryRun, "dry-run", false, "only check the request, and show which records would come back")
	flags.BoolVar(&f.noWait, "no-wait", false, "do not wait until the nodes have downloaded the records")
	flags.BoolVar(&f.acceptLoss, "accept-loss", false, "go on although the topic may get incomplete transactions or deleted values back")
	c.AddJSON(cmd)
	return cmd
}

func (f *restoreFlags) run(cmd *cobra.Command, source string) error {
	values, err := configValues(cmd, f.config)
	if err != nil {
		return err
	}
	values[kafkaapi.RestoreOfKey] = &source
	if f.acceptLoss {
		values[undo.AcceptLossKey] = new("true")
	}
	result := restoreJSON{Name: cmp.Or(f.as, source)}
	if f.at != "" {
		at, err := input.ParseTime(cmd, "--at", f.at)
		if err != nil {
			return err
		}
		values[kafkaapi.RestoreAtKey], result.At = new(api.TimeText(at)), new(time.UnixMilli(at).UTC())
	}
	err = f.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		created, err := f.create(ctx, a, result.Name, values)
		if err != nil {
			return err
		}
		if result.RestoredTopicView = kafkaapi.ResultOf[api.RestoredTopicView](&created.UnknownTags); result.RestoredTopicView == nil {
			return errors.New("the broker does not restore topics")
		}
		if !f.dryRun {
			result.ID = kafkaID(created.TopicID)
		}
		return nil
	})
	if err != nil {
		if strings.HasSuffix(err.Error(), kafkaapi.ChooseName) {
			err = fmt.Errorf("%w with --as", err)
		}
		return connect.TopicError("restore", source, err, "")
	}
	if !f.dryRun && !f.noWait {
		if err := f.await(cmd, result.Name); err != nil {
			return fmt.Errorf("topic %s is created, but not served until the nodes have downloaded it: %w", result.Name, err)
		}
	}
	return f.Print(cmd, &result, func(w io.Writer) error { return f.print(w, &result) })
}

const (
	loadPoll  = 200 * time.Millisecond // time between two checks whether a restored topic is served
	stuckPoll = 5 * time.Second        // time between two checks whether the restore is stuck
)

// stuck returns why the nodes cannot download a topic, or nil. Only the HTTP API reports that, so
// a user without access to it keeps waiting.
func (f *restoreFlags) stuck(ctx context.Context, topic string) error {
	var v api.ProtectionView
	_ = (&connect.ClusterFlags{Flags: f.Flags}).Get(ctx, "/v1/backups/topics", &v)
	for _, t := range v.Topics {
		if t.Topic == topic && t.State == api.TopicStuck {
			return errors.New(t.Why)
		}
	}
	return nil
}

// await returns once all partitions serve clients. It has no time limit, because the time depends
// on the size of the topic.
func (f *restoreFlags) await(cmd *cobra.Command, topic string) error {
	client, err := f.Open(kgo.RequestRetries(0))
	if err != nil {
		return err
	}
	defer client.Close()
	noteAt, askAt := time.Now().Add(f.Timeout/3), time.Now().Add(stuckPoll)
	for {
		ctx, cancel := context.WithTimeout(cmd.Context(), f.Timeout)
		ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
		cancel()
		switch err = cmp.Or(err, ends.Error()); {
		case err == nil:
			return nil
		case errors.Is(err, kerr.TopicAuthorizationFailed): // CREATE does not imply DESCRIBE
			output.Note(cmd, "cannot watch the download without DESCRIBE permission on %s", topic)
			return nil
		case noteAt.IsZero() && errors.Is(err, kerr.UnknownTopicOrPartition):
			return err
		case !noteAt.IsZero() && time.Now().After(noteAt):
			output.Note(cmd, "the nodes are downloading %s, also if you interrupt this command; 'chronik backup status' names any obstacle", topic)
			noteAt = time.Time{}
		case time.Now().After(askAt):
			if err := f.stuck(cmd.Context(), topic); err != nil {
				return err
			}
			askAt = time.Now().Add(stuckPoll)
		}
		if !clock.Sleep(cmd.Context(), clock.System{}, loadPoll) {
			return cmd.Context().Err()
		}
	}
}

func (f *restoreFlags) print(w io.Writer, r *restoreJSON) error {
	text := "restored "
	if f.dryRun {
		text = "would restore "
	}
	if text += r.Source; r.Deleted != nil {
		text += " (deleted " + r.Deleted.Format(time.RFC3339) + ")"
	}
	if r.At != nil {
		text += " as of " + r.At.Format(time.RFC3339)
	}
	if r.Name != r.Source {
		text += " into " + r.Name
	}
	if r.Groups > 0 {
		text += ", with the offsets of " + human.Count(r.Groups, "group")
	}
	rows := lists.Map(r.Partitions, func(p api.RestoredPartition) []string { return output.Row(p.Partition, p.Start, p.End) })
	_, err := fmt.Fprintln(w, text)
	err = cmp.Or(err, output.Table(w, []string{"PARTITION", "START", "END"}, rows))
	for _, note := range r.Notes {
		_, failed := fmt.Fprintln(w, "note:", output.Printable(note))
		err = cmp.Or(err, failed)
	}
	return err
}

// forkJSON is the output of `topic fork --json`.
type forkJSON struct {
	Name       string                  `json:"name"`
	ID         string                  `json:"id,omitempty"` // absent after a dry run
	ForkOf     string                  `json:"fork_of"`
	Before     *time.Time              `json:"before,omitempty"`
	Partitions []api.RestoredPartition `json:"partitions"`
}

type forkFlags struct {
	*connect.Flags
	at       string
	replicas int16
	config   []string
	dryRun   bool
}

func newFork(c *connect.Flags) *cobra.Command {
	f := forkFlags{Flags: c}
	cmd := &cobra.Command{
		Use:   "fork SOURCE NAME",
		Short: "Create a topic as a point-in-time copy of another one",
		Long: `Fork creates a topic that begins with the records of another one, at the same
offsets, and then is independent of it: both can be written, changed and
deleted. The records are not copied: both topics share the objects in the
bucket. So the source needs remote.storage.enable=true.

With --at, the fork has the records before that time: it ends before the first
batch that has a later record. Transactions that were open then count as
aborted. Without it, the fork has all records up to now. Records that are not in
the bucket yet are uploaded first.

The fork has the configuration of the source, but its records do not expire: set
retention.ms if they should. You need permission to read the source.`,
		Example: `  chronik topic fork orders --at 2026-12-01T08:00Z orders-debug
  chronik topic fork orders --at 2026-12-01T08:00Z orders-debug --dry-run`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error { return f.run(cmd, args[0], args[1]) },
	}
	flags := cmd.Flags()
	flags.StringVar(&f.at, "at", "", "only the records before this `TIME`: 2h or 7d ago, 2026-12-01T08:00Z, or ms since 1970")
	flags.Int16VarP(&f.replicas, "replicas", "r", -1, "replication factor; -1 for the cluster's default")
	flags.StringArrayVarP(&f.config, "config", "c", nil, "topic setting, as `KEY=VALUE` or KEY=@FILE; repeatable")
	flags.BoolVar(&f.dryRun, "dry-run", false, "only check the request, and estimate which offsets the fork would have")
	c.AddJSON(cmd)
	return cmd
}

func (f *forkFlags) run(cmd *cobra.Command, source, name string) error {
	values, err := configValues(cmd, f.config)
	if err != nil {
		return err
	}
	values[kafkaapi.ForkOfKey] = &source
	result := forkJSON{Name: name, ForkOf: source, Partitions: []api.RestoredPartition{}}
	before := int64(-1)
	if f.at != "" {
		if before, err = input.ParseTime(cmd, "--at", f.at); err != nil {
			return err
		}
		values[kafkaapi.ForkAtKey] = new(api.TimeText(before))
		result.Before = new(time.UnixMilli(before).UTC())
	}
	return f.Administer(cmd, func(ctx context.Context, a admin.Client) error {
		created, err := f.create(ctx, a, name, values)
		if err != nil {
			return fmt.Errorf("fork %s to %s: %w", source, name, err)
		}
		if notes := kafkaapi.ResultOf[kafkaapi.ForkNotes](&created.UnknownTags); notes != nil {
			output.Note(cmd, "%s", strings.Join(*notes, "; "))
		}
		described, end := source, api.Position{}
		if !f.dryRun {
			described, result.ID = name, kadm.TopicID(created.TopicID).String()
		} else if before >= 0 {
			end = api.Position{Kind: api.AtTime, N: before}
		}
		topics, err := a.Ranges(ctx, described)
		if err == nil {
			err = cmp.Or(topics.Log(described, 0).Failure(), a.Resolve(ctx, topics[described], end, time.UnixMilli(before)))
		}
		if err != nil {
			return err
		}
		for _, l := range topics[described] {
			result.Partitions = append(result.Partitions, api.RestoredPartition{Partition: l.Index, Start: l.Start, End: l.To})
		}
		return f.print(cmd, &result)
	})
}

// create creates a topic as a fork or restore; the configuration in values names its source.
func (f *forkFlags) create(ctx context.Context, a admin.Client, name string, values map[string]*string) (*kmsg.CreateTopicsResponseTopic, error) {
	a.DryRun, a.Timeout = f.dryRun, brokerTimeout(f.Flags)
	return a.CreateTopic(ctx, admin.TopicWith(name, -1, f.replicas, values))
}

func (f *forkFlags) print(cmd *cobra.Command, r *forkJSON) error {
	w := cmd.OutOrStdout()
	if f.JSON {
		return output.JSON(w, r)
	}
	done, until := "created", ""
	if f.dryRun {
		done = "would create"
	}
	if r.Before != nil {
		until = " before " + r.Before.Format(time.RFC3339)
	}
	if _, err := fmt.Fprintf(w, "%s %s with the records of %s%s\n", done, r.Name, r.ForkOf, until); err != nil {
		return err
	}
	rows := lists.Map(r.Partitions, func(p api.RestoredPartition) []string { return output.Row(p.Partition, p.Start, p.End, p.End-p.Start) })
	return output.Table(w, []string{"PARTITION", "START", "END", "RECORDS"}, rows)
}
