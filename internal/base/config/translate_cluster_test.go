package config

import (
	"strings"
	"testing"
)

// A file that protects the connections between nodes never results in an open cluster port, unless
// it says so with chronik's key.
func TestProtectionBetweenNodes(t *testing.T) {
	const node = "process.roles=broker,controller\nnode.id=1\nlisteners=OUTER://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n"
	const protocols = "listener.security.protocol.map=OUTER:PLAINTEXT,"
	for _, protection := range []string{
		protocols + "CONTROLLER:SSL", protocols + "CONTROLLER:SASL_PLAINTEXT", protocols + "INNER:SASL_PLAINTEXT\ninter.broker.listener.name=inner",
		protocols + "CONTROLLER:PLAINTEXT\nsecurity.inter.broker.protocol=SASL_SSL", protocols + "CONTROLLER:PLAINTEXT\ncontroller.listener.names=CONTROLLER,SSL",
	} {
		for _, cluster := range []string{
			"controller.quorum.voters=1@a:9093", "controller.quorum.voters=1@a:9093,2@b:9093", "cluster.voters=1@a:9093,2@b:9093",
			"cluster.join=b:9093", "cluster.listen=a:9093",
		} {
			file := node + protection + "\n" + cluster + "\n"
			if _, err := Load(kafkaFileOf(file)); err == nil || !strings.Contains(err.Error(), "set cluster.tls=required") {
				t.Errorf("%s: %v", file, err)
			}
			if c, err := Load(kafkaFileOf(file + "cluster.tls=off")); err != nil || c.ClusterAddr() == "" {
				t.Errorf("%swith cluster.tls=off: %v", file, err)
			}
		}
		for _, alone := range []string{"", "controller.quorum.voters=1@a:9093\ncluster.listen=none", "cluster.voters=1@a:9093\ncluster.listen=none"} {
			if c, err := Load(kafkaFileOf(node + protection + "\n" + alone)); err != nil || c.ClusterAddr() != "" {
				t.Errorf("%s\n%s: %v, or a cluster port", protection, alone, err)
			}
		}
	}
}
