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

func TestLimitOfLocalhost(t *testing.T) {
	type counts = map[netip.Addr]int
	v4, v6 := netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()
	for what, row := range map[string]struct {
		perIP              int
		overrides, open    counts
		admitsV4, admitsV6 bool
	}{
		"only localhost may connect": {0, counts{v4: 3}, counts{v4: 1, v6: 1}, true, true},
		"both addresses count":       {9, counts{v4: 3}, counts{v4: 1, v6: 2}, false, false},
		"::1 has its own limit":      {9, counts{v4: 3, v6: 2}, counts{v4: 2, v6: 2}, true, false},
		"::1 covers no other":        {0, counts{v6: 2}, nil, false, true},
		"the default counts each":    {2, nil, counts{v4: 1, v6: 1}, true, true},
	} {
		limits := ConnectionLimits{Total: 100, PerIP: row.perIP, Overrides: row.overrides}
		for ip, want := range map[netip.Addr]bool{v4: row.admitsV4, v6: row.admitsV6} {
			if limit := limits.reached(0, row.open, ip); (limit == "") != want || want && limits.bans(ip) {
				t.Errorf("%s: the limit of %s is %q", what, ip, limit)
			}
		}
	}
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
