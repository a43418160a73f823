package broker_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/testing/nodetest"
)

// Two nodes move with cluster.advertise, and nobody edits cluster.voters.
func TestOutdatedVoters(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3, "http=127.0.0.1:0")
		first, fresh := c.Configs[0].ClusterVoters, nodetest.FreeAddresses(t, 2)
		for i, address := range fresh {
			c.Stop(i + 1)
			c.Configs[i+1].ClusterListen, c.Configs[i+1].ClusterAdvertise = address, address
			c.Start(i + 1)
			c.AwaitReady()
		}
		restartAll := func() {
			for i := range c.Nodes {
				c.Stop(i)
			}
			c.StartAll()
		}
		line := fmt.Sprintf("cluster.voters=1@%s,2@%s,3@%s ", first[0].Addr, fresh[0], fresh[1])
		wantWarnings := func() {
			time.Sleep(5 * time.Second)
			const kind = "voters_outdated"
			for _, p := range c.Nodes[0].AwaitProblems(t, kind, kind, kind).Problems {
				if !strings.Contains(p.Next, line) {
					t.Errorf("%s: %s; want the line %s", p.Summary, p.Next, line)
				}
			}
		}
		wantWarnings()
		restartAll()
		wantWarnings()

		// A proxy is at one old address, and the other entry is corrected.
		c.Prepare = func(n *nodetest.Node) {
			dial := n.Deps.Dial
			n.Deps.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				if address == first[1].Addr {
					address = fresh[0]
				}
				return dial(ctx, network, address)
			}
		}
		for _, cfg := range c.Configs {
			cfg.ClusterVoters = []config.Voter{first[0], first[1], {ID: 3, Addr: fresh[1]}}
		}
		restartAll()
		time.Sleep(5 * time.Second)
		c.Nodes[0].AwaitProblems(t)
	})
}
