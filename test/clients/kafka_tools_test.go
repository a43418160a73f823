//go:build integration

package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	topicCommand    = "org.apache.kafka.tools.TopicCommand"
	configCommand   = "kafka.admin.ConfigCommand" // in the broker's own artifact
	groupCommand    = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
	consoleProducer = "org.apache.kafka.tools.ConsoleProducer"
	consoleConsumer = "org.apache.kafka.tools.consumer.ConsoleConsumer"
	aclCommand      = "org.apache.kafka.tools.AclCommand"
	getOffsets      = "org.apache.kafka.tools.GetOffsetShell"

	producerPerformance = "org.apache.kafka.tools.ProducerPerformance"
	consumerPerformance = "org.apache.kafka.tools.ConsumerPerformance"
)

func contains(t *testing.T, out string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
}

// waited reports whether a client's metric of the time that the broker told it to wait is positive.
func waited(t *testing.T, out, metric string) bool {
	t.Helper()
	_, after, _ := strings.Cut(out, metric)
	_, after, _ = strings.Cut(after, "} ")
	var millis float64
	if _, err := fmt.Sscanf(strings.TrimLeft(after, " :"), "%f", &millis); err != nil {
		t.Fatalf("%s: %v\n%s", metric, err, out)
	}
	return millis > 0
}

func TestKafkaTools(t *testing.T) {
	t.Parallel()
	installed(t, "java")
	addr, prefix := broker(t), prefix(t, "tools")
	topic, group := prefix+"-topic", prefix+"-group"
	at := []string{"--bootstrap-server", addr}
	want := strings.ReplaceAll(lines(100), ":", " ")

	t.Run("kafka-topics", func(t *testing.T) {
		mustTool(t, "", topicCommand, append(at, "--create", "--topic", topic, "--partitions", "2", "--config", "retention.ms=86400000")...)
		mustTool(t, "", topicCommand, append(at, "--alter", "--topic", topic, "--partitions", "3")...)
		contains(t, mustTool(t, "", topicCommand, append(at, "--describe", "--topic", topic)...), "PartitionCount: 3", "retention.ms=86400000", "Partition: 2")
		contains(t, mustTool(t, "", topicCommand, append(at, "--list")...), topic)
		out, err := tool(t, "", topicCommand, append(at, "--describe", "--topic", prefix+"-never-made")...)
		if err == nil {
			t.Errorf("an unknown topic was described: %s", out)
		}
	})
	t.Run("kafka-configs", func(t *testing.T) {
		entity := append(at, "--entity-type", "topics", "--entity-name", topic)
		mustTool(t, "", configCommand, append(entity, "--alter", "--add-config", "max.message.bytes=4000000,segment.bytes=2000000")...)
		contains(t, mustTool(t, "", configCommand, append(entity, "--describe")...), "max.message.bytes=4000000", "DYNAMIC_TOPIC_CONFIG")
		mustTool(t, "", configCommand, append(entity, "--alter", "--delete-config", "max.message.bytes")...)
		out, err := tool(t, "", configCommand, append(entity, "--alter", "--add-config", "retention.ms=never")...)
		if err == nil {
			t.Errorf("a bad value was accepted: %s", out)
		}
		contains(t, mustTool(t, "", configCommand, append(at, "--entity-type", "brokers", "--entity-name", "1", "--describe", "--all")...), "num.partitions")
	})
	t.Run("console producer and consumer", func(t *testing.T) {
		mustTool(t, want, consoleProducer, append(at, "--topic", topic, "--compression-codec", "lz4")...)
		got := mustTool(t, "", consoleConsumer, append(at, "--topic", topic, "--group", group, "--from-beginning", "--max-messages", "100", "--timeout-ms", "600000")...)
		for _, line := range strings.Split(strings.TrimSpace(want), "\n") {
			contains(t, got, line)
		}
	})
	t.Run("kafka-consumer-groups", func(t *testing.T) {
		contains(t, mustTool(t, "", groupCommand, append(at, "--list")...), group)
		contains(t, mustTool(t, "", groupCommand, append(at, "--describe", "--group", group)...), topic)
		out := mustTool(t, "", groupCommand, append(at, "--group", group, "--topic", topic, "--reset-offsets", "--to-earliest", "--execute")...)
		contains(t, out, topic)
		contains(t, mustTool(t, "", groupCommand, append(at, "--describe", "--group", group, "--state")...), "Empty")
		mustTool(t, "", groupCommand, append(at, "--delete", "--group", group)...)
	})
	t.Run("kafka-get-offsets", func(t *testing.T) {
		contains(t, mustTool(t, "", getOffsets, append(at, "--topic", topic, "--time", "latest")...), topic+":0:", topic+":2:")
	})
	t.Run("quotas", func(t *testing.T) {
		client := prefix + "-limited"
		mustTool(t, "", configCommand, append(at, "--entity-type", "clients", "--entity-name", client, "--alter", "--add-config", "producer_byte_rate=100000,consumer_byte_rate=100000")...)
		properties := filepath.Join(t.TempDir(), "client.properties")
		if err := os.WriteFile(properties, []byte("client.id="+client+"\nbootstrap.servers="+addr+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		// Ten seconds' quota is free. A client on a busy machine may be too slow to exceed it with
		// few records.
		var producer, consumer bool
		for _, records := range []string{"1200", "2400", "4800"} {
			out := mustTool(t, "", producerPerformance, "--topic", topic, "--num-records", records, "--record-size", "1000", "--throughput", "-1", "--command-config", properties, "--print-metrics")
			producer = waited(t, out, "produce-throttle-time-max") || producer
			out = mustTool(t, "", consumerPerformance, append(at, "--topic", topic, "--num-records", records, "--command-config", properties, "--print-metrics")...)
			if consumer = waited(t, out, "fetch-throttle-time-max") || consumer; producer && consumer {
				return
			}
		}
		t.Errorf("told to wait: the producer %v, the consumer %v", producer, consumer)
	})
	t.Run("security is off", func(t *testing.T) {
		out, _ := tool(t, "", aclCommand, append(at, "--list")...)
		contains(t, out, "SecurityDisabledException")
		sasl := filepath.Join(t.TempDir(), "sasl.properties")
		if err := os.WriteFile(sasl, []byte("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config="+
			`org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="b";`), 0o600); err != nil {
			t.Fatal(err)
		}
		out, err := tool(t, "", topicCommand, append(at, "--list", "--command-config", sasl)...)
		if err == nil {
			t.Errorf("authentication succeeded: %s", out)
		}
		contains(t, out, "enabled mechanisms are []")
	})
	t.Run("kafka-topics deletes", func(t *testing.T) {
		mustTool(t, "", topicCommand, append(at, "--delete", "--topic", topic)...)
		out, err := tool(t, "", topicCommand, append(at, "--delete", "--topic", prefix+"-never-made")...)
		if err == nil {
			t.Errorf("an unknown topic was deleted: %s", out)
		}
	})
}
