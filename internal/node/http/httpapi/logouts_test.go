package httpapi

import (
	"fmt"
	"net/http/httptest"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/node/auth"
)

// However often a user logs out, the list stays short, and no session comes back.
func TestLogoutsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var own ownLogouts
		var ended []auth.Ticket
		for i := range 3 * logoutsMax {
			time.Sleep(time.Duration(i%3) * time.Second)
			ticket := auth.Ticket{ID: fmt.Sprint(i), Expires: time.Now().Add(sessionMax - time.Duration(i%7)*time.Second)}
			own.add("User:a", ticket)
			ended = append(ended, ticket)
			for _, ticket := range ended {
				if !own.end("User:a", ticket) || own.end("User:b", ticket) {
					t.Fatalf("after %d logouts: ticket %s", i+1, ticket.ID)
				}
			}
			if n := len(own.mu.byPrincipal["User:a"]); n > logoutsMax {
				t.Fatalf("%d entries", n)
			}
		}
		if own.end("User:a", auth.Ticket{ID: "new", Expires: time.Now().Add(sessionMax)}) {
			t.Error("a new session has ended")
		}
		time.Sleep(sessionMax)
		if own.add("User:a", auth.Ticket{ID: "last", Expires: time.Now().Add(sessionMax)}); len(own.mu.byPrincipal["User:a"]) != 1 {
			t.Errorf("expired entries stay: %v", own.mu.byPrincipal)
		}
	})
}

// Concurrent guesses, also from all addresses of an IPv6 network, share one budget. Concurrent
// right logins all pass.
func TestConcurrentLogins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guardedServer(t)
		s.opts.LoginFailures = 10
		for _, wrong := range []bool{false, true} {
			var checked atomic.Int32
			var all sync.WaitGroup
			for i := range 100 {
				attempt := failedLogin{remote: netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i))}
				all.Go(func() {
					_, _ = s.limitLogin(httptest.NewRequest("GET", "/", nil), attempt, fmt.Sprint(wrong, i), func() (*login, error) {
						checked.Add(1)
						if time.Sleep(100 * time.Millisecond); wrong {
							return nil, s.refuseLogin(attempt, 401, wrongPassword)
						}
						return anonymousLogin(), nil
					})
				})
			}
			all.Wait()
			if n := checked.Load(); wrong && (n < 10 || n >= 10+checksMax) || !wrong && n != 100 {
				t.Errorf("wrong %v: %d checks", wrong, n)
			}
		}
		for i := range 2 * budgetsMax {
			s.loginLimit.budgetOf(budgetKey{from: networkOf(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}))})
		}
		kept := s.loginLimit.budgetOf(budgetKey{from: netip.MustParsePrefix("2001:db8::/64")})
		if n := len(s.loginLimit.mu.budgets); n > budgetsMax || kept.whole.IsZero() {
			t.Errorf("%d budgets; the spent one is whole at %v", n, kept.whole)
		}
	})
}
