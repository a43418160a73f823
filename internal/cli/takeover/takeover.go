package takeover

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/human"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/ownership"
)

const (
	// Poll is the interval at which the command asks for the end of a restore.
	Poll = 500 * time.Millisecond
	// Settle is the number of polls after which every node must have learned which directory in the
	// bucket is being restored.
	Settle = 10
	// Patience is the wait after which the command prints where to look for the cause of the delay.
	Patience = 15 * time.Second
)

// Choose returns the backup of the cluster that the user named, or else of the only other cluster
// in the bucket.
func Choose(all *api.BackupsView, args []string) (*api.BackupView, error) {
	if len(args) > 0 && strings.Contains(args[0], "://") {
		if strings.TrimRight(args[0], "/") != strings.TrimRight(all.Bucket, "/") {
			return nil, exit.With(exit.Failure,
				fmt.Errorf("the nodes use the bucket %s; to restore from another one, start them with --set bucket=%s", all.Bucket, args[0]))
		}
		args = args[1:]
	}
	if len(args) > 1 {
		return nil, exit.Usagef("%q is not the URL of a bucket, such as s3://NAME/PREFIX", args[0])
	}
	if strings.HasPrefix(all.Fenced, ownership.ErrFenced.Error()) {
		return nil, exit.With(exit.Failure,
			errors.New("another cluster has replaced this one: to follow or restore that one, "+
				"move the data directories of these nodes aside, and start them again"))
	}
	var others []*api.BackupView
	var names []string
	for i := range all.Clusters {
		b := &all.Clusters[i]
		switch {
		case len(args) > 0 && (b.Directory == args[0] || b.Cluster == args[0]):
			return b, nil
		case len(args) == 0 && b.Directory == all.Directory && (b.Restored != nil || b.Restoring):
			return b, nil // resume the restore that this command has begun
		case b.Directory != all.Directory && (b.Topics > 0 || b.HasObjects):
			others = append(others, b)
			names = append(names, fmt.Sprintf("  %s  saved at %s, %s", b.Directory, output.Time(b.Saved), human.Count(b.Topics, "topic")))
		}
	}
	switch {
	case len(args) > 0:
		return nil, errors.New(strings.Join(append([]string{fmt.Sprintf("%s has no backup of a cluster %q", all.Bucket, args[0])}, names...), "\n"))
	case len(others) == 0:
		return nil, fmt.Errorf("%s has no backup of another cluster with topics; "+
			"nodes write one within backup.interval.ms after a change. Is it the bucket of the lost cluster?",
			all.Bucket)
	case len(others) > 1:
		return nil, exit.Usagef("%s has backups of several clusters; name one:\n%s", all.Bucket, strings.Join(names, "\n"))
	}
	return others[0], nil
}

// AddNoWait adds the flag --no-wait, which decides the argument wait of [Report].
func AddNoWait(cmd *cobra.Command, noWait *bool) {
	cmd.Flags().BoolVar(noWait, "no-wait", false, "do not wait until this cluster has its own backup of the records")
}

// Report prints the result of a restore or promotion. With wait, it returns once the
// cluster has saved the records that it took over.
func Report(cmd *cobra.Command, c *connect.ClusterFlags, r *api.RestoreView, what string, wait bool) (err error) {
	w := cmd.OutOrStdout()
	if !c.JSON {
		if err := Print(c, w, r, what); err != nil {
			return err
		}
	}
	if wait && r.Saving {
		err = awaitSaved(cmd, c, r.Directory)
		r.Saving = err != nil
	}
	if c.JSON {
		return errors.Join(err, output.JSON(w, r))
	}
	if r.Saving {
		output.Note(cmd, "this cluster is still saving the records that it took over: if it is lost before it has finished, records and offsets may be lost")
	}
	return err
}

// Outdated returns an error if the bucket shows that another cluster has taken over from this one,
// so that the result of its restore or promotion is no longer valid.
func Outdated(all *api.BackupsView) error {
	for _, reason := range []error{ownership.ErrSuperseded, ownership.ErrFenced} {
		if strings.HasPrefix(all.Fenced, reason.Error()) {
			return errors.New(all.Fenced)
		}
	}
	return nil
}

// awaitSaved returns once the cluster's own metadata backups and its own objects in the bucket
// cover the records that it has restored.
func awaitSaved(cmd *cobra.Command, c *connect.ClusterFlags, directory string) error {
	defer process.Interruptible(cmd)()
	ctx, late, owner := cmd.Context(), time.After(Patience), ""
	for {
		var all api.BackupsView
		if err := List(cmd, c, &all); err != nil && ctx.Err() == nil {
			return err
		}
		if i := slices.IndexFunc(all.Clusters, func(b api.BackupView) bool { return b.Directory == directory }); i >= 0 {
			b := &all.Clusters[i]
			if b.Restored != nil && !b.Restored.Saving {
				return nil
			}
			if owner != "" && b.Cluster != owner || strings.HasPrefix(all.Fenced, ownership.ErrFenced.Error()) {
				return fmt.Errorf("cluster %s has taken over the directory %s in the bucket", b.Cluster, directory)
			}
			owner = b.Cluster
		}
		select {
		case <-time.After(Poll):
		case <-late:
			output.Note(cmd, "this cluster serves clients, and uploads the records that it took over; "+
				"'chronik topic describe' shows how far it is, and why an upload fails")
			if all.Fenced != "" {
				output.Note(cmd, "it does not use the bucket at the moment: %s", all.Fenced)
			}
		case <-ctx.Done():
			return errors.New("the upload continues; run the command again to wait for its end")
		}
	}
}

// Print prints what a restore or promotion has done, or would do.
func Print(c *connect.ClusterFlags, w io.Writer, r *api.RestoreView, what string) error {
	if c.JSON {
		return output.JSON(w, r)
	}
	lines := []string{fmt.Sprintf("%s with %s and the offsets of %s %s, as saved at %s",
		human.Count(r.Topics, "topic"), Records(r), human.Count(r.Groups, "group"), what,
		output.Time(r.Saved))}
	for _, f := range r.Failed {
		lines = append(lines, "failed: "+f)
	}
	for _, h := range r.Hazards {
		lines = append(lines, "needs --accept-loss: "+describeHazard(h))
	}
	for _, n := range r.Notes {
		lines = append(lines, "note: "+n)
	}
	if len(r.EmptyTopics) > 0 {
		lines = append(lines, "without tiered storage or a backup, so all their records are lost: "+strings.Join(r.EmptyTopics, ", "))
	}
	if len(r.AbortedIn) > 0 {
		lines = append(lines, "the last committed transactions were not published completely, and are aborted, in: "+strings.Join(r.AbortedIn, ", "))
	}
	for _, d := range r.DroppedOffsets {
		lines = append(lines, fmt.Sprintf("group %q loses its offsets in topics whose records are lost: %s", d.Group, strings.Join(d.Topics, ", ")))
	}
	for _, s := range r.Skipped {
		lines = append(lines, fmt.Sprintf("not used: the objects of %s/%d with the offsets %d to %d, because %s. "+
			"They stay in %s until the topic's retention ends",
			s.Topic, s.Partition, s.From, s.To-1, s.Reason, s.Prefix))
	}
	if _, err := fmt.Fprintln(w, strings.Join(lines, "\n")); err != nil {
		return err
	}
	if err := printLost(w, r); err != nil {
		return err
	}
	_, err := fmt.Fprintln(w, unknownLoss(r))
	return err
}

// Records returns how many records a restore has, as a text. Only their offsets are known.
func Records(r *api.RestoreView) string {
	if r.Sparse && r.Records > 0 {
		return "up to " + human.Count(r.Records, "record")
	}
	return human.Count(r.Records, "record")
}

// printLost lists the records that only the original cluster had.
func printLost(w io.Writer, r *api.RestoreView) error {
	if len(r.Lost) == 0 {
		return nil
	}
	head := "not in the bucket, and lost with the original cluster:"
	if len(r.Skipped) > 0 {
		head = "not in the bucket or not used, and lost with the original cluster:"
	}
	if _, err := fmt.Fprintln(w, head); err != nil {
		return err
	}
	var rows [][]string
	for _, l := range r.Lost {
		count := fmt.Sprint(l.To - l.From)
		if r.Sparse {
			count = "up to " + count
		}
		rows = append(rows, output.Row(l.Topic, l.Partition, count,
			fmt.Sprintf("%d to %d", l.From, l.To-1), output.Time(l.Reported)))
	}
	return output.Table(w, []string{"TOPIC", "PARTITION", "RECORDS", "OFFSETS", "KNOWN AT"}, rows)
}

// unknownLoss returns a sentence on the records that may be lost without being listed.
func unknownLoss(r *api.RestoreView) string {
	if r.Reported == nil {
		return "more records may be lost: it is not known where all logs of the original cluster ended"
	}
	later := fmt.Sprintf("what the original cluster accepted after %s may be lost without being listed", output.Time(*r.Reported))
	switch {
	case len(r.Lost)+len(r.Skipped)+len(r.Failed)+len(r.AbortedIn)+len(r.Hazards) > 0:
		return later
	case len(r.EmptyTopics) > 0:
		return "no record of the other topics is known to be lost; " + later
	}
	return "no record is known to be lost; " + later
}
