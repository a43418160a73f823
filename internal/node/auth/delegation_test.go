package auth

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// delegate creates or renews a token whose secret is "key", and returns its login.
func (u *users) delegate(id, owner string, period time.Duration) scram.Auth {
	mac := hmac.New(sha512.New, []byte("key"))
	mac.Write([]byte(id))
	token := &metadata.Token{ID: id, Owner: owner, Digest: sha256.Sum256(mac.Sum(nil)), ExpiryMillis: time.Now().Add(period).UnixMilli()}
	u.img, _ = u.img.Apply(u.img.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_TokenChanged{TokenChanged: metadata.TokenMessage(token)}}}})
	return scram.Auth{User: id, Pass: base64.StdEncoding.EncodeToString(mac.Sum(nil)), IsToken: true}
}

// lagging returns a session on a node that learns of the current tokens only through a barrier.
func (u *users) lagging(secret config.Secret) *Session {
	a, current := u.authenticator(), false
	a.opts.DelegationSecret = secret
	a.opts.Barrier = func(context.Context) error { current = true; return nil }
	a.opts.Image = func() *metadata.Image {
		if current {
			return u.img
		}
		return metadata.Empty()
	}
	return a.NewSession()
}

func loginAs(ctx context.Context, s *Session, who scram.Auth) (lifetime time.Duration, err error) {
	client, message, err := who.AsSha512Mechanism().Authenticate(ctx, "")
	err = errors.Join(err, s.Handshake(1, config.ScramSHA512))
	for err == nil && !s.Authenticated() {
		if message, lifetime, err = s.Authenticate(ctx, message); err == nil {
			_, message, err = client.Challenge(message)
		}
	}
	return lifetime, err
}

func TestDelegationRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &users{metadata.Empty()}
		valid, expired := u.delegate("valid", "alice", time.Hour), u.delegate("expired", "alice", -time.Second)
		for _, tc := range []struct {
			secret config.Secret
			who    scram.Auth
			reason string
		}{
			{"", valid, "tokens are off"},
			{"other", valid, "another delegation.token.secret.key"},
			{"key", expired, "unknown or expired"},
			{"key", scram.Auth{User: "valid", Pass: expired.Pass, IsToken: true}, "wrong password"},
			{"key", scram.Auth{User: "valid", Pass: valid.Pass}, "unknown user"},
			{"key", scram.Auth{User: "alice", Pass: "secret", IsToken: true}, "unknown or expired"},
		} {
			_, err := loginAs(t.Context(), u.lagging(tc.secret), tc.who)
			if f, ok := errors.AsType[*Failure](err); !ok || !strings.Contains(f.Reason, tc.reason) || f.Answer != wrongScram+f.Mechanism {
				t.Errorf("%v, want %s", err, tc.reason)
			}
		}
	})
}

func TestDelegationSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := &users{metadata.Empty()}
		s := u.lagging("key")
		s.a.opts.Security.SessionMax = 3 * time.Hour
		again := func(who scram.Auth, want time.Duration) {
			t.Helper()
			lifetime, err := loginAs(t.Context(), s, who)
			if err != nil || lifetime != want || s.Principal() != "User:alice" || (s.CheckDelegation() != nil) != who.IsToken {
				t.Fatalf("%s for %v: %v; requests about tokens: %v", s.Principal(), lifetime, err, s.CheckDelegation())
			}
			if time.Sleep(50 * time.Minute); s.Expired() || s.Revoked() != nil {
				t.Fatalf("the session ended early: %v", s.Revoked())
			}
		}
		again(u.delegate("first", "alice", time.Hour), time.Hour)
		again(u.delegate("first", "alice", 2*time.Hour), 2*time.Hour)
		again(scram.Auth{User: "alice", Pass: "secret"}, 3*time.Hour)
		again(u.delegate("second", "alice", 9*time.Hour), 3*time.Hour)
		u.delegate("second", "alice", time.Second)
		if time.Sleep(2 * time.Second); s.Revoked() == nil {
			t.Error("the session outlives a token whose expiry was advanced")
		}
		if _, err := loginAs(t.Context(), s, u.delegate("third", "bob", time.Hour)); err == nil {
			t.Error("the connection changed its user")
		}
	})
}
