package region

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/base/units"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/cli/takeover"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

// Command returns `chronik region`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "region",
		Short: "Keep a standby cluster in another region, and promote it",
		Long: `A standby cluster follows the primary through object storage. It has the same
topics, offsets and groups, a few seconds behind, and is read-only. If the
primary's region fails, 'chronik region promote' makes the standby the primary.`,
		Example: `  chronik region publish
  chronik region follow
  chronik region status
  chronik region promote`,
	}
	c := connect.AddClusterFlags(cmd)
	cmd.AddCommand(newPublish(c), newFollow(c), newStatus(c), newPromote(c), newDiscard(c), newErase(c))
	return cmd
}

func newFollow(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	var wait connect.Wait
	cmd := &cobra.Command{
		Use:   "follow [CLUSTER]",
		Short: "Make this new, empty cluster the standby of another one",
		Long: `Make this new, empty cluster the standby of another one. Its nodes need the same
'bucket' setting as the primary, or a replicated copy of that bucket.

The standby copies the primary's topics, configuration, users, ACLs and quotas,
and accepts no writes until it is promoted. Only its super users
('chronik acl super') keep their own passwords.`,
		Example: `  chronik region follow --dry-run
  chronik region follow mdvjMtjSNFR77lPfMIsvjw -b west-1:9092`,
		Args: cobra.MaximumNArgs(1),
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print what this cluster would copy from the primary, and change nothing")
	wait.AddFlags(cmd, "the primary's first backup is in the bucket")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var now api.RegionView
		if err := c.Get(cmd.Context(), "/v1/region", &now); err == nil && now.Follows != "" {
			return fmt.Errorf("this cluster follows %s already; see 'chronik region status'", now.Follows)
		}
		var chosen *api.BackupView
		err := wait.Until(cmd, func() (err error) {
			var all api.BackupsView
			if err := takeover.List(cmd, c, &all); err != nil {
				return err
			}
			chosen, err = takeover.Choose(&all, args)
			return err
		})
		if err != nil {
			return err
		}
		plan, err := takeover.Plan(cmd, c, chosen.Directory)
		if err != nil {
			return err
		}
		output.Report(cmd, "plan", plan)
		if err := output.Printf(cmd, "cluster %s, saved at %s: %s with %s in the bucket, and the offsets of %s\n",
			chosen.Cluster, output.Time(plan.Saved),
			human.Count(plan.Topics, "topic"), takeover.Records(plan), human.Count(plan.Groups, "group")); err != nil {
			return err
		}
		for _, note := range plan.SettingNotes {
			output.Note(cmd, "%s", note)
		}
		if err := checkSettings("follow it", plan.MissingSettings); err != nil {
			return err
		}
		if dryRun {
			return c.CheckBrokers(cmd, metadata.FollowsKey, chosen.Directory)
		}
		if err := c.SetBrokers(cmd, metadata.FollowsKey, chosen.Directory); err != nil {
			return err
		}
		return output.Println(cmd, "this cluster follows it from now on; 'chronik region status' shows the lag")
	}
	return output.AddReport(cmd)
}

func newStatus(c *connect.ClusterFlags) *cobra.Command {
	var wait connect.Wait
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show how far this standby is behind the primary",
		Example: "  chronik region status",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var v api.RegionView
			if err := c.Get(cmd.Context(), "/v1/region", &v); err != nil {
				return err
			}
			err := c.Print(cmd, &v, func(w io.Writer) error { return printRegion(w, &v) })
			if err != nil || !wait.On || wait.CaughtUp(v.LagSeconds) {
				return err
			}
			return whyBehind(&v)
		},
	}
	wait.Wrap(cmd, "this standby has the records that the primary had before this command")
	c.AddJSON(cmd)
	return cmd
}

func whyBehind(v *api.RegionView) error {
	switch {
	case v.Follows == "":
		return errors.New("this cluster is not a standby; see 'chronik region follow'")
	case len(v.Problems) > 0:
		return errors.New(strings.Join(v.Problems, "; "))
	case !v.Published && !v.Unread:
		return errors.New("the lag is unknown until you run 'chronik region publish' on the primary")
	}
	return errors.New("the standby has not caught up yet")
}

func printRegion(w io.Writer, v *api.RegionView) error {
	if v.Follows == "" {
		text := "this cluster follows no other one"
		if v.Fenced != "" {
			text += "; it does not use the bucket: " + v.Fenced
		}
		for _, p := range v.Problems {
			text += "\nproblem   " + output.Printable(p)
		}
		_, err := fmt.Fprintln(w, text)
		return err
	}
	lines := []string{"follows   " + v.Follows}
	if v.Cluster != v.Follows {
		lines = append(lines, "cluster   "+v.Cluster)
	}
	lag := "unknown: the other cluster publishes only closed segments (region.publish.interval.ms; see 'chronik region publish')"
	if v.LagSeconds != nil {
		lag = fmt.Sprintf("%.1f s, %s", *v.LagSeconds, human.Size(v.LagBytes))
	} else if v.Published {
		lag = "unknown: this cluster has not caught up with all partitions since its nodes started"
	} else if len(v.Problems) > 0 {
		lag = "unknown"
	} else if v.Unread {
		lag = "unknown: this cluster has not read any published records yet"
	}
	lines = append(lines, "lag       "+lag, fmt.Sprintf("missing   %s of %s",
		human.Count(v.LagRecords, "record"), human.Count(len(v.Partitions), "partition")))
	if v.Saved != nil {
		lines = append(lines, "metadata  saved at "+output.Time(*v.Saved))
	}
	if v.Promotes {
		lines = append(lines, "promotion in progress")
	}
	if v.Progress != "" {
		lines = append(lines, "progress  "+v.Progress)
	}
	lines = append(lines, lists.Map(v.Kept, describeKept)...)
	for _, p := range v.Problems {
		lines = append(lines, "problem   "+output.Printable(p))
	}
	if _, err := fmt.Fprintln(w, strings.Join(lines, "\n")); err != nil {
		return err
	}
	return printMissing(w, v)
}

func describeKept(k api.KeptTopicView) string {
	last := "an unknown time"
	if k.LastRecord != nil {
		last = output.Time(*k.LastRecord)
	}
	return fmt.Sprintf("kept      %s has left the primary's backup; the last record of this copy is from %s. "+
		"To erase only this copy, run 'chronik region erase %s' here", k.Topic, last, k.Topic)
}

// printMissing lists the partitions that lack records or wait.
func printMissing(w io.Writer, v *api.RegionView) error {
	var rows [][]string
	for _, p := range v.Partitions {
		if p.Missing == 0 && p.Waits == "" {
			continue
		}
		offsets, reported := "-", "-"
		if p.KnownEnd > p.End {
			offsets = fmt.Sprintf("%d to %d", p.End, p.KnownEnd-1)
		}
		if p.Reported != nil {
			reported = output.Time(*p.Reported)
		}
		rows = append(rows, output.Row(p.Topic, p.Partition, p.Missing, offsets, reported, p.Waits))
	}
	if len(rows) == 0 {
		return nil
	}
	return output.Table(w, []string{"TOPIC", "PARTITION", "MISSING", "OFFSETS", "KNOWN AT", "WAITS"}, rows)
}

const (
	publishKey     = "region.publish.interval.ms"
	publishDefault = 5 * time.Second
)

func newPublish(c *connect.ClusterFlags) *cobra.Command {
	return &cobra.Command{
		Use:   "publish [INTERVAL | off]",
		Short: "Upload new records continuously, for a standby or a restore",
		Long: `Publish new records for a standby or a restore. Each node writes the new records
of topics with remote storage to the bucket at an interval, by default 5s, and
at least 1s. A cluster that follows this one, or is restored from its bucket,
then lacks only the records of the last interval. The command sets
` + publishKey + ` for all brokers.`,
		Example: `  chronik region publish
  chronik region publish 30s
  chronik region publish off`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			every, err := publishInterval(args)
			if err != nil {
				return exit.Usage(err)
			}
			text := "this cluster does not publish its new records any more"
			var protection api.ProtectionView
			_ = c.Get(cmd.Context(), "/v1/backups/topics", &protection) // ignore errors: the result only selects the wording
			if protection.Enabled {
				text = "this cluster still publishes its new records for the backup; 'chronik backup off' ends that"
			}
			if every > 0 {
				text = fmt.Sprintf("this cluster publishes the new records of topics with remote.storage.enable every %v", every)
				if protection.Enabled {
					text = fmt.Sprintf("this cluster publishes the new records of all topics every %v", every)
				}
				// This fails on a cluster without a bucket, for example.
				if err := c.Get(cmd.Context(), "/v1/region", &api.RegionView{}); err != nil {
					output.Note(cmd, "cannot check that the nodes have a bucket: %v", err)
				}
			}
			if err := c.SetBrokers(cmd, publishKey, strconv.FormatInt(every.Milliseconds(), 10)); err != nil {
				return err
			}
			return output.Println(cmd, text)
		},
	}
}

// publishInterval returns the interval at which records are published; 0 if publishing is off.
func publishInterval(args []string) (time.Duration, error) {
	switch {
	case len(args) == 0:
		return publishDefault, nil
	case args[0] == "off":
		return 0, nil
	}
	every, err := units.ParseDuration(args[0])
	if err != nil || every < time.Second {
		return 0, fmt.Errorf("%q is not an interval of at least a second, such as 5s, or off", args[0])
	}
	return every, nil
}

func newDiscard(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "discard",
		Short: "Delete a standby's records that its primary has lost, and resume",
		Long: `Delete this standby's records that the primary has lost in an unclean election
or a restore. To keep them, promote this cluster instead.

Partitions with such records have stopped following. Afterwards they continue
with the primary's records.`,
		Example: `  chronik region discard --dry-run
  chronik region discard`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print which partitions differ and change nothing")
	question := input.AddQuestion(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		differ, err := differing(cmd, c)
		if err != nil {
			return err
		}
		for _, p := range differ {
			output.ReportItem(cmd, "partitions", p)
		}
		if len(differ) == 0 {
			return output.Println(cmd, "no partition has records that the followed cluster has lost")
		}
		if err := printDiffering(output.Progress(cmd), differ); err != nil {
			return err
		}
		if dryRun {
			return c.CheckBrokers(cmd, metadata.DiscardsKey, "true")
		}
		if err := question.Ask("remove these records"); err != nil {
			return err
		}
		if err := c.SetBrokers(cmd, metadata.DiscardsKey, "true"); err != nil {
			return err
		}
		defer process.Interruptible(cmd)()
		for late := time.After(takeover.Patience); ; {
			if differ, err = differing(cmd, c); err == nil && len(differ) == 0 {
				return output.Println(cmd, "they continue without these records")
			}
			select {
			case <-time.After(takeover.Poll):
			case <-late:
				output.Note(cmd, "some partitions still differ; 'chronik region status' says what they wait for")
			case <-cmd.Context().Done():
				return errors.New("interrupted; the cluster continues to delete the records, see 'chronik region status'")
			}
		}
	}
	return output.AddReport(cmd, "partitions")
}

// differing returns the partitions with records that the followed cluster has lost.
func differing(cmd *cobra.Command, c *connect.ClusterFlags) ([]api.RegionPartitionView, error) {
	var v api.RegionView
	if err := c.Get(cmd.Context(), "/v1/region", &v); err != nil {
		return nil, err
	}
	if v.Follows == "" {
		return nil, errors.New("this cluster follows no other one")
	}
	return slices.DeleteFunc(v.Partitions, func(p api.RegionPartitionView) bool { return !p.Differs }), nil
}

func printDiffering(w io.Writer, differ []api.RegionPartitionView) error {
	rows := lists.Map(differ, func(p api.RegionPartitionView) []string { return output.Row(p.Topic, p.Partition, p.End, p.Waits) })
	return output.Table(w, []string{"TOPIC", "PARTITION", "END", "DIFFERENCE"}, rows)
}
