package peer

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/sim/simnet"
)

// hookedClock calls a function once, when the timer of a handshake is stopped.
type hookedClock struct {
	clock.System
	hook atomic.Pointer[func()]
}

type hookedTimer struct {
	clock.Timer
	clock *hookedClock
}

func (c *hookedClock) AfterFunc(d time.Duration, f func()) clock.Timer {
	return hookedTimer{c.System.AfterFunc(d, f), c}
}

func (t hookedTimer) Stop() bool {
	if hook := t.clock.hook.Swap(nil); hook != nil {
		(*hook)()
	}
	return t.Timer.Stop()
}

// The address of a peer changes between the handshake at the old one and the use of the connection.
func TestAddressChangesWhileConnecting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, hooked := simnet.Loopback(), &hookedClock{}
		nw := network{Listen: p.Listen, Dial: p.Dial}
		a := nw.newNode(t, 1, func(o *Options) { o.Clock = hooked })
		old, moved := nw.newNode(t, 2, nil), nw.newNode(t, 2, nil)
		hooked.hook.Store(new(func() { a.SetPeer(2, moved.Self().Address) }))
		a.SetPeer(2, old.Self().Address)
		for _, n := range []*Node{old, moved, a} {
			n.start(t.Context())
		}
		time.Sleep(time.Second)
		if s, _ := a.Status(2); !s.Connected || s.Identity.Address != moved.Self().Address {
			t.Errorf("not connected at the new address: %+v", s)
		}
	})
}
