package topic

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// forkJSON is the output of `topic fork --json`.
type forkJSON struct {
	Name       string       `json:"name"`
	ID         string       `json:"id,omitempty"` // absent after a dry run
	ForkOf     string       `json:"fork_of"`
	Before     *time.Time   `json:"before,omitempty"`
	Partitions []forkedJSON `json:"partitions"`
}

type forkedJSON struct {
	Partition int32 `json:"partition"`
	Start     int64 `json:"start_offset"`
	End       int64 `json:"end_offset"`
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
		Short: "Create a topic with the records that another one had at a time",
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
	flags.StringArrayVarP(&f.config, "config", "c", nil, "set a topic configuration `KEY=VALUE`, or KEY=@FILE; repeatable")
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
	result := forkJSON{Name: name, ForkOf: source, Partitions: []forkedJSON{}}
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
			result.Partitions = append(result.Partitions, forkedJSON{l.Index, l.Start, l.To})
		}
		return f.print(cmd, &result)
	})
}

// create creates a topic whose values name its source.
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
	var rows [][]string
	for _, p := range r.Partitions {
		rows = append(rows, output.Row(p.Partition, p.Start, p.End, p.End-p.Start))
	}
	return output.Table(w, []string{"PARTITION", "START", "END", "RECORDS"}, rows)
}
