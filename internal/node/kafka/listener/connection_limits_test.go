package listener

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/testing/testkit"
)

// Changed limits apply to new connections.
func TestConnectionLimitsChangeAtRunTime(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		var limits atomic.Pointer[ConnectionLimits]
		limits.Store(&ConnectionLimits{Total: 100, PerIP: 2})
		s := nw.start(t, empty, func(o *Options) { o.ConnectionLimits = func() ConnectionLimits { return *limits.Load() } })
		dial(t, s).ask(1, heartbeat("g"))
		second := dial(t, s)
		second.ask(1, heartbeat("g"))
		dial(t, s).closed()

		limits.Store(&ConnectionLimits{Total: 100, PerIP: 2, Overrides: map[netip.Addr]int{netip.MustParseAddr("127.0.0.1"): 3}})
		dial(t, s).ask(1, heartbeat("g"))
		dial(t, s).closed()

		limits.Store(&ConnectionLimits{Total: 3, PerIP: 100})
		dial(t, s).closed()
		_ = second.Close()
		testkit.Eventually(t, "the connection is closed", func() bool { return s.Stats().ConnectionsOpen == 2 })
		dial(t, s).ask(1, heartbeat("g"))
		limits.Store(&ConnectionLimits{Total: 4, PerIP: 3})
		dial(t, s).closed()
		limits.Store(&ConnectionLimits{Total: 100, PerIP: 100, Files: 3})
		dial(t, s).closed()
		if got := s.Stats().ConnectionsRefused; got != 5 {
			t.Errorf("%d connections refused, want 5", got)
		}
	})
}

func TestWriteStallDefault(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		for _, c := range []struct{ idle, stall, want time.Duration }{
			{time.Hour, 0, time.Hour}, {time.Hour, time.Second, time.Second}, {-1, 0, -1},
		} {
			s := nw.start(t, empty, func(o *Options) { o.Limits.Idle, o.Limits.WriteStall = c.idle, c.stall })
			if got := s.opts.Limits.WriteStall; got != c.want {
				t.Errorf("idle %v, stall %v: got %v, want %v", c.idle, c.stall, got, c.want)
			}
		}
	})
}
