package peer

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/compat"
)

// elsewhere are the hosts of a copy, by broker.
var elsewhere = []string{1: "10.0.9.1", 2: "10.0.9.2", 3: "10.0.9.3"}

// bootAt starts a process of a broker on another host, which dials broker 1. It returns the last
// error of Options.Twin, too.
func (l *lab) bootAt(host, advertised string, broker int, voters ...Voter) (*member, *atomic.Pointer[error]) {
	l.t.Helper()
	told := new(atomic.Pointer[error])
	m := l.bootWith(host, broker, 9, func(o *Options) {
		o.Self.Address = advertised + ":9291"
		o.Twin = func(err error, _ time.Duration) { told.Store(&err) }
	})
	m.SetVoters(voters)
	m.SetPeer(1, ips[1]+":9291")
	return m, told
}

func configured(hosts ...string) (voters []Voter) {
	for i, host := range hosts {
		voters = append(voters, Voter{ID: toID(i + 1), Configured: host + ":9291"})
	}
	return voters
}

// wantRefusal checks why broker 1 refuses the member; "" if it must be connected.
func (m *member) wantRefusal(t *testing.T, text string) {
	t.Helper()
	if s, _ := m.Status(1); s.Connected != (text == "") ||
		text != "" && (s.Err == nil || !strings.Contains(s.Err.Error(), text)) {
		t.Fatalf("connected: %v, error %v; want the refusal %q", s.Connected, s.Err, text)
	}
}

func TestTwinIsRefused(t *testing.T) {
	for _, advertised := range []string{elsewhere[2], ips[2]} {
		inLab(t, func(t *testing.T, l *lab) {
			a := l.boot(1, 1, 2)
			l.boot(2, 1, 1)
			time.Sleep(time.Second)
			began := time.Now()
			twin, told := l.bootAt(elsewhere[2], advertised, 2)
			time.Sleep(10 * time.Second)
			twin.wantRefusal(t, "at 10.0.0.2:9291 has the same data directory ID")
			if err := told.Load(); err == nil || !errors.Is(*err, ErrTwin) {
				t.Error("the twin was not told")
			}
			a.expect(t, began, 0)
		})
	}
}

// After a power cut, the old connections are still open, and the old address is silent.
func TestRestartIsNoTwin(t *testing.T) {
	for _, c := range []struct {
		host   string
		power  bool
		within time.Duration
	}{
		{ips[2], false, 100 * time.Millisecond},
		{ips[2], true, 100 * time.Millisecond},
		{elsewhere[2], false, 100 * time.Millisecond},
		{elsewhere[2], true, 1100 * time.Millisecond}, // Limits.Dial, which is less than the old lease
	} {
		inLab(t, func(t *testing.T, l *lab) {
			l.release = compat.This("today")
			a, b := l.boot(1, 1, 2), l.boot(2, 1, 1)
			a.SetVoters(configured(ips[1:]...))
			a.OnMove(func(to Identity) { a.SetPeer(to.Broker, to.Address) })
			time.Sleep(time.Second)
			if c.power {
				b.process.PowerOff()
			}
			b.kill()
			again, told := l.bootAt(c.host, c.host, 2, configured(ips[1], c.host, ips[3])...)
			time.Sleep(c.within)
			again.wantRefusal(t, "")
			time.Sleep(10 * time.Second)
			if s, _ := a.Status(2); !s.Connected || !s.Identity.SameProcess(again.Self()) || told.Load() != nil {
				t.Errorf("%+v: broker 1 has the status %+v", c, s)
			}
		})
	}
}

// pausable is a listener whose process can be paused before it accepts a connection.
type pausable struct {
	net.Listener
	paused *atomic.Bool
}

func (l pausable) Accept() (net.Conn, error) {
	for {
		if conn, err := l.Listener.Accept(); err != nil || !l.paused.Load() {
			return conn, err
		}
	}
}

func TestPausedProcessKeepsItsPlace(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		l.release = compat.This("today")
		var paused atomic.Bool
		l.boot(1, 1, 2)
		b := l.bootWith(ips[2], 2, 1, func(o *Options) { o.Listener = pausable{o.Listener, &paused} })
		time.Sleep(time.Second)
		paused.Store(true)
		for _, c := range b.admitted() {
			c.close(net.ErrClosed)
		}
		twin, told := l.bootAt(elsewhere[2], elsewhere[2], 2)
		time.Sleep(20 * time.Second)
		twin.wantRefusal(t, "does not respond")
		b.kill()
		time.Sleep(5 * time.Second)
		twin.wantRefusal(t, "")
		if err := told.Load(); err != nil {
			t.Errorf("the successor of a process that hung is to stop: %v", *err)
		}
	})
}

// Nothing of the original runs but broker 1.
func TestMajorityElsewhere(t *testing.T) {
	original, copied := configured(ips[1:]...), configured(ips[1], elsewhere[2], elsewhere[3])
	registered := configured(ips[1:]...)
	registered[2].Registered = elsewhere[3] + ":9291"
	for name, c := range map[string]struct {
		own, theirs []Voter
		refusal     string
	}{
		"copy":                   {original, copied, "expects the voters [2 3] at other addresses"},
		"one has moved":          {original, configured(ips[1], elsewhere[2], ips[3]), ""},
		"one after the other":    {registered, copied, ""},
		"without cluster.voters": {[]Voter{{ID: 1}, {ID: 2}, {ID: 3}}, copied, ""},
		"older release":          {original, nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				a := l.boot(1, 1, 2, 3)
				other, _ := l.bootAt(elsewhere[2], elsewhere[2], 2, c.theirs...)
				time.Sleep(3 * time.Second)
				other.wantRefusal(t, "") // broker 1 has not read its metadata yet
				a.SetVoters(c.own)
				time.Sleep(3 * time.Second)
				other.wantRefusal(t, c.refusal)
			})
		})
	}
}

// A twin that has a controller of its own is no move, even after both original nodes have stopped.
// One that was only started too early is.
func TestTwinThatRunsApart(t *testing.T) {
	for apart, refusal := range map[bool]string{true: "has run by itself", false: ""} {
		inLab(t, func(t *testing.T, l *lab) {
			a, b := l.boot(1, 1, 2), l.boot(2, 1, 1)
			time.Sleep(time.Second)
			twin := l.bootWith(elsewhere[2], 2, 9, func(o *Options) {
				o.Self.Address = elsewhere[2] + ":9291"
				o.Twin = func(error, time.Duration) {}
				o.HasController = func() bool { return apart }
			})
			twin.SetPeer(1, ips[1]+":9291")
			time.Sleep(3 * time.Second)
			a.kill()
			b.kill()
			l.boot(1, 2, 2)
			time.Sleep(10 * time.Second)
			twin.wantRefusal(t, refusal)
		})
	}
}

// Broker 1 was down while broker 2 moved, and takes it for a twin of its leftover. Broker 2 has a
// controller all the while, but only a copy can have one of its own.
func TestRefusalEndsWithTheLeftover(t *testing.T) {
	for name, c := range map[string]struct {
		own, theirs []Voter
		refusal     string
	}{
		"moved node":        {configured(ips[1:]...), configured(ips[1], elsewhere[2], ips[3]), ""},
		"one of two voters": {configured(ips[1:3]...), configured(ips[1], elsewhere[2]), ""},
		"copied majority":   {configured(ips[1:]...), configured(ips[1], elsewhere[2], elsewhere[3]), "run by itself"},
		"copied sole voter": {configured(ips[1:3]...)[1:], configured(elsewhere[1:3]...)[1:], "run by itself"},
	} {
		t.Run(name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				l.boot(1, 1, 2).SetVoters(c.own)
				leftover := l.boot(2, 1, 1)
				time.Sleep(time.Second)
				other := l.bootWith(elsewhere[2], 2, 9, func(o *Options) {
					o.Twin = func(error, time.Duration) {}
					o.HasController = func() bool { return true }
				})
				other.SetVoters(c.theirs)
				other.SetPeer(1, ips[1]+":9291")
				time.Sleep(3 * time.Second)
				other.wantRefusal(t, "has the same data directory ID")
				leftover.kill()
				time.Sleep(3 * time.Second)
				other.wantRefusal(t, c.refusal)
			})
		})
	}
}

// A starting node connects to a moved node's leftover while it asks the node itself. If that ended
// the call, the node would count as absent, and the leftover would vote in its place.
func TestCallToAnAddressOutlastsAConnectionToATwin(t *testing.T) {
	for _, name := range []string{"sent", "received"} {
		t.Run(name, func(t *testing.T) {
			inLab(t, func(t *testing.T, l *lab) {
				one := l.boot(1, 1)
				l.boot(2, 1)
				moved := l.bootWith(elsewhere[2], 2, 9, func(*Options) {})
				caller, callee, address := one, moved, elsewhere[2]
				if name == "received" {
					caller, callee, address = moved, one, ips[1]
				}
				callee.Handle(OwnEpoch, func(context.Context, Identity, []byte) ([]byte, error) {
					one.SetPeer(2, ips[2]+":9291")
					time.Sleep(500 * time.Millisecond)
					return nil, nil
				})
				_, _, err := caller.CallAddress(t.Context(), address+":9291", OwnEpoch, nil)
				if s, _ := one.Status(2); err != nil || !s.Connected {
					t.Errorf("the call ends with %v; connected to the leftover: %v", err, s.Connected)
				}
			})
		})
	}
}

// The time before the first refusal does not count, however long the peer was down.
func TestRefusalsAreTimedFromTheFirst(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		var last atomic.Int64
		l.boot(2, 1)
		twin := l.bootWith(elsewhere[2], 2, 9, func(o *Options) {
			o.Twin = func(_ error, refusedFor time.Duration) { last.Store(int64(refusedFor)) }
		})
		twin.SetPeer(1, ips[1]+":9291")
		for process := range byte(2) {
			time.Sleep(time.Minute)
			a := l.boot(1, 1+process, 2)
			time.Sleep(10 * time.Second)
			if d := time.Duration(last.Load()); d <= 0 || d > 10*time.Second {
				t.Fatalf("refused for %v, by a node that has run for 10 s", d)
			}
			a.kill()
		}
	})
}

// A node that is connected to a voter expects it there, whatever its cluster.voters says.
func TestConnectedAddressCounts(t *testing.T) {
	original, copied := configured(ips[1:]...), configured(ips[1], elsewhere[2], ips[3])
	for _, c := range []struct {
		third, configured, refusal string
	}{
		{elsewhere[3], ips[3], "expects the voters [2 3] at other addresses"},
		{ips[3], elsewhere[3], ""},
	} {
		inLab(t, func(t *testing.T, l *lab) {
			l.bootWith(c.third, 3, 9, func(o *Options) { o.Self.Address = c.third + ":9291" })
			copied[2].Configured = c.configured + ":9291"
			other, _ := l.bootAt(elsewhere[2], elsewhere[2], 2, copied...)
			other.SetPeer(3, c.third+":9291")
			time.Sleep(time.Second)
			l.boot(1, 1, 2, 3).SetVoters(original)
			time.Sleep(10 * time.Second)
			other.wantRefusal(t, c.refusal)
		})
	}
}

func TestShunnedProcessStaysOut(t *testing.T) {
	inLab(t, func(t *testing.T, l *lab) {
		a := l.boot(1, 1, 2)
		other, _ := l.bootAt(elsewhere[2], elsewhere[2], 2)
		time.Sleep(3 * time.Second)
		other.wantRefusal(t, "")
		a.Shun(other.Self())
		time.Sleep(3 * time.Second)
		other.wantRefusal(t, "has run by itself")
	})
}

// A starting node replays old metadata, in which the copy's address may be the original's. The
// twin must be out before the original is connected, because one message would move the route.
func TestHistoryDoesNotAdmitATwin(t *testing.T) {
	for _, first := range []string{ips[2], elsewhere[2]} { // a configured address, or that in history
		inLab(t, func(t *testing.T, l *lab) {
			a := l.boot(1, 1)
			twin, _ := l.bootAt(elsewhere[2], elsewhere[2], 2)
			time.Sleep(time.Second)
			twin.wantRefusal(t, "")
			conn := a.admitted()[0]
			l.boot(2, 1)
			a.SetPeer(2, first+":9291")
			a.SetVoters([]Voter{{ID: 2, Registered: elsewhere[2] + ":9291"}})
			a.SetPeer(2, ips[2]+":9291")
			if !conn.refusing.Load() {
				t.Errorf("after dialling %s, broker 1 still takes messages of the twin", first)
			}
			time.Sleep(10 * time.Second)
			twin.wantRefusal(t, "has the same data directory ID")
		})
	}
}

// The replay may reach the original's address while the twin answers a call to the one in history.
func TestRouteChangesDuringTheHandshakeOfATwin(t *testing.T) {
	const step = 500 * time.Microsecond
	for delay := step; delay < 40*time.Millisecond; delay += step {
		inLab(t, func(t *testing.T, l *lab) {
			a := l.boot(1, 1)
			l.boot(2, 1)
			a.SetPeer(2, elsewhere[2]+":9291")
			a.SetVoters([]Voter{{ID: 2, Registered: elsewhere[2] + ":9291"}})
			l.bootAt(elsewhere[2], elsewhere[2], 2)
			time.Sleep(delay)
			a.SetPeer(2, ips[2]+":9291")
			for range 100 {
				synctest.Wait()
				for _, c := range a.admitted() {
					if c.identity().Address == elsewhere[2]+":9291" {
						t.Fatalf("the twin stays if the route changes after %v", delay)
					}
				}
				time.Sleep(step)
			}
		})
	}
}
