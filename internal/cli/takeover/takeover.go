package takeover

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/backup"
)

const (
	// Poll is the interval at which the command asks for the end of a restore.
	Poll = 500 * time.Millisecond
	// Settle is the number of these requests after which the node knows the chosen
	// directory.
	Settle = 10
	// Patience is the time after which the command says where to find the cause of a
	// failure.
	Patience = 15 * time.Second
	// planPatience is the least time to wait for a plan, for which a node lists the bucket.
	planPatience = 5 * time.Minute
)

// Choose returns the cluster that the user named, or the only one beside this cluster.
func Choose(all *api.BackupsView, args []string) (*api.BackupView, error) {
	if len(args) > 0 && strings.Contains(args[0], "://") {
		if strings.TrimRight(args[0], "/") != strings.TrimRight(all.Bucket, "/") {
			return nil, fmt.Errorf("the nodes use the bucket %s; to restore from another one, start them with --set bucket=%s", all.Bucket, args[0])
		}
		args = args[1:]
	}
	if len(args) > 1 {
		return nil, exit.Usagef("%q is not the URL of a bucket, such as s3://NAME/PREFIX", args[0])
	}
	if strings.HasPrefix(all.Fenced, backup.ErrFenced.Error()) {
		return nil, errors.New("another cluster has replaced this one: to follow or restore that one, start these nodes with empty data directories")
	}
	var others []*api.BackupView
	var names []string
	for i := range all.Clusters {
		b := &all.Clusters[i]
		switch {
		case len(args) > 0 && (b.Directory == args[0] || b.Cluster == args[0]):
			return b, nil
		case len(args) == 0 && b.Directory == all.Directory && (b.Restored != nil || b.Restoring):
			return b, nil // the restore that this command has begun
		case b.Directory != all.Directory && (b.Topics > 0 || b.HasObjects):
			others = append(others, b)
			names = append(names, fmt.Sprintf("  %s  saved at %s, %s", b.Directory, output.Time(b.Saved), output.Counted(b.Topics, "topic")))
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

// Plan returns what a restore from a directory would do.
func Plan(cmd *cobra.Command, c *connect.ClusterFlags, directory string) (*api.RestoreView, error) {
	defer func(before time.Duration) { c.Timeout = before }(c.Timeout)
	c.Timeout = max(c.Timeout, planPatience)
	plan := &api.RestoreView{}
	return plan, c.Get(cmd.Context(), "/v1/backups?directory="+url.QueryEscape(directory), plan)
}
