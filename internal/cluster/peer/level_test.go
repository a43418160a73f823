package peer

import (
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/testing/testkit"
)

// TestLevels checks that nodes whose release does not support the cluster's level are refused,
// whichever side dials, and are disconnected when the level rises.
func TestLevels(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		runs := func(highest compat.Level) func(*Options) {
			return func(o *Options) {
				if o.Self.Release.Highest = highest; highest > 0 {
					o.Self.Release.Name = "new"
				}
			}
		}
		var log strings.Builder
		var mu sync.Mutex
		logged := func(o *Options) {
			runs(1)(o)
			o.Logger = slog.New(slog.NewTextHandler(locked{&mu, &log}, &slog.HandlerOptions{Level: slog.LevelWarn}))
		}
		a, b, old := nw.newNode(t, 1, logged), nw.newNode(t, 2, runs(1)), nw.newNode(t, 3, runs(0))
		connect(t, a, b)
		connect(t, a, old)
		if s, _ := a.Status(2); s.Identity.Release != (compat.Release{Name: "new", Highest: 1}) {
			t.Errorf("release of node 2: %+v", s.Identity.Release)
		}
		a.SetLevel(1)
		for _, from := range []struct {
			node *Node
			to   int
		}{{a, 3}, {old, 1}} {
			testkit.Eventually(t, "a refusal", func() bool {
				s, _ := from.node.Status(toID(from.to))
				var refused *RefusedError
				if !errors.As(s.Err, &refused) || s.Connected {
					return false
				}
				if !strings.Contains(refused.Text, "broker 3 at ") || !strings.Contains(refused.Text, "runs an older release (level 0)") ||
					!strings.Contains(refused.Text, "install the release of broker 1") {
					t.Errorf("reason of the refusal: %q", refused.Text)
				}
				return true
			})
		}
		if s, _ := a.Status(2); !s.Connected {
			t.Errorf("node 2 is disconnected: %v", s.Err)
		}
		for range 3 { // redials are not logged each time
			if _, _, err := old.CallAddress(testkit.Context(t, time.Minute), a.Self().Address, Hello, nil); err == nil {
				t.Error("the older release is accepted")
			}
		}
		lines := func() int {
			mu.Lock()
			defer mu.Unlock()
			return strings.Count(log.String(), "refused a connection to the cluster port")
		}
		testkit.Eventually(t, "the refusal is logged", func() bool { return lines() > 0 }) // after the answer
		if n := lines(); n != 1 {
			t.Errorf("%d log lines:\n%s", n, log.String())
		}
	})
}

// locked is a writer for concurrent use.
type locked struct {
	mu *sync.Mutex
	to io.Writer
}

func (l locked) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.to.Write(b)
}

// TestHandshakeWithLevel0 checks the handshake with releases of level 0, whose messages have no
// release.
func TestHandshakeWithLevel0(t *testing.T) {
	id := identity(1, 1, "c", "h:1")
	id.Release, id.Level = compat.Release{Name: "new", Highest: 1}, 1
	h := hello{versionMin: 1, versionMax: 1, kind: Control, expected: 2, identity: id}
	message := h.encode()[12:]
	old := message[:len(message)-4-len("new")]
	got, err := decodeHello(old)
	if want := identity(1, 1, "c", "h:1"); err != nil || got.identity != want {
		t.Errorf("got %+v, %v", got.identity, err)
	}
	if got, err = decodeHello(message); err != nil || got != h {
		t.Errorf("got %+v, %v", got, err)
	}
	if _, err := decodeHello(message[:len(message)-1]); err == nil {
		t.Error("truncated release accepted")
	}
	w := welcome{version: 1, refused: true, identity: id, text: "no"}
	if got, err := decodeWelcome(w.encode()[12:]); err != nil || got != w {
		t.Errorf("got %+v, %v", got, err)
	}
}
