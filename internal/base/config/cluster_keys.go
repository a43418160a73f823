package config

import (
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/certs"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
)

const defaultLeaseMillis = 2_000

// UpgradeWithoutKey names the nodes for which the raise to the floor does not wait.
const UpgradeWithoutKey = "cluster.upgrade.without"

// NodesLeftBehind returns the node IDs in [UpgradeWithoutKey].
func (c *Config) NodesLeftBehind() []kafka.BrokerID {
	ids, _ := parseNodeIDs(c.UpgradeWithout) // validated with the configuration
	return ids
}

func checkNodeIDs(list string) error {
	_, err := parseNodeIDs(list)
	return err
}

func parseNodeIDs(list string) (ids []kafka.BrokerID, err error) {
	for _, text := range SplitList(list) {
		id, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return nil, fmt.Errorf("%q is not a node ID", text)
		}
		ids = append(ids, kafka.BrokerID(id))
	}
	return ids, nil
}

// clusterKeys configure the nodes of a cluster and the timeouts between them.
var clusterKeys = []Key{
	text("rack", "", func(c *Config) *string { return &c.Rack }, nil,
		"A short name for broker.rack, which it overrides.").own(),
	text("cluster.listen", "", func(c *Config) *string { return &c.ClusterListen }, hostPortOrNone,
		"The inter-broker listener: host:port, or none. The default is the node's own address in cluster.voters; with cluster.join it is "+
			"port 9291 on every interface, or only on the loopback if cluster.join, cluster.advertise and the Kafka listeners "+
			"name nothing else. Without any of these settings, the node runs as a single-node cluster.").own().valid("host:port or none"),
	text("cluster.advertise", "", func(c *Config) *string { return &c.ClusterAdvertise }, advertisedOne,
		"The address at which other nodes reach cluster.listen: host or host:port. "+
			"The default is this node's address in cluster.voters, else the host of cluster.listen, "+
			"else the source address of its connections to other nodes. {id} stands for node.id, as in advertise.").own().valid("host[:port]"),
	voters("cluster.voters",
		"The nodes of the metadata quorum, which elect the controller: ID@host:port, separated by commas. Use the same list on each of "+
			"them. New nodes form the cluster once all of them are running; a node that finds an existing cluster joins it. A node that is "+
			"not in the list can use it to join the cluster. For that, the list needs at least two entries, and the node needs "+
			"cluster.listen or cluster.advertise.").own(),
	text("cluster.join", "", func(c *Config) *string { return &c.ClusterJoin }, hostPortOrEmpty,
		"The cluster.listen address (host:port) of any member of the cluster to join. It is required until the node has joined. "+
			"Afterwards, it helps the nodes find each other if all their addresses change.").own().valid("host:port"),
	words("cluster.tls", []string{TLSOff, TLSPrefer, TLSRequired}, func(c *Config) *string { return &c.ClusterTLS.Mode },
		"Mutual TLS between nodes. required: nodes connect only over TLS, and authenticate with their certificates. prefer: a node "+
			"uses TLS if its peer supports it, and logs the connections that the mode required would reject. To enable TLS in a running "+
			"cluster, do a rolling restart with prefer, then another with required. A new node with authentication or ACLs must set this "+
			"explicitly if other hosts can reach its cluster port.").own(),
	text("cluster.tls.ca", "", func(c *Config) *string { return &c.ClusterTLS.CA }, notEmpty,
		"The PEM file with the CAs that issue the certificates of the cluster's nodes. It is reloaded when it changes, as are "+
			"cluster.tls.cert and cluster.tls.key.").own(),
	text("cluster.tls.cert", "", func(c *Config) *string { return &c.ClusterTLS.Cert }, notEmpty,
		"The PEM file with this node's certificate chain. The certificate must be valid for servers and clients, and have the name in cluster.tls.name.").own(),
	text("cluster.tls.key", "", func(c *Config) *string { return &c.ClusterTLS.Key }, notEmpty,
		"The PEM file with the private key of cluster.tls.cert.").own(),
	text("cluster.tls.name", string(certs.DefaultNodeName), func(c *Config) *string { return &c.ClusterTLS.Name },
		func(name string) error { return certs.NodeName(name).Check() },
		"The subject alternative name (a DNS name or URI) that identifies each node in its certificate, with {id} for node.id. Use the "+
			"same value on all nodes, and different values for clusters that share a CA.").own().valid("a DNS name or URI with {id}"),
	text(UpgradeWithoutKey, "", func(c *Config) *string { return &c.UpgradeWithout }, checkNodeIDs,
		"Nodes that are down and cannot be started with this release. A node that waits for them raises an older "+
			"cluster to level 17 without them. They keep their replicas, and can return with this release. "+
			"If the node accepts changes over HTTP, `chronik cluster upgrade --without` does this without a restart. "+
			"See docs/operate/upgrade.md.").own().valid("node IDs, separated by commas"),
	duration("broker.lease.ms", Int, defaultLeaseMillis, 100, func(c *Config) *time.Duration { return &c.BrokerLease },
		"How long an unresponsive node stays the leader of its partitions, in milliseconds. A crash is detected immediately, because the "+
			"node's connections close. An unresponsive controller is replaced after about half this time.").own(),
	duration("broker.heartbeat.interval.ms", Int, 500, 10, func(c *Config) *time.Duration { return &c.HeartbeatInterval },
		"The interval at which a node sends heartbeats to the controller to keep its leaderships, in milliseconds; at most half of broker.lease.ms."),
	boolean(DemotionKey, true, func(c *Config) *bool { return &c.Demotion },
		"Whether the controller may demote this broker when it is sick, so that other brokers lead its partitions. With false, a "+
			"demotion ends at once. See docs/operate/sick-nodes.md.").own().dynamic(),
	duration("replica.lag.time.max.ms", Long, 10_000, 100, func(c *Config) *time.Duration { return &c.ReplicaLagMax },
		"How long a follower may lag before it is removed from the ISR, in milliseconds. With sync=commit, the lag "+
			"counts from the leader's own fsync of a record. A slow follower that stays within this time stays in "+
			"the ISR, and sets the pace of producers with acks=all."),
	boolean("auto.leader.rebalance.enable", true, func(c *Config) *bool { return &c.LeaderRebalance },
		"Whether the controller returns leadership to the preferred leader once that is in sync again."),
	number("leader.imbalance.check.interval.seconds", Long, 30, 1, math.MaxInt32, func(c *Config) *int64 { return &c.LeaderRebalanceSeconds },
		"The interval between checks for partitions that are not led by their preferred leader, in seconds."),
}

// rebalanceKeys are the keys of package rebalance.
var rebalanceKeys = []Key{
	boolean("broker.drain", false, func(c *Config) *bool { return &c.Drain },
		"Whether this broker is draining: its replicas move to other brokers, and it gets no new ones. `chronik "+
			"cluster drain` sets it.").own().member(),
	number("broker.drain.to", Int, -1, -1, math.MaxInt32, func(c *Config) *int32 { return &c.DrainTo },
		"The broker that takes the replicas of this one while it drains, where possible; "+
			"-1 for any. `chronik cluster replace` sets it.").own().member(),
	boolean("broker.emptied", false, discard[bool],
		"Whether an operator has moved all replicas off this broker. Such a broker gets new replicas only if no other broker can take "+
			"them. The controller sets this automatically, and `chronik cluster release` clears it.").own().member(),
	words("broker.voter", []string{"auto", "always", "never"}, func(c *Config) *string { return &c.Voter },
		"Whether this broker is a voter in the metadata quorum. With auto, the controller chooses the voters. `kafka-metadata-quorum.sh` "+
			"sets it when it adds or removes a controller.").own().member(),
	cordonedDirs(cordonKey,
		"Stops new replicas from being placed on this broker; it keeps and leads its current ones "+
			"(KIP-1066). Set it to *, or to the path of the data directory that `kafka-log-dirs.sh` prints.").member(),
	text(AuditKey, "", discard[string], func(value string) error { _, _, err := ParseAuditRequest(value); return err },
		"A request to verify all replicas of this broker now, or only those of one topic, and to compare them with the "+
			"other replicas. `chronik audit --now` sets it, and removes it at the end. A request is valid for a day.").
		valid("TIME or TIME/TOPIC, with the time in milliseconds since 1970").own().member(),
	boolean("rebalance.enable", true, func(c *Config) *bool { return &c.Rebalance },
		"Whether the controller moves replicas to spread them evenly and to replace those of lost brokers. "+
			"Draining a broker also works if this is false.").own().dynamic(),
	number("rebalance.moves.max", Int, 10, 1, 10_000, func(c *Config) *int32 { return &c.RebalanceMoves },
		"The maximum number of partitions that the controller reassigns at a time. Replacements for lost replicas have a separate limit "+
			"of the same size.").own().dynamic(),
	duration("rebalance.delay.ms", Long, 60_000, 0, func(c *Config) *time.Duration { return &c.RebalanceDelay },
		"How long all brokers must have been up before automatic balancing starts, in milliseconds.").own().dynamic(),
	duration("rebalance.lost.ms", Long, 900_000, 1000, func(c *Config) *time.Duration { return &c.RebalanceLost },
		"How long a broker may be down before its replicas are replaced on other brokers, in milliseconds.").own().
		dynamic(),
	rate("rebalance.bytes.per.second", -1, -1,
		"The throttle for data that a broker sends to new replicas, in bytes per second. -1 adapts it to leave room for producers. A "+
			"reassignment never finishes if the throttle is below the produce throughput.").
		valid("-1, or at least 1024").own().dynamic(),
	rate("leader.replication.throttled.rate", math.MaxInt64, 0,
		"The rate at which a broker sends data to out-of-sync replicas of the partitions "+
			"listed in leader.replication.throttled.replicas, in bytes per second (KIP-73).").dynamic().hidden(),
	rate("follower.replication.throttled.rate", math.MaxInt64, 0,
		"The rate at which a broker receives data for its out-of-sync replicas that are "+
			"listed in follower.replication.throttled.replicas, in bytes per second (KIP-73).").dynamic().hidden(),
}

// DemotionKey is the key that turns the demotion of sick brokers off.
const DemotionKey = "broker.demotion.enable"

const cordonKey = "cordoned.log.dirs"

// cordonedDirs defines a key whose value lists data directories. The controller reads it from the
// metadata, and package kafkaapi checks the paths against the broker's own directory.
func cordonedDirs(name, doc string) Key {
	return Key{Name: name, Type: List, Doc: doc, Valid: "* or the data directory", set: func(_ *Config, value string) error {
		if dirs := SplitList(value); len(dirs) > 1 && slices.Contains(dirs, "*") {
			return fmt.Errorf("%q: * stands for all directories, and must be the only element", value)
		}
		return nil
	}}
}

// checkCordonAtStart accepts an empty list, because existing Kafka configurations contain one.
func checkCordonAtStart(s Setting) error {
	if len(SplitList(s.Value)) == 0 {
		return nil
	}
	return fmt.Errorf("%s: %s is set while the cluster runs, not at startup: remove it here, and use "+
		"kafka-configs.sh --entity-type brokers --entity-name NODE --alter --add-config '%[2]s=*'", s.Place, cordonKey)
}

// rate defines a key whose value is in bytes per second. Package rebalance reads it from the
// metadata. If the lowest value is -1, the values 0 to 1023 are invalid.
func rate(name string, def, lowest int64, doc string) Key {
	k := number(name, Long, def, lowest, math.MaxInt64, discard[int64], doc)
	set := k.set
	k.set = func(c *Config, value string) error {
		err := set(c, value)
		if n, _ := strconv.ParseInt(value, 10, 64); err == nil && lowest < 0 && n >= 0 && n < 1024 {
			err = fmt.Errorf("%d is out of range, want -1, or at least 1024", n)
		}
		return err
	}
	return k
}

// Values of cluster.tls.
const (
	TLSOff      = "off"
	TLSPrefer   = "prefer"
	TLSRequired = "required"
)

// ClusterTLS configures TLS between nodes.
type ClusterTLS struct {
	Mode          string // TLSOff, TLSPrefer or TLSRequired
	CA, Cert, Key string // PEM files
	Name          string // the name in each node's certificate, with {id} for the node's ID
}

// Voter is one of the nodes that form a cluster.
type Voter struct {
	ID   int32
	Addr string // host:port
}

// voters returns a key whose value lists the nodes that form a cluster.
func voters(name, doc string) Key {
	return Key{Name: name, Type: List, Doc: doc, Valid: "ID@host:port, ...", set: func(c *Config, value string) error {
		c.ClusterVoters = nil
		for _, e := range SplitList(value) {
			number, addr, ok := strings.Cut(e, "@")
			id, err := strconv.ParseInt(number, 10, 32)
			if !ok || err != nil || id < 0 {
				return fmt.Errorf("%q is not ID@host:port, for example 1@10.0.0.1:9291", e)
			}
			if err := reachable(addr); err != nil {
				return err
			}
			for _, v := range c.ClusterVoters {
				if v.ID == int32(id) || v.Addr == addr {
					return fmt.Errorf("%q: %s and %d@%s have the same ID or address", e, e, v.ID, v.Addr)
				}
			}
			c.ClusterVoters = append(c.ClusterVoters, Voter{ID: int32(id), Addr: addr})
		}
		return nil
	}}
}

func hostPortOrEmpty(value string) error {
	if value == "" {
		return nil
	}
	return reachable(value)
}

func advertisedOne(value string) error {
	if value == "" {
		return nil
	}
	host, _, err := splitAdvertised(withID(value, 0))
	if err == nil && unspecified(host) {
		err = fmt.Errorf("%q: want a host that other nodes can connect to", value)
	}
	return err
}

// reachable checks an address that other nodes connect to.
func reachable(addr string) error {
	host, port, err := SplitHostPort(addr)
	if err != nil {
		return err
	}
	if unspecified(host) || port == 0 {
		return fmt.Errorf("%q: want a host and a port that other nodes can connect to", addr)
	}
	return nil
}

func unspecified(host string) bool { return host == "" || host == "0.0.0.0" || host == "::" }

// defaultClusterPort is the default port of cluster.listen with cluster.join.
const defaultClusterPort = 9291

// ClusterAddr returns the host:port on which the node listens for other nodes, or "" if it is a
// cluster of one.
func (c *Config) ClusterAddr() string {
	switch own := c.ownVoter(); {
	case c.ClusterListen == "none":
	case c.ClusterListen != "":
		return c.ClusterListen
	case own != "":
		return own
	case c.ClusterJoin != "" || c.joinsThroughVoters():
		return net.JoinHostPort(c.defaultClusterHost(), strconv.Itoa(defaultClusterPort))
	}
	return ""
}

// defaultClusterHost returns the host on which a joining node listens for other nodes: "" for all
// interfaces, unless all addresses of its cluster and of its clients are on the loopback.
func (c *Config) defaultClusterHost() string {
	addrs := lists.Map(c.ClusterVoters, func(v Voter) string { return v.Addr })
	if c.ClusterJoin != "" {
		addrs = append(addrs, c.ClusterJoin)
	}
	member := addrs[len(addrs)-1]
	addrs = append(addrs, lists.Map(c.Kafka, func(l Listener) string { return l.Addr })...)
	advertised, _ := c.ClusterAdvertised()
	switch {
	case slices.ContainsFunc(addrs, func(addr string) bool { return !Loopback(addr) }):
		return ""
	case advertised == "" && strings.HasPrefix(member, "["):
		return "::1"
	case advertised == "":
		return "127.0.0.1"
	case loopbackHost(advertised):
		return advertised
	}
	return ""
}

// VotersFromKafkaKey reports whether cluster.voters was derived from controller.quorum.voters.
func (c *Config) VotersFromKafkaKey() bool {
	return strings.HasSuffix(c.set["cluster.voters"].Place, "("+quorumVoters+")")
}

// OmitsClusterTLS reports whether the node has a cluster port, but no setting says whether that
// port uses TLS.
func (c *Config) OmitsClusterTLS() bool {
	_, given := c.set["cluster.tls"]
	return !given && c.ClusterTLS.Mode == TLSOff && c.ClusterAddr() != ""
}

// ClusterAdvertised returns the configured address of this node for other nodes. The host is "" if
// none is configured, and the port is 0 for the listener's own port.
func (c *Config) ClusterAdvertised() (host string, port int32) {
	for _, addr := range []string{c.ClusterAdvertise, c.ownVoter(), c.ClusterListen} {
		if addr == "" || addr == "none" {
			continue
		}
		if host, port, err := splitAdvertised(addr); err == nil && !unspecified(host) {
			return host, port
		}
	}
	return "", 0
}

func (c *Config) ownVoter() string {
	for _, v := range c.ClusterVoters {
		if v.ID == c.NodeID {
			return v.Addr
		}
	}
	return ""
}

// joinsThroughVoters reports whether this node, which is not listed in cluster.voters, uses the
// listed voters to join their cluster.
//
// The node must have a cluster address of its own; without one, a mistyped node.id is more likely.
// There must also be several voters: a single voter does not know of the nodes that have joined it,
// and would form a second cluster after losing its disk.
func (c *Config) joinsThroughVoters() bool {
	return len(c.ClusterVoters) > 1 && c.ownVoter() == "" && c.ClusterListen+c.ClusterAdvertise != ""
}

// checkCluster checks the keys of the cluster against each other.
func (c *Config) checkCluster() error {
	switch {
	case len(c.ClusterVoters) > 0 && c.ownVoter() == "" && c.ClusterJoin == "" && !c.joinsThroughVoters():
		return fmt.Errorf("cluster.voters does not name this node (node.id=%d); to add a node to an existing cluster, "+
			"set cluster.join to the address of a member, or list at least two voters and set cluster.advertise", c.NodeID)
	case (len(c.ClusterVoters) > 1 || c.ClusterJoin != "") && c.ClusterListen == "none":
		return errors.New("cluster.listen=none: a node of a cluster has to listen for other nodes")
	case c.ClusterTLS.Mode != TLSOff && (c.ClusterTLS.CA == "" || c.ClusterTLS.Cert == "" || c.ClusterTLS.Key == ""):
		return fmt.Errorf("cluster.tls=%s needs cluster.tls.ca, cluster.tls.cert and cluster.tls.key; `chronik cert` creates the files", c.ClusterTLS.Mode)
	case c.ClusterTLS.Cert != "" && c.set["cluster.tls"].Value == "":
		return errors.New("cluster.tls.cert has no effect without cluster.tls: want required, prefer or off")
	case c.HeartbeatInterval*2 > c.BrokerLease:
		return fmt.Errorf("broker.heartbeat.interval.ms=%d is more than half of broker.lease.ms=%d: "+
			"the node would lose its leaderships after one missed heartbeat",
			c.HeartbeatInterval.Milliseconds(), c.BrokerLease.Milliseconds())
	}
	return nil
}

// AuditKey is the key with which clients request an audit: a broker verifies its replicas'
// checksums and compares the replicas with those of other brokers.
const AuditKey = "broker.audit"

// AuditRequest returns the value of AuditKey for an audit of one topic, or of all if topic is "".
func AuditRequest(at time.Time, topic string) string {
	value := strconv.FormatInt(at.UnixMilli(), 10)
	if topic != "" {
		value += "/" + topic
	}
	return value
}

// ParseAuditRequest returns the arguments of AuditRequest.
func ParseAuditRequest(value string) (at time.Time, topic string, err error) {
	millis, topic, named := strings.Cut(value, "/")
	n, err := strconv.ParseInt(millis, 10, 64)
	if err != nil || n < 0 || named && topic == "" {
		return time.Time{}, "", errors.New("want TIME or TIME/TOPIC, with the time in milliseconds since 1970")
	}
	return time.UnixMilli(n), topic, nil
}
