package web

import (
	"crypto/sha256"
	"errors"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
)

// Each address has a budget of failed logins, which refills within failureWindow. Once it is spent,
// the server checks no credentials from there: if right ones passed, guessing could go on.
//
// Many clients may share an address, as behind a proxy. A user or a token that has logged in from
// the address therefore gets a budget of its own. While somebody guesses the password of admin,
// Prometheus keeps logging in.
const (
	failureWindow = time.Minute
	budgetsMax    = 1 << 14
	// checksMax limits the concurrent checks of a budget, which may all turn out to be failures.
	checksMax = 4
)

type loginLimit struct {
	mu struct {
		sync.Mutex
		budgets map[budgetKey]*budget
	}
}

type budgetKey struct {
	from  netip.Prefix
	claim [sha256.Size]byte // of a user's name or a token; zero for all that have not logged in yet
}

type budget struct {
	checks chan struct{} // one for each check in progress
	whole  time.Time     // when the failures so far no longer count; guarded by loginLimit.mu
}

// limitLogin runs check unless the client has failed too often. claim is the user or the token.
func (s *Server) limitLogin(r *http.Request, attempt failedLogin, claim string, check func() (*login, error)) (*login, error) {
	if s.opts.LoginFailures == 0 {
		return check()
	}
	l, cost := &s.loginLimit, failureWindow/time.Duration(s.opts.LoginFailures)
	key := budgetKey{networkOf(attempt.remote), sha256.Sum256(append([]byte{byte(attempt.by)}, claim...))}
	b := l.budgetOf(key)
	select {
	case b.checks <- struct{}{}:
		defer func() { <-b.checks }()
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	if wait := l.spend(b, 0) + cost - failureWindow; wait > 0 {
		wait = (wait + time.Second - 1).Truncate(time.Second)
		s.loginFailed(attempt, "too many failed logins ("+config.LoginFailuresKey+")")
		refused := Refuse(http.StatusTooManyRequests, kafka.ErrSASLAuthenticationFailed.With(
			"too many failed logins from this address; try again in %v", wait))
		refused.Audited, refused.retryAfter = true, wait
		return nil, refused
	}
	who, err := check()
	if refused, ok := errors.AsType[*Refusal](err); ok && refused.Status == http.StatusUnauthorized {
		l.spend(b, cost)
	} else if err == nil {
		l.separate(key)
	}
	return who, err
}

// networkOf returns the addresses that count as one. A host can choose among those of an IPv6
// network.
func networkOf(addr netip.Addr) netip.Prefix {
	network, _ := addr.WithZone("").Prefix(min(addr.BitLen(), 64)) // the length is valid
	return network
}

func (l *loginLimit) budgetOf(key budgetKey) *budget {
	l.mu.Lock()
	defer l.mu.Unlock()
	if b := l.mu.budgets[key]; b != nil {
		return b
	}
	return l.addLocked(budgetKey{from: key.from})
}

// separate gives a client that has logged in a budget of its own.
func (l *loginLimit) separate(key budgetKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(key)
}

// spend returns the time until the budget is whole again.
func (l *loginLimit) spend(b *budget, cost time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	spent := max(time.Until(b.whole), 0) + cost
	b.whole = time.Now().Add(spent)
	return spent
}

// addLocked returns the budget of a key, which it adds if there is none.
func (l *loginLimit) addLocked(key budgetKey) *budget {
	if b := l.mu.budgets[key]; b != nil {
		return b
	}
	if l.mu.budgets == nil {
		l.mu.budgets = map[budgetKey]*budget{}
	}
	if len(l.mu.budgets) == budgetsMax {
		l.forgetLocked()
	}
	b := &budget{checks: make(chan struct{}, checksMax)}
	l.mu.budgets[key] = b
	return b
}

// forgetLocked removes a quarter of the budgets, first those without failures.
func (l *loginLimit) forgetLocked() {
	now := time.Now()
	for _, alsoSpent := range []bool{false, true} {
		for key, b := range l.mu.budgets {
			if len(l.mu.budgets) > budgetsMax*3/4 && (alsoSpent || !b.whole.After(now)) {
				delete(l.mu.budgets, key)
			}
		}
	}
}
