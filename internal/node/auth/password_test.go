package auth

import (
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/xdg-go/scram"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

// users are the users of a cluster.
type users struct{ img *metadata.Image }

// set sets a credential; without iterations, it removes it.
func (u *users) set(user, mechanism, password, salt string, iterations int) {
	var c metadata.ScramCredential
	if iterations > 0 {
		c = New(Options{}).scram[mechanism].derive(password, []byte(salt), iterations)
	}
	changed := &pb.ScramCredentialChanged{Credential: metadata.ScramMessage(metadata.ScramUser{Name: user, Mechanism: mechanism}, c)}
	u.img, _ = u.img.Apply(u.img.Offset()+1, &pb.Entry{Records: []*pb.Record{{Kind: &pb.Record_ScramCredentialChanged{ScramCredentialChanged: changed}}}})
}

// authenticator returns one for these users, and for alice in the configuration, whose password is
// secret.
func (u *users) authenticator() *Authenticator {
	return New(Options{Clock: clock.System{}, Secret: func() []byte { return []byte("cluster") }, Image: func() *metadata.Image { return u.img },
		Security: config.Security{Users: config.Passwords{"alice": "secret"},
			Mechanisms: []string{config.OAuthBearer, config.Plain, config.ScramSHA256, config.ScramSHA512}}})
}

const someSalt = "a salt of the admin client"

// withUsers returns an Authenticator with alice in the configuration and bob in the cluster, whose
// passwords are secret.
func withUsers(testing.TB) *Authenticator { return withBob().authenticator() }

func withBob() *users {
	u := &users{metadata.Empty()}
	u.set("bob", config.ScramSHA256, "secret", someSalt, 8192)
	u.set("bob", config.ScramSHA512, "secret", someSalt, 8192)
	return u
}

// login runs a whole exchange. change can replace each message of the client.
func login(a *Authenticator, mechanism string, next func(answer string) (string, error)) (*Session, error) {
	s := a.NewSession()
	if err := s.Handshake(1, mechanism); err != nil {
		return s, err
	}
	answer := ""
	for !s.Authenticated() {
		message, err := next(answer)
		if err != nil {
			return s, err
		}
		reply, _, err := s.Authenticate(context.Background(), []byte(message))
		if err != nil && reply == nil {
			return s, err
		}
		answer = string(reply)
	}
	_, err := next(answer) // the client checks the server's signature
	return s, err
}

func scramClient(t testing.TB, mechanism, user, password, authorizationID string) func(string) (string, error) {
	t.Helper()
	generator := scram.SHA256
	if mechanism == config.ScramSHA512 {
		generator = scram.SHA512
	}
	c, err := generator.NewClient(user, password, authorizationID)
	if err != nil {
		t.Fatal(err)
	}
	return c.NewConversation().Step
}

func once(message string) func(string) (string, error) {
	return func(string) (string, error) { return message, nil }
}

func TestPasswords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := withUsers(t)
		for _, tc := range []struct {
			user, password, id string
			reason             string
		}{
			{"alice", "secret", "", ""}, {"bob", "secret", "", ""}, {"alice", "secret", "alice", ""},
			{"alice", "guess", "", "wrong password"}, {"bob", "guess", "", "wrong password"}, {"nobody", "secret", "", "unknown user"},
			{"bob", "secret", "alice", "authorization ID"},
		} {
			for mechanism, client := range map[string]func(string) (string, error){
				config.Plain:       once(tc.id + "\x00" + tc.user + "\x00" + tc.password),
				config.ScramSHA256: scramClient(t, config.ScramSHA256, tc.user, tc.password, tc.id),
				config.ScramSHA512: scramClient(t, config.ScramSHA512, tc.user, tc.password, tc.id),
			} {
				answer := wrongScram + mechanism
				if mechanism == config.Plain {
					answer = wrongCredentials
				}
				s, err := login(a, mechanism, client)
				var f *Failure
				switch {
				case tc.reason == "":
					if err != nil || s.Principal() != "User:"+tc.user || s.Expired() {
						t.Errorf("%s %+v: %v, principal %s", mechanism, tc, err, s.Principal())
					}
				case !errors.As(err, &f) || !strings.Contains(f.Reason, tc.reason) || f.User != tc.user || f.Mechanism != mechanism || s.Principal() != "" || !s.Failed():
					t.Errorf("%s %+v: %v, principal %q", mechanism, tc, err, s.Principal())
				case tc.id == "" && f.Answer != answer, strings.Contains(f.Error()+f.Answer, tc.password):
					t.Errorf("%s %+v: answer %q, error %v", mechanism, tc, f.Answer, f)
				}
			}
		}
	})
}

// If a user has two passwords, PLAIN accepts only that for SCRAM-SHA-256, because the other one may
// be an old one.
func TestPlainWithTwoPasswords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := users{metadata.Empty()}
		for _, mechanism := range []string{config.ScramSHA256, config.ScramSHA512} {
			u.set("bob", mechanism, "for "+mechanism, someSalt, 8192)
		}
		for mechanism, valid := range map[string]bool{config.ScramSHA256: true, config.ScramSHA512: false} {
			if _, err := login(u.authenticator(), config.Plain, once("\x00bob\x00for "+mechanism)); (err == nil) != valid {
				t.Errorf("the password for %s: %v", mechanism, err)
			}
		}
	})
}

// A recorded proof is useless for another exchange, because the server's nonce is part of it
// (KAFKA-16298).
func TestReplayedProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := withUsers(t)
		var first, final string
		client := scramClient(t, config.ScramSHA256, "bob", "secret", "")
		_, err := login(a, config.ScramSHA256, func(answer string) (string, error) {
			message, err := client(answer)
			if first == "" {
				first = message
			} else if final == "" {
				final = message
			}
			return message, err
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, change := range []func(nonce string) string{
			func(string) string { return final },
			func(nonce string) string { // the new nonce with the old proof
				_, rest, _ := strings.Cut(final, ",r=")
				return strings.Replace(final, rest[:strings.Index(rest, ",")], nonce, 1)
			},
		} {
			_, err := login(a, config.ScramSHA256, func(answer string) (string, error) {
				if answer == "" {
					return first, nil
				}
				nonce, _, _ := strings.Cut(strings.TrimPrefix(answer, "r="), ",")
				return change(nonce), nil
			})
			var f *Failure
			if !errors.As(err, &f) {
				t.Errorf("a replayed proof: %v", err)
			}
		}
	})
}

func TestInvalidMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := withUsers(t)
		for mechanism, messages := range map[string][]string{
			config.Plain:       {"", "\x00", "\x00alice", "\x00alice\x00", "\x00\x00secret", "\x00alice\x00secret\x00", "\x00alice\x00\xff", "\x00ali\nce\x00secret"},
			config.ScramSHA256: {"", "n,,", "n,,n=,r=", "n,,n=alice", "p=tls-unique,,n=alice,r=x", "n,,n=al=ice,r=x"},
			config.OAuthBearer: {"", "n,,", "n,,\x01\x01", "n,,\x01auth=Basic x\x01\x01", "n,,\x01auth=Bearer \x01\x01", "p=x,,\x01auth=Bearer x\x01\x01", "n,,\x01auth=Bearer x",
				"n,,\x01auth=Bearer x\x01auth=Bearer y\x01\x01", "n,b=x,\x01auth=Bearer x\x01\x01"},
		} {
			for _, message := range messages {
				var f *Failure
				if _, err := login(a, mechanism, once(message)); !errors.As(err, &f) {
					t.Errorf("%s %q: %v", mechanism, message, err)
				}
			}
		}
	})
}

func FuzzPlain(f *testing.F) {
	f.Add([]byte("\x00alice\x00secret"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if id, user, password, ok := parsePlain(b); ok && (id+"\x00"+user+"\x00"+password != string(b) || user == "" || password == "") {
			t.Errorf("%q: %q, %q, %q", b, id, user, password)
		}
	})
}

func FuzzScram(f *testing.F) {
	u := withBob()
	f.Add("n,,n=bob,r=nonce", "c=biws,r=nonce,p=AAAA")
	f.Add("y,a=bob,n=bob,r=nonce,tokenauth=true", "c=eSwsLA==,r=,p=")
	f.Fuzz(func(t *testing.T, first, final string) {
		synctest.Test(t, func(t *testing.T) {
			messages := []string{first, final, final}
			if s, err := login(u.authenticator(), config.ScramSHA256, func(string) (string, error) {
				if len(messages) == 0 {
					return "", errors.New("no more messages")
				}
				message := messages[0]
				messages = messages[1:]
				return message, nil
			}); err == nil || s.Principal() != "" {
				t.Errorf("authenticated with %q and %q", first, final)
			}
		})
	})
}

// A session that only the configuration limits ends after connections.max.reauth.ms.
func TestSessionLimit(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, tc := range []struct {
		most, token, skew, lifetime, end time.Duration
	}{
		{0, 0, 0, 0, 0}, {time.Minute, 0, 0, time.Minute, time.Minute}, {0, time.Hour, time.Second, time.Hour, time.Hour + time.Second},
		{time.Minute, time.Hour, time.Second, time.Minute, time.Minute}, {time.Hour, time.Minute, time.Second, time.Minute, time.Minute + time.Second},
		{0, -time.Second, 30 * time.Second, time.Millisecond, 29 * time.Second},
	} {
		s := (&Authenticator{opts: Options{Clock: fixed{now: &now}, Security: config.Security{SessionMax: tc.most}}}).NewSession()
		who := &identity{user: "x"}
		if tc.token != 0 {
			who.refresh, who.expires = now.Add(tc.token), now.Add(tc.token+tc.skew)
		}
		if got := s.limit(who); got != tc.lifetime || tc.end != 0 && s.expires != now.Add(tc.end) || tc.end == 0 && !s.expires.IsZero() {
			t.Errorf("%+v: lifetime %v, expires %v", tc, got, s.expires)
		}
	}
}

// fixed is a clock that the test moves.
type fixed struct {
	clock.System
	now *time.Time
}

func (f fixed) Now() time.Time { return *f.now }

// The nonce must end with the one of the server, even if the proof is valid. librdkafka before
// 2.6.1 sends the client's part twice.
func TestNonce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := withUsers(t)
		m := a.scram[config.ScramSHA256]
		for _, tc := range []struct {
			before, after, password string
			ok                      bool
		}{{"client", "", "secret", true}, {"", "", "secret", true}, {"client", "", "guess", false}, {"", "x", "secret", false}} {
			const first = "n=bob,r=client"
			_, err := login(a, config.ScramSHA256, func(answer string) (string, error) {
				switch {
				case answer == "":
					return "n,," + first, nil
				case strings.HasPrefix(answer, "v="):
					return "", nil
				}
				nonce, _, _ := strings.Cut(strings.TrimPrefix(answer, "r="), ",")
				signed := "c=biws,r=" + tc.before + nonce + tc.after
				salted, err := pbkdf2.Key(m.hash, tc.password, []byte("a salt of the admin client"), 8192, 32)
				if err != nil {
					return "", err
				}
				key := m.sign(salted, []byte("Client Key"))
				stored := sha256.Sum256(key)
				subtle.XORBytes(key, key, m.sign(stored[:], []byte(first+","+answer+","+signed)))
				return signed + ",p=" + base64.StdEncoding.EncodeToString(key), nil
			})
			if (err == nil) != tc.ok {
				t.Errorf("%+v: %v", tc, err)
			}
		}
	})
}
