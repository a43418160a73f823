package kafkaapi

import (
	"strings"
	"time"
)

// library is a client library whose habits the node has to know.
type library uint8

const (
	// unnamed is a client from before KIP-511. It may also be sarama, which can be configured to
	// send no name, or franz-go after a fallback to ApiVersions v0.
	unnamed library = iota
	otherLibrary
	librdkafka
	franzGo
	sarama
)

// software is what the node concludes from a client's name.
type software struct {
	library library
	// socketTimeout is a wrapper's default for librdkafka's socket.timeout.ms; 0 if it keeps
	// librdkafka's own.
	socketTimeout time.Duration
}

// knownSoftware has the names that clients send in ApiVersions, as their sources set them.
var knownSoftware = map[string]software{
	// Also kcat, rust-rdkafka, rdkafka-ruby, WaterDrop, php-rdkafka and node-rdkafka, which change
	// neither the name nor a timeout of requests.
	"librdkafka":             {library: librdkafka},
	"confluent-kafka-python": {library: librdkafka},
	"confluent-kafka-go":     {library: librdkafka},
	"confluent-kafka-dotnet": {library: librdkafka},
	"karafka":                {library: librdkafka},
	// With a kafkaJS block in its configuration, it takes KafkaJS's requestTimeout of 30 s. Without
	// one it waits 60 s, under the same name. To assume too much would duplicate records.
	"confluent-kafka-javascript": {library: librdkafka, socketTimeout: 30 * time.Second},

	"kgo":            {library: franzGo},
	CountingSoftware: {library: franzGo},
	"sarama":         {library: sarama},
	"":               {library: unnamed},
}

// recognize returns the software of a name and version. librdkafka asks other wrappers to mention
// it in their version, as in 1.2.0-librdkafka-2.16.0.
func recognize(name, version string) software {
	if known, ok := knownSoftware[name]; ok {
		return known
	}
	mentioned := strings.Contains(name, "rdkafka") || strings.Contains(version, "rdkafka")
	if mentioned || strings.HasPrefix(name, "confluent-kafka") {
		return software{library: librdkafka}
	}
	return software{library: otherLibrary}
}

// Identify records the client's software, from its ApiVersions request. Before version 3 of that
// request, name and version are empty.
func (c *Conn) Identify(name, version string) {
	if name == "" && c.SoftwareName != "" {
		return
	}
	c.SoftwareName, c.SoftwareVersion = name, version
	c.software = recognize(name, version)
	c.staleness.begin(c.software.library)
}

// IsLibrdkafka reports whether the client is built on librdkafka.
func (c *Conn) IsLibrdkafka() bool { return c.software.library == librdkafka }
