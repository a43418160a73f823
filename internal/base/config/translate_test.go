package config

import (
	"crypto/tls"
	"slices"
	"strings"
	"testing"
	"time"
)

// combined is the configuration of a single node that Kafka 4 ships.
const combined = `
# a single node
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
socket.send.buffer.bytes=102400
log.dirs=/tmp/kraft-combined-logs
num.partitions=6
offsets.topic.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=48
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
`

func kafkaFileOf(text string) Sources {
	return Sources{FileName: "server.properties", File: []byte(text)}
}

func TestServerProperties(t *testing.T) {
	c, err := Load(kafkaFileOf(combined))
	if err != nil {
		t.Fatal(err)
	}
	if len(c.Kafka) != 1 || c.Kafka[0].Addr != ":9092" || c.Kafka[0].TLS || len(c.Advertise) != 1 || c.Advertise[0] != "localhost:9092" ||
		c.DataDir != "/tmp/kraft-combined-logs" || c.NumPartitions != 6 || c.Topic.RetentionMillis != 48*hour || c.ClusterAddr() != "" {
		t.Errorf("%+v", c)
	}
	var names []string
	for _, i := range c.Ignored() {
		names = append(names, i.Name)
		if !strings.HasPrefix(i.Place, "server.properties:") || i.Why == "" {
			t.Errorf("%+v", i)
		}
	}
	if want := []string{"num.network.threads", "socket.send.buffer.bytes"}; !slices.Equal(names, want) {
		t.Errorf("ignored: %v, want %v", names, want)
	}
}

func TestServerPropertiesOfACluster(t *testing.T) {
	const file = `process.roles = broker,controller
node.id: 2
controller.quorum.voters 1@a:9093,\
    2@b:9093,3@c:9093
listeners=INTERNAL://:19092,EXTERNAL://0.0.0.0:9092,CONTROLLER://:9093
advertised.listeners=EXTERNAL://example.org:9092,INTERNAL://b:19092
listener.security.protocol.map=CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,EXTERNAL:SSL
listener.name.external.ssl.keystore.location=/etc/b.pem
listener.name.external.ssl.keystore.type=PEM
ssl.enabled.protocols=TLSv1.3
inter.broker.listener.name=INTERNAL
controller.listener.names=CONTROLLER
log.dirs=C\:\\kafka\u002Dlogs
broker.rack=r1
broker.session.timeout.ms=9000
broker.heartbeat.interval.ms=2000
confluent.balancer.enable=true
`
	for _, form := range []string{file, strings.ReplaceAll(file, "\n", "\r\n"), strings.ReplaceAll(file, "\n", "\r")} {
		c, err := Load(kafkaFileOf(form))
		if err != nil {
			t.Fatal(err)
		}
		if c.NodeID != 2 || len(c.ClusterVoters) != 3 || c.ClusterAddr() != ":9093" || c.DataDir != `C:\kafka-logs` || c.Rack != "r1" || c.BrokerLease != 9*time.Second {
			t.Errorf("%+v", c)
		}
		if want := []Listener{{Given: "INTERNAL=:19092", Name: "INTERNAL", Addr: ":19092"}, {Given: "EXTERNAL=tls://0.0.0.0:9092", Name: "EXTERNAL", Addr: "0.0.0.0:9092", TLS: true}}; !slices.Equal(c.Kafka, want) {
			t.Errorf("listeners %+v", c.Kafka)
		}
		own := c.SecurityOf(1)
		if !slices.Equal(c.Advertise, []string{"b:19092", "example.org:9092"}) || own.TLSCert != "/etc/b.pem" || own.TLSKey != "/etc/b.pem" || own.TLSMin != tls.VersionTLS13 || own.TLSMax != tls.VersionTLS13 {
			t.Errorf("advertised %v, certificate %s, key %s", c.Advertise, own.TLSCert, own.TLSKey)
		}
		if list := c.Ignored(); len(list) != 1 || list[0].Name != "confluent.balancer.enable" {
			t.Errorf("ignored: %+v", list)
		}
	}
}

// Files that request unsupported features, or do not define the nodes of the cluster, are rejected.
func TestServerPropertiesRejected(t *testing.T) {
	const node = "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n"
	for _, tc := range []struct{ file, want string }{
		{node + "listeners=SASL_SSL://:9092", "listener sasl+tls://:9092 needs tls.cert and tls.key"},
		{node + "listeners=CLIENT://:9092\nlistener.security.protocol.map=CLIENT:SASL", "server.properties:4: listeners: listener CLIENT has no valid protocol (\"SASL\")"},
		{node + "listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=PLAIN,GSSAPI", "GSSAPI needs sasl.kerberos.keytab"},
		{node + "listeners=SASL_PLAINTEXT://:9092\nsasl.enabled.mechanisms=OAUTHBEARER", "OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url"},
		{node + "listeners=PLAINTEXT://:9092\nauthorizer.class.name=io.example.Authorizer", "there are no plug-ins"},
		{node + "listeners=SSL://:9092\nssl.keystore.location=/k\nssl.keystore.type=PKCS11", "only JKS, PKCS12 and PEM are supported, not PKCS11"},
		{node + "listeners=SSL://:9092\nssl.keystore.location=/k.pem\nssl.keystore.type=PEM\nssl.client.auth=required", "ssl.client.auth needs tls.client.ca"},
		{node + "listeners=SSL://:9092\nssl.keystore.location=/k.pem\nssl.keystore.type=PEM\nlistener.name.ssl.ssl.client.auth=required", "ssl.client.auth needs tls.client.ca"},
		{node + "log.dirs=/a,/b", "log.dirs: a node has one data directory, not 2"},
		{node + "remote.log.storage.system.enable=true", "needs a bucket"},
		{"process.roles=controller\nnode.id=1", "dedicated controllers are not supported"},
		{node + "controller.quorum.bootstrap.servers=a:9093,b:9093", "it lacks the nodes' IDs: set cluster.voters"},
		{node + "controller.quorum.voters=1@a:9093,2@b:9093\nsecurity.inter.broker.protocol=SSL", "connections between nodes are not encrypted"},
		{"process.roles=broker\nnode.id=7\ncontroller.quorum.voters=1@a:9093,2@b:9093", "cluster.voters does not name this node"},
		{"broker.id=1\nzookeeper.connect=zk1:2181,zk2:2181/kafka", "ZooKeeper is not supported"},
		{node + "num.partitions=\"3\"", "server.properties:4: num.partitions: remove the quotes"},
		{node + "num.partitions=many", "server.properties:4: num.partitions"},
		{node + "config.providers=env", "references in values are not resolved"},
	} {
		if _, err := Load(kafkaFileOf(tc.file)); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s:\n got %v\nwant %q", tc.file, err, tc.want)
		}
	}
}

func TestServerPropertiesWithTLSBetweenNodes(t *testing.T) {
	c, err := Load(kafkaFileOf("process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@a:9093,2@b:9093\nsecurity.inter.broker.protocol=SSL\n" +
		"cluster.tls=required\ncluster.tls.ca=/ca.pem\ncluster.tls.cert=/1.pem\ncluster.tls.key=/1.key"))
	if err != nil || c.ClusterTLS.Mode != TLSRequired {
		t.Errorf("%+v, %v", c, err)
	}
}

// Security settings that no listener uses are ignored, as in Kafka, and so are removed keys.
func TestServerPropertiesWithLeftovers(t *testing.T) {
	c, err := Load(kafkaFileOf("broker.id=0\nzookeeper.connect=localhost:2181\nlog.dirs=/d\nlisteners=PLAINTEXT://:9092\nsasl.enabled.mechanisms=PLAIN\n" +
		"ssl.client.auth=required\nssl.keystore.location=/k.jks\nlog.message.format.version=2.8\nbroker.heartbeat.interval.ms=2000\nlog.retention.hour=9\n"))
	if err != nil {
		t.Fatal(err)
	}
	why := map[string]string{}
	for _, i := range c.Ignored() {
		why[i.Name] = i.Why
	}
	if len(why) != 7 || c.NodeID != 0 || !strings.Contains(why["log.retention.hour"], "did you mean log.retention.hours?") || why["zookeeper.connect"] == "" {
		t.Errorf("node %d, ignored %q", c.NodeID, why)
	}
	// In Kafka, the default is to listen on all interfaces.
	c, err = Load(kafkaFileOf("process.roles=broker,controller\nnode.id=1\nlog.dirs=/d\n"))
	if err != nil || c.Kafka[0].Addr != ":9092" {
		t.Errorf("%v, %v", c, err)
	}
}

// Defaults of managed clusters, and names from before Kafka 4.
func TestServerPropertiesOfOldReleases(t *testing.T) {
	c, err := Load(kafkaFileOf("default.replication.factor=3\nmin.insync.replicas=2\nunclean.leader.election.enable=true\nzookeeper.session.timeout.ms=18000\n" +
		"authorizer.class.name=kafka.security.authorizer.AclAuthorizer\nsuper.users=User:admin;User:ANONYMOUS\n"))
	if err != nil {
		t.Fatal(err)
	}
	why := map[string]string{}
	for _, i := range c.Ignored() {
		why[i.Name] = i.Why
	}
	if !c.Access.Control || len(c.Access.SuperUsers) != 2 || len(why) != 2 || !strings.Contains(why[uncleanElection], "chronik cluster elect --unclean") {
		t.Errorf("%+v, ignored %q", c.Access, why)
	}
}

// The format is determined by the file's name, or else by its content.
func TestFormOfFiles(t *testing.T) {
	for _, tc := range []struct {
		name, text string
		properties bool
	}{
		{"x.properties", "num.partitions=3", true}, {"X.PROPERTIES", "", true}, {"x.toml", "log.dirs=/d", false}, {"conf", "log.dirs=/d", true},
		{"conf", "log.dirs = \"/d\"", false}, {"conf", "\"node.id\" = 1\nkafka = \":1\"", false}, {"conf", "process.roles=broker", true},
	} {
		if got := isProperties(tc.name, []byte(tc.text)); got != tc.properties {
			t.Errorf("%s with %q: %v", tc.name, tc.text, got)
		}
	}
}

// chronik's own keys override Kafka's, regardless of their sources.
func TestOwnKeysWin(t *testing.T) {
	src := kafkaFileOf(combined)
	src.Flags = map[string]string{"kafka": "127.0.0.1:7", "data": "/own"}
	src.Environ = []string{"CHRONIK_ADVERTISE=me"}
	c, err := Load(src)
	if err != nil || c.Kafka[0].Addr != "127.0.0.1:7" || c.DataDir != "/own" || c.Advertise[0] != "me" {
		t.Errorf("%+v, %v", c, err)
	}
	// A flag can replace the listeners of the file.
	src = kafkaFileOf("process.roles=broker,controller\nnode.id=1\nlisteners=SASL_SSL://:9092,PLAINTEXT://:9093\nsasl.enabled.mechanisms=PLAIN\n" +
		"advertised.listeners=SASL_SSL://a:9092,PLAINTEXT://a:9093\n")
	src.Flags = map[string]string{"kafka": "127.0.0.1:7"}
	if c, err = Load(src); err != nil || len(c.Kafka) != 1 || len(c.Advertise) != 0 {
		t.Errorf("%+v, %v", c, err)
	}
	c, err = Load(Sources{Set: []string{"listeners=PLAINTEXT://0.0.0.0:9", "log.dirs=/x", "broker.id=4"}})
	if err != nil || c.Kafka[0].Addr != "0.0.0.0:9" || c.DataDir != "/x" || c.NodeID != 4 {
		t.Errorf("%+v, %v", c, err)
	}
}
