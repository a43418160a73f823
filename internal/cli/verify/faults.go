package verify

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"os/exec"
	"syscall"
	"time"
)

// Faults runs a shell command repeatedly.
type Faults struct {
	Command string
	Every   time.Duration // from start to start; a command that takes longer delays the next one
	First   time.Duration // until the first start; 0 for Every
	Grace   time.Duration // for which the last command may still run when the time is over; 0 for no limit
	Log     io.Writer     // receives a line for each start and end, and the output
}

// Run runs the command every f.Every until ctx ends, and returns once the last command has ended:
// it may restore a node. The variable ROUND counts from 1.
func (f *Faults) Run(ctx context.Context) (ran, failed int) {
	tick := time.NewTicker(cmp.Or(f.First, f.Every))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ran, failed
		case <-tick.C:
		}
		if ctx.Err() != nil {
			return ran, failed
		}
		if ran++; ran == 1 {
			tick.Reset(f.Every)
		}
		f.logf("fault %d: %s", ran, f.Command)
		began := time.Now()
		if err := f.await(ctx, ran); err != nil {
			failed++
			f.logf("fault %d failed after %v: %v", ran, rounded(time.Since(began)), err)
		} else {
			f.logf("fault %d ended after %v", ran, rounded(time.Since(began)))
		}
	}
}

// await runs the command. A command that hangs is not killed: it may have started nodes.
func (f *Faults) await(ctx context.Context, round int) error {
	ended := make(chan error, 1)
	go func() { ended <- f.run(round) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	var over <-chan time.Time
	if f.Grace > 0 {
		over = time.After(f.Grace)
	}
	select {
	case err := <-ended:
		return err
	case <-over:
		return fmt.Errorf("it is still running %v after the end", f.Grace)
	}
}

func (f *Faults) logf(format string, args ...any) {
	_, _ = fmt.Fprintf(f.Log, time.Now().Format(time.TimeOnly)+" "+format+"\n", args...)
}

// outputGrace is the time for the output of an ended command. A process that it left in the
// background keeps the pipe open.
const outputGrace = time.Second

func (f *Faults) run(round int) error {
	cmd := exec.Command("sh", "-c", f.Command)
	cmd.Env = append(cmd.Environ(), fmt.Sprintf("ROUND=%d", round))
	// Ctrl-C must not end a command that is about to restore a node. Without a terminal, a prompt
	// fails instead of waiting.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return err
	}
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		lines := bufio.NewScanner(out)
		for lines.Scan() {
			_, _ = fmt.Fprintf(f.Log, "  %s\n", lines.Text())
		}
		_, _ = io.Copy(io.Discard, out) // after a very long line
	}()
	state, err := cmd.Process.Wait() // cmd.Wait would close the pipe, which ends nodes that the command started in the background
	select {
	case <-copied:
	case <-time.After(outputGrace):
	}
	if err == nil && !state.Success() {
		err = fmt.Errorf("%v", state)
	}
	return err
}
