package auth

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/config"
)

// keysTest runs f on simulated time. pass moves the clock, and maintains the keys as a server does.
func keysTest(t *testing.T, f func(t *testing.T, i *issuer, a *Authenticator, now *time.Time, pass func(time.Duration))) {
	synctest.Test(t, func(t *testing.T) {
		now, i := time.Now(), newIssuer(t)
		a := i.authenticator(&now, nil)
		f(t, i, a, &now, func(d time.Duration) {
			now = now.Add(d)
			a.Maintain(t.Context())
			time.Sleep(fetchTimeout)
			synctest.Wait() // the race detector does not order goroutines by the time
		})
		time.Sleep(fetchTimeout) // for an update in progress
	})
}

func lasting(now time.Time) map[string]any {
	return claims(now, map[string]any{"exp": now.Add(1000 * time.Hour).Unix()})
}

func bearerSession(t *testing.T, a *Authenticator, token string) *Session {
	t.Helper()
	s, err := login(a, config.OAuthBearer, once("n,,\x01auth=Bearer "+token+"\x01\x01"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// A withdrawn key stops working after the refresh interval, although nobody has used it meanwhile.
func TestWithdrawnKey(t *testing.T) {
	for name, withdraw := range map[string]func(*issuer){
		"replaced":     func(i *issuer) { i.rotate("second") },
		"same ID":      func(i *issuer) { i.rotate("first") },
		"the only key": func(i *issuer) { i.mu.keys = nil },
	} {
		keysTest(t, func(t *testing.T, i *issuer, a *Authenticator, now *time.Time, pass func(time.Duration)) {
			token := i.token(lasting(*now))
			s := bearerSession(t, a, token)
			if pass(time.Hour); s.Revoked() != nil {
				t.Errorf("%s: before the withdrawal: %v", name, s.Revoked())
			}
			withdraw(i)
			pass(time.Hour)
			i.mu.fails = 1000
			if s.Revoked() == nil || refusal(t, a, token) == "" {
				t.Errorf("%s: the key still works; its session: %v", name, s.Revoked())
			}
		})
	}
}

// A client that comes before the update that is due waits for it.
func TestDueUpdateComesFirst(t *testing.T) {
	keysTest(t, func(t *testing.T, i *issuer, a *Authenticator, now *time.Time, _ func(time.Duration)) {
		token := i.token(lasting(*now))
		bearerSession(t, a, token)
		i.rotate("second")
		if *now = now.Add(time.Hour); refusal(t, a, token) == "" {
			t.Error("the withdrawn key is accepted")
		}
	})
}

func TestFailingIssuer(t *testing.T) {
	keysTest(t, func(t *testing.T, i *issuer, a *Authenticator, now *time.Time, pass func(time.Duration)) {
		i.mu.fails = 1
		bearerSession(t, a, i.token(lasting(*now)))
		pass(time.Hour)
		i.rotate("right after an update")
		i.mu.fails = 2
		token := i.token(lasting(*now))
		s := bearerSession(t, a, token)

		i.mu.fails = 1000
		if pass(staleMax); s.Revoked() != nil || refusal(t, a, token) != "" {
			t.Errorf("the key is dropped too early: %v", s.Revoked())
		}
		if pass(time.Hour); s.Revoked() == nil || refusal(t, a, token) == "" {
			t.Error("a key that the issuer has not confirmed for more than a day still works")
		}
		before := i.mu.fetched
		for range 20 {
			refusal(t, a, token)
		}
		if i.mu.fetched != before {
			t.Errorf("clients cause %d requests to a failing issuer at once", i.mu.fetched-before)
		}
		i.mu.fails = 0
		*now = now.Add(failurePause)
		bearerSession(t, a, token)
	})
}

// The grant of a token outside of a connection ends with the token, and with its key.
func TestGrantOfCheckedToken(t *testing.T) {
	keysTest(t, func(t *testing.T, i *issuer, a *Authenticator, now *time.Time, pass func(time.Duration)) {
		_, short, _ := a.CheckToken(t.Context(), i.token(claims(*now, nil)))
		user, long, err := a.CheckToken(t.Context(), i.token(lasting(*now)))
		if user != "alice" || err != nil || short.Revoked() != nil {
			t.Fatalf("user %q: %v, %v", user, err, short.Revoked())
		}
		if _, _, err := a.CheckToken(t.Context(), i.token(claims(*now, map[string]any{"sub": "a\nb"}))); err == nil {
			t.Error("a name that Kafka's listeners refuse is accepted")
		}
		if pass(2 * time.Hour); short.Revoked() == nil || long.Revoked() != nil {
			t.Errorf("after the expiry of one token: %v, %v", short.Revoked(), long.Revoked())
		}
		i.rotate("second")
		if pass(time.Hour); long.Revoked() == nil {
			t.Error("the grant has outlived its key")
		}
	})
}
