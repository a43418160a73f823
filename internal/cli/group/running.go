package group

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/clock"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/input"
	"chronik/internal/cli/output"
	"chronik/internal/node/http/api"
)

// moveFlags are the flags of the commands that move the offsets of a running group.
type moveFlags struct {
	*connect.ClusterFlags
	uncommitted string
	force       bool
}

func addMoveFlags(cmd *cobra.Command, c *connect.Flags) *moveFlags {
	m := &moveFlags{ClusterFlags: c.AddHTTP(cmd)}
	cmd.Flags().StringVar(&m.uncommitted, "uncommitted", "",
		"continue at the `start|end` of other partitions that have records, but no committed offset")
	cmd.Flags().BoolVar(&m.force, "force", false, "remove members that do not hand back the partitions within 15s")
	return m
}

const (
	// moveRequestMax is longer than a node takes to respond to a change.
	moveRequestMax = 25 * time.Second
	// moveMargin is how much longer than --timeout a command waits. A new coordinator starts that
	// timeout again, and --force waits for members however short it is.
	moveMargin = 30 * time.Second
)

// awaitsSessions reports whether a move outlasts the session of a member that has died.
func awaitsSessions(cmd *cobra.Command) bool { return !cmd.Flags().Changed("timeout") }

// send sends a move until a node reports its outcome. The body has a move ID, so a repetition only
// waits for the same move, on whichever node. A node of 0.18.0 gets the second body.
func (m *moveFlags) send(cmd *cobra.Command, route, group string, dryRun bool, bodies ...any) (api.ResultView, error) {
	if m.uncommitted != "" && m.uncommitted != "start" && m.uncommitted != "end" {
		return api.ResultView{}, exit.Usagef("--uncommitted %s: want start or end", m.uncommitted)
	}
	if m.Timeout > api.MoveTimeoutMax {
		return api.ResultView{}, exit.Usagef("--timeout %v: want at most %v", m.Timeout, api.MoveTimeoutMax)
	}
	var nodes []connect.Node
	if err := m.WithNodes(cmd, func(_ context.Context, found []connect.Node) error {
		nodes = found
		return nil
	}); err != nil {
		return api.ResultView{}, err
	}
	running, stop := input.UntilInterrupted(cmd.Context())
	defer stop()
	ctx, cancel := context.WithCancel(running)
	defer cancel()
	limit := 2*m.Timeout + moveMargin
	expiry := time.AfterFunc(limit, cancel)
	defer expiry.Stop()
	path := fmt.Sprintf("/v1/%s/%s?dry_run=%t", route, api.PathSegment(group), dryRun)
	underWay := false
	for began := time.Now(); ; {
		result, received, err := askForMove(ctx, nodes, path, bodies...)
		underWay = underWay || received
		waits := api.Status(err) == http.StatusGatewayTimeout
		if waits && awaitsSessions(cmd) && time.Since(began) < api.MoveTimeoutMax {
			expiry.Reset(limit)
		}
		switch status := api.Status(err); {
		case err == nil:
			return result, nil
		case status > 0 && status < http.StatusInternalServerError:
			err = withFlag(withFlag(err, "force", forceAdvice), "with_earlier", earlierAdvice)
			return result, askUncommitted(withFlag(err, "with_unread", unreadAdvice))
		case running.Err() != nil && !dryRun:
			return result, fmt.Errorf("interrupted, which does not cancel the move: it may still succeed within %v; "+
				"check with `chronik explain %s`", m.Timeout, shell.Word(group))
		case status == 0 && !underWay, !underWay && time.Since(began) > m.Timeout:
			return result, err
		case !clock.Sleep(ctx, clock.System{}, 200*time.Millisecond):
			return result, fmt.Errorf("%w\nthe move may still succeed: check with `chronik group describe`", err)
		}
	}
}

// askForMove sends a move to one node after the other, until one accepts or refuses it. underWay is
// true if a node may have begun the move.
func askForMove(
	ctx context.Context, nodes []connect.Node, path string, bodies ...any,
) (result api.ResultView, underWay bool, err error) {
	says := func(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }
	err = connect.AskAny(nodes, func(n connect.Node) (err error) {
		n.Patience = moveRequestMax
		for _, body := range bodies {
			if result, err = n.Change(ctx, http.MethodPatch, path, body); !says(err, ": unknown field") {
				break
			}
		}
		underWay = underWay || api.Status(err) == http.StatusGatewayTimeout ||
			errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
		return err
	})
	if says(err, "there is no PATCH ") || says(err, ", not PATCH") || says(err, ": unknown field") {
		err = fmt.Errorf("a node runs an earlier release: upgrade it, and run `chronik cluster upgrade` (%w)", err)
	}
	return result, underWay, err
}

const (
	forceAdvice   = "a longer --timeout waits for slow members; --force removes those that do not respond"
	earlierAdvice = "--with-earlier skips them too"
	unreadAdvice  = "--yes gives them up; --topic TOPIC/PARTITION limits the reset to other partitions"
)

// askUncommitted names the flag in the refusal of partitions that have no committed offset.
func askUncommitted(err error) error {
	return withFlag(err, "uncommitted", "add --uncommitted start to process their records, or --uncommitted end "+
		"to process only new ones")
}

// withFlag replaces the field that a node's refusal begins with by advice on the command's flag.
func withFlag(err error, field, advice string) error {
	refusal, ok := errors.AsType[*api.StatusError](err)
	if !ok {
		return err
	}
	text, concerns := strings.CutPrefix(refusal.Text, field+": ")
	if !concerns {
		return err
	}
	return &api.StatusError{Status: refusal.Status, Text: text + "\n" + advice}
}

func newSkip(c *connect.Flags) *cobra.Command {
	var dryRun, withEarlier bool
	cmd := &cobra.Command{
		Use:   "skip GROUP TOPIC/PARTITION@OFFSET",
		Short: "Get a consumer group past one record, while it runs",
		Long: `Skip gets a consumer group past a record, such as a poison message. The member
that has the partition hands it back and commits, the offset moves behind the
record, and the member continues there.

Some clients commit a record when they poll it. So a skip of the record just
before the committed offset makes the member continue at that offset. If the
group is further past the record, nothing changes.

The command waits up to --timeout for the member; by default also until the
session of one that has died is over. 'chronik explain GROUP' shows the records
at which a group may be stuck. For a share group, use 'chronik queue skip'.`,
		Example: `  chronik group skip billing orders/0@17 --dry-run
  chronik group skip billing orders/0@17
  chronik group skip billing orders/0@17 --with-earlier --force`,
		Args: cobra.ExactArgs(2),
	}
	m := addMoveFlags(cmd, c)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		place, err := api.ParseRecordPlace(args[1])
		if err != nil {
			return exit.Usagef("%q: %v", args[1], err)
		}
		plain := api.GroupSkip{
			Skip: place.String(), WithEarlier: withEarlier, Uncommitted: m.uncommitted, Force: m.force,
			TimeoutMillis: m.Timeout.Milliseconds(), MoveID: rand.Text(),
		}
		body := plain
		body.AwaitSessions = awaitsSessions(cmd)
		result, err := m.send(cmd, "consumer-groups", args[0], dryRun, body, plain)
		if err != nil {
			return err
		}
		return m.Print(cmd, result, func(w io.Writer) error { return printSkip(w, args[0], result) })
	}
	c.AddJSON(cmd)
	cmd.Flags().BoolVar(&withEarlier, "with-earlier", false, "also skip earlier records that are not committed")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "check the skip against the committed offset; skip nothing")
	return cmd
}

func printSkip(w io.Writer, group string, result api.ResultView) error {
	p, s := &output.Lines{W: w}, result.GroupSkip
	effects := s.Effects(group)
	switch {
	case s.Past:
		p.Printf("group %s is already past %v, at offset %d; nothing was changed", group, s.RecordPlace, s.From)
	case result.DryRun:
		p.Printf("would skip %v", s.RecordPlace)
	default:
		p.Printf("skipped %v", s.RecordPlace)
	}
	if !s.Past {
		effects = append(effects, result.Move.Effects(result.DryRun)...)
	}
	for _, effect := range effects {
		p.Printf("  %s", output.Printable(effect))
	}
	return p.Err
}
