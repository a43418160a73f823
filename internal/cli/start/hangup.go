package start

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"chronik/internal/base/service"
	"chronik/internal/cli/output"
)

// SIGHUP has two meanings. A terminal that closes sends it to end its programs. Operators and
// logrotate send it to make a server reload, and systemd would count that death as a clean exit. So
// a node stops only if it loses its terminal at about the time of the signal. Either may come
// first: a terminal emulator signals before it closes, and the kernel after that.
//
// The node must also have been using the terminal. A deployment script that runs
// `chronik start >log 2>&1 &` under `ssh -t` shares its terminal with the node, but wants the node
// to stay. `chronik start 2>&1 | tee log` prints only to a pipe, but a person waits for it.

const (
	terminalPoll = 500 * time.Millisecond
	hangupWindow = 5 * time.Second // the longest time between the two events
)

// watchHangups sends SIGHUP to stops, at most once, when the node's terminal has closed. Under
// nohup, it never does.
func watchHangups(logger *slog.Logger, stops chan<- os.Signal) (stop func()) {
	var had terminal
	if !signal.Ignored(syscall.SIGHUP) {
		had = lookAtTerminal()
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	end := service.Start(context.Background(), func(ctx context.Context) {
		if awaitHangup(ctx, hangups, had, lookAtTerminal, logger) {
			select {
			case stops <- syscall.SIGHUP:
			case <-ctx.Done():
			}
		}
	})
	return func() {
		end()
		signal.Stop(hangups)
	}
}

// awaitHangup returns true once the node has lost, around a signal, a terminal that it was using.
// It returns false when ctx ends.
func awaitHangup(ctx context.Context, hangups <-chan os.Signal, had terminal, look func() terminal,
	logger *slog.Logger) bool {
	var signalled, lost time.Time
	for {
		var poll <-chan time.Time
		if had.ways > 0 && lost.IsZero() {
			poll = time.After(terminalPoll)
		}
		received := false
		select {
		case <-hangups:
			signalled, received = time.Now(), true
		case <-poll:
		case <-ctx.Done():
			return false
		}
		if poll != nil {
			switch now := look(); {
			case now.ways < had.ways:
				lost = time.Now()
			case time.Since(signalled) >= hangupWindow: // a shell that ends takes the foreground back
				had.used = now.used
			}
		}
		if had.used && !lost.IsZero() && lost.Sub(signalled).Abs() < hangupWindow {
			return true
		}
		if received {
			logger.Warn("SIGHUP is ignored: restart the node to apply a changed configuration file; " +
				"certificates are reloaded by themselves")
		}
	}
}

// terminal is how the process is connected to a terminal.
type terminal struct {
	ways int  // in how many ways the process still reaches it
	used bool // the process prints there, or has it as its input in the foreground
}

func lookAtTerminal() (t terminal) {
	for _, f := range []*os.File{os.Stdin, os.Stdout, os.Stderr} {
		if output.IsTerminal(f) {
			t.ways++
			t.used = t.used || f != os.Stdin || inForeground()
		}
	}
	if controlling, err := os.Open("/dev/tty"); err == nil {
		_ = controlling.Close() // nothing was written
		t.ways++
	}
	return t
}

// inScriptBackground says that a script has started the process with &. A script has no job
// control, so such a process stays in the terminal's foreground group, and bash even leaves it the
// terminal as input in a pipeline, or after `while read ...; done <file`. But POSIX makes the shell
// ignore SIGINT for it. That shows only until the first signal.Notify.
var inScriptBackground = signal.Ignored(syscall.SIGINT)

// inForeground reports whether the process is in the foreground of the terminal that is its input.
func inForeground() bool {
	group, err := unix.IoctlGetInt(syscall.Stdin, unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp() && !inScriptBackground
}
