package broker_test

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// A user that was created at one node can log in at all of them, and gets the addresses of the
// listener with the same name.
func TestNamedListenersOfACluster(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "kafka=127.0.0.1:0,OUTSIDE=sasl://127.0.0.1:0")
		ctx := testkit.Context(t, time.Minute)
		plain := nodetest.NewClient(t, kgo.SeedBrokers(c.Nodes[0].Server.Addrs()[0].String()))
		defer plain.Close()
		admin := kadm.NewClient(plain)
		user := []kadm.UpsertSCRAM{{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "the secret"}}
		if altered, err := admin.AlterUserSCRAMs(ctx, nil, user); err != nil || !altered.Ok() {
			t.Fatal(altered, err)
		}
		outside := map[string]bool{}
		for _, n := range c.Nodes {
			outside[n.Server.Addrs()[1].String()] = true
		}
		for _, n := range c.Nodes {
			conf := []kgo.Opt{kgo.SeedBrokers(n.Server.Addrs()[1].String()), kgo.SASL(scram.Auth{User: "alice", Pass: "the secret"}.AsSha256Mechanism())}
			client := nodetest.NewClient(t, conf...)
			testkit.Eventually(t, "the node knows the user", func() bool { return client.Ping(ctx) == nil })
			brokers, err := kadm.NewClient(client).ListBrokers(ctx)
			client.Close()
			if err != nil || len(brokers) != 3 {
				t.Fatalf("%v, %v", brokers, err)
			}
			for _, b := range brokers {
				if addr := net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))); !outside[addr] {
					t.Errorf("broker %d has the address %s, want one of %v", b.NodeID, addr, outside)
				}
			}
			if log := n.Log.String(); strings.Contains(log, "the secret") || strings.Contains(log, "without authentication") {
				t.Errorf("log: %s", log)
			}
		}
	})
}

// A listener that other hosts can use without authentication causes one warning.
func TestOpenListenersAreLogged(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "kafka=:0,127.0.0.1:0,sasl://:0")
		if log := n.Log.String(); strings.Count(log, "full access without authentication") != 1 || !strings.Contains(log, "listeners=:0 ") && !strings.Contains(log, "listeners=:0\n") {
			t.Errorf("log: %s", log)
		}
	})
}
