//go:build integration

package groups

import (
	"testing"

	"chronik/test/oracle/pair"
)

func TestStreamsAgainstApacheKafka(t *testing.T) {
	pair.AgainstApacheKafkaWith(t, StreamsSettings, StreamsOfApacheKafka, TalkStreams, KnownStreams...)
}
