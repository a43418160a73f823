//go:build integration

package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	clientMetricsCommand = "org.apache.kafka.tools.ClientMetricsCommand"
	groupsCommand        = "org.apache.kafka.tools.GroupsCommand"
	logDirsCommand       = "org.apache.kafka.tools.LogDirsCommand"
)

// TestKafkaConsumerGroupsTool resets and deletes offsets in every way that kafka-consumer-groups
// knows.
func TestKafkaConsumerGroupsTool(t *testing.T) {
	t.Parallel()
	installed(t, "java")
	addr, prefix := broker(t), prefix(t, "reset")
	topic, group := prefix+"-topic", prefix+"-group"
	mustTool(t, "", topicCommand, "--bootstrap-server", addr, "--create", "--topic", topic, "--partitions", "1")
	c := client(t, addr, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	produce(t, t.Context(), c, topic, values(100))
	run := func(args ...string) string {
		t.Helper()
		return mustTool(t, "", groupCommand, append([]string{"--bootstrap-server", addr, "--group", group}, args...)...)
	}

	poll(t, t.Context(), c, 100)
	if err := c.CommitUncommittedOffsets(t.Context()); err != nil {
		t.Fatal(err)
	}
	contains(t, run("--describe", "--members", "--verbose"), "CURRENT-ASSIGNMENT", topic+":0")
	contains(t, run("--describe", "--state"), "Stable")
	contains(t, run("--reset-offsets", "--to-earliest", "--topic", topic, "--execute"), "the current state is Stable")
	contains(t, run("--delete-offsets", "--topic", topic), "subscribed to")
	contains(t, run("--delete"), "GroupNotEmptyException")
	if err := c.LeaveGroupContext(t.Context()); err != nil {
		t.Fatal(err)
	}

	plan := filepath.Join(t.TempDir(), "plan.csv")
	if err := os.WriteFile(plan, []byte(topic+",0,42\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, reset := range []struct {
		how  string
		want int
	}{
		{"--to-earliest", 0}, {"--to-offset 7", 7}, {"--shift-by 5", 12}, {"--to-current", 12}, {"--shift-by -2", 10}, {"--to-latest", 100}, {"--by-duration P1D", 0},
		{"--to-offset 5000", 100}, {"--to-datetime 2000-01-01T00:00:00.000", 0}, {"--from-file " + plan, 42},
	} {
		scope := []string{"--topic", topic + ":0"}
		if strings.HasPrefix(reset.how, "--from-file") {
			scope = nil
		}
		run(append(append([]string{"--reset-offsets", "--execute"}, strings.Fields(reset.how)...), scope...)...)
		out := strings.Fields(run("--reset-offsets", "--to-current", "--all-topics", "--export", "--dry-run"))
		if want := fmt.Sprintf("%s,0,%d", topic, reset.want); !strings.Contains(strings.Join(out, " ")+" ", want+" ") {
			t.Errorf("%s: %v, want %s", reset.how, out, want)
		}
	}
	contains(t, run("--delete-offsets", "--topic", topic+":0"), "Successful")
	contains(t, run("--delete"), "was successful")
	contains(t, run("--reset-offsets", "--to-latest", "--topic", topic, "--execute"), topic) // a group that does not exist
	contains(t, mustTool(t, "", groupsCommand, "--bootstrap-server", addr, "--list"), group)
}

// TestKafkaConfigsTool changes the configuration of every type of entity.
func TestKafkaConfigsTool(t *testing.T) {
	t.Parallel()
	installed(t, "java")
	addr, prefix := broker(t), prefix(t, "configs")
	for _, tc := range []struct{ entity, config, described string }{
		{"brokers --entity-name 1", "log.cleaner.threads=2", "log.cleaner.threads=2"},
		{"brokers --entity-default", "log.retention.ms=3600000", "log.retention.ms=3600000"},
		{"broker-loggers --entity-name 1", "group=DEBUG", "group=DEBUG"},
		{"groups --entity-name " + prefix, "consumer.session.timeout.ms=50000,share.auto.offset.reset=earliest", "share.auto.offset.reset=earliest"},
		{"client-metrics --entity-name " + prefix, "interval.ms=60000,metrics=[org.apache.kafka.producer.,org.apache.kafka.consumer.]", "interval.ms=60000"},
		{"users --entity-name " + prefix, "SCRAM-SHA-256=[iterations=8192,password=secret]", "iterations=8192"},
		{"users --entity-name " + prefix, "consumer_byte_rate=1000000", "consumer_byte_rate=1000000"},
		{"clients --entity-default", "request_percentage=1000", "request_percentage=1000"},
		{"ips --entity-name 192.0.2.1", "connection_creation_rate=100", "connection_creation_rate=100"},
	} {
		at := append([]string{"--bootstrap-server", addr, "--entity-type"}, strings.Fields(tc.entity)...)
		mustTool(t, "", configCommand, append(at, "--alter", "--add-config", tc.config)...)
		contains(t, mustTool(t, "", configCommand, append(at, "--describe")...), tc.described)
		var keys []string
		for c := range strings.SplitSeq(tc.config, ",") {
			if name, _, ok := strings.Cut(c, "="); ok && !strings.HasPrefix(name, "password") {
				keys = append(keys, name)
			}
		}
		mustTool(t, "", configCommand, append(at, "--alter", "--delete-config", strings.Join(keys, ","))...)
		if out := mustTool(t, "", configCommand, append(at, "--describe")...); strings.Contains(out, tc.described) {
			t.Errorf("%s: not deleted:\n%s", tc.entity, out)
		}
	}

	metrics := []string{"--bootstrap-server", addr, "--name", prefix + "-metrics"}
	mustTool(t, "", clientMetricsCommand, append(metrics, "--alter", "--metrics", "org.apache.kafka.consumer.", "--interval", "30000", "--match", "client_id="+prefix)...)
	contains(t, mustTool(t, "", clientMetricsCommand, "--bootstrap-server", addr, "--list"), prefix+"-metrics")
	contains(t, mustTool(t, "", clientMetricsCommand, append(metrics, "--describe")...), "interval.ms=30000", "match=client_id="+prefix)
	mustTool(t, "", clientMetricsCommand, append(metrics, "--delete")...)
	contains(t, mustTool(t, "", clientMetricsCommand, append(metrics, "--describe")...), "doesn't exist")
	contains(t, mustTool(t, "", logDirsCommand, "--bootstrap-server", addr, "--describe"), `"logDirs"`)
}
