package region

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/cluster"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/cli/process"
	"chronik/internal/cli/takeover"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

func newPromote(c *connect.ClusterFlags) *cobra.Command {
	var dryRun, noWait bool
	cmd := &cobra.Command{
		Use:   "promote",
		Short: "Make this standby the primary",
		Long: `Make this standby the primary. Stop the old primary first: not every
configuration fences it. Records that it has not published are lost.

This cluster takes over the directory in the bucket, appends all published
records, ends open transactions, and then accepts writes. The old primary
refuses records as soon as it can reach the bucket, if it has backups on or
sets region.publish.interval.ms. Nothing fences it otherwise, between two
replicated buckets, or with bucket.conditional.writes=false.

If this cluster lacks state because the primary has a higher cluster level, the
command first raises the level, after asking on a terminal. With --keep-level,
or if the raise fails, the promotion goes on without that state.

The command prints what is missing as soon as this cluster accepts writes. It
returns once this cluster's backups and tiered storage contain the records that
it took over. If you interrupt it, the promotion continues; run it again to see
the result.`,
		Example: `  chronik region promote --dry-run
  chronik region promote`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print what may be missing and change nothing")
	c.AddJSON(cmd)
	takeover.AddNoWait(cmd, &noWait)
	p := &promotion{cmd: cmd, cluster: c, consent: takeover.AddConsent(cmd)}
	cmd.Flags().BoolVar(&p.withoutSettings, "accept-missing-settings", false, "go on although the nodes lack security settings of the primary")
	cmd.Flags().BoolVar(&p.keepsLevel, "keep-level", false,
		"do not raise the cluster level; give up the state that needs it")
	p.question = input.AddQuestion(cmd)
	cmd.Flags().Lookup("yes").Usage = "on a terminal, do not ask before raising the cluster level"
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var v api.RegionView
		if err := c.Get(cmd.Context(), "/v1/region", &v); err != nil {
			return err
		}
		if v.Follows == "" {
			return printPromoted(cmd, c, !noWait && !dryRun)
		}
		if dryRun {
			return p.dryRun(&v)
		}
		out := cmd.OutOrStdout()
		if c.JSON {
			out = cmd.ErrOrStderr()
		}
		if err := printPromotion(out, &v); err != nil {
			return err
		}
		if err := p.begin(&v); err != nil {
			return err
		}
		defer process.Interruptible(cmd)()
		if err := awaitPromotion(cmd, c, p.consent); err != nil {
			return err
		}
		return printPromoted(cmd, c, !noWait)
	}
	return cmd
}

// promotion is one run of the command.
type promotion struct {
	cmd             *cobra.Command
	cluster         *connect.ClusterFlags
	consent         *takeover.Consent
	question        input.Question
	withoutSettings bool
	keepsLevel      bool
}

const notPromoted = "this cluster was not promoted"

// begin starts the promotion, or gives a running one the consent. A refusal changes nothing.
func (p *promotion) begin(v *api.RegionView) error {
	if v.Promotes {
		return p.consent.Send(p.cmd, p.cluster)
	}
	if err := p.check(v); err != nil {
		return err
	}
	if v.Stalled && !p.consent.All() { // a healthy standby saves the time of the search
		plan, err := p.plan(v)
		if err != nil {
			return fmt.Errorf("cannot check the bucket for lost objects: %w\nTo promote without that check, add --accept-loss '*'", err)
		}
		if err := p.consent.Check(notPromoted, plan.Hazards); err != nil {
			return err
		}
	}
	if err := p.consent.Send(p.cmd, p.cluster); err != nil {
		return err
	}
	p.offerRaise(v.NeedsLevel, false)
	return p.cluster.SetBrokers(p.cmd, metadata.PromoteKey, v.Cluster)
}

// offerRaise raises the cluster level if state of the primary needs that, unless the operator
// declines. Nothing here stops the promotion, whose result names what is missing.
func (p *promotion) offerRaise(needs *api.NeededLevelView, dryRun bool) {
	if needs == nil {
		return
	}
	output.Note(p.cmd, "%s", needs.Why)
	const without = "the promotion goes on without that state"
	raise := fmt.Sprintf("raise the level to %d, which rules out a return to an earlier release", needs.Level)
	if p.keepsLevel || !dryRun && p.question.Ask(raise) != nil {
		output.Note(p.cmd, "the level stays, and %s", without)
		return
	}
	switch err := cluster.RaiseLevel(p.cmd.Context(), p.cluster, compat.Level(needs.Level), dryRun); {
	case err != nil:
		output.Note(p.cmd, "cannot raise the level, so %s: %v", without, err)
	case dryRun:
		output.Note(p.cmd, "unless you add --keep-level, the promotion will %s", raise)
	default:
		output.Note(p.cmd, "raised the cluster level to %d", needs.Level)
	}
}

// dryRun prints the lag, and what this cluster would have after a promotion.
func (p *promotion) dryRun(v *api.RegionView) error {
	w := p.cmd.OutOrStdout()
	if !p.cluster.JSON {
		if err := errors.Join(printRegion(w, v), printPromotion(w, v)); err != nil {
			return err
		}
	}
	plan, err := p.plan(v)
	if err != nil {
		return err
	}
	if err := takeover.Print(p.cluster, w, plan, "can be taken over"); err != nil {
		return err
	}
	if v.Promotes {
		return p.consent.CheckRunning("the promotion waits", v)
	}
	p.offerRaise(v.NeedsLevel, true)
	return errors.Join(p.check(v), p.consent.Check(notPromoted, plan.Hazards))
}

// plan searches the bucket. Gaps whose records this cluster has already copied are no hazards.
func (p *promotion) plan(v *api.RegionView) (*api.RestoreView, error) {
	plan, err := takeover.Plan(p.cmd, p.cluster, v.Follows)
	if err != nil {
		return nil, err
	}
	type place struct {
		topic     string
		partition int32
	}
	copied := map[place]kafka.Offset{}
	for _, log := range v.Partitions {
		copied[place{log.Topic, log.Partition}] = log.End
	}
	plan.Hazards = slices.DeleteFunc(plan.Hazards, func(h api.HazardView) bool {
		return h.End > 0 && h.End <= copied[place{h.Topic, h.Partition}]
	})
	return plan, nil
}

// check returns why the nodes are not fit for a promotion.
func (p *promotion) check(v *api.RegionView) error {
	if err := checkSettings("be promoted", v.MissingSettings); err != nil && !p.withoutSettings {
		return fmt.Errorf("%w\nIn an emergency, add --accept-missing-settings. Clients may then get access that the primary denied", err)
	}
	return p.cluster.CheckBrokers(p.cmd, metadata.PromoteKey, v.Cluster) // this tries a write to the bucket
}

// checkSettings refuses an action while the nodes lack settings of the primary.
func checkSettings(action string, missing []string) error {
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("this cluster cannot %s without the primary's settings:\n%s", action, strings.Join(missing, "\n"))
}

// printPromotion prints the consequences of a promotion at this moment.
func printPromotion(w io.Writer, v *api.RegionView) error {
	text := "replaces cluster " + v.Cluster
	if v.Promotes { // v.Cluster may be this cluster by now
		text = "continues to replace the old primary"
	}
	if v.LagSeconds != nil {
		text += fmt.Sprintf("; what it acknowledged after %s may be missing",
			time.Now().Add(-time.Duration(*v.LagSeconds*float64(time.Second))).Format(time.DateTime))
	}
	if v.Unread {
		text += "\nit is not known yet whether that cluster will refuse producers: stop it if it still runs"
	} else if !v.Published {
		text += "\nthat cluster does not publish its records (region.publish.interval.ms), so it will not refuse producers: stop it if it still runs"
	}
	_, err := fmt.Fprintln(w, text)
	return err
}

// awaitPromotion returns when this cluster accepts writes, or with the reason why it will not.
func awaitPromotion(cmd *cobra.Command, c *connect.ClusterFlags, consent *takeover.Consent) error {
	var progress takeover.Progress
	for polls := 1; ; polls++ {
		var v api.RegionView
		err := c.Get(cmd.Context(), "/v1/region", &v)
		switch {
		case err != nil && cmd.Context().Err() != nil:
		case err == nil && v.Follows == "":
			return nil
		case err == nil && !v.Promotes && polls > takeover.Settle:
			return errors.New(strings.Join(append([]string{notPromoted}, v.Problems...), "\n"))
		case polls > takeover.Settle: // by now, all nodes have looked at their logs
			if err := consent.CheckRunning("the promotion waits", &v); err != nil {
				return err
			}
		}
		select {
		case <-time.After(takeover.Poll):
			progress.Print(cmd, c)
		case <-cmd.Context().Done():
			return errors.New("the promotion continues; run the command again to see its result")
		}
	}
}

// printPromoted prints the result of the last promotion.
func printPromoted(cmd *cobra.Command, c *connect.ClusterFlags, wait bool) error {
	var all api.BackupsView
	if err := takeover.List(cmd, c, &all); err != nil {
		return err
	}
	for i := range all.Clusters {
		b := &all.Clusters[i]
		if b.Directory != all.Directory || b.Restored == nil {
			continue
		}
		if err := takeover.Outdated(&all); err != nil {
			return err
		}
		if !c.JSON {
			if err := output.Println(cmd, "this cluster accepts writes; connect the clients to it"); err != nil {
				return err
			}
		}
		return takeover.Report(cmd, c, b.Restored, "taken over", wait)
	}
	return errors.New("this cluster follows no other one, and was not promoted")
}
