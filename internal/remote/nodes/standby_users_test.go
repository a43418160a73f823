package nodes

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// setPassword removes alice if the password is empty.
func (c *copying) setPassword(password string, endConnections bool) {
	c.t.Helper()
	changes, err := auth.NewCredentials("alice", password)
	c.must(err)
	for i := range changes {
		if password == "" {
			changes[i].Credential = metadata.ScramCredential{}
		}
	}
	cmd := metadata.ChangeScramCredentials{Changes: changes, EndConnections: endConnections}
	errs, err := c.Controller.ChangeScramCredentials(c.ctx, cmd)
	c.must(errors.Join(append(errs, err)...))
}

// logIn opens a connection of alice, and returns a function that reports whether it is still open.
func (c *copying) logIn(password string) (open func() bool) {
	c.t.Helper()
	var dialed atomic.Bool
	once := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dialed.Swap(true) {
			return nil, errors.New("second connection")
		}
		return nodetest.Dial(c.t)(ctx, network, addr)
	}
	seed := nodetest.NewClient(c.t, kgo.SeedBrokers(c.Server.Addrs()[1].String()), kgo.Dialer(once),
		kgo.SASL(scram.Auth{User: "alice", Pass: password}.AsSha256Mechanism()),
		kgo.ConnIdleTimeout(10*time.Minute)).SeedBrokers()[0]
	open = func() bool {
		_, err := seed.Request(c.ctx, kmsg.NewPtrApiVersionsRequest())
		return err == nil
	}
	if !open() {
		c.t.Fatalf("cannot log in with the password %q", password)
	}
	return open
}

// A standby sees only the state after several changes. It closes a user's connections if one of
// them has closed those to the primary, and only then.
func TestStandbyEndsConnectionsLikeItsPrimary(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := startAt(t, 18)
		c.setPassword("0", false)
		time.Sleep(15 * time.Second)
		standby := newCopying(t, c.bucket, fewShards, "kafka=127.0.0.1:0,OUTSIDE=sasl://127.0.0.1:0")
		admin := kadm.NewClient(nodetest.NewClient(t, kgo.SeedBrokers(standby.Server.Addrs()[0].String())))
		c.must(alterCluster(c.ctx, admin, metadata.FollowsKey, c.Image().BucketDirectory()))
		time.Sleep(5 * time.Second)
		password := "0"
		wantOpen := func(when string, want bool, change func()) {
			t.Helper()
			open := standby.logIn(password)
			change()
			password += "0"
			c.setPassword(password, false)
			time.Sleep(30 * time.Second)
			if open() != want {
				t.Errorf("%s: the connection is open: %v", when, !want)
			}
		}
		wantOpen("a new password below the level", true, func() {})
		wantOpen("the raise", true, func() {
			c.Stop(t)
			c = startCopying(t, c.bucket, c.Config)
			_, err := c.Controller.RaiseLevel(c.ctx, compat.Newest, false)
			c.must(err)
		})
		wantOpen("a new password that ends connections", false, func() { c.setPassword("leaked", true) })
		wantOpen("new passwords", true, func() { c.setPassword("other", false) })

		standby.Stop(t)
		standby = startCopying(t, c.bucket, standby.Config)
		wantOpen("a new password after a restart", true, func() {})
		wantOpen("a user who is removed and added at once", false, func() { c.setPassword("", false) })
		standby.logIn(password)
	})
}

// killable is a node on a disk of its own.
type killable struct {
	*copying
	disk *vfstest.Mem
}

func newKillable(t *testing.T, b *buckettest.Mem, set ...string) *killable {
	disk := vfstest.NewMem(0)
	n := nodetest.NewNode(t, nodetest.Load(t, "/data", slices.Concat(copyingKeys, set)...), disk)
	n.Deps.Bucket, n.Deps.MirrorPoll = b, time.Second
	return &killable{copyingOn(t, b, n), disk}
}

func (k *killable) killAndStart() {
	k.disk = k.disk.Kill()
	_ = k.Close(testkit.Context(k.t, time.Minute)) // it fails for lack of a disk
	n := nodetest.NewNode(k.t, k.Config, k.disk)
	n.Deps.Bucket, n.Deps.MirrorPoll = k.bucket, time.Second
	k.copying = copyingOn(k.t, k.bucket, n)
}

// A kill neither makes a new password end connections, nor hides one that has ended them.
func TestStandbyEndsConnectionsAcrossKills(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		bucket := buckettest.NewMem(clock.System{}, 0)
		primary := newKillable(t, bucket, fewShards)
		primary.turn(true)
		primary.setPassword("first", false)
		time.Sleep(15 * time.Second)
		standby := newKillable(t, bucket, fewShards, "kafka=127.0.0.1:0,OUTSIDE=sasl://127.0.0.1:0")
		admin := kadm.NewClient(nodetest.NewClient(t, kgo.SeedBrokers(standby.Server.Addrs()[0].String())))
		primary.must(alterCluster(t.Context(), admin, metadata.FollowsKey, primary.Image().BucketDirectory()))
		time.Sleep(5 * time.Second)
		wantOpen := func(password string, want bool, change func()) {
			t.Helper()
			open := standby.logIn(password)
			change()
			time.Sleep(time.Minute)
			if open() != want {
				t.Errorf("the connection with the password %q is open: %v", password, !want)
			}
		}
		wantOpen("first", true, func() {
			primary.killAndStart()
			primary.setPassword("second", false)
		})
		wantOpen("second", false, func() {
			primary.setPassword("leaked", true)
			primary.killAndStart()
			primary.setPassword("third", false)
		})
		standby.killAndStart()
		wantOpen("third", true, func() { primary.setPassword("fourth", false) })

		primary.Stop(t)
		admin = kadm.NewClient(nodetest.NewClient(t, kgo.SeedBrokers(standby.Server.Addrs()[0].String())))
		wantOpen("fourth", true, func() {
			standby.adm = admin
			standby.promote()
			standby.setPassword("fifth", false)
		})
		standby.killAndStart()
		wantOpen("fifth", true, func() { standby.setPassword("sixth", false) })
		wantOpen("sixth", false, func() { standby.setPassword("seventh", true) })
	})
}
