package start

import (
	"context"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAHangupOfTheTerminalStops(t *testing.T) {
	const never, minute = time.Hour, time.Minute
	used, unused := terminal{ways: 4, used: true}, terminal{ways: 2}
	for _, row := range []struct {
		what               string
		had                terminal
		move, signal, loss time.Duration // move is between the foreground and the background
		want               bool
	}{
		{"the kernel signals after the loss", used, never, minute + time.Millisecond, minute, true},
		{"an emulator signals before it", used, never, minute, minute + time.Second, true},
		{"kill -HUP", used, never, minute, never, false},
		{"nohup or systemd", terminal{}, never, minute, minute, false},
		{"disown, and later logrotate", used, never, 2 * minute, minute, false},
		{"logrotate, and later disown", used, never, minute, 2 * minute, false},
		{"in the background with a log file", unused, never, minute, minute, false},
		{"fg", unused, time.Second, minute, minute, true},
		{"Ctrl-Z and bg", used, time.Second, minute, minute, false},
		{"an ending shell takes the foreground", used, minute + time.Millisecond, minute, minute + time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, hangups := time.Now(), make(chan os.Signal, 1)
			defer time.AfterFunc(row.signal, func() { hangups <- syscall.SIGHUP }).Stop()
			look := func() terminal {
				if time.Since(began) >= row.loss {
					return terminal{}
				}
				moved := time.Since(began) >= row.move
				return terminal{ways: row.had.ways, used: row.had.used != moved}
			}
			ctx, cancel := context.WithTimeout(t.Context(), never/2)
			defer cancel()
			if got := awaitHangup(ctx, hangups, row.had, look, slog.New(slog.DiscardHandler)); got != row.want {
				t.Errorf("%s: stops: %v", row.what, got)
			}
		})
	}
}
