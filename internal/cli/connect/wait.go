package connect

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"chronik/internal/base/clock"
	"chronik/internal/cli/exit"
	"chronik/internal/cli/output"
)

const (
	waitPause = time.Second
	// waitNoteInterval keeps short waits silent, and long ones from flooding a log.
	waitNoteInterval = 10 * time.Second
	// hangUpsMax attempts in a row that a working listener hangs up on end a wait. A single one may
	// have met a limit of connections, or a stopping node behind a load balancer.
	hangUpsMax = 3
)

// Wait holds the flags --wait and --wait-timeout of a command that polls for a condition.
type Wait struct {
	// On reports whether --wait was given.
	On      bool
	timeout time.Duration
	elapsed time.Duration // from the start of the first attempt to that of the current one
}

// AddFlags adds the flags. condition completes "wait until".
func (w *Wait) AddFlags(cmd *cobra.Command, condition string) {
	cmd.Flags().BoolVar(&w.On, "wait", false, "wait until "+condition)
	w.addTimeout(cmd)
}

func (w *Wait) addTimeout(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&w.timeout, "wait-timeout", 0, "with --wait, fail after this long (default: no limit)")
}

// Wrap adds the flags to a command that changes nothing, and runs its RunE in [Wait.Until].
func (w *Wait) Wrap(cmd *cobra.Command, condition string) {
	w.AddFlags(cmd, condition)
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return w.Until(cmd, func() error { return run(cmd, args) })
	}
}

// CaughtUp reports whether a copy with this lag has everything from before the wait began; nil is
// an unknown lag. Waiting for a lag of zero instead would never end while producers write.
func (w *Wait) CaughtUp(lagSeconds *float64) bool {
	return lagSeconds != nil && *lagSeconds < w.elapsed.Seconds()
}

// Until calls attempt once or, with --wait, until it succeeds. Only the last attempt's output is
// printed, so --json still prints one document. An attempt can end the wait with an [exit.Error].
func (w *Wait) Until(cmd *cobra.Command, attempt func() error) error {
	return w.limit(cmd, func() error {
		if !w.On {
			return attempt()
		}
		return w.printLast(cmd, attempt)
	})
}

// LimitWait adds --wait-timeout to a command that implements --wait itself, because it prints its
// progress. wait is the variable of that flag.
func LimitWait(cmd *cobra.Command, wait *bool) {
	var w Wait
	w.addTimeout(cmd)
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		w.On = *wait
		return w.limit(cmd, func() error {
			err := run(cmd, args)
			if err != nil && w.timeout > 0 && errors.Is(cmd.Context().Err(), context.DeadlineExceeded) {
				return fmt.Errorf("gave up waiting after %s; moves that have started continue", output.Duration(w.timeout))
			}
			return err
		})
	}
}

// limit checks the flags, and calls run with --wait-timeout as the deadline of the command.
func (w *Wait) limit(cmd *cobra.Command, run func() error) error {
	switch {
	case w.timeout < 0:
		return exit.Usagef("--wait-timeout %v: want a positive duration, such as 5m", w.timeout)
	case !w.On && cmd.Flags().Changed("wait-timeout"):
		return exit.Usagef("--wait-timeout needs --wait")
	case w.timeout > 0:
		ctx, cancel := context.WithTimeout(cmd.Context(), w.timeout)
		defer cancel()
		defer cmd.SetContext(cmd.Context())
		cmd.SetContext(ctx)
	}
	return run()
}

func (w *Wait) printLast(cmd *cobra.Command, attempt func() error) error {
	last := w.poll(cmd, attempt)
	_, outErr := last.stdout.WriteTo(output.Raw(cmd.OutOrStdout()))
	_, noteErr := last.stderr.WriteTo(output.Raw(cmd.ErrOrStderr()))
	return errors.Join(last.err, outErr, noteErr)
}

func (w *Wait) poll(cmd *cobra.Command, attempt func() error) *outcome {
	ctx := cmd.Context()
	began := time.Now()
	noted := began
	last := capture(cmd, attempt)
	for hangUps := 0; last.err != nil && !permanent(last.err); {
		if hangUps++; !hangsUp(ctx, last.err) {
			hangUps = 0
		}
		if hangUps == hangUpsMax {
			break
		}
		if time.Since(noted) >= waitNoteInterval {
			output.Note(cmd, "still waiting: %v", last.err)
			noted = time.Now()
		}
		if clock.Pause(ctx, waitPause) != nil {
			last.err = fmt.Errorf("gave up waiting after %s: %w", output.Duration(time.Since(began)), last.err)
			break
		}
		w.elapsed = time.Since(began)
		// An attempt that the timeout cut short would hide what the command was waiting for.
		if next := capture(cmd, attempt); next.err == nil || w.timeout == 0 || time.Since(began) < w.timeout {
			last = next
		}
	}
	return last
}

// outcome is what one attempt printed and returned.
type outcome struct {
	stdout, stderr bytes.Buffer
	err            error
}

func capture(cmd *cobra.Command, attempt func() error) *outcome {
	defer cmd.SetOut(cmd.OutOrStdout())
	defer cmd.SetErr(cmd.ErrOrStderr())
	o := &outcome{}
	cmd.SetOut(output.Clean{To: &o.stdout})
	var stderr io.Writer = &o.stderr
	if output.IsAttended(cmd.ErrOrStderr()) {
		stderr = output.Attended{Writer: stderr}
	}
	cmd.SetErr(output.Clean{To: stderr})
	o.err = attempt()
	return o
}
