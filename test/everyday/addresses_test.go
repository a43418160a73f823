//go:build integration

package everyday

import (
	"strings"

	"chronik/test/lib/node"
)

// recovers reports whether a cluster gets all its nodes back.
func (c cluster) recovers() bool { return c.try("cluster status --wait --wait-timeout 60s").code == 0 }

// A node's disk goes to another machine, and all configuration files get the new address.
func movedNode(l *lab) {
	c := l.start(3)
	c.run("topic create orders")
	c.write("orders", 100, 10)
	moved := c.Member(3)
	l.must(moved.Stop())
	c.Move(map[*string]string{&moved.Cluster: node.FreeAddr(l), &moved.Kafka: node.FreeAddr(l)})
	moved.Launch()
	l.holds("the node joins again", c.recovers())
	c.restart(c.Member(1))
	c.restart(c.Member(2))
	l.harm("lost records", 100-c.stored("orders"))
	l.holds("no warning about cluster.voters", !strings.Contains(c.try("cluster status").stdout, "cluster.voters"))
}

// Under 0.15.0, the nodes have moved one by one, and cluster.voters has kept the old addresses.
func outdatedVoters(l *lab) {
	c := l.prepare(l.TempDir(), 3, small...)
	c.use(node.Release(l, node.BeforeIntake))
	c.Start()
	c.run("topic create orders")
	for _, m := range c.Members {
		l.must(m.Stop())
		m.Cluster = node.FreeAddr(l)
		m.Env = append(m.Env, "CHRONIK_CLUSTER_LISTEN="+m.Cluster, "CHRONIK_CLUSTER_ADVERTISE="+m.Cluster)
		c.restart(m)
	}
	for _, binary := range []string{node.Release(l, node.BeforePauses), l.binary} { // a rolling upgrade passes through 0.17.0
		c.use(binary)
		for _, m := range c.Members {
			c.restart(m)
		}
	}
	status := c.try("cluster status --check")
	l.exitCode("cluster status --check", status.code)
	l.must(c.Stop())
	for _, m := range c.Members {
		m.Launch()
	}
	warned := strings.Contains(status.stdout, "cluster.voters")
	l.holds("the cluster has warned, or returns after a full stop", warned || c.recovers())
}
