package server

import (
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/api"
	"chronik/internal/auth"
	"chronik/internal/config"
	"chronik/internal/metadata"
	pb "chronik/internal/metadata/metadatapb"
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
		s := start(t, func(ctx context.Context, r *api.Request) api.Reply {
			reply := empty(ctx, r)
			switch r.Key {
			case produceKey:
				t.Error("a request of the removed user was dispatched")
			case alterCredentialsKey:
				img.setAlice(metadata.ScramCredential{})
			case fetchKey:
				return func(ctx context.Context) api.Response {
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
		_ = s.Close()
	})
}
