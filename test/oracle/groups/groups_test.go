//go:build integration

package groups

import (
	"testing"

	"chronik/test/oracle/pair"
)

func TestAgainstApacheKafka(t *testing.T) {
	pair.AgainstApacheKafka(t, Settings, Talk, Known...)
}

// TestNextAgainstApacheKafka compares groups of KIP-848.
func TestNextAgainstApacheKafka(t *testing.T) {
	pair.AgainstApacheKafkaWith(t, Settings, OfApacheKafka, TalkNext, KnownNext...)
}

// TestLimitsAgainstApacheKafka compares groups of KIP-848 with limits.
func TestLimitsAgainstApacheKafka(t *testing.T) {
	pair.AgainstApacheKafkaWith(t, LimitSettings, OfApacheKafka, TalkLimits)
}
