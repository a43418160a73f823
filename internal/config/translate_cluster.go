package config

import (
	"slices"
	"strings"
)

// cluster derives the nodes of the cluster. Kafka's controllers are chronik's voters, and their listener is the one for other nodes.
func (t *translator) cluster() {
	for _, own := range []string{"cluster.voters", "cluster.join", "cluster.listen"} {
		if _, ok := t.given[own]; ok {
			return
		}
	}
	const voters, servers = "controller.quorum.voters", "controller.quorum.bootstrap.servers"
	switch {
	case t.value(voters) != "":
		t.derive("cluster.voters", t.value(voters), voters)
		if t.others != nil {
			t.derive("cluster.listen", t.others.addr, "listeners")
		}
		if strings.Contains(t.value(voters), ",") {
			t.checkAmongNodes()
		}
	case t.value(servers) != "" && !t.alone(SplitList(t.value(servers))):
		t.fail(servers, "it lacks the nodes' IDs: set cluster.voters=ID@host:port,… to all nodes that form the "+
			"cluster, the same on each, or cluster.join=host:port to join an existing cluster")
	case t.value(zookeeper) != "" && !t.alone(SplitList(t.value(zookeeper))):
		t.fail(zookeeper, "ZooKeeper is not supported: set cluster.voters=ID@host:port,… to all "+
			"nodes that form the cluster, the same on each, or cluster.listen=none for a single node")
	}
}

// alone reports whether addrs is a single address on this host.
func (t *translator) alone(addrs []string) bool {
	own := []string{"localhost", "127.0.0.1", "::1"}
	advertised, _ := splitEndpoints(t.value("advertised.listeners"))
	for _, e := range append(advertised, t.clients...) {
		if host, _, err := SplitHostPort(e.addr); err == nil && !unspecified(host) {
			own = append(own, host)
		}
	}
	for _, addr := range addrs {
		addr, _, _ = strings.Cut(addr, "/") // ZooKeeper's paths
		if host, _, err := SplitHostPort(addr); err != nil || !slices.Contains(own, host) {
			return false
		}
	}
	return len(addrs) == 1
}

// checkAmongNodes rejects a file that asks for encryption between nodes and would not get it.
func (t *translator) checkAmongNodes() {
	protocol, from := t.value("security.inter.broker.protocol"), "security.inter.broker.protocol"
	if name := t.value("inter.broker.listener.name"); name != "" {
		protocol, from = t.protocols[strings.ToUpper(name)], "inter.broker.listener.name"
	}
	if strings.HasSuffix(protocol, "SSL") && t.value("cluster.tls") == "" {
		t.fail(from, "connections between nodes are not encrypted by this key (%s): set cluster.tls=required and its certificates, or cluster.tls=off", protocol)
	}
}
