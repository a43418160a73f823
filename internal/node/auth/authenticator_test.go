package auth

import (
	"testing"
	"testing/synctest"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
)

func TestRevokedSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const own, other = config.ScramSHA256, config.ScramSHA512
		set := func(u *users, user, mechanism string) { u.set(user, mechanism, "secret", someSalt, 4096) }
		remove := func(u *users, user, mechanism string) { u.set(user, mechanism, "", "", 0) }
		for _, tc := range []struct {
			name, user string
			change     func(u *users)
			revoked    bool
		}{
			{"removed", "bob", func(u *users) { remove(u, "bob", own) }, true},
			{"created again", "bob", func(u *users) { remove(u, "bob", own); set(u, "bob", own) }, true},
			{"new password", "bob", func(u *users) { u.set("bob", own, "new", "another salt", 4096) }, false},
			{"other mechanism removed", "bob", func(u *users) { remove(u, "bob", other) }, false},
			{"namesake of a configured user removed", "alice", func(u *users) { remove(u, "alice", own) }, false},
		} {
			for mechanism, client := range map[string]func(string) (string, error){
				config.Plain: once("\x00" + tc.user + "\x00secret"), own: scramClient(t, own, tc.user, "secret", ""),
			} {
				u := &users{metadata.Empty()}
				set(u, tc.user, own)
				set(u, tc.user, other)
				s, err := login(u.authenticator(), mechanism, client)
				if err != nil || s.Revoked() != nil {
					t.Fatalf("%s, %s: %v, %v", tc.name, mechanism, err, s.Revoked())
				}
				if tc.change(u); (s.Revoked() != nil) != tc.revoked {
					t.Errorf("%s, %s: %v", tc.name, mechanism, s.Revoked())
				}
			}
		}
	})
}

func TestRemovalDuringExchange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &users{metadata.Empty()}
		u.set("bob", config.ScramSHA256, "secret", someSalt, 4096)
		client := scramClient(t, config.ScramSHA256, "bob", "secret", "")
		s, err := login(u.authenticator(), config.ScramSHA256, func(answer string) (string, error) {
			if answer != "" {
				u.set("bob", config.ScramSHA256, "", "", 0)
			}
			return client(answer)
		})
		if err == nil || !s.Failed() {
			t.Errorf("the removed user has authenticated: %v", err)
		}
	})
}
