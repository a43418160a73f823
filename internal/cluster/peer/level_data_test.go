package peer

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"chronik/internal/base/compat"
	"chronik/internal/testing/testkit"
)

// meddled calls a function after each write.
type meddled struct {
	net.Conn
	then func()
}

func (c *meddled) Write(b []byte) (int, error) {
	defer c.then()
	return c.Conn.Write(b)
}

type meddledListener struct {
	net.Listener
	wrap func(net.Conn) net.Conn
}

func (l meddledListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.wrap(c), nil
}

// TestDataConnectionsFollowTheLevel: an older release would misread what is replicated at a new
// level. Its data connections end when the level rises, also if that happens during their
// handshake, whichever side has dialled.
func TestDataConnectionsFollowTheLevel(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		for _, during := range []bool{false, true} {
			for _, dials := range []int{1, 3} {
				var a *Node
				var armed atomic.Bool
				wrap := func(c net.Conn) net.Conn {
					if !armed.Load() {
						return c
					}
					return &meddled{c, func() { a.SetLevel(1) }}
				}
				a = nw.newNode(t, 1, func(o *Options) {
					o.Self.Release = compat.Release{Name: "new", Highest: 1}
					o.Listener = meddledListener{o.Listener, wrap}
					o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
						c, err := nw.Dial(ctx, network, address)
						if err != nil {
							return nil, err
						}
						return wrap(c), nil
					}
				})
				old := nw.newNode(t, 3, nil)
				serve := func(c *Conn) { _, _ = c.ReadFrame() }
				a.OnData(serve)
				old.OnData(serve)
				connect(t, a, old)
				armed.Store(during)
				from, to := a, old
				if dials == 3 {
					from, to = old, a
				}
				c, err := from.DialData(testkit.Context(t, time.Minute), to.Self().Broker, Hot)
				var refused *RefusedError
				if during && dials == 1 {
					if !errors.As(err, &refused) {
						t.Errorf("connected although the level has risen: %v", err)
					}
					continue
				}
				if err != nil {
					t.Fatal(err)
				}
				if !during {
					a.SetLevel(1)
				}
				limit := time.AfterFunc(5*time.Minute, func() { _ = c.Close() })
				_, err = c.ReadFrame()
				if err == nil || !limit.Stop() {
					t.Errorf("node %d still has a connection to an older release", dials)
				}
				if dials == 1 && !errors.As(err, &refused) {
					t.Errorf("the connection ended without a reason: %v", err)
				}
				_ = c.Close()
			}
		}
	})
}
