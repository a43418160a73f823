package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/clock"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

func newPause(flags *connect.Flags) *cobra.Command {
	var length time.Duration
	var uncommitted string
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "pause GROUP",
		Short: "Pause a consumer group or a queue while its members stay alive",
		Long: `Pause stops the records of a group until 'chronik group resume'. The members of
a consumer group commit, and hand back their partitions. Those of a queue get no
more records, and can acknowledge the ones that they have.

The command waits up to --timeout for that. If a member is late, the command
names it and fails, but the group stays paused. No member is removed.

Consumers that use assign() are not members, and cannot be paused: a group is
refused while they keep committing to it. So are Kafka Streams applications,
also stopped ones, and the workers of Kafka Connect.`,
		Example: `  chronik group pause billing --dry-run
  chronik group pause billing --for 1h
  chronik group pause billing --uncommitted start`,
		Args: cobra.ExactArgs(1),
	}
	c := flags.AddHTTP(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		body := api.PauseChange{Uncommitted: uncommitted, WaitMillis: new(int64(0))}
		if cmd.Flags().Changed("for") {
			if length < api.PauseMin || length > api.PauseMax {
				return exit.Usagef("--for %v: want %s", length, api.PauseRange)
			}
			body.ForMillis = new(length.Milliseconds())
		}
		if uncommitted != "" && uncommitted != "start" && uncommitted != "end" {
			return exit.Usagef("--uncommitted %s: want start or end", uncommitted)
		}
		return c.WithNodes(cmd, func(ctx context.Context, nodes []connect.Node) error {
			result, err := changePause(ctx, c, nodes, http.MethodPut, args[0], dryRun, body)
			if err != nil {
				return askUncommitted(err)
			}
			if !dryRun {
				awaitStop(ctx, nodes, result.Pause)
			}
			err = c.Print(cmd, result, func(w io.Writer) error { return printPause(w, result) })
			return errors.Join(err, lateMembers(result))
		})
	}
	flags.AddJSON(cmd)
	cmd.Flags().DurationVar(&length, "for", 0, "resume the group after this time (default never)")
	cmd.Flags().StringVar(&uncommitted, "uncommitted", "",
		"continue at the `start|end` of partitions that have records, but no committed offset")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check that the group can be paused; change nothing")
	return cmd
}

func newResume(flags *connect.Flags) *cobra.Command {
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "resume GROUP",
		Short: "End the pause of a consumer group or a queue",
		Long: `Resume ends a pause. The members of a consumer group get their partitions back
within a few seconds, and continue at the committed offsets.`,
		Example: "  chronik group resume billing",
		Args:    cobra.ExactArgs(1),
	}
	c := flags.AddHTTP(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return c.WithNodes(cmd, func(ctx context.Context, nodes []connect.Node) error {
			result, err := changePause(ctx, c, nodes, http.MethodDelete, args[0], dryRun, nil)
			if err != nil {
				return err
			}
			return c.Print(cmd, result, func(w io.Writer) error { return printResume(w, result) })
		})
	}
	flags.AddJSON(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "show the pause without ending it")
	return cmd
}

func pausePath(group string) string { return "/v1/group-pauses/" + api.PathSegment(group) }

// changePause sends a pause or a resume to one node after the other. Both can be repeated.
func changePause(
	ctx context.Context, c *connect.ClusterFlags, nodes []connect.Node, method, group string, dryRun bool, body any,
) (result api.ResultView, err error) {
	err = connect.AskAny(nodes, func(n connect.Node) (err error) {
		n.Patience = c.Timeout
		result, err = n.Change(ctx, method, fmt.Sprintf("%s?dry_run=%t", pausePath(group), dryRun), body)
		return err
	})
	if api.LacksRoute(err, method) {
		err = errors.New("the nodes run an earlier release, which cannot pause a group: " +
			"upgrade them, and run `chronik cluster upgrade`")
	}
	return result, err
}

// stopCheckEvery is the time between two looks at the members of a paused group.
const stopCheckEvery = 250 * time.Millisecond

// awaitStop updates v until the members have stopped, or ctx ends. After a failed request, v keeps
// the last answer, which has members that are late.
func awaitStop(ctx context.Context, nodes []connect.Node, v *api.PauseState) {
	for !v.Stopped() && clock.Sleep(ctx, clock.System{}, stopCheckEvery) {
		var now api.PauseState
		err := connect.AskAny(nodes, func(n connect.Node) error {
			ctx, cancel := context.WithTimeout(ctx, 2*connect.NodeTimeout)
			defer cancel()
			return n.Get(ctx, pausePath(v.Group), &now)
		})
		if err != nil {
			continue
		}
		if now.Pause == nil {
			v.Unknown = []string{"the pause has ended meanwhile"}
			return
		}
		now.Started = v.Started
		v.Pause.Runs = now.Pause.Runs
		v.Handover = now.Handover
		v.Unknown = now.Unknown
	}
}

func printPause(w io.Writer, result api.ResultView) error {
	p, v := &output.Lines{W: w}, result.Pause
	if result.DryRun {
		p.Printf("would pause %s until %s", v.Group, v.Pause.End())
	} else {
		p.Printf("paused %s until %s", v.Group, v.Pause.End())
	}
	for _, effect := range v.Effects(result.DryRun) {
		p.Printf("  %s", effect)
	}
	return p.Err
}

// lateMembers returns an error if members of a paused group may still process records.
func lateMembers(result api.ResultView) error {
	v := result.Pause
	if result.DryRun || v.Stopped() {
		return nil
	}
	lines := []string{fmt.Sprintf("not all members of group %s have stopped", output.Printable(v.Group))}
	for _, late := range v.Late() {
		lines = append(lines, output.Printable(late))
	}
	lines = append(lines, "a member stops once it has finished its records; repeat the command to wait longer")
	return errors.New(strings.Join(lines, "\n"))
}

func printResume(w io.Writer, result api.ResultView) error {
	p, v := &output.Lines{W: w}, result.Pause
	switch {
	case v.Before == nil:
		p.Printf("%s is not paused; nothing was changed", v.Group)
	case result.DryRun:
		p.Printf("would resume %s, which was paused %v", v.Group, v.Before)
	default:
		p.Printf("resumed %s", v.Group)
	}
	for _, effect := range v.ResumeEffects(result.DryRun) {
		p.Printf("  %s", effect)
	}
	return p.Err
}
