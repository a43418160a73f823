package listener

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/xdg-go/scram"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/observe/auditlog"
	"chronik/internal/testing/testkit"
)

// withUsers enables SASL with the user alice, whose password is secret.
func withUsers(s config.Security) func(*Options) {
	s.Mechanisms = []string{config.Plain, config.ScramSHA256}
	s.Users = config.Passwords{"alice": "secret"}
	return func(o *Options) {
		o.Listeners[0].Auth = auth.New(auth.Options{Security: s, Secret: func() []byte { return []byte("cluster") }, Clock: o.Clock})
	}
}

func handshake(version int16, mechanism string) *kmsg.SASLHandshakeRequest {
	r := kmsg.NewPtrSASLHandshakeRequest()
	r.SetVersion(version)
	r.Mechanism = mechanism
	return r
}

func authenticate(version int16, token string) *kmsg.SASLAuthenticateRequest {
	r := kmsg.NewPtrSASLAuthenticateRequest()
	r.SetVersion(version)
	r.SASLAuthBytes = []byte(token)
	return r
}

const alice = "\x00alice\x00secret"

// login authenticates with PLAIN and returns the lifetime of the session.
func (c *client) login() time.Duration {
	c.t.Helper()
	if r := c.ask(1, handshake(1, "PLAIN")).(*kmsg.SASLHandshakeResponse); r.ErrorCode != 0 || len(r.SupportedMechanisms) != 2 {
		c.t.Fatalf("handshake: %+v", r)
	}
	r := c.ask(2, authenticate(2, alice)).(*kmsg.SASLAuthenticateResponse)
	if r.ErrorCode != 0 {
		c.t.Fatalf("authenticate: %+v", r)
	}
	return time.Duration(r.SessionLifetimeMillis) * time.Millisecond
}

func apiVersions(version int16) *kmsg.ApiVersionsRequest {
	r := kmsg.NewPtrApiVersionsRequest()
	r.SetVersion(version)
	return r
}

// A new connection accepts ApiVersions once and SaslHandshake. Everything else closes it, without
// reaching the handlers.
func TestRequestsBeforeAuthentication(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		var dispatched atomic.Int32
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			if r.Key != apiVersionsKey {
				dispatched.Add(1)
				if r.Conn.Principal != "User:alice" {
					t.Errorf("%s as %q", kmsg.NameForKey(r.Key), r.Conn.Principal)
				}
			}
			return empty(ctx, r)
		}, withUsers(config.Security{}))
		for key := range int16(128) {
			r := kmsg.RequestForKey(key)
			if r == nil || key == apiVersionsKey || isSASL(key) {
				continue
			}
			for _, first := range []bool{true, false} {
				c := dial(t, s)
				if !first {
					c.ask(1, apiVersions(3))
				}
				_, maxVersion, _ := fake(nil).Lookup(key)
				r.SetVersion(maxVersion)
				c.send(2, r)
				if _, _, err := c.tryReceive(); err == nil {
					t.Fatalf("%s before authentication got a response", kmsg.NameForKey(key))
				}
			}
		}
		if n := dispatched.Load(); n != 0 {
			t.Errorf("%d requests dispatched", n)
		}
		// A client whose version is too new asks again, but not a third time.
		c := dial(t, s)
		newer := formatter.AppendRequest(nil, apiVersions(3), 1)
		binary.BigEndian.PutUint16(newer[6:], 99)
		if _, err := c.Write(newer); err != nil {
			t.Fatal(err)
		}
		c.receive()
		c.ask(2, apiVersions(0))
		if c.login(); dispatched.Load() != 0 {
			t.Error("a SASL request was dispatched")
		}
		c.ask(3, apiVersions(3))
		c.ask(4, heartbeat("g"))
		c = dial(t, s)
		c.ask(1, apiVersions(3))
		c.send(2, apiVersions(3))
		c.closed()
		// A frame between handshake and token.
		c = dial(t, s)
		c.ask(1, handshake(1, "PLAIN"))
		c.send(2, heartbeat("g"))
		c.closed()
		c = dial(t, s)
		if r := c.ask(1, authenticate(1, alice)).(*kmsg.SASLAuthenticateResponse); r.ErrorCode != 58 {
			t.Errorf("SaslAuthenticate without SaslHandshake: %+v", r)
		}
		c.closed()
		if dispatched.Load() != 1 {
			t.Errorf("%d requests dispatched, want 1", dispatched.Load())
		}
	})
}

func TestUnsupportedMechanism(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, withUsers(config.Security{}))
		c := dial(t, s)
		r := c.ask(1, handshake(1, "GSSAPI")).(*kmsg.SASLHandshakeResponse)
		if r.ErrorCode != 33 || strings.Join(r.SupportedMechanisms, " ") != "PLAIN SCRAM-SHA-256" {
			t.Errorf("%+v", r)
		}
		c.closed()
	})
}

// A wrong password is answered after a delay, the same for unknown users, and the connection is
// closed.
func TestFailedAuthentication(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		const delay = 50 * time.Millisecond
		log := &lines{}
		s := nw.start(t, empty, func(o *Options) {
			withUsers(config.Security{FailureDelay: delay})(o)
			o.Logger = slog.New(slog.NewTextHandler(log, nil))
		})
		answers := map[string]bool{}
		for _, token := range []string{"\x00alice\x00wrongpassword", "\x00nobody\x00wrongpassword", "\x00alice\x00wrongpassword", "alice secret", ""} {
			c, began := dial(t, s), time.Now()
			c.ask(1, handshake(1, "PLAIN"))
			c.send(2, authenticate(1, token))
			c.send(3, heartbeat("g"))
			_, body := c.receive()
			r := decode(t, authenticate(1, ""), body).(*kmsg.SASLAuthenticateResponse)
			if r.ErrorCode != 58 || r.ErrorMessage == nil || time.Since(began) < delay {
				t.Errorf("%q: %+v after %v", token, r, time.Since(began))
			}
			answers[*r.ErrorMessage] = true
			if _, _, err := c.tryReceive(); err != io.EOF {
				t.Errorf("after a failure: %v, want EOF", err)
			}
		}
		if len(answers) != 1 {
			t.Errorf("the answers differ: %v", answers)
		}
		if log.count("authentication failed") != 3 || log.count("user=alice") != 1 || log.count("wrongpassword") != 0 || log.count("remote=127.0.0.1") != 3 ||
			log.count("mechanism=PLAIN") != 3 {
			t.Errorf("log: %s", log.all())
		}
		if st := s.Stats().Logins; len(st) != 3 || st[0] != (LoginStats{"127.0.0.1:0", "PLAIN", 0, 5}) {
			t.Errorf("%+v", st)
		}
	})
}

// After version 0 of SaslHandshake, tokens have no request header.
func TestBareTokens(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, withUsers(config.Security{}))
		exchange := func(c *client, token string) (string, error) {
			if _, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(token))), token...)); err != nil {
				t.Fatal(err)
			}
			var size [4]byte
			if _, err := io.ReadFull(c.r, size[:]); err != nil {
				return "", err
			}
			answer := make([]byte, binary.BigEndian.Uint32(size[:]))
			_, err := io.ReadFull(c.r, answer)
			return string(answer), err
		}
		c := dial(t, s)
		c.ask(1, handshake(0, "PLAIN"))
		if got, err := exchange(c, alice); got != "" || err != nil {
			t.Fatalf("%q, %v", got, err)
		}
		c.ask(2, heartbeat("g"))
		c = dial(t, s)
		c.ask(1, handshake(0, "PLAIN"))
		if got, err := exchange(c, alice+"x"); err != io.EOF {
			t.Fatalf("wrong password: %q, %v", got, err)
		}
		c = dial(t, s)
		c.ask(1, handshake(0, "SCRAM-SHA-256"))
		user, err := scram.SHA256.NewClient("alice", "secret", "")
		if err != nil {
			t.Fatal(err)
		}
		conversation, answer := user.NewConversation(), ""
		for range 2 {
			token, err := conversation.Step(answer)
			if err != nil {
				t.Fatal(err)
			}
			if answer, err = exchange(c, token); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := conversation.Step(answer); err != nil || !conversation.Valid() {
			t.Errorf("the server's signature: %v", err)
		}
		c.ask(2, heartbeat("g"))
	})
}

// Requests before authentication must be small.
func TestRequestLimitBeforeAuthentication(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		s := nw.start(t, empty, withUsers(config.Security{}))
		c := dial(t, s)
		c.send(1, handshake(1, "PLAIN"))
		c.receive()
		_, _ = c.Write(formatter.AppendRequest(nil, authenticate(1, strings.Repeat("x", 64<<10)), 2))
		c.closed()
		c = dial(t, s)
		c.login()
		c.ask(3, produce(9, "t", make([]byte, 1<<20)))
	})
}

// A client authenticates again on the same connection (KIP-368). Requests that are already in
// progress keep their principal.
func TestReauthentication(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock, release := newManualClock(), make(chan struct{})
		s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			reply := empty(ctx, r)
			return func(ctx context.Context) kafkaapi.Response {
				<-release
				if r.Conn.Principal != "User:alice" {
					t.Errorf("principal %q", r.Conn.Principal)
				}
				return reply(ctx)
			}
		}, func(o *Options) {
			o.Clock = clock
			withUsers(config.Security{SessionMax: time.Minute})(o)
		})
		c := dial(t, s)
		if got := c.login(); got != time.Minute {
			t.Errorf("lifetime %v", got)
		}
		c.login() // the first token may be about to expire
		if r := c.ask(3, handshake(1, "PLAIN")).(*kmsg.SASLHandshakeResponse); r.ErrorCode != 34 {
			t.Errorf("twice in a second: %+v", r)
		}
		clock.Advance(50 * time.Second)
		c.send(4, heartbeat("g"))
		c.send(5, handshake(1, "PLAIN"))
		c.send(6, authenticate(1, alice))
		c.send(7, heartbeat("g"))
		close(release)
		for want := int32(4); want <= 7; want++ {
			if id, _ := c.receive(); id != want {
				t.Fatalf("response to %d, want %d", id, want)
			}
		}
		clock.Advance(50 * time.Second)
		c.ask(8, heartbeat("g"))
		clock.Advance(20 * time.Second)
		c.send(9, heartbeat("g")) // the session has expired
		c.closed()
		if got := s.Stats().Refused; got != 0 {
			t.Errorf("%d invalid requests", got)
		}

		for _, other := range []struct{ mechanism, token string }{{"PLAIN", "\x00bob\x00other"}, {"SCRAM-SHA-256", ""}} {
			s := nw.start(t, empty, func(o *Options) {
				o.Clock = clock
				withUsers(config.Security{SessionMax: time.Minute})(o)
				o.Listeners[0].Auth = auth.New(auth.Options{Clock: clock, Secret: func() []byte { return nil }, Security: config.Security{SessionMax: time.Minute,
					Mechanisms: []string{"PLAIN", "SCRAM-SHA-256"}, Users: config.Passwords{"alice": "secret", "bob": "other"}}})
			})
			c := dial(t, s)
			c.login()
			clock.Advance(2 * time.Second)
			r := c.ask(3, handshake(1, other.mechanism)).(*kmsg.SASLHandshakeResponse)
			if code := r.ErrorCode; other.token != "" {
				if r := c.ask(4, authenticate(1, other.token)).(*kmsg.SASLAuthenticateResponse); r.ErrorCode != 58 {
					t.Errorf("another user: %+v", r)
				}
			} else if code != 58 {
				t.Errorf("another mechanism: %+v", r)
			}
			c.closed()
		}
	})
}

// Clients that connect and do not authenticate are disconnected after the time of a handshake.
func TestAuthenticationTimeout(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		clock := newManualClock()
		s := nw.start(t, empty, func(o *Options) {
			o.Clock = clock
			withUsers(config.Security{})(o)
		})
		authenticated, silent := dial(t, s), dial(t, s)
		authenticated.login()
		silent.ask(1, apiVersions(3))
		clock.pass(t, "the client without authentication is disconnected", func() bool { return s.Stats().ConnectionsOpen == 1 })
		silent.closed()
		authenticated.ask(3, heartbeat("g"))
	})
}

// The principal of a client with a certificate is the name in it.
func TestPrincipalOfCertificate(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		dir := t.TempDir()
		pool := certificate(t, dir, "Duke")
		pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		for _, tc := range []struct {
			rules, want string
			certificate bool
		}{{"", "User:CN=Duke", true}, {"RULE:^CN=(.*)$/$1/L", "User:duke", true}, {"RULE:^O=(.*)$/$1/", "", true}, {"", "User:ANONYMOUS", false}} {
			principal := make(chan string, 1)
			s := nw.start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
				principal <- r.Conn.Principal
				return empty(ctx, r)
			}, func(o *Options) {
				withTLS(dir)(o)
				l := &o.Listeners[0]
				l.TLS.ClientCAFile, l.TLS.ClientAuth = filepath.Join(dir, "cert.pem"), config.CertificateRequested
				parsed, err := config.New(map[string]config.Setting{"ssl.principal.mapping.rules": {Value: tc.rules}})
				if err != nil {
					t.Fatal(err)
				}
				l.PrincipalRules = parsed.PrincipalRules
			})
			conf := &tls.Config{RootCAs: pool}
			if tc.certificate {
				conf.Certificates = []tls.Certificate{pair}
			}
			conn, err := dialTLS(s, conf)
			if err != nil {
				t.Fatal(err)
			}
			c := newClient(t, conn)
			c.send(1, heartbeat("g"))
			if tc.want == "" {
				c.closed()
				continue
			}
			c.receive()
			if got := <-principal; got != tc.want {
				t.Errorf("%q: principal %q, want %q", tc.rules, got, tc.want)
			}
			if list := s.Certificates(); len(list) != 1 || time.Until(list[0].Current().Expires) > time.Hour || time.Until(list[0].Current().Expires) < 0 {
				t.Errorf("%+v", list)
			}
		}
	})
}

// A refused certificate is a failed login in the audit log, with the principal that the client
// claims.
func TestAuditOfCertificates(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		dir, other := t.TempDir(), t.TempDir()
		pool := certificate(t, dir, "Duke")
		certificate(t, other, "Earl")
		name := filepath.Join(t.TempDir(), "audit.log")
		log, err := auditlog.Open(name, 1, clock.System{}, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		s := nw.start(t, empty, func(o *Options) {
			withTLS(dir)(o)
			o.Audit = log
			o.Listeners[0].TLS.ClientCAFile, o.Listeners[0].TLS.ClientAuth = filepath.Join(dir, "cert.pem"), config.CertificateRequested
		})
		pair, err := tls.LoadX509KeyPair(filepath.Join(other, "cert.pem"), filepath.Join(other, "key.pem"))
		if err != nil {
			t.Fatal(err)
		}
		always := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }        // whatever authorities the server names
		if conn, err := dialTLS(s, &tls.Config{RootCAs: pool, GetClientCertificate: always}); err == nil { // the client does not wait for the server's check
			newClient(t, conn).closed()
		}
		testkit.Eventually(t, "the handshake has failed", func() bool { return s.Stats().ConnectionsOpen == 0 })
		log.Close()
		text, err := os.ReadFile(name)
		if err != nil || !strings.Contains(string(text), `"event":"failed_login","principal":"User:CN=Earl","remote":"127.0.0.1","errors":["tls: failed to verify`) {
			t.Errorf("%v\n%s", err, text)
		}
	})
}

// FuzzAuthentication sends bytes to a listener with SASL. Without the password, no request reaches
// the handlers.
func FuzzAuthentication(f *testing.F) {
	join := func(requests ...kmsg.Request) (frames []byte) {
		for i, r := range requests {
			frames = formatter.AppendRequest(frames, r, int32(i))
		}
		return frames
	}
	f.Add(join(apiVersions(3), handshake(1, "PLAIN"), authenticate(2, alice), heartbeat("g")))
	f.Add(join(handshake(1, "SCRAM-SHA-256"), authenticate(0, "n,,n=alice,r=nonce"), authenticate(0, "c=biws,r=nonce,p=AAAA"), heartbeat("g")))
	f.Add(append(join(handshake(0, "PLAIN")), "\x00\x00\x00\x0d"+alice...))
	f.Fuzz(func(t *testing.T, b []byte) {
		sendAndClose(t, b, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			if r.Key != apiVersionsKey {
				panic("a request of an unknown client was dispatched")
			}
			return empty(ctx, r)
		}, func(o *Options) {
			o.Listeners[0].Auth = auth.New(auth.Options{Clock: o.Clock, Secret: func() []byte { return nil }, Security: config.Security{
				Mechanisms: []string{"PLAIN", "SCRAM-SHA-256"}, Users: config.Passwords{"alice": strings.Repeat("unguessable", 9)}}})
		})
	})
}

// A refused token is answered without an error code; the authentication fails when the client has
// acknowledged it.
func TestRefusedToken(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		log := &lines{}
		s := nw.start(t, empty, func(o *Options) {
			o.Logger = slog.New(slog.NewTextHandler(log, nil))
			o.Listeners[0].Auth = auth.New(auth.Options{Clock: o.Clock, Security: config.Security{Mechanisms: []string{config.OAuthBearer}}})
		})
		c := dial(t, s)
		c.ask(1, handshake(1, "OAUTHBEARER"))
		r := c.ask(2, authenticate(2, "n,,\x01auth=Bearer opaque\x01\x01")).(*kmsg.SASLAuthenticateResponse)
		if r.ErrorCode != 0 || r.ErrorMessage != nil || string(r.SASLAuthBytes) != `{"status":"invalid_token"}` {
			t.Errorf("%+v", r)
		}
		r = c.ask(3, authenticate(2, "\x01")).(*kmsg.SASLAuthenticateResponse)
		if r.ErrorCode != 58 || *r.ErrorMessage != `{"status":"invalid_token"}` {
			t.Errorf("%+v", r)
		}
		c.closed()
		if st := s.Stats().Logins; st[0].Failed != 1 || log.count("authentication failed") != 1 || log.count("opaque") != 0 {
			t.Errorf("%+v, log: %s", st, log.all())
		}
	})
}
