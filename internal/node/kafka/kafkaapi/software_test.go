package kafkaapi

import (
	"testing"
	"time"
)

func TestRecognizedClients(t *testing.T) {
	plain := software{library: librdkafka}
	for _, c := range []struct {
		name, version string
		want          software
	}{
		{"librdkafka", "2.16.0", plain},
		{"confluent-kafka-python", "2.16.2-rdkafka-2.16.0", plain},
		{"confluent-kafka-go", "2.16.0", plain},
		{"confluent-kafka-dotnet", "2.16.0", plain},
		{"karafka", "v2.5.0-rdkafka-ruby-v0.22.0-librdkafka-v2.11.0", plain},
		{"billing", "1.0-librdkafka-2.16.0", plain},
		{"confluent-kafka-javascript", "1.10.0-librdkafka-2.16.0", software{librdkafka, 30 * time.Second}},
		{"kgo", "1.22.0", software{library: franzGo}},
		{"sarama", "v1.46.0", software{library: sarama}},
		{"apache-kafka-java", "4.3.1", software{library: otherLibrary}},
		{"", "", software{library: unnamed}},
	} {
		var conn Conn
		conn.Identify(c.name, c.version)
		conn.Identify("", "") // an old version of ApiVersions changes nothing
		if conn.software != c.want || conn.staleness.librdkafka.Load() != conn.IsLibrdkafka() {
			t.Errorf("%s %s: %+v, want %+v", c.name, c.version, conn.software, c.want)
		}
	}
}
