package broker_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A new password keeps the connections to all nodes, unless it is to end them. A removal ends them.
func TestConnectionsOfChangedUsers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "kafka=127.0.0.1:0,OUTSIDE=sasl://127.0.0.1:0", "sasl.enabled.mechanisms=PLAIN")
		ctx := testkit.Context(t, time.Minute)
		change := func(via int, password string, end bool) {
			t.Helper()
			changes, err := auth.NewCredentials("alice", password)
			if err != nil {
				t.Fatal(err)
			}
			for i := range changes {
				if password == "" {
					changes[i].Credential = metadata.ScramCredential{}
				}
			}
			errs, err := c.Nodes[via].Controller.ChangeScramCredentials(ctx, metadata.ChangeScramCredentials{Changes: changes, EndConnections: end})
			for _, n := range c.Nodes {
				errs = append(errs, n.Controller.Barrier(ctx))
			}
			if err = errors.Join(append(errs, err)...); err != nil {
				t.Fatal(err)
			}
		}
		// connect returns a function that counts the nodes whose first connection still works.
		connect := func(password string) (open func() int) {
			var seeds []*kgo.Broker
			for _, n := range c.Nodes {
				var dialed atomic.Bool
				client := nodetest.NewClient(t, kgo.SeedBrokers(n.Server.Addrs()[1].String()), kgo.SASL(plain.Auth{User: "alice", Pass: password}.AsMechanism()),
					kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
						if dialed.Swap(true) {
							return nil, errors.New("second connection")
						}
						return nodetest.Dial(t)(ctx, network, addr)
					}))
				seeds = append(seeds, client.SeedBrokers()[0])
			}
			return func() (n int) {
				for _, seed := range seeds {
					if _, err := seed.Request(ctx, kmsg.NewPtrApiVersionsRequest()); err == nil {
						n++
					}
				}
				return n
			}
		}
		want := func(when string, open func() int, n int) {
			t.Helper()
			if got := open(); got != n {
				t.Errorf("%s: %d connections work, want %d", when, got, n)
			}
		}
		for via := range 2 { // at least one of them forwards the command
			change(via, "first", false)
			open := connect("first")
			want("at first", open, 3)
			change(via, "second", false)
			want("after a new password", open, 3)
			change(via, "third", true)
			want("after a new password that ends them", open, 0)
		}
		open := connect("third")
		want("with the new password", open, 3)
		change(2, "", false)
		change(2, "third", false)
		want("after the user was removed and created again", open, 0)
	})
}
