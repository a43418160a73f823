package takeover

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

const (
	// planPatience is the minimum timeout for a plan or an owner. A node works on the bucket before
	// it responds, which can take longer than --timeout.
	planPatience = 5 * time.Minute
	// progressEvery is the time between two messages about a running restore or promotion.
	progressEvery = 10 * time.Second
	// reasonsMax limits the reasons for waiting in one such message.
	reasonsMax = 3
)

// askPatiently is like connect.AskAny, but waits up to patience for each response.
func askPatiently(cmd *cobra.Command, c *connect.ClusterFlags, patience time.Duration, ask func(connect.Node) error) error {
	return c.WithNodes(cmd, func(_ context.Context, nodes []connect.Node) error {
		return connect.AskAny(nodes, func(n connect.Node) error {
			n.Patience = patience
			return ask(n)
		})
	})
}

// List reads which clusters have backups in the bucket.
func List(cmd *cobra.Command, c *connect.ClusterFlags, all *api.BackupsView) error {
	return askPatiently(cmd, c, c.Timeout, func(n connect.Node) error {
		return n.Get(cmd.Context(), "/v1/backups", all)
	})
}

// Plan returns what a restore from a directory would do. It waits for as long as the node searches
// the bucket, and prints the progress.
func Plan(cmd *cobra.Command, c *connect.ClusterFlags, directory string) (*api.RestoreView, error) {
	return awaitPlan(cmd, c, "directory="+url.QueryEscape(directory))
}

// QuickPlan is like Plan, but looks only for what would stop a restore, so that the records are not
// downloaded twice.
func QuickPlan(cmd *cobra.Command, c *connect.ClusterFlags, directory string) (*api.RestoreView, error) {
	return awaitPlan(cmd, c, "quick=true&directory="+url.QueryEscape(directory))
}

func awaitPlan(cmd *cobra.Command, c *connect.ClusterFlags, query string) (plan *api.RestoreView, err error) {
	path := "/v1/backups?progress=true&" + query
	err = askPatiently(cmd, c, max(c.Timeout, planPatience), func(n connect.Node) error {
		for {
			var response struct {
				api.RestoreView
				api.PlanProgress
			}
			if err := n.Get(cmd.Context(), path, &response); err != nil {
				return err
			}
			if response.Progress == "" {
				plan = &response.RestoreView
				return nil
			}
			output.Note(cmd, "%s", response.Progress)
		}
	})
	return plan, err
}

// Owner returns whether the cluster that uses a directory still runs. It waits until that is known.
func Owner(cmd *cobra.Command, c *connect.ClusterFlags, directory string) (owner api.BackupOwner, err error) {
	err = askPatiently(cmd, c, max(c.Timeout, planPatience), func(n connect.Node) error {
		for {
			err := n.Get(cmd.Context(), "/v1/backups?owner="+url.QueryEscape(directory), &owner)
			if err != nil || owner.LeftSeconds == 0 {
				return err
			}
			output.Note(cmd, "waiting %.0f s more to see that cluster %s has stopped; --take-over skips that",
				owner.LeftSeconds, owner.Cluster)
		}
	})
	return owner, err
}

// Progress prints, at an interval, how far a restore or promotion is. The zero value is ready.
type Progress struct{ last time.Time }

// Print prints the progress if that is due.
func (p *Progress) Print(cmd *cobra.Command, c *connect.ClusterFlags) {
	if p.last.IsZero() {
		p.last = time.Now()
	}
	if time.Since(p.last) < progressEvery {
		return
	}
	p.last = time.Now()
	var v api.RegionView
	if err := c.Get(cmd.Context(), "/v1/region", &v); err != nil {
		output.Note(cmd, "not finished yet: %v", err)
		return
	}
	_, _ = fmt.Fprintln(cmd.ErrOrStderr(), "chronik:", describeProgress(&v))
}

func describeProgress(v *api.RegionView) string {
	reasons := slices.Clone(v.Problems)
	if v.Fenced != "" {
		reasons = append(reasons, v.Fenced)
	}
	for _, p := range v.Partitions {
		if p.Waits != "" {
			reasons = append(reasons, fmt.Sprintf("%s/%d: %s", p.Topic, p.Partition, p.Waits))
		}
	}
	if more := len(reasons) - reasonsMax; more > 0 {
		reasons = append(reasons[:reasonsMax], fmt.Sprintf("and %d more; see 'chronik region status'", more))
	}
	head := cmp.Or(v.Progress, "not finished yet; a step that fails is repeated, and 'chronik cluster status' shows "+
		"the cause")
	return strings.Join(append([]string{head}, reasons...), "\n  ")
}
