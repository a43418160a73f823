package backup

import (
	"context"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
)

// Command returns `chronik backup`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Back up topics to object storage, and show backup lag",
		Long: `Back up topics continuously to object storage (the bucket). If the cluster is
lost, 'chronik restore' recovers all but the last few seconds of records.`,
		Example: `  chronik backup on
  chronik backup status`,
	}
	c := connect.AddClusterFlags(cmd)
	cmd.AddCommand(newOn(c), newOff(c), newStatus(c))
	return cmd
}

func newOn(c *connect.ClusterFlags) *cobra.Command {
	return &cobra.Command{
		Use:   "on",
		Short: "Back up all current and future topics to the bucket",
		Long: `Back up all current and future topics. All nodes must have the same 'bucket'
setting. New records are backed up within seconds, including those in compacted
topics. Local retention does not change.
To exclude a topic, set ` + metadata.TopicBackupKey + `=false.

The command sets ` + metadata.BackupKey + ` for all brokers. It also sets ` + metadata.KeepKey + `
to one day, unless it is already set. Deletions can be undone for that long.`,
		Example: "  chronik backup on",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := barred(cmd, c); err != nil {
				return err
			}
			return c.Administer(cmd, func(ctx context.Context, a admin.Client) error { return turnOn(ctx, cmd, a) })
		},
	}
}

// barred returns an error if the cluster reports that it may not write to the bucket. The keys can
// be changed without HTTP, so a failed HTTP request is ignored.
func barred(cmd *cobra.Command, c *connect.ClusterFlags) error {
	var v api.ProtectionView
	if c.Get(cmd.Context(), "/v1/backups/topics", &v) == nil && v.Barred != "" {
		return fmt.Errorf("nothing is changed: %s", v.Barred)
	}
	return nil
}

func turnOn(ctx context.Context, cmd *cobra.Command, a admin.Client) error {
	if err := connect.SetDefault(ctx, a, metadata.BackupKey, "true"); err != nil {
		return err
	}
	keep, err := statedKeep(ctx, a)
	if err != nil {
		return err
	}
	if keep == "" { // the backup was on already, or the node runs release 0.17.0
		keep = metadata.DefaultKeep
		if err := connect.SetDefault(ctx, a, metadata.KeepKey, keep); err != nil {
			return err
		}
	}
	millis, _ := strconv.ParseFloat(strings.TrimSpace(keep), 64) // the cluster has checked it
	return output.Printf(cmd, "this cluster saves all topics in the bucket; 'chronik backup status' shows when they are there\n%s (%s=%s)\n",
		keepText(millis/1000), metadata.KeepKey, keep)
}

// statedKeep returns the value of metadata.KeepKey in the cluster, or else in a node's file; "" if
// neither has one.
func statedKeep(ctx context.Context, a admin.Client) (string, error) {
	nodes, err := a.NodeConfigs(ctx, 1)
	if err != nil {
		return "", err
	}
	for _, node := range nodes {
		if _, unset := node.From(config.FromDefault)[metadata.KeepKey]; !unset {
			return node.Value(metadata.KeepKey), nil
		}
	}
	return "", nil
}

func keepText(seconds float64) string {
	const day = 24 * 60 * 60
	switch {
	case seconds == 0:
		return "deletions cannot be undone"
	case seconds == day:
		return "deleted topics and records can be restored for a day"
	case math.Mod(seconds, day) == 0:
		return fmt.Sprintf("deleted topics and records can be restored for %.0f days", seconds/day)
	}
	return "deleted topics and records can be restored for " + output.Age(&seconds)
}

func newOff(c *connect.ClusterFlags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "off",
		Short: "Stop the backups of topics without tiered storage",
		Long: `Stop backing up topics without tiered storage. Their backups stay in the bucket
for ` + metadata.KeepKey + `, and 'chronik topic restore' can use them. To erase one
sooner, purge the ID that 'chronik backup status' shows. New deletions in these
topics cannot be undone. Local records are not affected. Tiered topics, cluster
metadata and consumer offsets stay in the bucket. Standby clusters keep their
copy of these topics, but get no new records.`,
		Example: "  chronik backup off --dry-run\n  chronik backup off",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := barred(cmd, c); err != nil {
				return err
			}
			if dryRun {
				return checkOff(cmd, c)
			}
			if err := c.SetBrokers(cmd, metadata.BackupKey, "false"); err != nil {
				return err
			}
			return output.Printf(cmd, "topics without tiered storage are not backed up any more\n%s\n"+
				"they lose their undo: records that are deleted from now on may be lost for good\n"+
				"standby clusters keep their copy of these topics, but get no new records\n", fateOfBackups(cmd, c))
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the change, and delete nothing")
	return cmd
}

// checkOff is the dry run of `backup off`.
func checkOff(cmd *cobra.Command, c *connect.ClusterFlags) error {
	if err := c.CheckBrokers(cmd, metadata.BackupKey, "false"); err != nil {
		return err
	}
	return output.Printf(cmd, "would stop the backups of the topics without tiered storage, and end their undo\n%s\n"+
		"nothing was changed\n", fateOfBackups(cmd, c))
}

// fateOfBackups says what happens to the backups that end. The keys can be changed without HTTP.
func fateOfBackups(cmd *cobra.Command, c *connect.ClusterFlags) string {
	var backups api.ProtectionView
	var cluster api.ClusterView
	switch ctx := cmd.Context(); {
	case c.Get(ctx, "/v1/backups/topics", &backups) != nil || c.Get(ctx, "/v1/cluster", &cluster) != nil:
		return fmt.Sprintf("their backups are deleted after %s, or at once below level %d",
			metadata.KeepKey, compat.EndedBackups.Level)
	case backups.KeepSeconds == 0 || !cluster.Level.Has(compat.EndedBackups):
		return "their backups are deleted at once, and cannot be restored"
	}
	return fmt.Sprintf("their backups can be restored for %s (%s); to erase one sooner, "+
		"purge the ID that 'chronik backup status' shows", human.Seconds(backups.KeepSeconds), metadata.KeepKey)
}

func newStatus(c *connect.ClusterFlags) *cobra.Command {
	var check bool
	var wait connect.Wait
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show which topics would survive the loss of the cluster",
		Long: `Show which topics would survive the loss of the cluster. AGE is the backup lag:
every committed record older than that is in the bucket.`,
		Example: `  chronik backup status
  chronik backup status --check`,
		Args: cobra.NoArgs,
	}
	c.AddJSON(cmd)
	cmd.Flags().BoolVar(&check, "check", false, "fail if a topic is not protected, unless it has opted out")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var v api.ProtectionView
		if err := c.Get(cmd.Context(), "/v1/backups/topics", &v); err != nil {
			return err
		}
		if err := c.Print(cmd, &v, func(w io.Writer) error { return printStatus(w, &v) }); err != nil {
			return err
		}
		if check || wait.On {
			return checkProtected(&v)
		}
		return nil
	}
	wait.Wrap(cmd, "--check passes")
	return cmd
}

// checkProtected returns an error if a topic is not protected. The error includes the first
// topic's cause, because --wait prints nothing else until it ends.
func checkProtected(v *api.ProtectionView) error {
	var exposed []string
	var cause string
	for _, t := range v.Topics {
		if t.State == api.TopicProtected || t.State == api.TopicOptedOut {
			continue
		}
		exposed = append(exposed, t.Topic)
		if cause == "" && t.Why != "" {
			cause = fmt.Sprintf(" (%s: %s)", t.Topic, t.Why)
		}
	}
	if len(exposed) == 0 {
		return nil
	}
	if !v.Enabled {
		cause += "; backup is off"
	}
	return fmt.Errorf("not protected: %s%s", human.List(exposed, 5), cause)
}

func printStatus(w io.Writer, v *api.ProtectionView) error {
	head := "backup is on"
	if !v.Enabled {
		head = "backup is off; 'chronik backup on' saves all topics within seconds"
	}
	keep := keepText(v.KeepSeconds)
	if v.Enabled && v.KeepSeconds == 0 {
		keep += ": there is no undo until you set " + metadata.KeepKey
	}
	if !v.Enabled && v.KeepSeconds > 0 {
		keep = "with tiered storage, " + keep
	}
	if _, err := fmt.Fprintf(w, "%s\n%s\n", head, keep); err != nil {
		return err
	}
	var rows [][]string
	for _, t := range v.Topics {
		age := "-"
		if t.AgeSeconds != nil {
			age = output.Age(t.AgeSeconds)
		}
		rows = append(rows, output.Row(t.Topic, t.State, age, t.Why))
	}
	for _, d := range v.Deleted {
		state, why := "deleted", "can be restored until "+d.RestorableUntil.Format(time.RFC3339)+"; ID "+d.ID
		if d.CutOff { // "deleted" would invite a purge of the name, which erases the existing topic
			state, why = "cut_off", "the records from before an election "+why
		}
		if d.EndedBackup {
			state, why = "ended", "the backup that was turned off "+why
		}
		rows = append(rows, output.Row(d.Topic, state, "-", why))
	}
	if rows == nil {
		return nil
	}
	return output.Table(w, []string{"TOPIC", "STATE", "AGE", "WHY"}, rows)
}
