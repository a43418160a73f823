package broker

import (
	"strings"
	"testing"

	"chronik/internal/base/kafka"
)

// A controller of 0.17.0 ignores the override, and refuses to remove a node that has an only copy.
func TestAdviceBesideOlderController(t *testing.T) {
	advice := overrideAdvice([]kafka.BrokerID{3}, "127.0.0.1:6092", 1, true)
	for _, step := range []string{
		"remove 3 --lost", "upgrade all running nodes", "upgrade --without 3 --http 127.0.0.1:6092",
		"cluster.upgrade.without=3",
	} {
		if !strings.Contains(advice, step) {
			t.Errorf("%q lacks %q", advice, step)
		}
	}
}

func TestAdviceWithoutHTTP(t *testing.T) {
	advice := overrideAdvice([]kafka.BrokerID{3, 4}, "", 1, false)
	if strings.Contains(advice, "--http") || !strings.Contains(advice, "cluster.upgrade.without=3,4") {
		t.Errorf("the advice is %q", advice)
	}
}
