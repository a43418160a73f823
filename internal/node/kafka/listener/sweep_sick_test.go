package listener

import (
	"sync/atomic"
	"testing"
	"time"
)

func TestBadNetworkEndsConnectionsOnce(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		var badSweeps atomic.Int64
		s := nw.start(t, empty, func(o *Options) {
			o.Clock = clock
			o.Limits.Idle = -time.Second
			o.BadNetwork = func() bool { return badSweeps.Add(1) > 0 }
		})
		before := dial(t, s)
		before.ask(1, heartbeat("g"))
		clock.pass(t, "the connection is reset", func() bool { return s.Stats().ConnectionsStalled == 1 })

		after := dial(t, s)
		after.ask(1, heartbeat("g"))
		sweeps := badSweeps.Load()
		clock.pass(t, "more sweeps", func() bool { return badSweeps.Load() > sweeps+2 })
		after.ask(2, heartbeat("g"))
	})
}
