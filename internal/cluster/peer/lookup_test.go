package peer

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/testing/sim/simnet"
)

// dnsLab has a dialer, and a name server that gives the same answer for every name.
type dnsLab struct {
	*Dialer
	t      *testing.T
	net    *simnet.Network
	answer atomic.Pointer[dnsAnswer]
}

type dnsAnswer struct {
	delay time.Duration
	ips   []string // none for a failure
}

func inDNSLab(t *testing.T, test func(*testing.T, *dnsLab)) {
	synctest.Test(t, func(t *testing.T) {
		l := &dnsLab{t: t, net: simnet.New(simnet.Options{})}
		n, err := New(Options{Dial: l.net.Host(ips[1]).Boot().Dial, Lookup: l.lookUp})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = n.stop() }()
		l.Dialer = n.dialer
		test(t, l)
	})
}

func (l *dnsLab) answers(delay time.Duration, ips ...string) { l.answer.Store(&dnsAnswer{delay, ips}) }

func (l *dnsLab) lookUp(ctx context.Context, host string) ([]string, error) {
	a := l.answer.Load()
	if !clock.Sleep(ctx, clock.System{}, a.delay) || len(a.ips) == 0 {
		return nil, &net.DNSError{Err: "server misbehaving", Name: host}
	}
	return a.ips, nil
}

func (l *dnsLab) listen(ip string) *simnet.Process {
	p := l.net.Host(ip).Boot()
	if _, err := p.Listen("tcp", ":9291"); err != nil {
		l.t.Fatal(err)
	}
	return p
}

// try dials the name, and returns the address that has accepted.
func (l *dnsLab) try(limit time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(l.t.Context(), limit)
	defer cancel()
	conn, err := l.Dial(ctx, "node.test:9291")
	if err != nil {
		return "", err
	}
	return conn.RemoteAddr().String(), conn.Close()
}

func (l *dnsLab) reaches(ip string, limit time.Duration) {
	l.t.Helper()
	if got, err := l.try(limit); got != ip+":9291" {
		l.t.Fatalf("reached %q, want %s within %v: %v", got, ip, limit, err)
	}
}

func TestSlowLookupDoesNotCountAsDialling(t *testing.T) {
	inDNSLab(t, func(_ *testing.T, l *dnsLab) {
		l.listen(ips[2])
		l.answers(20*time.Second, ips[2])
		l.reaches(ips[2], 21*time.Second)
	})
}

func TestLookupOutlivesAnImpatientCaller(t *testing.T) {
	inDNSLab(t, func(t *testing.T, l *dnsLab) {
		l.listen(ips[2])
		l.answers(5*time.Second, ips[2])
		if _, err := l.try(time.Second); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want a timeout", err)
		}
		time.Sleep(5 * time.Second)
		l.reaches(ips[2], time.Second)
	})
}

func TestLastAddressIsKeptWhileLookupsFail(t *testing.T) {
	for _, delay := range []time.Duration{0, time.Hour} {
		inDNSLab(t, func(t *testing.T, l *dnsLab) {
			l.listen(ips[2])
			l.answers(delay)
			if _, err := l.try(time.Minute); err == nil || !strings.Contains(err.Error(), "misbehaving") {
				t.Fatalf("got %v, want the error of the lookup", err)
			}
			time.Sleep(lookupRepeat)
			l.answers(0, ips[2])
			l.reaches(ips[2], time.Second)
			l.answers(delay)
			for range 3 {
				l.reaches(ips[2], time.Second/2)
				time.Sleep(time.Hour)
			}
		})
	}
}

func TestNewAddressOvertakesALateAnswer(t *testing.T) {
	inDNSLab(t, func(_ *testing.T, l *dnsLab) {
		l.listen(ips[2])
		l.listen(ips[3])
		l.answers(10*time.Second, ips[2])
		l.reaches(ips[2], time.Minute)
		time.Sleep(lookupRepeat)
		l.answers(0, ips[3])
		l.reaches(ips[3], 50*time.Millisecond)
		time.Sleep(time.Minute)
		l.answers(0)
		l.reaches(ips[3], time.Second)
	})
}

func TestSilentAddressLeavesTimeForTheNext(t *testing.T) {
	inDNSLab(t, func(_ *testing.T, l *dnsLab) {
		l.listen(ips[2])
		l.answers(0, ips[3], ips[2])
		l.reaches(ips[2], 900*time.Millisecond)
		l.reaches(ips[2], 50*time.Millisecond)
	})
}

func TestOnlyAConfirmedAddressRefuses(t *testing.T) {
	for what, c := range map[string]struct {
		answer  dnsAnswer
		refused bool
	}{
		"confirmed":       {dnsAnswer{0, []string{ips[2]}}, true},
		"failed lookup":   {dnsAnswer{}, false},
		"slow lookup":     {dnsAnswer{5 * time.Second, []string{ips[2]}}, false},
		"another machine": {dnsAnswer{0, []string{ips[3]}}, false},
	} {
		inDNSLab(t, func(t *testing.T, l *dnsLab) {
			node := l.listen(ips[2])
			l.listen(ips[3]).Kill()
			l.answers(0, ips[2])
			l.reaches(ips[2], time.Second)
			node.Kill()
			l.answer.Store(&c.answer)
			_, err := l.try(time.Second)
			if err == nil || !strings.Contains(err.Error(), "refused") || errors.Is(err, syscall.ECONNREFUSED) != c.refused {
				t.Errorf("%s: got %v; want ECONNREFUSED: %v", what, err, c.refused)
			}
		})
	}
}
