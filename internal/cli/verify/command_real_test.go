//go:build integration

package verify

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"
)

// until is a log that calls end once it contains text.
type until struct {
	bytes.Buffer
	text string
	end  func()
}

func (u *until) Write(b []byte) (int, error) {
	n, err := u.Buffer.Write(b)
	if strings.Contains(u.String(), u.text) {
		u.end()
	}
	return n, err
}

func TestFaults(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log := &until{text: "fault 3: ", end: cancel}
	f := Faults{Command: `echo "round $ROUND"; test $ROUND != 2`, Every: time.Millisecond, Log: log}
	ran, failed := f.Run(ctx)
	if text := log.String(); ran != 3 || failed != 1 || !strings.Contains(text, "  round 3\n") || !strings.Contains(text, "fault 2 failed after") {
		t.Errorf("%d commands, %d failed:\n%s", ran, failed, text)
	}
}

// TestFaultHangs: the first command starts early, and never ends.
func TestFaultHangs(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log := &until{text: "  hangs", end: cancel}
	f := Faults{Command: "echo hangs; while test -d " + t.TempDir() + "; do sleep 0.1; done", First: time.Millisecond, Every: time.Hour, Grace: time.Millisecond, Log: log}
	if ran, failed := f.Run(ctx); ran != 1 || failed != 1 || !strings.Contains(log.String(), "still running") {
		t.Errorf("%d commands, %d failed:\n%s", ran, failed, log.String())
	}
}
