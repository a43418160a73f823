package config

import (
	"strings"
	"testing"
)

// Unknown names get a suggestion only if it is unambiguous.
func TestSuggestions(t *testing.T) {
	for name, want := range map[string]string{
		"num.partition": "num.partitions", "num.partitons": "num.partitions", "auto.topics.create.enable": "auto.create.topics.enable",
		"numPartitions": "num.partitions", "data.dir": "data", "kafka.port": "kafka", "replication.factor": "default.replication.factor",
		"partitions": "num.partitions or partitions.max", "log.retension.ms": "log.retention.ms",
		"log.retention.days": "", "bogus": "", "log": "", "home": "", "version": "",
	} {
		err := CheckBroker(name, "1").Error()
		if _, got, _ := strings.Cut(err, "did you mean "); strings.TrimSuffix(got, "?") != want {
			t.Errorf("%s: %s, want %q", name, err, want)
		}
	}
	for name, want := range map[string]string{
		"retention.msec": "retention.ms", "retentionMs": "retention.ms", "retention_ms": "retention.ms", "cleanup.polcy": "cleanup.policy",
		"min.in.sync.replicas": "min.insync.replicas", "retention": "retention.bytes or retention.ms", "retention.minutes": "", "segment.mb": "",
		"redpanda.remote.read": "",
	} {
		err := CheckTopicKey(name).Error()
		if _, got, _ := strings.Cut(err, "did you mean "); strings.TrimSuffix(got, "?") != want {
			t.Errorf("%s: %s, want %q", name, err, want)
		}
	}
}

// A variable that is probably meant for another program is ignored and reported.
func TestStrayVariables(t *testing.T) {
	c, err := Load(Sources{Environ: []string{
		"CHRONIK_LOG=debug", "CHRONIK_VERSION=1", "CHRONIK_KAFKA_SERVICE_HOST=10.0.0.1", "CHRONIK_KAFKA_SERVICE_PORT_KAFKA=9092",
		"CHRONIK_KAFKA_PORT=tcp://10.0.0.1:9092", "CHRONIK_HTTP_PORT_80_TCP_ADDR=10.0.0.1",
	}})
	if err != nil {
		t.Fatal(err)
	}
	if list := c.Ignored(); len(list) != 2 || list[0].Name != "CHRONIK_LOG" || list[1].Name != "CHRONIK_VERSION" {
		t.Errorf("ignored: %+v", list)
	}
	for _, variable := range []string{"CHRONIK_KAFKA_PORT=9092", "CHRONIK_ZOOKEEPER_CONNECT=a:1", "CHRONIK_RETENTION_MS=1", "CHRONIK_NUM_PARTITION=2"} {
		if _, err := Load(Sources{Environ: []string{variable}}); err == nil {
			t.Errorf("%s is ignored", variable)
		}
	}
}
