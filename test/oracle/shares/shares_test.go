//go:build integration

package shares

import (
	"testing"

	"chronik/test/oracle/pair"
)

func TestAgainstApacheKafka(t *testing.T) {
	pair.AgainstApacheKafkaWith(t, Settings, OfApacheKafka, Talk, Known...)
}
