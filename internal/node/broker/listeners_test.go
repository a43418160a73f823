//go:build integration

package broker

import (
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// A user that was created at one node can log in at all of them, and gets the addresses of the
// listener with the same name.
func TestNamedListenersOfACluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "kafka=127.0.0.1:0,OUTSIDE=sasl://127.0.0.1:0")
	ctx := testkit.Context(t, time.Minute)
	plain, err := kgo.NewClient(kgo.SeedBrokers(c.nodes[0].server.Addrs()[0].String()))
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	admin := kadm.NewClient(plain)
	user := []kadm.UpsertSCRAM{{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "the secret"}}
	if altered, err := admin.AlterUserSCRAMs(ctx, nil, user); err != nil || !altered.Ok() {
		t.Fatal(altered, err)
	}
	outside := map[string]bool{}
	for _, n := range c.nodes {
		outside[n.server.Addrs()[1].String()] = true
	}
	for _, n := range c.nodes {
		conf := []kgo.Opt{kgo.SeedBrokers(n.server.Addrs()[1].String()), kgo.SASL(scram.Auth{User: "alice", Pass: "the secret"}.AsSha256Mechanism())}
		client, err := kgo.NewClient(conf...)
		if err != nil {
			t.Fatal(err)
		}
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
		if log := n.log.String(); strings.Contains(log, "the secret") || strings.Contains(log, "without authentication") {
			t.Errorf("log: %s", log)
		}
	}
}

// A listener that other hosts can use without authentication causes one warning.
func TestOpenListenersAreLogged(t *testing.T) {
	t.Parallel()
	n := startNode(t, load(t, "/data", "kafka=:0,127.0.0.1:0,sasl://:0"), vfstest.NewMem(0))
	defer n.stop(t)
	if log := n.log.String(); strings.Count(log, "full access without authentication") != 1 || !strings.Contains(log, "listeners=:0 ") && !strings.Contains(log, "listeners=:0\n") {
		t.Errorf("log: %s", log)
	}
}
