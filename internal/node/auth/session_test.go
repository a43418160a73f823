package auth

import (
	"errors"
	"testing"
	"time"

	"chronik/internal/base/config"
)

// TestSessionOfOneUser: a connection belongs to the user that authenticated first, until its
// session expires (KIP-368).
func TestSessionOfOneUser(t *testing.T) {
	now := time.Unix(1000, 0)
	a := New(Options{Clock: fixed{now: &now}, Secret: func() []byte { return nil }, Security: config.Security{
		Mechanisms: []string{config.Plain}, Users: config.Passwords{"alice": "secret", "bob": "other"}, SessionMax: time.Minute}})
	authenticate := func(s *Session, token string) error {
		if err := s.Handshake(1, config.Plain); err != nil {
			t.Fatal(err)
		}
		_, _, err := s.Authenticate(t.Context(), []byte(token))
		return err
	}
	const alice, bob, heartbeat = "\x00alice\x00secret", "\x00bob\x00other", 12
	s := a.NewSession()
	for range 2 {
		if err := authenticate(s, alice); err != nil || s.Admit(heartbeat, true) != nil {
			t.Fatalf("alice: %v", err)
		}
		now = now.Add(50 * time.Second)
	}
	if err := authenticate(s, bob); err == nil || !s.Failed() || s.Principal() != "User:alice" {
		t.Errorf("bob on the connection of alice: %v, principal %s", err, s.Principal())
	}
	if err := s.Admit(heartbeat, true); err == nil {
		t.Error("a request after the failure was admitted")
	}

	s = a.NewSession()
	if err := authenticate(s, alice); err != nil {
		t.Fatal(err)
	}
	now = now.Add(time.Minute + time.Millisecond)
	if err := s.Admit(heartbeat, true); !errors.Is(err, ErrExpired) {
		t.Errorf("after the end of the session: %v", err)
	}
}
