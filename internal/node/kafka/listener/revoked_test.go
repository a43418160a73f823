package listener

import (
	"bytes"
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/node/auth"
	"chronik/internal/node/kafka/kafkaapi"
)

// liveImage is metadata that a test changes while a server runs.
type liveImage struct{ atomic.Pointer[metadata.Image] }

func newLiveImage() *liveImage {
	l := &liveImage{}
	l.Store(metadata.Empty())
	return l
}

func (l *liveImage) apply(r *pb.Record) {
	img, _ := l.Load().Apply(l.Load().Offset()+1, &pb.Entry{Records: []*pb.Record{r}})
	l.Store(img)
}

func (l *liveImage) setAlice(c metadata.ScramCredential) {
	m := metadata.ScramMessage(metadata.ScramUser{Name: "alice", Mechanism: metadata.ScramSHA256}, c)
	l.apply(&pb.Record{Kind: &pb.Record_ScramCredentialChanged{ScramCredentialChanged: &pb.ScramCredentialChanged{Credential: m}}})
}

// The connections of a removed user end in each state, and nothing more is dispatched or answered.
func TestRemovedUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		img, network := newLiveImage(), newPipes()
		salted, err := pbkdf2.Key(sha256.New, "secret", []byte("salt"), 1, sha256.Size)
		if err != nil {
			t.Fatal(err)
		}
		credential := metadata.NewScramCredential(metadata.ScramSHA256, []byte("salt"), salted, 1)
		img.setAlice(credential)
		records := make(chan struct{})
		s := start(t, func(ctx context.Context, r *kafkaapi.Request) kafkaapi.Reply {
			reply := empty(ctx, r)
			switch r.Key {
			case produceKey:
				t.Error("a request of the removed user was dispatched")
			case alterCredentialsKey:
				img.setAlice(metadata.ScramCredential{})
			case fetchKey:
				return func(ctx context.Context) kafkaapi.Response {
					select {
					case <-records:
					case <-ctx.Done():
					}
					return reply(ctx)
				}
			}
			return reply
		}, func(o *Options) {
			o.Listen = func(string, string) (net.Listener, error) { return network, nil }
			o.Listeners[0].Auth = auth.New(auth.Options{Image: img.Load, Secret: func() []byte { return nil }, Clock: o.Clock,
				Security: config.Security{Mechanisms: []string{config.Plain, config.ScramSHA256}}})
		})
		connect := func() *client {
			c := newClient(t, network.dial())
			c.login()
			return c
		}
		idle, producer, served, waiting, remover := connect(), connect(), connect(), connect(), connect()
		served.send(3, minimalFetch())
		synctest.Wait()
		waiting.send(3, minimalFetch())
		synctest.Wait()

		remover.ask(3, kmsg.NewPtrAlterUserSCRAMCredentialsRequest())
		removed := time.Now()
		img.setAlice(credential)
		successor := connect()
		producer.send(3, produce(9, "t", nil))
		records <- struct{}{}
		for name, c := range map[string]*client{"idle": idle, "producer": producer, "served": served, "waiting": waiting, "remover": remover} {
			if _, _, err := c.tryReceive(); err == nil || time.Since(removed) > 2*sweepInterval {
				t.Errorf("%s: %v after %v", name, err, time.Since(removed))
			}
		}
		successor.ask(3, heartbeat("g"))
		if n := s.Stats().ConnectionsRevoked; n != 5 {
			t.Errorf("%d connections are counted", n)
		}
		s.stop()
	})
}

// Removing an authority of clients ends the connections of its certificates, and only those.
func TestRemovedAuthority(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		own, other := t.TempDir(), t.TempDir()
		pool, ca := certificate(t, own, "first"), filepath.Join(t.TempDir(), "ca.pem")
		certificate(t, other, "second")
		trust := func(dirs ...string) {
			var all [][]byte
			for _, dir := range dirs {
				text, err := os.ReadFile(filepath.Join(dir, "cert.pem"))
				if err != nil {
					t.Fatal(err)
				}
				all = append(all, text)
			}
			if err := os.WriteFile(ca, bytes.Join(all, nil), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		trust(own, other)
		clock := newManualClock()
		s := nw.start(t, empty, func(o *Options) {
			withTLS(own)(o)
			o.Clock, o.Limits.Idle = clock, -1
			o.Listeners[0].TLS.ClientCAFile, o.Listeners[0].TLS.ClientAuth = ca, config.CertificateRequired
		})
		connect := func(dir string) *client {
			pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
			if err != nil {
				t.Fatal(err)
			}
			conn, err := dialTLS(s, &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{pair}})
			if err != nil {
				t.Fatal(err)
			}
			c := newClient(t, conn)
			c.ask(1, heartbeat("g"))
			return c
		}
		kept, removed := connect(own), connect(other)
		trust(own)
		clock.pass(t, "a connection is closed", func() bool { return s.Stats().ConnectionsRevoked > 0 })
		removed.closed()
		kept.ask(2, heartbeat("g"))
	})
}
